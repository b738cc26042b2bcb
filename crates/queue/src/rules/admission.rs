//! The limits that refuse a new task. The leader checks them before it proposes a creation, and apply checks those of
//! the queue again.

use crate::task::store::TaskStore;
use crate::types::create::Create;
use crate::types::rejection::Rejection;

/// Refuses a task that would exceed the limits of its queue or the quota of its tenant. A task that returns to its
/// queue after an attempt is never refused.
pub(crate) fn check_room(store: &TaskStore, queue: u32) -> Result<(), Rejection> {
    let most = store.queue_policy(queue).and_then(|own| own.limits.pending);
    let entry = store.tasks().queue(queue);
    let is_full = most.is_some_and(|most| entry.ready() as u64 + entry.delayed.len() >= most);
    if is_full { Err(Rejection::QueueFull) } else { store.check_quota(queue) }
}

/// Refuses a payload that is too large for its queue.
pub(crate) fn check_payload(store: &TaskStore, queue: u32, payload: &[u8]) -> Result<(), Rejection> {
    let most = store.queue_policy(queue).and_then(|own| own.limits.payload_bytes);
    most.filter(|most| payload.len() as u64 > *most).map_or(Ok(()), |most| Err(Rejection::PayloadTooLarge { most }))
}

/// Returns why the policy of its queue or the quota of its tenant would refuse a creation now.
fn queue_refusal(store: &TaskStore, create: &Create<'_>) -> Option<Rejection> {
    if !store.tasks().has_policies() {
        return None;
    }
    let queue = store.queue_id(create.tenant, create.command)?;
    let checked = check_payload(store, queue, create.payload).and_then(|()| check_room(store, queue));
    checked.err().filter(|_| !store.is_repeat(queue, create))
}

/// The limits of this node for one shard. They protect its memory before an operation is proposed, and are not
/// replicated. 0 means no limit.
#[derive(Clone, Copy, Default)]
pub(crate) struct NodeLimits {
    pub(crate) live_tasks: u64,
    /// The size of the waiting tasks of the batches in memory, in bytes.
    pub(crate) batch_bytes: u64,
}

/// The room for new tasks, as the leader sees it before it proposes an operation.
pub(crate) struct Capacity<'a> {
    store: &'a TaskStore,
    pub(crate) limits: NodeLimits,
}

impl<'a> Capacity<'a> {
    pub(crate) fn new(store: &'a TaskStore, limits: NodeLimits) -> Capacity<'a> {
        Capacity { store, limits }
    }

    /// Returns whether the shard has reached the limit of live tasks.
    pub(crate) fn is_full(&self) -> bool {
        self.limits.live_tasks > 0 && self.store.tasks().len() as u64 >= self.limits.live_tasks
    }

    /// Returns whether any creation can be refused now.
    pub(crate) fn is_limited(&self) -> bool {
        self.is_full() || self.store.tasks().has_policies()
    }

    /// Returns why a creation would be refused now.
    pub(crate) fn refusal(&self, create: &Create<'_>) -> Option<Rejection> {
        self.is_full().then_some(Rejection::TooManyTasks).or_else(|| queue_refusal(self.store, create))
    }
}
