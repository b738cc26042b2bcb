//! The queries to a shard, and their answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Index, Millis, ScheduleTime};

use crate::types::account;
use crate::types::admission::{Demand, ShardUsage, Storage};
use crate::types::batches::{BatchDuties, BatchId, BatchOf, BatchRow, Hold, IdlePage, Located, RoomLimit};
use crate::types::bulk::Operation;
use crate::types::callbacks::{CallbackPage, CallbacksOf};
use crate::types::channels::{MessagePage, MessagesOf};
use crate::types::history::Terms;
use crate::types::id::{LeaseToken, TaskId};
use crate::types::outbox::{Dispatch, Mark};
use crate::types::policy::Policy;
use crate::types::queue_policy::{QuotaView, TenantLimits};
use crate::types::rejection::Rejection;
use crate::types::schedules::{DuePlace, SchedulePage, SchedulesOf};
use crate::types::stats::{Holding, Offer, QueueStats};
use crate::types::subscriptions::Subscription;
use crate::types::task::TaskView;
use crate::types::values::{ValuePage, ValuesOf};

/// The place in the changes of a shard's queues up to which a reader has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// The reader has all queues before number `first`, as they were after the entry `entry` or later.
    Queue {
        /// The number of the next queue.
        first: u32,
        /// The last entry applied when the reader began.
        entry: Index,
    },
    /// The reader has all queues as they were after this entry.
    Entry(Index),
}

impl Since {
    /// Nothing was read yet.
    pub const BEGINNING: Since = Since::Queue { first: 0, entry: Index(0) };
}

/// Selects queues of a tenant on a shard, ordered by name.
#[derive(Clone, Debug, Default)]
pub struct QueuesOf {
    /// The tenant.
    pub tenant: Arc<str>,
    /// Only queues whose name begins with this prefix.
    pub prefix: Arc<str>,
    /// Only queues whose name comes after this one.
    pub after: Option<Arc<str>>,
    /// Only these queues.
    pub commands: Option<BTreeSet<Arc<str>>>,
    /// Only queues that contain tasks, and spread ones, whose other parts may contain some.
    pub non_empty: bool,
    /// Only paused queues, or only queues that are not paused.
    pub paused: Option<bool>,
    /// Only queues with a policy of their own.
    pub with_policy: bool,
    /// Maximum number of queues.
    pub limit: usize,
}

