//! A producer that creates tasks in the background. Tasks that arrive during a call are sent together in the next one.

mod order;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::client::Client;
use crate::error::Error;
use crate::hooks::Hooks;
use crate::producer::order::{Order, Outcome, QueuedTask};
use crate::routes::create::batch_length;
use crate::streams::MESSAGE_BATCH_MAX;
use crate::task::{Created, NewTask};

/// Limit for the payloads of tasks in flight, in KiB. Each task counts as at least 1 KiB.
const KIB_MAX: u32 = 16 << 10;
/// Limit of concurrent calls.
const CALLS_MAX: usize = 4;

/// Creates tasks in the background. Created by [`Client::producer`].
///
/// Tasks with the same ordering key are created in the order of [`send`](Producer::send), one after the other. If no
/// server accepts one of them in time, those that wait behind it fail with `Error::Unavailable`. Other tasks can
/// overtake each other.
///
/// Tasks in flight are limited to 16 MiB. Beyond that, [`send`](Producer::send) waits. The producer uses no batching
/// delay: a single task is sent immediately.
///
/// ```
/// # async fn example(client: codeq_client::Client) -> Result<(), codeq_client::Error> {
/// use codeq_client::NewTask;
///
/// let producer = client.producer();
/// let mut tickets = Vec::new();
/// for number in 0..1000 {
///     tickets.push(producer.send(NewTask::new("mail", &number)?).await);
/// }
/// for ticket in tickets {
///     ticket.await?;
/// }
/// # Ok(())
/// # }
/// # let runtime = tokio::runtime::Runtime::new().expect("a runtime");
/// # runtime.block_on(async {
/// #     let server = codeq_testserver::TestServer::start().await;
/// #     example(server.client()).await.expect("it runs");
/// #     assert_eq!(server.client().queue("mail").await.expect("it answers").ready, 1000);
/// #     server.stop().await;
/// # });
/// ```
#[derive(Debug)]
pub struct Producer {
    order: Arc<Order>,
    room: Arc<Semaphore>,
    hooks: Hooks,
}

/// Resolves to the result of creating one task. The producer creates the task even if the ticket is dropped.
#[derive(Debug)]
pub struct Ticket(oneshot::Receiver<Outcome>);

impl Client {
    /// Starts a producer that creates tasks in the background.
    pub fn producer(&self) -> Producer {
        self.producer_that_stops_keys(|_| false)
    }

    /// Starts a producer that leaves no gap in an ordering key. After a task has failed with an error that `stops_key`
    /// selects, all later tasks of its key fail with `Error::Unavailable`, and the producer does not send them.
    pub fn producer_that_stops_keys(&self, stops_key: fn(&Error) -> bool) -> Producer {
        let (queue, queued) = mpsc::unbounded_channel();
        // Ends after the producer is dropped and all its tasks are sent.
        tokio::spawn(run(self.clone(), queued));
        let hooks = self.shared.hooks.clone();
        let order = Order::new(queue, stops_key, hooks.clone());
        Producer { order, room: Arc::new(Semaphore::new(KIB_MAX as usize)), hooks }
    }
}

impl Producer {
    /// Queues `task` for creation. Waits while the tasks in flight exceed the limit.
    pub async fn send(&self, task: NewTask) -> Ticket {
        let task = self.hooks.before_create(task);
        let kib = u32::try_from(task.bytes().div_ceil(1024)).unwrap_or(KIB_MAX).min(KIB_MAX);
        let permit = self.room.clone().acquire_many_owned(kib).await.expect("the semaphore is never closed");
        let (ticket, ack) = oneshot::channel();
        self.order.admit(QueuedTask { task, ticket, permit, turn: None });
        Ticket(ack)
    }

    /// Waits until every task sent before this call has a result.
    pub async fn flush(&self) {
        drop(self.room.acquire_many(KIB_MAX).await);
    }
}

impl Future for Ticket {
    type Output = Result<Created, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let gone = || Error::Unknown("the runtime shut down before the task's result arrived".into());
        let outcome = ready!(Pin::new(&mut self.0).poll(context)).map_err(|_| gone())??;
        Poll::Ready(Ok(outcome.0.of(outcome.1)))
    }
}

async fn run(client: Client, mut queued: mpsc::UnboundedReceiver<QueuedTask>) {
    let calls = Arc::new(Semaphore::new(CALLS_MAX));
    let (mut waiting, mut tasks) = (Vec::new(), Vec::new());
    loop {
        // Tasks left over from the previous batch go first.
        if waiting.is_empty() && queued.recv_many(&mut waiting, MESSAGE_BATCH_MAX).await == 0 {
            return;
        }
        let call = calls.clone().acquire_owned().await.expect("the semaphore is never closed");
        while waiting.len() < MESSAGE_BATCH_MAX
            && let Ok(another) = queued.try_recv()
        {
            waiting.push(another);
        }
        tasks.reserve(waiting.len());
        let mut tickets = Vec::with_capacity(waiting.len());
        for QueuedTask { task, ticket, permit, turn } in waiting.drain(..) {
            tasks.push(task);
            tickets.push((ticket, permit, turn));
        }
        let length = batch_length(&tasks, MESSAGE_BATCH_MAX);
        let rest = tasks.drain(length..).zip(tickets.drain(length..));
        waiting.extend(rest.map(|(task, (ticket, permit, turn))| QueuedTask { task, ticket, permit, turn }));
        let (client, mut batch) = (client.clone(), std::mem::take(&mut tasks));
        tokio::spawn(async move {
            let results = client.create_some(&mut batch).await;
            for ((task, result), (ticket, permit, turn)) in batch.into_iter().zip(results).zip(tickets) {
                QueuedTask { task, ticket, permit, turn }.conclude(&client.shared.hooks, result);
            }
            drop(call);
        });
    }
}
