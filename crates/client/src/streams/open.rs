//! One open stream: messages to the server, and the replies for which callers wait.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use proto::{Frames, framed};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::connection::ANSWER_BYTES_MAX;
use crate::lock::lock;
use crate::profile::describe_worker;
use crate::servers::Servers;

/// What a worker says about itself. A producer says nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// The name of this process.
    pub(crate) instance: String,
    pub(crate) slots: u32,
}

/// A gRPC service of the server: its messages, and how replies belong to requests.
pub(crate) trait Service: Sized + Send + 'static {
    /// Path of the method.
    const PATH: &'static str;
    /// Identifies the reply to a request.
    type Key: Ord + Send;
    type Reply: Send;
    /// The server's hello.
    type Hello: Clone + Send + Sync;

    /// Appends the first message of the client.
    fn write_hello(identity: &Identity, out: &mut Vec<u8>);

    /// Reads the first message of the server. Returns it with the maximum size of a message to the server.
    fn read_hello(message: &[u8]) -> Option<(Self::Hello, u32)>;

    /// Reads another message of the server.
    fn read(message: &[u8]) -> Event<Self>;

    /// Whether a server that is about to stop still answers this request.
    fn is_answered_while_draining(key: &Self::Key) -> bool;

    /// Appends what the server must know about a reply for which nobody waits any more.
    fn on_unclaimed_reply(reply: Self::Reply, out: &mut Vec<u8>);
}

/// A message of the server.
pub(crate) enum Event<S: Service> {
    Reply(S::Key, S::Reply),
    /// The server refuses the request, or the client has taken it back.
    Refused(S::Key),
    /// The server stops. It answers requests that are in work.
    Drain,
    /// Not meant for a request.
    Other,
}

/// No reply arrived, or none that settles the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoReply {
    /// Whether the server may have executed the request.
    pub(crate) maybe_done: bool,
}

/// An open stream.
pub(crate) struct OpenStream<S: Service> {
    servers: Arc<Servers>,
    /// The index of its server.
    pub(super) server: usize,
    /// The header with which it was opened, which determines its tenant.
    pub(super) authorization: Option<HeaderValue>,
    state: Arc<Mutex<State<S>>>,
    pub(crate) hello: S::Hello,
    /// Maximum size of a message.
    bytes_max: usize,
    last_number: AtomicU64,
}

struct State<S: Service> {
    /// Messages for the connection. Callers wait for their replies, which limits the messages.
    out: Vec<u8>,
    /// Wakes the connection.
    sending: Option<Waker>,
    waiting: BTreeMap<S::Key, oneshot::Sender<S::Reply>>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Open,
    /// The stream takes no more requests, and ends when the last reply has arrived.
    Ending,
    Ended,
}

impl<S: Service> State<S> {
    fn send(&mut self, messages: Vec<u8>) {
        if self.out.is_empty() {
            self.out = messages
        } else {
            self.out.extend(messages)
        }
        self.wake();
    }

    fn wake(&mut self) {
        self.sending.take().into_iter().for_each(Waker::wake);
    }

    fn end(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
        match phase {
            // Without its sender, a waiting request ends.
            Phase::Ended => self.waiting.clear(),
            _ => self.waiting.retain(|key, _| S::is_answered_while_draining(key)),
        }
        self.wake();
    }

    fn take(&mut self, message: &[u8]) {
        let (key, reply) = match S::read(message) {
            Event::Reply(key, reply) => (key, Some(reply)),
            Event::Refused(key) => (key, None),
            Event::Drain => return self.end(Phase::Ending),
            Event::Other => return,
        };
        let ack = self.waiting.remove(&key);
        let left = match (ack, reply) {
            (Some(ack), Some(reply)) => ack.send(reply).err(),
            (_, reply) => reply,
        };
        if let Some(reply) = left {
            S::on_unclaimed_reply(reply, &mut self.out);
        }
        if !self.out.is_empty() || self.phase > Phase::Open {
            self.wake();
        }
    }
}