/// A query to a shard.
#[derive(Clone, Debug)]
pub enum Query {
    /// Returns a task.
    Task {
        /// The tenant.
        tenant: Arc<str>,
        /// The task id.
        id: TaskId,
        /// Waits until the task has ended.
        until_ended: bool,
    },
    /// Returns a task after an entry has changed it, or after it has ended.
    TaskAfter {
        /// The tenant.
        tenant: Arc<str>,
        /// The task id.
        id: TaskId,
        /// Only changes by entries after this one count. If the entry is too old to know its later changes, the answer
        /// is immediate.
        index: Index,
    },
    /// Returns a task with its history after an entry has changed it, or after it has ended.
    History {
        /// The tenant.
        tenant: Arc<str>,
        /// The task id.
        id: TaskId,
        /// Only changes by entries after this one count. `None` returns the current state immediately.
        after: Option<Index>,
    },
    /// Returns the first entries of terms, and the last applied entry.
    Terms,
    /// Checks whether an operation on a lease would be rejected now.
    Lease {
        /// The tenant.
        tenant: Arc<str>,
        /// The task id.
        id: TaskId,
        /// The proof that the caller holds the lease.
        credential: OwnedCredential,
    },
    /// Returns the statistics of a queue.
    Queue {
        /// The tenant.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
    },
    /// Returns what an encoded `Op::Claim` would find now.
    Offer(Box<[u8]>),
    /// Returns the names of the tenants that have a queue, a schedule, a limit or a quota.
    Tenants,
    /// Returns the limits of all queues of a tenant together.
    Limits(Arc<str>),
    /// Returns the quota of a tenant with its usage.
    Quota(Arc<str>),
    /// Returns the statistics of all queues.
    Queues,
    /// Returns the statistics of selected queues.
    QueuesOf(QueuesOf),
    /// Returns the statistics of the queues of all tenants that changed after a place, about `limit` at a time.
    Changes {
        /// The place.
        since: Since,
        /// The number of queues after which the answer ends.
        limit: usize,
    },
    /// Returns the workers that hold leases of a tenant.
    Holdings {
        /// The tenant.
        tenant: Arc<str>,
    },
    /// Returns the number of a queue's ready tasks by the time for which they have been ready.
    Ages {
        /// The tenant.
        tenant: Arc<str>,
        /// The name of the queue.
        command: Arc<str>,
        /// The upper bounds of the ages, ascending.
        bounds: &'static [Millis],
    },
    /// Returns the bulk operations of a tenant, or of all tenants, in the order in which they began.
    Operations {
        /// The tenant. `None` for all tenants.
        tenant: Option<Arc<str>>,
        /// Only operations in progress.
        running: bool,
    },
    /// Returns ended operations that no longer need to be kept at this time.
    OutdatedOperations(ScheduleTime),
    /// Returns the contents of a task's artifacts, if the checkpoint may not have them yet.
    Contents(TaskId),
    /// Returns callbacks.
    Callbacks(CallbacksOf),
    /// Returns the subscriptions of a tenant, or of all tenants, in the order of their creation.
    Subscriptions(Option<Arc<str>>),
    /// Returns schedules of a tenant.
    Schedules(SchedulesOf),
    /// Returns schedules that need a leader now, in the order of their due times.
    DueSchedules {
        /// Only those after this place.
        after: Option<DuePlace>,
        /// Maximum number of schedules.
        limit: usize,
    },
    /// Returns a batch with some of its tasks, or where it is stored. Can wait until all tasks that the batch has
    /// started are in their queues.
    Batch(BatchOf),
    /// Returns a row of a batch, if the checkpoint may not contain it yet.
    BatchRow(BatchRow),
    /// Returns the task with this number in its batch, if it waits for room in a queue of this shard.
    HeldTask(BatchId, u32),
    /// Returns where the tasks of a batch's descendants wait for room.
    HeldBelow(BatchId),
    /// Returns the limit that leaves no room for a task in a queue.
    ReachedLimit {
        /// The tenant.
        tenant: Arc<str>,
        /// The queue.
        command: Arc<str>,
    },
    /// Returns whether a batch in memory has received tasks from the request with this key.
    BatchRequest(BatchId, [u8; 16]),
    /// Returns what the leader must do for the shard's batches.
    BatchDuties,
    /// Returns the batches after this id that can expire.
    IdleBatches(Option<BatchId>),
    /// Returns the last operation that the shard has sent to each shard, if that one has not confirmed it yet.
    Unconfirmed,
    /// Returns how many operations up to this one wait for their confirmation. Can wait for a confirmation.
    Undelivered(Mark),
    /// Returns why the shard has no room for a demand of this tenant.
    Refusal(Arc<str>, Demand),
    /// Returns for each of these encoded operations whether it is a repeat, which demands no room.
    Repeats(Arc<[Box<[u8]>]>),
    /// Returns when the idempotency keys of tasks expire. Each task comes with the scope digest of its key.
    KeyEnds(Arc<[(crate::TaskKey, [u8; 16])]>),
    /// Returns whether an encoded `Op::Declare` names another list than the one in effect, or whether an encoded
    /// `Op::SetOwned` would change a schedule.
    Differs(Arc<[u8]>),
    /// Returns whether the last entry has left due tasks for the next one.
    Overdue,
    /// Returns the key of [`crate::Op::OfferSigningKey`].
    SigningKey,
    /// Finds values.
    Values(ValuesOf),
    /// Reads a channel.
    Messages(MessagesOf),
    /// Returns what the shard holds.
    Usage,
    /// Returns what the tenants take, beginning with the queue of this number.
    Account(u32),
    /// Returns what a tenant stores, with its quota.
    Storage(Arc<str>),
    /// Returns what the leader must propose for the shard's outbox.
    Outbox,
    /// Returns the settings in force.
    Policy,
}

/// [`crate::op::Credential`] with an owned worker name.
#[derive(Clone, Debug)]
pub enum OwnedCredential {
    /// The lease token.
    Token(LeaseToken),
    /// The worker's name.
    Worker(Arc<str>),
    /// A token that is not valid for any lease.
    Unknown,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug)]
