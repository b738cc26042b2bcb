//! The client: its configuration, and one call with its retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::Code;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Method, Request};
use serde::de::DeserializeOwned;
use tls::ClientTls;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::connection::{Answer, Endpoint, Pieces, Upload};
use crate::credentials::{Credentials, TokenSource};
use crate::error::{Error, Problem};
use crate::key::jitter;
use crate::repeat::{AttemptError, Repeat, RetryDecision, backoff};
use crate::request::{AnyRequest, Call, CallResult, USER_AGENT_NAME};
use crate::servers::Servers;
use crate::session::ProducerSession;
use crate::streams::{ProducerService, Stream};

/// Default limit of concurrent calls. Further calls wait.
const CALLS_MAX: usize = 256;

/// A client of a codeq cluster. Clones share their connections.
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
    shared: Arc<Shared>,
}

struct Shared {
    servers: Arc<Servers>,
    timeout: Duration,
    patience: Duration,
    calls: Semaphore,
    /// Creates tasks in batches.
    stream: Stream<ProducerService>,
    session: ProducerSession,
}

/// Configures a [`Client`].
#[derive(Clone, Debug)]
pub struct Builder {
    endpoints: Vec<String>,
    token: Option<TokenSource>,
    user: Option<String>,
    tls: Option<ClientTls>,
    connect_timeout: Duration,
    timeout: Duration,
    patience: Duration,
    calls_max: usize,
}

impl Builder {
    /// Sets the token, sent as `Authorization: Bearer`.
    #[must_use]
    pub fn token(mut self, token: &str) -> Builder {
        self.token = Some(TokenSource::Fixed(token.into()));
        self
    }

    /// Sets a function that returns the current token, for tokens that expire. The client calls it for each request, so
    /// it must return quickly: read a file, or a value that another task renews. While it fails, the client uses the
    /// previous token. A worker whose token has expired waits for the next one.
    #[must_use]
    pub fn token_with<E: std::fmt::Display>(
        mut self,
        token: impl Fn() -> Result<String, E> + Send + Sync + 'static,
    ) -> Builder {
        self.token = Some(TokenSource::Function(Arc::new(move || token().map_err(|why| format!("{why:#}")))));
        self
    }

    /// Sends the token as the password of `user` in HTTP basic authentication, for proxies that do not support bearer
    /// tokens.
    #[must_use]
    pub fn basic(mut self, user: &str) -> Builder {
        self.user = Some(user.into());
        self
    }

    /// Sets the trusted certificate authorities and the client certificate for `https://` endpoints. The client does
    /// not use the system's certificate store.
    #[must_use]
    pub fn tls(mut self, tls: ClientTls) -> Builder {
        self.tls = Some(tls);
        self
    }

    /// Sets the time limit for opening a connection. Default: 3 s.
    #[must_use]
    pub fn connect_timeout(mut self, longest: Duration) -> Builder {
        self.connect_timeout = longest;
        self
    }

    /// Sets the response timeout, in addition to the time that a request asks the server to wait. Default: 15 s, which
    /// is longer than a server takes to report an unknown outcome.
    #[must_use]
    pub fn timeout(mut self, longest: Duration) -> Builder {
        self.timeout = longest;
        self
    }

    /// Sets how long the client retries a call. With zero, it tries each server once. Default: 30 s.
    #[must_use]
    pub fn patience(mut self, longest: Duration) -> Builder {
        self.patience = longest;
        self
    }

    /// Sets the limit of concurrent calls. Each call uses its own connection. Further calls wait. Default: 256.
    #[must_use]
    pub fn calls_max(mut self, calls: usize) -> Builder {
        self.calls_max = calls.max(1);
        self
    }

    /// Creates the client.
    ///
    /// # Errors
    /// `Error::Unusable` if there is no endpoint, or if an endpoint, the token or the user is invalid.
    pub fn build(self) -> Result<Client, Error> {
        let endpoints = self.endpoints.iter().map(|url| Endpoint::new(url, self.tls.as_ref()));
        let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::Unusable("the client has no endpoint; pass at least one server URL".into()));
        }
        if self.token.is_none() && self.user.is_some() {
            return Err(Error::Unusable("basic authentication needs a token; set it with `token`".into()));
        }
        let credentials = self.token.map(|token| Credentials::new(token, self.user)).transpose()?;
        let servers = Arc::new(Servers {
            endpoints,
            preferred: AtomicUsize::new(0),
            credentials,
            connect_timeout: self.connect_timeout,
        });
        let shared = Shared {
            timeout: self.timeout,
            patience: self.patience,
            calls: Semaphore::new(self.calls_max),
            stream: Stream::new(servers.clone(), ""),
            session: ProducerSession::new(),
            servers,
        };
        Ok(Client { shared: Arc::new(shared) })
    }
}