impl<S: Service> OpenStream<S> {
    /// Opens a stream to the preferred server. Returns `None` if that server offers none.
    pub(super) async fn open(servers: Arc<Servers>, identity: &Identity) -> Option<OpenStream<S>> {
        let server = servers.choose(&[], servers.connect_timeout).await.ok()?;
        let mut out = Vec::new();
        S::write_hello(identity, &mut out);
        let state = State { out, sending: None, waiting: BTreeMap::new(), phase: Phase::Open };
        let state = Arc::new(Mutex::new(state));
        let mut metadata = HeaderMap::new();
        if identity.slots > 0 {
            describe_worker(identity.slots, &mut metadata);
        }
        servers.identify(&mut metadata);
        let authorization = servers.authorization().ok()?;
        metadata.extend(authorization.clone().map(|header| (AUTHORIZATION, header)));
        // Also ends the request if the stream does not open.
        let reading = Reading(state.clone());
        let opening = servers.endpoints[server].open_grpc(S::PATH, metadata, Outgoing(state.clone()));
        let mut replies = timeout(servers.connect_timeout, opening).await.ok()??;
        let mut frames = Frames::default();
        let first = timeout(servers.connect_timeout, next(&mut replies, &mut frames)).await.ok()??;
        let (hello, bytes_max) = S::read_hello(&first)?;
        tokio::spawn(async move {
            while let Some(message) = next(&mut replies, &mut frames).await {
                lock(&reading.0).take(&message);
            }
        });
        Some(OpenStream {
            servers,
            server,
            authorization,
            state,
            hello,
            bytes_max: bytes_max as usize,
            last_number: AtomicU64::new(0),
        })
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.state).phase == Phase::Open
    }

    /// Draws `count` numbers that no other request has, and returns the first one.
    pub(super) fn numbers(&self, count: usize) -> u64 {
        1 + self.last_number.fetch_add(count as u64, Ordering::Relaxed)
    }

    /// Sends a message that has no reply of its own. `write` appends the message.
    pub(super) fn send(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut state = lock(&self.state);
        framed(&mut state.out, write);
        state.wake();
    }

    /// Sends a message, and waits up to `longest` for the reply with `key`. `write` appends the message. Sends
    /// nothing while another request waits for the same key, such as the report of the task's previous attempt.
    pub(super) async fn ask(
        &self,
        key: S::Key,
        longest: Duration,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<S::Reply, NoReply> {
        let mut message = Vec::new();
        framed(&mut message, write);
        let (ack, reply) = oneshot::channel();
        {
            let mut state = lock(&self.state);
            if message.len() > self.bytes_max || state.phase > Phase::Open || state.waiting.contains_key(&key) {
                return Err(NoReply { maybe_done: false });
            }
            state.waiting.insert(key, ack);
            state.send(message);
        }
        let mut waiting = Waiting { open_stream: self, reply };
        let endpoint = &self.servers.endpoints[self.server];
        match timeout(longest, &mut waiting.reply).await {
            Ok(reply) => reply.inspect(|_| endpoint.on_answer()).map_err(|_| NoReply { maybe_done: true }),
            Err(_) => {
                // The server hangs, or the connection is interrupted. HTTP calls may reach another server.
                lock(&self.state).end(Phase::Ended);
                endpoint.on_silence();
                Err(NoReply { maybe_done: true })
            }
        }
    }
}

impl<S: Service> Drop for OpenStream<S> {
    fn drop(&mut self) {
        lock(&self.state).end(Phase::Ending);
    }
}

/// A caller that waits for a reply. It may stop waiting just when the reply arrives.
struct Waiting<'a, S: Service> {
    open_stream: &'a OpenStream<S>,
    reply: oneshot::Receiver<S::Reply>,
}

impl<S: Service> Drop for Waiting<'_, S> {
    fn drop(&mut self) {
        self.reply.close();
        if let Ok(reply) = self.reply.try_recv() {
            let mut state = lock(&self.open_stream.state);
            S::on_unclaimed_reply(reply, &mut state.out);
            state.wake();
        }
    }
}

/// The task that reads replies. Requests end with it, also when the runtime drops it.
struct Reading<S: Service>(Arc<Mutex<State<S>>>);

impl<S: Service> Drop for Reading<S> {
    fn drop(&mut self) {
        lock(&self.0).end(Phase::Ended);
    }
}

/// Returns the next message, or `None` at the end of the stream.
async fn next(replies: &mut Incoming, frames: &mut Frames) -> Option<Bytes> {
    loop {
        if let Some(frame) = frames.next(ANSWER_BYTES_MAX).ok()? {
            return (!frame.is_compressed).then_some(frame.message);
        }
        // The status at the end does not matter: HTTP calls find out what is wrong.
        if let Ok(bytes) = replies.frame().await?.ok()?.into_data() {
            frames.push(bytes);
        }
    }
}

/// The body of the request.
pub(crate) struct Outgoing<S: Service>(Arc<Mutex<State<S>>>);

impl<S: Service> Body for Outgoing<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut state = lock(&self.0);
        if !state.out.is_empty() {
            let bytes = std::mem::take(&mut state.out);
            return Poll::Ready(Some(Ok(Frame::data(bytes.into()))));
        }
        if state.phase > Phase::Open && state.waiting.is_empty() {
            return Poll::Ready(None);
        }
        state.sending = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streams::worker::{Key, Reply, WorkerService};

    /// Goal: a second report of a task does not receive the answer to the first one.
    #[tokio::test]
    async fn a_key_has_one_request_at_a_time() {
        let state = State { out: Vec::new(), sending: None, waiting: BTreeMap::new(), phase: Phase::Open };
        let state = Arc::new(Mutex::new(state));
        let servers = crate::Client::new("http://127.0.0.1:1").unwrap().servers();
        let stream = OpenStream::<WorkerService> {
            servers,
            server: 0,
            authorization: None,
            state,
            hello: (),
            bytes_max: 100,
            last_number: AtomicU64::new(0),
        };
        let key = || Key::Reports("task".into());
        let ask = || stream.ask(key(), Duration::from_secs(5), |out| out.push(1));
        let second = async {
            assert_eq!(ask().await.err(), Some(NoReply { maybe_done: false }));
            let waiter = lock(&stream.state).waiting.remove(&key()).expect("the first request waits");
            assert!(waiter.send(Reply::Reports(Vec::new())).is_ok());
        };
        let (first, ()) = tokio::join!(biased; ask(), second);
        assert!(first.is_ok());
    }
}
