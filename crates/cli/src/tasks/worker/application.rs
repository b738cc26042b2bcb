//! The web application to which a worker posts each task: signs the request, and maps the response to an outcome.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use client::{Failure, Job, Stop, Task};
use config::signing::{self, Secret};
use reqwest::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde_json::value::RawValue;
use tls::ClientTls;
use tokio::time::{Instant, sleep_until};

use crate::output;
use crate::tasks::worker::environment::dependencies;
use crate::tasks::worker::posted::PostedTask;
use crate::tasks::worker::result::Output;

/// Time limit for a connection.
const CONNECT: Duration = Duration::from_secs(5);
/// How long an idle connection is kept. Some servers close it after 2 s, which would fail an attempt that starts then.
const IDLE: Duration = Duration::from_secs(1);
/// Longest time that a task waits for an application that accepts no connections, before other workers can claim it.
const UNREACHABLE: Duration = Duration::from_secs(10);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The delay after 429 without `Retry-After`, and the range of the delays that an application can ask for.
const DELAY: Duration = Duration::from_secs(5);
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);
/// Size of the beginning of a response that becomes the error message, in bytes.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

/// An endpoint of a web application.
pub(super) struct Application {
    url: Url,
    secrets: Vec<Secret>,
    client: Client,
    is_unreachable: AtomicBool,
}

impl Application {
    /// # Errors
    /// The file has no secret, or the machine has no certificate authorities for an `https` URL.
    pub(super) fn new(url: &Url, secret_file: Option<&Path>) -> Result<Application> {
        let secrets = secret_file.map(read_secrets).transpose()?.unwrap_or_default();
        if secrets.is_empty() {
            output::note("requests are not signed; set --secret-file if others can reach the application");
        }
        let tls = if url.scheme() == "https" { ClientTls::to_others() } else { ClientTls::without_authorities() };
        let builder = outbound::builder(&tls.map_err(|why| anyhow!("{why}"))?);
        let client = builder.connect_timeout(CONNECT).pool_idle_timeout(IDLE).build()?;
        Ok(Application { url: url.clone(), secrets, client, is_unreachable: AtomicBool::new(false) })
    }

    /// Posts a task. The connection is closed if the worker has lost the task or is stopping.
    pub(super) async fn run(&self, payload: &RawValue, job: &Job) -> Result<Box<RawValue>, Failure> {
        let posted = PostedTask::of(job.task(), payload, dependencies(job));
        let body = Bytes::from(serde_json::to_vec(&posted)?);
        tokio::select! {
            outcome = async { outcome(self.post(job.task(), &body).await?, job).await } => outcome,
            why = job.stopped() => Err(match why {
                Stop::WorkerEnds => Failure::release(),
                _ => Failure::retry("the request was stopped before its response"),
            }),
        }
    }

    /// A request without a connection has had no effect. It costs no attempt, so that a deployment of the application
    /// makes no dead letters.
    async fn post(&self, task: &Task, body: &Bytes) -> Result<Response, Failure> {
        // The first lease is not longer than the time limit of the attempt, which the wait must not reach.
        let until = Instant::now() + UNREACHABLE.min(Duration::from_millis(task.lease_ms / 3));
        let mut was_reset = false;
        loop {
            match self.request(task, body).send().await {
                Err(error) if error.is_connect() => {
                    if !self.is_unreachable.swap(true, Ordering::Relaxed) {
                        let why = outbound::cause(&error);
                        output::note(&format!("cannot connect to the application: {why}; retrying"));
                    }
                    sleep_until(until.min(Instant::now() + CONNECT_RETRY_DELAY)).await;
                    if Instant::now() >= until {
                        return Err(Failure::release());
                    }
                }
                // A server that stops resets the connections that it has not read. A second reset has another cause.
                Err(error) if !was_reset && is_reset(&error) => {
                    was_reset = true;
                    sleep_until(until.min(Instant::now() + CONNECT_RETRY_DELAY)).await;
                }
                sent => {
                    if self.is_unreachable.swap(false, Ordering::Relaxed) {
                        output::note("the application accepts connections again");
                    }
                    return sent.map_err(|error| broken(&error));
                }
            }
        }
    }

    fn request(&self, task: &Task, body: &Bytes) -> RequestBuilder {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut headers = signing::headers(&self.secrets, &task.id, now, body);
        headers.extend(self.secrets.first().into_iter().flat_map(|secret| signing::codeq_headers(secret, now, body)));
        // The server has checked its form.
        headers.extend((!task.trace_parent.is_empty()).then(|| ("traceparent", task.trace_parent.clone())));
        let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "application/json").body(body.clone());
        headers.into_iter().fold(request, |request, (name, value)| request.header(name, value))
    }
}

/// Parses the value of `--url`.
pub(super) fn url(text: &str) -> Result<Url> {
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        _ => bail!("expected a URL that begins with http:// or https://"),
    }
}

fn read_secrets(path: &Path) -> Result<Vec<Secret>> {
    let text =
        std::fs::read_to_string(path).with_context(|| format!("cannot read --secret-file {}", path.display()))?;
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).filter(|line| !line.is_empty());
    let secrets: Vec<Secret> = lines.map(Secret::new).collect();
    ensure!(!secrets.is_empty(), "--secret-file {} is empty", path.display());
    Ok(secrets)
}

async fn outcome(mut response: Response, job: &Job) -> Result<Box<RawValue>, Failure> {
    let status = response.status();
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let asked = header(RETRY_AFTER).and_then(|text| outbound::retry_after(&text, SystemTime::now()));
    let location = header(LOCATION).filter(|_| status.is_redirection());
    let kind = format!("HTTP {}", status.as_u16());
    if let Some(asked) = asked.or((status == StatusCode::TOO_MANY_REQUESTS).then_some(DELAY))
        && !status.is_success()
    {
        let delay = asked.clamp(DELAY_MIN, DELAY_MAX);
        job.log(format!("{kind}: delayed by {} s", delay.as_secs()));
        return Err(Failure::snooze(delay));
    }
    let mut body = Output::default();
    while !body.is_too_large()
        && let Some(piece) = response.chunk().await.map_err(|error| broken(&error))?
    {
        body.add(&piece);
    }
    if status.is_success() {
        return body.result("the response of the application");
    }
    let text = body.text();
    let text = text.trim();
    let message = match (location, text.floor_char_boundary(MESSAGE_BYTES_MAX)) {
        (Some(location), _) => format!("{kind}: the worker follows no redirects, here to {location}"),
        (None, 0) => kind.clone(),
        (None, end) if end == text.len() => format!("{kind}: {text}"),
        (None, end) => format!("{kind}: {} [the stack has more]", &text[..end]),
    };
    Err(Failure::retry(message).with_type(&kind).with_stack(text))
}

/// Returns whether the application has closed the connection without reading the whole request.
fn is_reset(error: &reqwest::Error) -> bool {
    std::iter::successors(error.source(), |&cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| matches!(cause.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe))
}

/// The failure of a request that the application may have received.
fn broken(error: &reqwest::Error) -> Failure {
    let kind = "no complete response";
    Failure::retry(format!("{kind}: {}", outbound::cause(error))).with_type(kind)
}
