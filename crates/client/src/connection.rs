//! Connections to one server: opened on demand, reused and closed after an idle period.
//!
//! Errors say whether the request was sent. A request that was not sent had no effect.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::client::conn::http2;
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderValue, TE};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use serde::de::DeserializeOwned;
use tls::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::Error;
use crate::lock::lock;
use crate::race::first_success;
use crate::repeat::AttemptError;
use crate::warning::Warning;

/// Servers close connections that are idle for two minutes. The client discards them earlier, so that no request is
/// sent on a connection that is being closed.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Time after an answer for which a server gets requests without a probe.
const TRUST_MAX: Duration = Duration::from_secs(5);
/// Size limit of a response body, in bytes. Fits a batch of claimed tasks with the largest payloads that a server can
/// be configured to accept.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Flow-control window of a stream, in bytes: the size of the replies that may be on their way.
const WINDOW_BYTES: u32 = 8 << 20;
/// The largest frame that a server may send. The tasks of a usual claim fit into one, and are then not copied.
const FRAME_BYTES_MAX: u32 = 256 << 10;
/// Interval of the pings on a connection with a stream.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Time within which the server must answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Prefix of endpoints that are Unix sockets.
const SOCKET: &str = "unix:";

/// One server.
pub(crate) struct Endpoint {
    /// `http://host:port` with an optional path prefix, or `unix:` followed by the path of a socket.
    pub(crate) url: String,
    transport: Transport,
    host: HeaderValue,
    prefix: String,
    idle: Mutex<Vec<Idle>>,
    /// The time of the last answer, unless an attempt has had none since.
    answered: Mutex<Option<Instant>>,
}

/// The transport to the server.
enum Transport {
    /// TCP to a host and port.
    Plain(String),
    /// TLS to a host and port. `name` is the name that the server's certificate must contain.
    Encrypted { address: String, name: String, tls: ClientTls },
    /// A Unix socket.
    Socket(PathBuf),
}

struct Idle {
    sender: SendRequest<Full<Bytes>>,
    since: Instant,
}

/// A response with any status.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Bytes,
    /// The log position of the response, as `shard:term:index`. Empty if there is none.
    pub position: String,
    /// Whether an earlier call with the same idempotency key created the result.
    pub is_replayed: bool,
}

impl Answer {
    /// Parses the body as JSON.
    ///
    /// # Errors
    /// `Error::Unknown` if the body does not match `T`: the effect of the request is unknown.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let read = serde_json::from_slice(&self.body);
        read.map_err(|why| Error::unexpected(self.status, why))
    }

    /// Returns the parts of the request that the server has changed or ignored.
    pub fn warnings(&self) -> Vec<Warning> {
        Warning::all_in(&self.body)
    }
}

/// A request body for [`Client::upload`](crate::Client::upload).
pub trait Upload: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static {}

impl<B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static> Upload for B {}

/// A response with any status, whose body is read in pieces.
#[derive(Debug)]
pub struct Pieces {
    /// The HTTP status.
    pub status: u16,
    url: String,
    response: Response<Incoming>,
    /// The deadline of the response head, and of the whole body in [`Pieces::whole`].
    until: Instant,
}

impl Pieces {
    /// Returns the next piece of the body, or `None` at its end. Waits up to `longest`.
    ///
    /// # Errors
    /// `Error::Unknown` if the connection breaks or no data arrives within `longest`.
    pub async fn next(&mut self, longest: Duration) -> Result<Option<Bytes>, Error> {
        let broken =
            |why: &dyn std::fmt::Display| Error::Unknown(format!("{}: the response is incomplete: {why}", self.url));
        loop {
            let frame = timeout(longest, self.response.body_mut().frame()).await;
            match frame.map_err(|_| broken(&format!("no data for {longest:?}")))? {
                None => return Ok(None),
                Some(Err(why)) => return Err(broken(&why)),
                // Ignore trailers.
                Some(Ok(frame)) => {
                    if let Ok(piece) = frame.into_data() {
                        return Ok(Some(piece));
                    }
                }
            }
        }
    }