impl Client {
    /// Creates a client for one server, without a token.
    ///
    /// # Errors
    /// `Error::Unusable` if `url` is invalid.
    pub fn new(url: &str) -> Result<Client, Error> {
        Client::builder([url]).build()
    }

    /// Configures a client with the settings of the environment: the endpoints in `CODEQ_ENDPOINTS`, separated by
    /// commas, or `http://localhost:8080`, and the token in `CODEQ_TOKEN`.
    pub fn from_env() -> Builder {
        let read = |name: &str| std::env::var(name).ok().filter(|text| !text.trim().is_empty());
        let endpoints = read("CODEQ_ENDPOINTS").unwrap_or_else(|| "http://localhost:8080".into());
        let builder = Client::builder(endpoints.split(',').map(str::trim));
        match read("CODEQ_TOKEN") {
            Some(token) => builder.token(&token),
            None => builder,
        }
    }

    /// Configures a client for the nodes of one cluster. An endpoint is `http://host:port`, `https://host:port`
    /// (requires [`Builder::tls`]) or `unix:` followed by the path of a socket. The client sends a call to the server
    /// that answered last, and to the next one if that server does not answer or cannot accept the call.
    pub fn builder<U: Into<String>>(endpoints: impl IntoIterator<Item = U>) -> Builder {
        Builder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            token: None,
            user: None,
            tls: None,
            connect_timeout: Duration::from_secs(3),
            timeout: Duration::from_secs(15),
            patience: Duration::from_secs(30),
            calls_max: CALLS_MAX,
        }
    }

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
    pub async fn first_answer(&self, request: AnyRequest) -> Result<Answer, Error> {
        let (call, shared) = (self.prepared(request)?, &*self.shared);
        let longest = shared.timeout + call.wait;
        self.first(call.repeat, async |endpoint| {
            endpoint.exchange(&call.request, shared.servers.connect_timeout, longest).await
        })
        .await
    }

    /// Like [`Client::first_answer`], but returns the body in pieces. Use it for backups and event streams.
    ///
    /// # Errors
    /// `Error::Unavailable` if no server answers, `Error::Unknown` if the request may have had an effect.
    pub async fn stream(&self, request: AnyRequest) -> Result<Pieces, Error> {
        let (call, shared) = (self.prepared(request)?, &*self.shared);
        self.first(call.repeat, async |endpoint| {
            let sender = endpoint.reach(shared.servers.connect_timeout).await?;
            let body = Full::new(call.request.body().clone());
            endpoint.open(sender, &call.request, body, shared.timeout + call.wait).await
        })
        .await
    }

    /// Streams `body` to the first server that accepts a connection. The client does not retry the request.
    ///
    /// # Errors
    /// `Error::Unavailable` if no server accepts a connection, `Error::Unknown` if the request may have had an effect.
    pub async fn upload<B: Upload>(&self, request: AnyRequest, body: B) -> Result<Answer, Error> {
        let (call, shared) = (self.prepared(request)?, &*self.shared);
        // Opening a connection has no effect on the server, so the next server can be tried.
        let reached =
            async |endpoint| Ok((endpoint, Endpoint::reach::<B>(endpoint, shared.servers.connect_timeout).await?));
        let (endpoint, sender) = self.first(Repeat::IfDefinite, reached).await?;
        let opened = endpoint.open(sender, &call.request, body, shared.timeout + call.wait).await;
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
        let begin = shared.servers.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (0..shared.servers.endpoints.len()).map(|index| (begin + index) % shared.servers.endpoints.len()) {
            match attempt(&shared.servers.endpoints[index]).await {
                Ok(answer) => {
                    shared.servers.preferred.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(failure) => {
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
        if let Some(credentials) = &self.shared.servers.credentials {
            request = request.header(AUTHORIZATION, credentials.header());
        }
        let request = request.body(body).map_err(|why| Error::unusable(&format!("invalid path {path:?}"), why))?;
        Ok(Call { request, repeat, wait: Duration::ZERO, patience: None })
    }

    /// Sends the request and retries it until a server answers, the error is final or the time limit is reached.
    pub(crate) async fn call(&self, call: &Call) -> CallResult {
        let shared = &*self.shared;
        let _permit = shared.calls.acquire().await.expect("the semaphore is never closed");
        let (begun, patience) = (Instant::now(), call.patience.unwrap_or(shared.patience));
        let servers = shared.servers.endpoints.len() as u32;
        let (mut maybe_done, mut tries) = (false, 0);
        // The latest error response of a server that could not accept the call.
        let mut last_problem = None;
        loop {
            tries += 1;
            let index = shared.servers.preferred.load(Ordering::Relaxed);
            let failure = match self.attempt(&shared.servers.endpoints[index], call).await {
                Ok(answer) => return CallResult { outcome: Ok(answer), maybe_done },
                Err(failure) => failure,
            };
            let next = failure.next(call.repeat);
            let definite = failure.is_definite();
            if let (RetryDecision::End, true, AttemptError::Problem(problem)) = (next, definite, &failure) {
                return CallResult { outcome: Err(Error::Refused(problem.clone())), maybe_done };
            }
            maybe_done |= !definite;
            if let AttemptError::Problem(problem) = &failure {
                last_problem = Some(problem.clone());
            }
            if !is_cluster_wide(&failure) {
                let following = (index + 1) % shared.servers.endpoints.len();
                // Another call may have switched to the next server already.
                let _ =
                    shared.servers.preferred.compare_exchange(index, following, Ordering::Relaxed, Ordering::Relaxed);
            }
            let wait = match next {
                RetryDecision::End => None,
                // Try the other servers before pausing.
                RetryDecision::Again(_) if tries < servers && !is_cluster_wide(&failure) => Some(Duration::ZERO),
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
        self.shared.timeout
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
        let wait = backoff(tries, jitter());
        let has_time = begun.elapsed() + wait < self.shared.patience;
        if has_time {
            sleep(wait).await;
        }
        has_time
    }

    async fn attempt(&self, endpoint: &Endpoint, call: &Call) -> Result<Answer, AttemptError> {
        let shared = &*self.shared;
        let longest = shared.timeout + call.wait;
        let mut answer = endpoint.exchange(&call.request, shared.servers.connect_timeout, longest).await?;
        if let Some(request) = (answer.status == 401).then(|| self.with_new_token(&call.request)).flatten() {
            answer = Box::pin(endpoint.exchange(&request, shared.servers.connect_timeout, longest)).await?;
        }
        if answer.status < 300 {
            return Ok(answer);
        }
        match Problem::read(answer.status, &answer.body) {
            Some(problem) => Err(AttemptError::Problem(Box::new(problem))),
            None => Err(AttemptError::Lost(format!(
                "{}: status {}, but the response is not from a codeq server",
                endpoint.url, answer.status
            ))),
        }
    }

    /// Returns the request with the current token, unless it has that token.
    fn with_new_token(&self, request: &Request<Bytes>) -> Option<Request<Bytes>> {
        let header = self.shared.servers.credentials.as_ref().filter(|source| source.is_renewable())?.header();
        let mut renewed = request.clone();
        (renewed.headers_mut().insert(AUTHORIZATION, header.clone()) != Some(header)).then_some(renewed)
    }

    /// Whether `error` ends when the client's token has been renewed.
    pub(crate) fn awaits_token(&self, error: &Error) -> bool {
        error.is(Code::TokenExpired) && self.shared.servers.credentials.as_ref().is_some_and(Credentials::is_renewable)
    }

    /// Sends the request and parses the JSON answer.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, call: &Call) -> Result<T, Error> {
        self.call(call).await.outcome.and_then(|answer| answer.json())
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
    matches!(failure, AttemptError::Problem(problem) if matches!(problem.status, 429 | 507) || problem.is_final())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_used_is_refused_at_once() {
        let none: [&str; 0] = [];
        for builder in [
            Client::builder(none),
            Client::builder(["http://a"]).token("a\nb"),
            Client::builder(["http://a"]).basic("me"),
        ] {
            assert!(matches!(builder.build(), Err(Error::Unusable(_))));
        }
    }
}
