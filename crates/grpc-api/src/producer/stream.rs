//! Reads the messages of a producer, as far as the limit of tasks in work allows.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use auth::rate_limits::{Client, Quota};
use auth::{Action, Principal};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use proto::framed;
use proto::producer::{self as wire, ProducerEvent, ServerEvent};
use tokio::sync::OwnedSemaphorePermit;

use crate::exchange::{Replies, Requests};
use crate::hello::{End, Features, Identity, Opening, draining, no_hello};
use crate::producer::tasks::PendingCreations;
use crate::state::Grpc;
use crate::status::{Kind, Status};

/// Serves the stream until it ends.
pub(crate) async fn serve(opening: Opening) -> Status {
    match Stream::open(opening).await {
        Ok(mut stream) => poll_fn(|context| stream.poll(context)).await,
        Err(status) => status,
    }
}

struct Stream {
    grpc: Arc<Grpc>,
    requests: Requests,
    replies: Replies,
    principal: Arc<Principal>,
    /// The client, for rate limits.
    client: Client,
    features: Features,
    /// Creations in work. Each returns complete messages.
    work: FuturesUnordered<Pin<Box<dyn Future<Output = Acks> + Send>>>,
    /// The number of tasks in `work`.
    tasks: usize,
    /// The client sends no more tasks.
    is_read: bool,
    end: End,
    _permit: OwnedSemaphorePermit,
}

/// The acknowledgements of tasks.
struct Acks {
    tasks: usize,
    messages: Vec<u8>,
}

impl Stream {
    async fn open(mut opening: Opening) -> Result<Stream, Status> {
        let permit = opening.enter()?;
        let first = opening.first().await?;
        let Ok(Some(ProducerEvent::Hello(hello))) = ProducerEvent::read(&first) else { return Err(no_hello()) };
        let Identity { principal, client, end } = opening.identify(Action::Create, hello.token).await?;
        let Opening { grpc, requests, replies, .. } = opening;
        let ack = wire::HelloAck {
            tenant_id: &principal.tenant,
            subject: &principal.subject,
            features: Features::OF_PRODUCERS.to_vec(),
            node_id: &grpc.shards.node().identity().node,
            max_message_bytes: u32::try_from(grpc.shared.settings.grpc.receive_bytes_max).unwrap_or(u32::MAX),
        };
        let mut out = Vec::new();
        framed(&mut out, |out| ServerEvent::HelloAck(ack).write(out));
        replies.send(Bytes::from(out));
        Ok(Stream {
            requests,
            replies,
            principal,
            client,
            features: Features::of(&hello.features),
            work: FuturesUnordered::new(),
            tasks: 0,
            is_read: false,
            end,
            _permit: permit,
            grpc,
        })
    }

    /// Does everything that is possible now. Ready: the stream ends.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        let mut out = Vec::new();
        let ended = self.advance(context, &mut out);
        if !out.is_empty() {
            self.replies.send(Bytes::from(out));
        }
        ended
    }

    fn advance(&mut self, context: &mut Context<'_>, out: &mut Vec<u8>) -> Poll<Status> {
        loop {
            let mut is_idle = true;
            while let Poll::Ready(Some(acks)) = self.work.poll_next_unpin(context) {
                self.tasks -= acks.tasks;
                if out.is_empty() {
                    *out = acks.messages
                } else {
                    out.extend_from_slice(&acks.messages)
                }
                is_idle = false;
            }
            match self.end.poll(context) {
                Poll::Pending => {}
                Poll::Ready(Ok(grace_ms)) => {
                    if self.features.drain {
                        let drain = wire::Drain { grace_ms, reason: "the server is shutting down" };
                        framed(out, |out| ServerEvent::Drain(drain).write(out));
                    }
                    is_idle = false;
                }
                Poll::Ready(Err(status)) => return Poll::Ready(status),
            }
            match self.read(context, out) {
                Ok(has_read) => is_idle &= !has_read,
                Err(status) => return Poll::Ready(status),
            }
            match () {
                () if !is_idle => {}
                () if self.is_read && self.work.is_empty() => return Poll::Ready(Status::OK),
                // A client that does not know the feature sends tasks until the stream ends.
                () if self.end.is_draining && self.work.is_empty() && !self.features.drain => {
                    return Poll::Ready(draining());
                }
                () => return Poll::Pending,
            }
        }
    }

    /// Takes all tasks that have arrived. Returns false if there are none, or if too many are in work.
    fn read(&mut self, context: &mut Context<'_>, out: &mut Vec<u8>) -> Result<bool, Status> {
        let limits = &self.grpc.shared.settings.grpc;
        let (events_max, bytes_max) = (limits.events_in_work_max, limits.receive_bytes_max);
        let mut arrived = PendingCreations::new(self.grpc.shards.now());
        let mut has_read = false;
        let mut ended = Ok(());
        while !self.is_read && self.tasks + arrived.count < events_max {
            let Poll::Ready(message) = self.requests.poll_next(context, bytes_max) else { break };
            has_read = true;
            match message {
                Ok(Some(message)) => self.on_message(message, &mut arrived, out),
                Ok(None) => self.is_read = true,
                Err(status) => {
                    ended = Err(status);
                    break;
                }
            }
        }
        if arrived.count > 0 {
            let tasks = arrived.count;
            let created = arrived.create(self.grpc.clone(), self.principal.clone(), self.features.details);
            self.tasks += tasks;
            self.work.push(Box::pin(async move { Acks { tasks, messages: created.await } }));
        }
        ended.map(|()| has_read)
    }

    fn on_message(&self, message: Bytes, arrived: &mut PendingCreations, out: &mut Vec<u8>) {
        let mut send_error = |code: Kind, message: &str| {
            let code = code.name();
            let error = wire::ServerError { code: &code, message, error_code: "" };
            framed(out, |out| ServerEvent::ServerError(error).write(out));
        };
        let (is_batch, tasks) = match ProducerEvent::read(&message) {
            Ok(Some(ProducerEvent::CreateTask(task))) => (false, vec![task]),
            Ok(Some(ProducerEvent::CreateTaskBatch(batch))) => (true, batch.tasks),
            Ok(Some(ProducerEvent::Hello(_))) => return send_error(Kind::FailedPrecondition, "already-authenticated"),
            Ok(None) => return send_error(Kind::InvalidArgument, "unknown-event"),
            Err(_) => return send_error(Kind::InvalidArgument, "malformed-event"),
        };
        let limits = &self.grpc.shared.rate_limits;
        let within_rate = limits
            .take(Quota::CreateTask, || self.client)
            .map_err(|wait| Box::new(limits.problem(Quota::CreateTask, wait).error("rate limit exceeded")));
        let problem = within_rate.and_then(|()| self.grpc.creator.check_running()).err();
        arrived.add(&self.grpc, &self.principal, &tasks, problem.as_deref());
        let seqs = tasks.iter().map(|task| task.seq).collect();
        arrived.end_message(message, is_batch, seqs);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // The tasks that were read are created, also if the cluster has no leader at the moment.
        let work = std::mem::take(&mut self.work);
        if let (false, Ok(runtime)) = (work.is_empty(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(work.for_each(|_| std::future::ready(())));
        }
    }
}