    /// Reads the rest of the body within the response timeout.
    ///
    /// # Errors
    /// `Error::Unknown` if the connection breaks, the timeout passes or the body exceeds the size limit of a response.
    pub async fn whole(self) -> Result<Answer, Error> {
        let read = timeout_at(self.until, read(self.response)).await;
        let answer = read.unwrap_or_else(|_| Err("timed out while reading the response".into()));
        answer.map_err(|why| Error::Unknown(format!("{}: {why}", self.url)))
    }
}

impl Endpoint {
    /// # Errors
    /// `Error::Unusable` if `url` is invalid. Without `tls`, `https://` needs the system's certificate authorities.
    pub(crate) fn new(url: &str, tls: Option<&ClientTls>) -> Result<Endpoint, Error> {
        let bad = |why: &str| Error::unusable(&format!("invalid endpoint {url:?}"), why);
        if let Some(path) = url.strip_prefix(SOCKET) {
            if path.is_empty() {
                return Err(bad("the path of the socket is missing"));
            }
            let (transport, host) = (Transport::Socket(path.into()), HeaderValue::from_static("localhost"));
            return Ok(Endpoint {
                url: url.into(),
                transport,
                host,
                prefix: String::new(),
                idle: Mutex::default(),
                answered: Mutex::default(),
            });
        }
        let whole = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let uri: hyper::Uri = whole.parse().map_err(|_| bad("not a URL"))?;
        let (scheme, port) = match uri.scheme_str() {
            Some("http") => ("http", 80),
            Some("https") => ("https", 443),
            _ => return Err(bad("the scheme must be http:// or https://")),
        };
        let authority = uri.authority().ok_or_else(|| bad("the host is missing"))?;
        if authority.as_str().contains('@') {
            return Err(bad("a URL with credentials is not supported; pass the token separately"));
        }
        let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(port));
        let transport = match (scheme, tls) {
            ("http", _) => Transport::Plain(address),
            (_, tls) => {
                let name = authority.host().trim_matches(['[', ']']).to_owned();
                let tls = tls.cloned().map_or_else(ClientTls::to_others, Ok).map_err(|why| bad(&why.to_string()))?;
                Transport::Encrypted { address, name, tls }
            }
        };
        let host = HeaderValue::from_str(authority.as_str()).map_err(|_| bad("not a URL"))?;
        let prefix = uri.path().trim_end_matches('/').to_owned();
        let url = format!("{scheme}://{authority}{prefix}");
        Ok(Endpoint { url, transport, host, prefix, idle: Mutex::default(), answered: Mutex::default() })
    }

    /// Whether the server has answered recently.
    pub(crate) fn is_trusted(&self) -> bool {
        lock(&self.answered).is_some_and(|time| time.elapsed() < TRUST_MAX)
    }

    pub(crate) fn on_answer(&self) {
        *lock(&self.answered) = Some(Instant::now());
    }

    /// Records an attempt without an answer. Closes the idle connections, which may be silent too.
    pub(crate) fn on_silence(&self) {
        *lock(&self.answered) = None;
        lock(&self.idle).clear();
    }

    /// Sends a request and reads the whole response. `connect_timeout` limits opening the connection, `longest` limits
    /// the rest.
    pub(crate) async fn exchange(
        &self,
        request: &Request<Bytes>,
        connect_timeout: Duration,
        longest: Duration,
    ) -> Result<Answer, AttemptError> {
        let result = self.round_trip(request, connect_timeout, longest).await;
        result.inspect(|_| self.on_answer()).inspect_err(|_| self.on_silence())
    }

    async fn round_trip(
        &self,
        request: &Request<Bytes>,
        connect_timeout: Duration,
        longest: Duration,
    ) -> Result<Answer, AttemptError> {
        let until = Instant::now() + longest;
        loop {
            let (mut sender, is_fresh) = match self.take() {
                Some(sender) => (sender, false),
                None => (self.reach(connect_timeout).await?, true),
            };
            let body = Full::new(request.body().clone());
            let response = match self.hand_over(&mut sender, self.addressed(request, body), until).await {
                // The server may have closed the idle connection. The request was not sent, so retry on another one.
                Err(AttemptError::NotSent(_)) if !is_fresh => continue,
                response => response?,
            };
            let read = timeout_at(until, read(response)).await;
            let answer =
                read.unwrap_or_else(|_| Err(format!("timed out after {longest:?} while reading the response")));
            let answer = answer.map_err(|why| AttemptError::Lost(format!("{}: {why}", self.url)))?;
            if !sender.is_closed() {
                let idle = Idle { sender, since: Instant::now() };
                lock(&self.idle).push(idle);
            }
            return Ok(answer);
        }
    }

    /// Opens a new connection. This has no effect on the server's data.
    pub(crate) async fn reach<B: Upload>(&self, longest: Duration) -> Result<SendRequest<B>, AttemptError> {
        let late = |_| AttemptError::NotSent(format!("{}: no connection within {longest:?}", self.url));
        timeout(longest, self.connect()).await.map_err(late)?
    }

    /// Sends a request on a dedicated connection and waits for the head of the response.
    pub(crate) async fn open<B: Upload>(
        &self,
        mut sender: SendRequest<B>,
        request: &Request<Bytes>,
        body: B,
        longest: Duration,
    ) -> Result<Pieces, AttemptError> {
        let until = Instant::now() + longest;
        let response = self.hand_over(&mut sender, self.addressed(request, body), until).await;
        let response = response.inspect(|_| self.on_answer()).inspect_err(|_| self.on_silence())?;
        Ok(Pieces { status: response.status().as_u16(), url: self.url.clone(), response, until })
    }

    /// Sends a request and waits for the head of the response.
    async fn hand_over<B: Upload>(
        &self,
        sender: &mut SendRequest<B>,
        request: Request<B>,
        until: Instant,
    ) -> Result<Response<Incoming>, AttemptError> {
        if sender.ready().await.is_err() {
            return Err(AttemptError::NotSent(format!("{}: the server closed the connection", self.url)));
        }
        let begun = Instant::now();
        match timeout_at(until, sender.try_send_request(request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(failure)) if failure.message().is_some() => {
                Err(AttemptError::NotSent(format!("{}: {}", self.url, failure.into_error())))
            }
            Ok(Err(failure)) => Err(AttemptError::Lost(format!("{}: {}", self.url, failure.into_error()))),
            Err(_) => Err(AttemptError::Lost(format!("{}: no response within {:?}", self.url, until - begun))),
        }
    }

    /// Calls a gRPC method on a dedicated connection. Returns the body of the response, or `None` if the server does
    /// not offer the method.
    pub(crate) async fn open_grpc<B: Upload + Unpin>(
        &self,
        path: &str,
        metadata: HeaderMap,
        body: B,
    ) -> Option<Incoming> {
        let mut sender = match &self.transport {
            Transport::Plain(address) => speak_http2(dial(address).await.ok()?).await.ok()?,
            Transport::Encrypted { address, name, tls } => {
                let stream = tls.for_http2().connect(name, dial(address).await.ok()?).await.ok()?;
                speak_http2(stream).await.ok()?
            }
            // Servers offer gRPC only on ports.
            Transport::Socket(_) => return None,
        };
        let mut request = Request::post(format!("{}{path}", self.url)).body(body).ok()?;
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.extend(metadata);
        let response = sender.send_request(request).await.ok()?;
        let kind = response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
        (response.status() == StatusCode::OK && kind.starts_with(b"application/grpc")).then(|| response.into_body())
    }

    /// Addresses a request to this server: adds the path prefix and the `Host` header.
    fn addressed<B>(&self, request: &Request<Bytes>, body: B) -> Request<B> {
        let mut own = Request::new(body);
        *own.method_mut() = request.method().clone();
        *own.uri_mut() = if self.prefix.is_empty() {
            request.uri().clone()
        } else {
            let path = format!("{}{}", self.prefix, request.uri());
            path.parse().expect("two joined paths are a valid path")
        };
        *own.headers_mut() = request.headers().clone();
        own.headers_mut().insert(HOST, self.host.clone());
        own
    }

    /// Takes the most recently used idle connection.
    fn take(&self) -> Option<SendRequest<Full<Bytes>>> {
        let mut idle = lock(&self.idle);
        let last = idle.pop()?;
        if last.since.elapsed() > IDLE_MAX || last.sender.is_closed() {
            // The other connections have been idle for longer.
            idle.retain(|other| other.since.elapsed() <= IDLE_MAX && !other.sender.is_closed());
            return idle.pop().map(|idle| idle.sender);
        }
        Some(last.sender)
    }

    async fn connect<B: Upload>(&self) -> Result<SendRequest<B>, AttemptError> {
        let not_sent = |why: &dyn std::fmt::Display| AttemptError::NotSent(format!("{}: {why}", self.url));
        let sender = match &self.transport {
            Transport::Plain(address) => speak(dial(address).await.map_err(|cause| not_sent(&cause))?).await,
            Transport::Encrypted { address, name, tls } => {
                let stream = dial(address).await.map_err(|cause| not_sent(&cause))?;
                let encrypted = tls.connect(name, stream).await.map_err(|cause| match cause.kind() {
                    ErrorKind::InvalidData => AttemptError::Untrusted(format!("{}: {cause}", self.url)),
                    _ => not_sent(&cause),
                });
                speak(encrypted?).await
            }
            Transport::Socket(path) => speak(UnixStream::connect(path).await.map_err(|cause| not_sent(&cause))?).await,
        };
        sender.map_err(|cause| not_sent(&cause))
    }
}

