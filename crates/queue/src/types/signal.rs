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

/// A signal for observers.
#[derive(Clone, Debug)]
pub enum Signal {
    /// A task was created.
    Created {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
    },
    /// A task was leased.
    Claimed {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
        /// The time for which the task was ready.
        waited: Millis,
    },
    /// An attempt failed or its lease expired, and the task gets another one.
    Retried {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
    },
    /// A queue was deleted.
    QueueDeleted {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
    },
    /// The shard has received a part of a spread queue.
    Spread(Arc<QueuePart>),
    /// A task ended.
    Ended {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
        /// The state in which it ended.
        state: State,
        /// The time from creation to end.
        lived: Millis,
        /// The time from the last claim to the end. `None` if the task was not leased, or was leased before the state
        /// was restored.
        ran: Option<Millis>,
    },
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
    /// A lease expired.
    LeaseExpired {
        /// The tenant of the queue.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
    },
}
