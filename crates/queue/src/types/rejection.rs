//! The reasons why an operation is rejected.

use crate::types::batch_limits::BatchLimit;
use crate::types::bulk::BulkId;
use crate::types::id::TaskId;

/// The reason why an operation was rejected. It is the same on every replica, and the operation certainly had no
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The tenant has no live task with this id. The task has ended, was removed or never existed.
    NotLive,
    /// The task is not leased, but delayed or ready.
    NotLeased,
    /// Another worker holds the lease.
    NotOwner,
    /// The lease token is not current, or the lease has expired.
    LeaseLost {
        /// Whether the task is leased again under another token.
        held: bool,
    },
    /// The idempotency key is bound to a different request.
    KeyConflict {
        /// The task created by that request.
        first: TaskId,
    },
    /// The task has not ended, so it cannot be redriven.
    NotEnded,
    /// The record in the operation is outdated.
    RecordChanged,
    /// The shard has reached its limit of live tasks (`limits.maxLiveTasks`).
    TooManyTasks,
    /// The shard has reached its limit of queues (`QUEUES_MAX`).
    TooManyQueues,
    /// The task is leased.
    IsLeased,
    /// An operation of the same kind is in progress on the same queues.
    OperationConflict {
        /// The id of that operation.
        with: BulkId,
    },
    /// The operation does not exist.
    NoOperation,
    /// The state of the operation does not allow the request.
    OperationState,
    /// The shard has reached its limit of operations (`OPERATIONS_MAX`).
    TooManyOperations,
    /// The queue has reached its policy's limit of delayed and ready tasks.
    QueueFull,
    /// The fairness key of the task has reached the policy's limit of delayed and ready tasks.
    KeyFull,
    /// The payload is larger than the queue's policy allows.
    PayloadTooLarge {
        /// Maximum size in bytes.
        most: u64,
    },
    /// The policy of the queue does not have the expected version.
    VersionMismatch {
        /// The version. 0 if the queue has no policy.
        current: u64,
    },
    /// The callback does not exist or has ended.
    NoCallback,
    /// The subscription does not exist or has expired.
    NoSubscription,
    /// The tenant or the shard has reached its limit of subscriptions.
    TooManySubscriptions,
    /// The schedule does not exist.
    NoSchedule,
    /// The tenant or the shard has reached its limit of schedules (`OF_TENANT_MAX`, `SCHEDULES_MAX`).
    TooManySchedules,
    /// The batch does not exist.
    NoBatch,
    /// The batch is sealed or cancelled.
    BatchSealed,
    /// The batch, the tenant or the shard has reached a limit of batches of version 0.3.
    BatchFull,
    /// The batch or its tenant has reached a limit.
    BatchLimit(BatchLimit),
    /// The batch is not in memory. It must wake first.
    BatchDormant,
    /// The batch has learned that the task that adds to it has ended.
    ParentEnded,
    /// The saved state of the task would exceed [`SAVED_BYTES_MAX`](crate::options::SAVED_BYTES_MAX).
    StateTooLarge,
    /// Another request to the batch has the same key.
    BatchConflict,
    /// A task depends on a name that no task before it has.
    UnknownDependency {
        /// The place of the task in the request.
        place: u32,
    },
    /// The name of a task belongs to another one of the batch.
    DuplicateName {
        /// The place of the task in the request.
        place: u32,
    },
    /// The queue has live tasks or dead letters.
    QueueHasTasks,
    /// The queue has schedules.
    QueueHasSchedules,
    /// The tenant has reached its quota of live tasks in the shard.
    TaskQuota {
        /// The shard's part of the quota.
        most: u64,
    },
    /// The payloads of the tenant's live tasks have reached its quota in the shard.
    ByteQuota {
        /// The shard's part of the quota, in bytes.
        most: u64,
    },
    /// The tenant's stored bytes have reached its quota in the shard. Only the leader decides this.
    StorageQuota {
        /// The shard's part of the quota, in bytes.
        most: u64,
    },
    /// The sequence of the session key is below the floor of its session.
    SequenceSettled,
    /// The tenant has reached its limit of producer sessions in the shard (`SESSIONS_MAX`).
    TooManySessions,
    /// The producer session has reached its limit of unsettled sequences (`UNSETTLED_MAX`).
    TooManyUnsettled,
    /// The queue is spread, and the key of the task belongs to another shard.
    WrongShard,
    /// The queue is spread, and the policy needs all its tasks in one shard. Only before [`crate::Op::AdoptRules`].
    IsSpread,
    /// The shard has reached its limit of spread queues (`SPREAD_QUEUES_MAX`).
    TooManySpread,
    /// Another value has the row of this key: 63 bits of their digests are equal.
    KeyCollision,
}
