//! One connection: HTTP/1.1, or HTTP/2 by prior knowledge or by the choice of TLS.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::Service;
use hyper::{Request, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpStream, UnixStream};

use crate::activity::{ConnectionState, Connections, Serving, Watched};
use crate::handler::{Handler, Response};
use crate::io::{Socket, WatchedIo};
use crate::options::Options;
use crate::source::Source;

/// The first bytes from a client that uses HTTP/2 by prior knowledge.
const PREFACE: [u8; 14] = *b"PRI * HTTP/2.0";

/// Bytes that the parsers accept beyond [`Options::header_bytes_max`].
const EXPLAINED: usize = 64 << 10;

/// The largest frame of HTTP/2 that a client may send. A message in one frame needs one write, and is not copied.
const FRAME_BYTES_MAX: u32 = 64 << 10;

/// An accepted connection.
pub(crate) enum Accepted {
    /// Through a port.
    Port(TcpStream),
    /// Through a Unix socket.
    Socket(UnixStream),
}

/// What the connections of one thread share.
pub(crate) struct Shared<H> {
    pub(crate) handler: H,
    pub(crate) options: Arc<Options>,
    pub(crate) connections: Arc<Connections>,
}

/// Serves one connection until it closes.
pub(crate) async fn serve<H: Handler>(shared: Arc<Shared<H>>, accepted: Accepted, port: H::Port) {
    let source = match &accepted {
        Accepted::Socket(_) => Source::Socket,
        Accepted::Port(stream) => match stream.peer_addr() {
            Ok(peer) => Source::Address(peer.ip()),
            Err(_) => return,
        },
    };
    let (number, watched) = shared.connections.enter();
    let connection = Connection { shared, watched, source, port };
    tokio::select! {
        biased;
        () = connection.speak(accepted) => {}
        () = connection.watched.close.given() => {}
    }
    connection.shared.connections.leave(number);
}

struct Connection<H: Handler> {
    shared: Arc<Shared<H>>,
    watched: Arc<Watched>,
    source: Source,
    port: H::Port,
}

impl<H: Handler> Clone for Connection<H> {
    fn clone(&self) -> Connection<H> {
        Connection { shared: self.shared.clone(), watched: self.watched.clone(), ..*self }
    }
}

impl<H: Handler> Connection<H> {
    /// Selects the protocol. The protocols are boxed, so that an idle connection needs memory only for its own.
    async fn speak(&self, accepted: Accepted) {
        let stream = match accepted {
            Accepted::Port(stream) => stream,
            // Only programs of this machine use the socket. It needs neither TLS nor HTTP/2.
            Accepted::Socket(stream) => return Box::pin(self.speak_h1(stream)).await,
        };
        if let Some(tls) = &self.shared.options.tls {
            // The TLS handshake has the same timeout as the head of a request.
            self.watched.set(ConnectionState::Head);
            // If the handshake fails, TLS reports the error to the client.
            let Ok(stream) = Box::pin(tls.accept(stream)).await else { return };
            self.watched.set(ConnectionState::Idle);
            let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            return match is_h2 {
                true => Box::pin(self.speak_h2(stream)).await,
                false => Box::pin(self.speak_h1(stream)).await,
            };
        }
        let mut first = [0; PREFACE.len()];
        // A first packet that is shorter than the preface is HTTP/1.1, because no client splits the preface.
        let peeked = tokio::select! {
            peeked = stream.peek(&mut first) => peeked,
            // The client has not sent a request.
            () = self.watched.finish.given() => return,
        };
        match peeked {
            Ok(_) if first == PREFACE => Box::pin(self.speak_h2(stream)).await,
            Ok(length) if length > 0 => Box::pin(self.speak_h1(stream)).await,
            _ => {}
        }
    }

    async fn speak_h1(&self, stream: impl Socket) {
        let io = WatchedIo { io: stream, watched: self.watched.clone(), bytes_begin_heads: true };
        let connection = server::conn::http1::Builder::new()
            .max_headers(100)
            .max_buf_size(self.shared.options.header_bytes_max + EXPLAINED)
            .serve_connection(TokioIo::new(io), self.clone());
        let mut connection = std::pin::pin!(connection);
        if !self.ends_by_itself(connection.as_mut()).await {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }

    async fn speak_h2(&self, stream: impl Socket) {
        let options = &self.shared.options;
        // An idle HTTP/2 connection still receives pings, so received bytes do not mean that a request has started.
        let io = WatchedIo { io: stream, watched: self.watched.clone(), bytes_begin_heads: false };
        let connection = server::conn::http2::Builder::new(SameThread)
            .timer(TokioTimer::new())
            .max_concurrent_streams(128)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_header_list_size(u32::try_from(options.header_bytes_max + EXPLAINED).unwrap_or(u32::MAX))
            .initial_stream_window_size(options.stream_window)
            .initial_connection_window_size(options.connection_window)
            .keep_alive_interval(Some(options.ping_interval))
            .keep_alive_timeout(Duration::from_secs(10))
            .serve_connection(TokioIo::new(io), self.clone());
        let mut connection = Box::pin(connection);
        if !self.ends_by_itself(connection.as_mut()).await {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }

    /// Runs the protocol until it ends, or until the server wants to finish the connection.
    async fn ends_by_itself(&self, protocol: impl Future) -> bool {
        tokio::select! {
            biased;
            // Errors here are caused by the client: it disconnected, or sent invalid HTTP and received an error.
            _ = protocol => true,
            () = self.watched.finish.given() => false,
        }
    }
}

impl<H: Handler> Service<Request<Incoming>> for Connection<H> {
    type Response = Response;
    type Error = Infallible;
    /// Boxed, because it is large and hyper moves it several times.
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let Connection { shared, watched, source, port } = self.clone();
        Box::pin(async move {
            let serving = Serving::begin(watched);
            let mut response = shared.handler.answer(request, source, port).await;
            response.body_mut().hold(serving);
            Ok(response)
        })
    }
}

/// Runs the tasks of HTTP/2 on the connection's own thread.
#[derive(Clone, Copy)]
struct SameThread;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for SameThread {
    fn execute(&self, future: F) {
        tokio::spawn(future);
    }
}
