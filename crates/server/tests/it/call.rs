//! A gRPC client: one call on one HTTP/2 connection, with messages in both directions.

use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use harness::PATIENCE;
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use proto::worker::{self, WorkerEvent};
use proto::{Frames, framed, producer};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// An open call.
pub(crate) struct Call {
    requests: Option<UnboundedSender<Bytes>>,
    response: Incoming,
    frames: Frames,
    trailers: HeaderMap,
    connection: JoinHandle<()>,
}

struct Messages(UnboundedReceiver<Bytes>);

impl Body for Messages {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.0.poll_recv(context).map(|message| message.map(|message| Ok(Frame::data(message))))
    }
}

impl Call {
    /// Opens a call. The server may send `window` bytes that this client has not read.
    pub(crate) async fn open(addr: SocketAddr, path: &str, window: u32) -> Call {
        Call::open_with(addr, path, window, &[]).await
    }

    pub(crate) async fn open_with(addr: SocketAddr, path: &str, window: u32, metadata: &[(&str, &str)]) -> Call {
        let stream = TcpStream::connect(addr).await.expect("the server listens");
        let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let handshake = builder.initial_stream_window_size(window).handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.expect("the server speaks HTTP/2");
        let connection = tokio::spawn(async move { drop(connection.await) });
        let (requests, messages) = unbounded_channel();
        let request = hyper::Request::post(format!("http://localhost{path}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let request = metadata.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let response = sender.send_request(request.body(Messages(messages)).expect("a request")).await;
        let response = response.expect("the server answers");
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "application/grpc");
        let (frames, trailers) = (Frames::default(), HeaderMap::new());
        Call { requests: Some(requests), response: response.into_body(), frames, trailers, connection }
    }

    /// Opens the stream of a worker and waits for its acceptance.
    pub(crate) async fn worker(addr: SocketAddr, hello: worker::Hello<'_>) -> Call {
        Call::worker_with(addr, hello, &[]).await
    }

    /// The same with metadata.
    pub(crate) async fn worker_with(addr: SocketAddr, hello: worker::Hello<'_>, metadata: &[(&str, &str)]) -> Call {
        let mut call = Call::open_with(addr, worker::STREAM, 1 << 20, metadata).await;
        call.work(&WorkerEvent::Hello(hello));
        let first = call.next().await;
        let accepted = worker::ServerEvent::read(&first).expect("an event");
        assert!(matches!(accepted, Some(worker::ServerEvent::HelloAck(_))), "{accepted:?}");
        call
    }

    /// Opens the stream of a producer and waits for its acceptance.
    pub(crate) async fn producer(addr: SocketAddr, hello: producer::Hello<'_>) -> Call {
        let mut call = Call::open(addr, producer::STREAM, 1 << 20).await;
        call.produce(&producer::ProducerEvent::Hello(hello));
        let first = call.next().await;
        let accepted = producer::ServerEvent::read(&first).expect("an event");
        assert!(matches!(accepted, Some(producer::ServerEvent::HelloAck(_))), "{accepted:?}");
        call
    }

    pub(crate) fn send(&self, message: &[u8]) {
        let mut out = Vec::new();
        framed(&mut out, |out| out.extend_from_slice(message));
        self.send_raw(out);
    }

    /// Sends bytes that need not be complete messages.
    pub(crate) fn send_raw(&self, bytes: Vec<u8>) {
        let requests = self.requests.as_ref().expect("the call is open");
        // The server may have ended the call.
        let _ = requests.send(bytes.into());
    }

    pub(crate) fn work(&self, event: &WorkerEvent<'_>) {
        let mut message = Vec::new();
        event.write(&mut message);
        self.send(&message);
    }

    pub(crate) fn produce(&self, event: &producer::ProducerEvent<'_>) {
        let mut message = Vec::new();
        event.write(&mut message);
        self.send(&message);
    }

    /// Sends no more messages.
    pub(crate) fn finish(&mut self) {
        self.requests = None;
    }

    /// The next message from the server.
    pub(crate) async fn next(&mut self) -> Bytes {
        self.maybe_next().await.unwrap_or_else(|| panic!("the call ended: {:?}", self.trailers))
    }

    pub(crate) async fn maybe_next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = self.frames.next(usize::MAX).expect("there is no limit") {
                return Some(frame.message);
            }
            let frame = timeout(PATIENCE, self.response.frame()).await.expect("the server answers in time")?;
            match frame.expect("the connection is open").into_data() {
                Ok(bytes) => self.frames.push(bytes),
                Err(frame) => self.trailers = frame.into_trailers().expect("data or trailers"),
            }
        }
    }

    /// Skips all messages until the end of the call. Returns its status and text.
    pub(crate) async fn end(self) -> (u16, String) {
        self.rest().await.1
    }

    /// The messages until the end of the call, and its status and text.
    pub(crate) async fn rest(mut self) -> (Vec<Bytes>, (u16, String)) {
        let mut messages = Vec::new();
        while let Some(message) = self.maybe_next().await {
            messages.push(message);
        }
        let text = |name: &str| self.trailers.get(name).map_or("", |value| value.to_str().expect("ASCII"));
        let status = text("grpc-status").parse().expect("the call has a status");
        (messages, (status, text("grpc-message").replace("%22", "\"").replace("%25", "%")))
    }

    /// Breaks the connection.
    pub(crate) fn cut(self) {
        self.connection.abort();
    }
}
