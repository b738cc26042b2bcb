//! The client: one call with its retries.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Method, Request};
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::{Answer, Endpoint, Pieces, Upload};
use crate::credentials::Credentials;
use crate::error::{Error, Problem};
use crate::hooks::Hooks;
use crate::key::jitter;
use crate::repeat::{AttemptError, Repeat, RetryDecision, backoff, repetition_pause};
use crate::request::{AnyRequest, Call, CallResult, USER_AGENT_NAME};
use crate::servers::Servers;
use crate::session::ProducerSession;
use crate::streams::{ProducerService, Stream};
use crate::warning::OnWarning;

/// Default response timeout.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The time that an attempt gets at least, shortly before the end of its call. With less, a server that works could not
/// answer, and a definite error would become an unknown outcome.
pub(crate) const LAST_ATTEMPT_MIN: Duration = Duration::from_millis(500);

/// A client of a codeq cluster. Clones share their connections, which close when the last clone is dropped.
///
/// ```
/// # async fn example(url: &str) -> Result<(), codeq_client::Error> {
/// use codeq_client::{Client, NewTask};
///
/// let client = Client::new(url)?;
/// let created = client.create(NewTask::new("mail", "hello")?).await?;
/// println!("created task {}", created.task.id);
/// # Ok(())
/// # }
/// # let runtime = tokio::runtime::Runtime::new().expect("a runtime");
/// # runtime.block_on(async {
/// #     let server = codeq_testserver::TestServer::start().await;
/// #     example(&server.url()).await.expect("it runs");
/// #     server.stop().await;
/// # });
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) servers: Arc<Servers>,
    /// The response timeout, if the program has set one.
    pub(crate) timeout: Option<Duration>,
    pub(crate) patience: Duration,
    pub(crate) calls: Semaphore,
    /// Limits the calls that wait at the server for a result. They must not delay the calls that produce it.
    pub(crate) waits: Semaphore,
    pub(crate) hooks: Hooks,
    pub(crate) on_warning: OnWarning,
    /// Creates tasks in batches.
    pub(crate) stream: Stream<ProducerService>,
    pub(crate) session: Arc<ProducerSession>,
}

impl Client {
    /// Returns the endpoint that receives the next call first.
    pub fn endpoint(&self) -> &str {
        &self.shared.servers.current().url
    }

