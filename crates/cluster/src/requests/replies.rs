//! Returns replies to clients, with one wake-up per turn for each runtime.
//!
//! Waking another thread's runtime costs a system call. Each lane belongs to one runtime. The loop puts a turn's
//! replies into the lane and wakes it once; the lane's task then completes the futures, which run on the same thread.

use std::sync::Arc;

use base::Mono;
use base::machine::StateMachine;
use parking_lot::Mutex;
use replica::{Client, Reply};
use tokio::sync::{Notify, oneshot};

use crate::peer::answers::Answers;

/// Identifies a lane of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneId(pub(crate) usize);

/// The recipient of a reply.
pub(crate) enum ReplyTo<S: StateMachine> {
    /// A client of this node.
    Local {
        sender: oneshot::Sender<Reply<S>>,
        /// None: the reply is sent at once.
        lane: Option<LaneId>,
    },
    /// A client of another node, which has forwarded its request.
    Remote { answers: Arc<Answers<S>>, request: u64 },
}

impl<S: StateMachine> Client for ReplyTo<S> {
    fn is_gone(&self) -> bool {
        match self {
            ReplyTo::Local { sender, .. } => sender.is_closed(),
            ReplyTo::Remote { answers, .. } => answers.is_closed(),
        }
    }

    fn heard(&self) -> Option<Mono> {
        match self {
            ReplyTo::Local { .. } => None,
            ReplyTo::Remote { answers, .. } => answers.heard(),
        }
    }
}

pub(crate) type Replies<S> = Vec<(oneshot::Sender<Reply<S>>, Reply<S>)>;

/// The queue between the loop and a lane's task.
pub(crate) struct ReplyQueue<S: StateMachine> {
    waiting: Mutex<Replies<S>>,
    notify: Notify,
}

impl<S: StateMachine> ReplyQueue<S> {
    pub(crate) fn new() -> ReplyQueue<S> {
        ReplyQueue { waiting: Mutex::new(Vec::new()), notify: Notify::new() }
    }

    /// Queues a turn's replies; leaves `replies` empty.
    pub(crate) fn put(&self, replies: &mut Replies<S>) {
        let mut waiting = self.waiting.lock();
        let was_empty = waiting.is_empty();
        waiting.append(replies);
        drop(waiting);
        // If replies were queued already, the task has been woken.
        if was_empty {
            self.notify.notify_one();
        }
    }
}

/// The receiving end of a lane, for its runtime.
pub struct Lane<S: StateMachine> {
    pub(crate) id: LaneId,
    pub(crate) queue: Arc<ReplyQueue<S>>,
    pub(crate) undelivered: Undelivered<S>,
}

/// Handles a reply whose client has gone.
pub(crate) type Undelivered<S> = Arc<dyn Fn(Reply<S>) + Send + Sync>;

impl<S: StateMachine> Lane<S> {
    /// The id of the lane, for requests.
    pub fn id(&self) -> LaneId {
        self.id
    }

    /// Delivers replies without end. Run this as a task of the runtime that waits for them.
    pub async fn deliver(self) {
        let mut replies = Vec::new();
        loop {
            self.queue.notify.notified().await;
            std::mem::swap(&mut replies, &mut *self.queue.waiting.lock());
            for (sender, reply) in replies.drain(..) {
                if let Err(reply) = sender.send(reply) {
                    (self.undelivered)(reply);
                }
            }
        }
    }
}