pub enum Answer {
    /// The task, live or recently ended.
    Task(Arc<TaskView>),
    /// The task is not in memory: it has ended and is in the checkpoint, or the tenant has no such task.
    NotLive {
        /// Slices of ended tasks that contain the task in the checkpoint although it was removed from them.
        dropped: Vec<u32>,
    },
    /// The first entries of terms.
    Terms {
        /// The remembered terms.
        terms: Terms,
        /// The last applied entry. `None` if no entry was applied since the state was restored.
        applied: Option<Index>,
    },
    /// The reason why an operation on the lease would be rejected.
    Lease(Result<(), Rejection>),
    /// The statistics of a queue. All zero for an unknown queue.
    Queue(Box<QueueStats>),
    /// What a claim would find. `None`: no task.
    Offer(Option<Box<Offer>>),
    /// The names of tenants.
    Tenants(BTreeSet<Arc<str>>),
    /// The limits of a tenant.
    Limits(TenantLimits),
    /// The quota of a tenant with its usage.
    Quota(QuotaView),
    /// The statistics of all queues.
    Queues(Vec<QueueStats>),
    /// The statistics of selected queues, ordered by name.
    QueuePage {
        /// The queues.
        queues: Vec<QueueStats>,
        /// The last queue name examined. `None` if there are no further queues.
        looked_to: Option<Arc<str>>,
    },
    /// The statistics of changed queues.
    Changes {
        /// The queues, each at most once.
        queues: Vec<QueueStats>,
        /// The place for the next query. [`Since::BEGINNING`]: the changes after the given place are no longer known,
        /// or a queue was deleted since.
        next: Since,
        /// Whether more queues have changed already.
        has_more: bool,
    },
    /// The workers that hold leases.
    Holdings(Vec<Holding>),
    /// The number of ready tasks by age.
    Ages {
        /// The number of tasks younger than each bound, and then the number of all older ones.
        counts: Vec<u64>,
        /// Whether a part of the tasks was distributed by estimate.
        is_estimated: bool,
    },
    /// Operations.
    Operations(Vec<Operation>),
    /// The contents of artifacts, see [`crate::artifacts::find`].
    Contents(Option<Arc<[u8]>>),
    /// Callbacks.
    Callbacks(CallbackPage),
    /// Subscriptions.
    Subscriptions(Vec<Subscription>),
    /// Schedules.
    Schedules(SchedulePage),
    /// A batch, or where it is stored.
    Batch(Located),
    /// The row of a result.
    BatchRow(Option<Arc<[u8]>>),
    /// The encoded creation of a held task.
    HeldTask(Option<Arc<[u8]>>),
    /// The queues in which tasks wait for room.
    Holds(Vec<Hold>),
    /// The limit that a queue or its tenant has reached.
    ReachedLimit(Option<RoomLimit>),
    /// Whether a batch knows a request.
    BatchRequest(bool),
    /// What the leader must do for batches.
    BatchDuties(BatchDuties),
    /// Batches that can expire.
    IdleBatches(IdlePage),
    /// The last operations to other shards.
    Unconfirmed(Vec<Mark>),
    /// A number of operations.
    Undelivered(u64),
    /// Why a new task would be refused.
    Refusal(Option<Rejection>),
    /// Whether each operation is a repeat.
    Repeats(Vec<bool>),
    /// An estimate for each key. `None`: it is no longer bound to its task.
    KeyEnds(Vec<Option<ScheduleTime>>),
    /// Whether a declaration differs from the state, or why it would be rejected.
    Differs(Result<bool, Rejection>),
    /// Whether due tasks wait for the next entry.
    Overdue(bool),
    /// The key of [`crate::Op::OfferSigningKey`], if the shard has one.
    SigningKey(Option<[u8; 32]>),
    /// Values.
    Values(ValuePage),
    /// Messages of a channel.
    Messages(MessagePage),
    /// What the shard holds.
    Usage(ShardUsage),
    /// What the tenants take.
    Account(account::Page),
    /// What a tenant stores.
    Storage(Storage),
    /// What the leader must propose.
    Outbox(Vec<Dispatch>),
    /// The settings in force.
    Policy(Policy),
}