    /// Sends a request to any route and returns the answer, whose status is below 300. Retries as other calls do.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn send(&self, request: AnyRequest) -> Result<Answer, Error> {
        let CallResult { outcome, maybe_done } = self.call(&self.prepared(request)?).await;
        // After a lost answer, the replayed result is that of an earlier attempt of this call.
        outcome.map(|answer| Answer { is_replayed: answer.is_replayed && !maybe_done, ..answer })
    }

    /// Returns the answer of the first reachable server, whatever its status. Use it for routes whose status carries
    /// information, such as `/readyz`. The client tries each server once, beginning with the one that answered last. If
    /// a request with [`Repeat::IfDefinite`] may have had an effect, the client does not try another server.
    ///
    /// # Errors
    /// `Error::Unavailable` if no server answers, `Error::Unknown` if the request may have had an effect.
    #[doc(hidden)]
    pub async fn first_answer(&self, request: AnyRequest) -> Result<Answer, Error> {
        let (call, shared) = (self.prepared(request)?, &*self.shared);
        let longest = self.timeout() + call.wait;
        self.first(call.repeat, async |endpoint| {
            endpoint.exchange(&*self.with_token(&call.request)?, shared.servers.connect_timeout, longest).await
        })
        .await
    }

    /// Like [`Client::first_answer`], but returns the body in pieces. Use it for backups and event streams.
    ///
    /// # Errors
    /// `Error::Unavailable` if no server answers, `Error::Unknown` if the request may have had an effect.
    #[doc(hidden)]
    pub async fn stream(&self, request: AnyRequest) -> Result<Pieces, Error> {
        let (call, shared) = (self.prepared(request)?, &*self.shared);
        self.first(call.repeat, async |endpoint| {
            let sender = endpoint.reach(shared.servers.connect_timeout).await?;
            let body = Full::new(call.request.body().clone());
            endpoint.open(sender, &*self.with_token(&call.request)?, body, self.timeout() + call.wait).await
        })
        .await
    }

    /// Streams `body` to the first server that accepts a connection. The client does not retry the request.
    ///
    /// # Errors
    /// `Error::Unavailable` if no server accepts a connection, `Error::Unknown` if the request may have had an effect.
    #[doc(hidden)]
    pub async fn upload<B: Upload>(&self, request: AnyRequest, body: B) -> Result<Answer, Error> {
        let (call, shared) = (self.prepared(request)?, &*self.shared);
        let request = self.with_token(&call.request).map_err(|failure| Error::unanswered(failure.text()))?;
        // Opening a connection has no effect on the server, so the next server can be tried.
        let reached =
            async |endpoint| Ok((endpoint, Endpoint::reach::<B>(endpoint, shared.servers.connect_timeout).await?));
        let (endpoint, sender) = self.first(Repeat::IfDefinite, reached).await?;
        let opened = endpoint.open(sender, &request, body, self.timeout() + call.wait).await;
        match opened {
            Ok(pieces) => pieces.whole().await,
            Err(failure) if failure.is_definite() => Err(Error::unanswered(failure.text())),
            Err(failure) => Err(Error::Unknown(failure.text())),
        }
    }

    /// Tries each server once and returns the first answer.
    async fn first<'a, T>(
        &'a self,
        repeat: Repeat,
        attempt: impl AsyncFn(&'a Endpoint) -> Result<T, AttemptError>,
    ) -> Result<T, Error> {
        let shared = &*self.shared;
        let _permit = shared.calls.acquire().await.expect("the semaphore is never closed");
        let (mut tried, mut failures) = (Vec::new(), Vec::new());
        while tried.len() < shared.servers.endpoints.len() {
            let index = match shared.servers.choose(&tried, self.timeout()).await {
                Ok(index) => index,
                Err(failure) => {
                    failures.push(failure.text());
                    break;
                }
            };
            match attempt(&shared.servers.endpoints[index]).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => {
                    shared.servers.pass_over(index);
                    tried.push(index);
                    failures.push(failure.text());
                    if repeat == Repeat::IfDefinite && !failure.is_definite() {
                        return Err(Error::Unknown(failures.join("; ")));
                    }
                }
            }
        }
        Err(Error::unanswered(failures.join("; ")))
    }

    fn prepared(&self, request: AnyRequest) -> Result<Call, Error> {
        let AnyRequest { method, path, headers, body, repeat, wait } = request;
        let mut call = self.prepare(method, &path, body, repeat)?;
        for (name, value) in headers {
            let bad = |why: &dyn std::fmt::Display| Error::unusable(&format!("invalid header {name:?}"), why);
            let value = HeaderValue::try_from(value).map_err(|why| bad(&why))?;
            let name = HeaderName::try_from(&name).map_err(|why| bad(&why))?;
            call.request.headers_mut().insert(name, value);
        }
        Ok(call.waiting(wait))
    }

    pub(crate) fn prepare(&self, method: Method, path: &str, body: Bytes, repeat: Repeat) -> Result<Call, Error> {
        let mut request = Request::builder().method(method).uri(path);
        // The server shows it in its list of workers.
        request = request.header(USER_AGENT, USER_AGENT_NAME);
        // A server can have codeQ's conventions, in which a payload is a string.
        request = request.header("codeq-payload", "json");
        let mut request = request.body(body).map_err(|why| Error::unusable(&format!("invalid path {path:?}"), why))?;
        self.shared.servers.identify(request.headers_mut());
        Ok(Call {
            request,
            repeat,
            wait: Duration::ZERO,
            patience: None,
            begun: Instant::now(),
            ends_without_capacity: false,
        })
    }

    /// Sends the request and retries it until a server answers, the error is final or the time limit is reached.
    pub(crate) async fn call(&self, call: &Call) -> CallResult {
        let left = self.shared.patience.saturating_sub(call.begun.elapsed()).max(LAST_ATTEMPT_MIN);
        let longest = if call.patience.is_none() && self.has_time_limit() { left } else { Duration::MAX };
        match timeout(longest, self.shared.calls.acquire()).await {
            Ok(_permit) => self.call_at_once(call).await,
            Err(_) => {
                let error = Error::unanswered("earlier calls occupy all connections that `calls_max` allows");
                CallResult { outcome: Err(error), maybe_done: false }
            }
        }
    }

    /// Does the same for a caller that limits the concurrent calls itself.
    pub(crate) async fn call_at_once(&self, call: &Call) -> CallResult {
        let shared = &*self.shared;
        let (begun, patience) = (call.begun, call.patience.unwrap_or(shared.patience));
        let servers = shared.servers.endpoints.len() as u32;
        let (mut maybe_done, mut tries) = (false, 0_u32);
        // The latest error response of a server that could not accept the call.
        let mut last_problem = None;
        // The servers that must not win the next probe.
        let mut skipped = Vec::new();
        // Short at first, so that a silent server does not hide one that has started meanwhile.
        let mut probe_timeout = if patience.is_zero() { self.timeout() } else { shared.servers.connect_timeout };
        loop {
            tries += 1;
            let chosen = shared.servers.choose(&skipped, probe_timeout.min(self.timeout_of(call))).await;
            let (index, failure) = match chosen {
                Ok(index) => match self.attempt(&shared.servers.endpoints[index], call).await {
                    Ok(answer) => return CallResult { outcome: Ok(answer), maybe_done },
                    Err(failure) => (Some(index), failure),
                },
                Err(failure) => {
                    // The probes have tried all remaining servers.
                    tries = tries.max(servers);
                    skipped.clear();
                    probe_timeout = probe_timeout.saturating_mul(2);
                    (None, failure)
                }
            };
            let next = failure.next(call.repeat);
            let definite = failure.is_definite();
            let is_refused = match next {
                RetryDecision::End => definite,
                RetryDecision::Elsewhere => tries >= servers && !maybe_done,
                RetryDecision::Again(_) => false,
            };
            if let AttemptError::Problem(problem) = &failure
                && (is_refused || call.ends_without_capacity && problem.lacks_capacity())
            {
                return CallResult { outcome: Err(Error::Refused(problem.clone())), maybe_done };
            }
            maybe_done |= !definite;
            if let AttemptError::Problem(problem) = &failure {
                last_problem = Some(problem.clone());
            }
            if let Some(index) = index.filter(|_| !is_cluster_wide(&failure)) {
                shared.servers.pass_over(index);
                if next == RetryDecision::Elsewhere || patience.is_zero() {
                    skipped.push(index);
                }
            }
            let wait = match next {
                RetryDecision::End => None,
                RetryDecision::Elsewhere => (tries < servers).then_some(Duration::ZERO),
                // Try the other servers before pausing.
                RetryDecision::Again(_) if tries < servers && !is_cluster_wide(&failure) => Some(Duration::ZERO),
                // The attempt may have ended with the leader. The servers hold the next one until they have another.
                RetryDecision::Again(_) if tries == servers && failure.is_cut_short() && begun.elapsed() < patience => {
                    Some(Duration::ZERO)
                }
                RetryDecision::Again(named) => {
                    Some(named.unwrap_or_default().max(backoff(tries.saturating_sub(servers) + 1, jitter())))
                }
            };
            let left = patience.saturating_sub(begun.elapsed());
            match wait.filter(|wait| wait.is_zero() || *wait < left) {
                Some(wait) => sleep(wait).await,
                None if maybe_done => return CallResult { outcome: Err(Error::Unknown(failure.text())), maybe_done },
                None => {
                    let outage = last_problem.map(|problem| Error::unavailable(&problem));
                    let error = outage.unwrap_or_else(|| Error::unanswered(failure.text()));
                    return CallResult { outcome: Err(error), maybe_done };
                }
            }
        }
    }

    /// Time limit for all attempts of a call.
    pub(crate) fn patience(&self) -> Duration {
        self.shared.patience
    }

    /// The response timeout.
    pub(crate) fn timeout(&self) -> Duration {
        self.shared.timeout.unwrap_or(TIMEOUT)
    }

    /// The response timeout for an attempt of a call that began at `begun`.
    pub(crate) fn timeout_since(&self, begun: Instant) -> Duration {
        let left = self.shared.patience.saturating_sub(begun.elapsed());
        if self.has_time_limit() { left.clamp(LAST_ATTEMPT_MIN, TIMEOUT) } else { self.timeout() }
    }

    /// The response timeout for the next attempt of `call`.
    fn timeout_of(&self, call: &Call) -> Duration {
        if call.patience.is_some() { self.timeout() } else { self.timeout_since(call.begun) }
    }

    /// Whether the patience also ends an attempt.
    fn has_time_limit(&self) -> bool {
        self.shared.timeout.is_none() && !self.shared.patience.is_zero()
    }

    pub(crate) fn servers(&self) -> Arc<Servers> {
        self.shared.servers.clone()
    }

    /// The stream for creating tasks.
    pub(crate) fn producer_stream(&self) -> &Stream<ProducerService> {
        &self.shared.stream
    }

    pub(crate) fn session(&self) -> &ProducerSession {
        &self.shared.session
    }

    /// Pauses before the next attempt of an operation that began at `begun`. Returns false if the time limit leaves no
    /// room for another attempt.
    pub(crate) async fn back_off(&self, begun: Instant, tries: u32) -> bool {
        let wait = repetition_pause(tries, jitter());
        let has_time = begun.elapsed() + wait < self.shared.patience;
        if has_time {
            sleep(wait).await;
        }
        has_time
    }

    async fn attempt(&self, endpoint: &Endpoint, call: &Call) -> Result<Answer, AttemptError> {
        let shared = &*self.shared;
        let response_timeout = self.timeout_of(call);
        let (connect_timeout, longest) =
            (shared.servers.connect_timeout.min(response_timeout), response_timeout + call.wait);
        let request = self.with_token(&call.request)?;
        let mut answer = endpoint.exchange(&request, connect_timeout, longest).await?;
        if answer.status == 401 {
            let renewed = self.with_token(&call.request)?;
            if renewed.headers().get(AUTHORIZATION) != request.headers().get(AUTHORIZATION) {
                answer = Box::pin(endpoint.exchange(&renewed, connect_timeout, longest)).await?;
            }
        }
        if answer.status < 300 {
            return Ok(answer);
        }
        match Problem::read(answer.status, &answer.body) {
            Some(problem) => Err(AttemptError::Problem(Box::new(problem))),
            None => Err(AttemptError::foreign(&endpoint.url, answer.status)),
        }
    }

    /// Returns the request with the token that a function or a file has now. Either can recover from a failure.
    fn with_token<'a>(&self, request: &'a Request<Bytes>) -> Result<Cow<'a, Request<Bytes>>, AttemptError> {
        let Some(source) = self.shared.servers.credentials.as_ref().filter(|source| source.is_renewable()) else {
            return Ok(Cow::Borrowed(request));
        };
        let header = source.header().map_err(|error| AttemptError::NotSent(error.to_string()))?;
        let mut request = request.clone();
        request.headers_mut().insert(AUTHORIZATION, header);
        Ok(Cow::Owned(request))
    }

    /// Whether `error` is a refusal that may pass: of a token that can be renewed, or by a proxy.
    pub(crate) fn may_pass(&self, error: &Error) -> bool {
        let is_renewable = self.shared.servers.credentials.as_ref().is_some_and(Credentials::is_renewable);
        error.problem().is_some_and(|problem| problem.status == 401 && is_renewable || problem.is_local())
    }

    /// Sends the request and parses the JSON answer.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, call: &Call) -> Result<T, Error> {
        self.call(call).await.outcome.and_then(|answer| self.read(&answer))
    }

    /// Parses a JSON answer, and passes on its warnings.
    pub(crate) fn read<T: DeserializeOwned>(&self, answer: &Answer) -> Result<T, Error> {
        answer.warnings().iter().for_each(&*self.shared.on_warning.0);
        answer.json()
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let endpoints: Vec<&String> = self.shared.servers.endpoints.iter().map(|endpoint| &endpoint.url).collect();
        f.debug_struct("Client").field("endpoints", &endpoints).finish_non_exhaustive()
    }
}

/// Whether every server of the cluster would give the same answer.
fn is_cluster_wide(failure: &AttemptError) -> bool {
    let AttemptError::Problem(problem) = failure else { return false };
    matches!(problem.status, 429 | 507) || problem.is_final() && !problem.is_local()
}
