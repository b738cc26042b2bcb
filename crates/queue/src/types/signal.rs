//! What the state machine reports to the node that runs it. Signals are not part of the state.

use std::sync::Arc;

use base::{Incarnation, Index, Millis, ShardId};

use crate::types::callbacks::Callback;
use crate::types::events::EntryEvents;
use crate::types::id::TaskId;
use crate::types::spread::QueuePart;
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// A cancelled task that a worker holds.
#[derive(Clone, Debug)]
pub struct Stopping {
    /// The task.
    pub task: TaskId,
    /// The reason that the client gave.
    pub reason: Arc<str>,
    /// Whether the task has ended, and the lease with it.
    pub forced: bool,
}

/// A change of a task that metrics and charts count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// It was created.
    Created,
    /// It was leased.
    Claimed {
        /// The time for which it was ready.
        waited: Millis,
    },
    /// Its lease expired.
    LeaseExpired,
    /// An attempt failed or its lease expired, and the task gets another one.
    Retried,
    /// It ended.
    Ended {
        /// The state in which it ended.
        state: State,
        /// The time from creation to end.
        lived: Millis,
        /// The time from the last claim to the end. `None` if the task was not leased, or was leased before the state
        /// was restored.
        ran: Option<Millis>,
    },
}

/// A signal for observers.
#[derive(Clone, Debug)]
pub enum Signal {
    /// The same has happened to tasks of a queue, one after the other.
    Tasks {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
        /// What has happened.
        transition: Transition,
        /// The number of tasks.
        count: u64,
    },
    /// A queue was deleted.
    QueueDeleted {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
    },
    /// The shard has received a part of a spread queue, or the queue has moved.
    Spread(Arc<QueuePart>),
    /// A task that belongs to a trace or to a slot of a schedule has ended. Contains its history.
    Traced(Arc<TaskView>),
    /// The worker of a leased task should stop, because a client has cancelled the task.
    Stopping(Stopping),
    /// The first entry since the state was restored. No events are available for earlier entries.
    Begun {
        /// The shard.
        shard: ShardId,
        /// The entry.
        index: Index,
        /// The incarnation under which the entry's tasks are created.
        incarnation: Incarnation,
    },
    /// Events for subscribers.
    Events(EntryEvents),
    /// A callback waits for delivery, or has failed at once.
    Callback(Callback),
    /// A subscription was added or removed.
    Subscriptions,
    /// A schedule may need the leader.
    Schedules,
    /// The leader must send operations to other shards, or wake batches.
    Outbox,
}