/// Connects to the first address of a name that accepts the connection.
async fn dial(address: &str) -> std::io::Result<TcpStream> {
    let attempts: Vec<_> = lookup_host(address).await?.map(TcpStream::connect).collect();
    let stream = match first_success(attempts).await {
        Ok(stream) => stream,
        Err(mut failures) => return Err(failures.pop().unwrap_or_else(|| ErrorKind::AddrNotAvailable.into())),
    };
    stream.set_nodelay(true).map(|()| stream)
}

async fn speak<B: Upload>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<SendRequest<B>> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    // The task ends with the connection. The request in flight reports connection errors.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

async fn speak_http2<B: Upload + Unpin>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<http2::SendRequest<B>> {
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .handshake(TokioIo::new(stream));
    let (sender, connection) = connection.await?;
    // The task ends with the connection.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

async fn read(response: Response<Incoming>) -> Result<Answer, String> {
    let status = response.status().as_u16();
    let headers = response.headers();
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let position = text("codeq-position").to_owned();
    let is_replayed = text("idempotency-replayed") == "true";
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|why| format!("the response is incomplete: {why}"))?.to_bytes();
    Ok(Answer { status, body, position, is_replayed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_urls_or_addresses() {
        for (given, url, address, prefix) in [
            ("http://a:8080", "http://a:8080", "a:8080", ""),
            ("a:8080", "http://a:8080", "a:8080", ""),
            ("http://a/", "http://a", "a:80", ""),
            ("http://a/queue/", "http://a/queue", "a:80", "/queue"),
            ("http://[::1]:80", "http://[::1]:80", "[::1]:80", ""),
        ] {
            let endpoint = Endpoint::new(given, None).expect("it can be used");
            assert!(matches!(&endpoint.transport, Transport::Plain(there) if there == address), "{given}");
            assert_eq!((&*endpoint.url, &*endpoint.prefix), (url, prefix));
        }
        let socket = Endpoint::new("unix:/run/codeq.sock", None).expect("it can be used");
        assert!(matches!(&socket.transport, Transport::Socket(path) if path.ends_with("codeq.sock")), "{}", socket.url);
        for bad in ["", "unix:", "ftp://a", "http://", "http://me:secret@a", "a b"] {
            assert!(matches!(Endpoint::new(bad, None), Err(Error::Unusable(_))), "{bad:?}");
        }
    }
}
