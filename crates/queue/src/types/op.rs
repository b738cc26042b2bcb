//! The decoded operations of log entries. They borrow from the entry.

use std::sync::Arc;

use base::{Millis, ScheduleTime};

use crate::types::artifacts::Upload;
use crate::types::backoff::RetryDelay;
use crate::types::batches::BatchOp;
use crate::types::bulk::{BulkId, BulkStart, BulkState, BulkStep};
use crate::types::callbacks::CallbackOp;
use crate::types::create::{Create, ReadyAt};
use crate::types::edition::Edition;
use crate::types::failure::Failure;
use crate::types::history::Actor;
use crate::types::id::{LeaseToken, TaskKey};
use crate::types::outbox::OutboxOp;
use crate::types::owners::{Declare, SetOwned};
use crate::types::policy::Policy;
use crate::types::queue_policy::{QueuePolicy, Quota, TenantLimits};
use crate::types::schedules::ScheduleOp;
use crate::types::spread::Mirror;
use crate::types::subscriptions::SubscriptionOp;
use crate::types::values::{DeleteValues, PutValue};

/// An operation on the queues of a shard. The API has checked the limits of names and texts.
#[derive(Clone, Debug, PartialEq)]
pub enum Op<'a> {
    /// Creates a task.
    Create(Create<'a>),
    /// Leases ready tasks to a worker.
    Claim(Claim<'a>),
    /// Extends the lease of a task.
    Extend {
        /// The task and the proof that the caller holds its lease.
        lease: LeaseRef<'a>,
        /// New length from now. `None` uses the default.
        length: Option<Millis>,
    },
    /// Extends the lease of a task, and records the progress of the attempt.
    Progress {
        /// The task and the proof that the caller holds its lease.
        lease: LeaseRef<'a>,
        /// New length from now. `None` uses the default.
        length: Option<Millis>,
        /// The completed part, 0 to 100.
        percent: u8,
        /// A remark for people. May be empty.
        text: &'a str,
    },
    /// Records that the function of a task starts now: its attempt counts, and its time limit begins.
    Start(LeaseRef<'a>),
    /// Records that the function of a leased task has not started. The task is then [prefetched](Claim::free_slots).
    Defer(LeaseRef<'a>),
    /// Saves values for later attempts. Each replaces an earlier value with its name. Starts a prefetched task.
    Save {
        /// The task and the proof that the caller holds its lease.
        lease: LeaseRef<'a>,
        /// Names with values, which are JSON.
        values: Vec<(&'a str, &'a str)>,
    },
    /// Adds text to the log of the attempt.
    Log {
        /// The task and the proof that the caller holds its lease.
        lease: LeaseRef<'a>,
        /// The number of bytes that the attempt has logged before the text. `None`: as many as have arrived.
        offset: Option<u64>,
        /// The text.
        text: &'a str,
    },
    /// Ends an attempt, and with it the lease.
    EndAttempt {
        /// The task and the proof that the caller holds its lease.
        lease: LeaseRef<'a>,
        /// How the attempt ends.
        end: End<'a>,
    },
    /// Cancels a delayed or ready task, or asks the worker of a leased one to stop.
    Cancel {
        /// The task's tenant.
        tenant: &'a str,
        /// The task.
        task: TaskKey,
        /// The reason, for people.
        reason: &'a str,
        /// Cancels a leased task immediately, which ends its lease.
        force: bool,
    },
    /// Returns a dead, failed or cancelled task to its queue, under the rules for new tasks.
    Readmit(Redrive<'a>),
    /// A forced redrive. It ignores unique keys, the size of the payload and the order of tasks.
    Redrive(Redrive<'a>),
    /// Changes a delayed or ready task.
    Edit(Edit<'a>),
    /// Changes a delayed or ready task, and clears its saved state.
    Rewrite(Edit<'a>),
    /// Changes the record of a dead task without redriving it.
    Amend(Amend<'a>),
    /// Deletes a delayed, ready or dead task.
    Delete(Delete<'a>),
    /// Deletes a completed task before its retention time is over.
    Discard(Discard<'a>),
    /// Begins a bulk operation.
    BulkStart(BulkStart<'a>),
    /// Applies the next step of a bulk operation.
    BulkStep(BulkStep<'a>),
    /// Changes the state of a bulk operation: stops, resumes, fails or forgets it.
    BulkSetState {
        /// The tenant of the operation.
        tenant: &'a str,
        /// The id of the operation.
        id: BulkId,
        /// The new state. [`BulkState::Succeeded`] removes an operation that has ended.
        to: BulkState,
        /// The reason of a failure, otherwise empty.
        error: &'a str,
    },
    /// Pauses a queue: claims skip it.
    Pause {
        /// The tenant of the queue.
        tenant: &'a str,
        /// The name of the queue.
        command: &'a str,
        /// The length of the pause. `None` has no end.
        length: Option<Millis>,
        /// The reason, for people.
        reason: &'a str,
        /// The name of the operator, for people.
        by: &'a str,
    },
    /// Resumes a paused queue.
    Resume {
        /// The tenant of the queue.
        tenant: &'a str,
        /// The name of the queue.
        command: &'a str,
    },
    /// Replaces or removes the policy of a queue.
    SetPolicy(SetPolicy<'a>),
    /// Replaces the limits of all queues of a tenant together.
    LimitTenant {
        /// The tenant.
        tenant: &'a str,
        /// The new limits.
        limits: TenantLimits,
    },
    /// Replaces the quota of a tenant.
    SetQuota {
        /// The tenant, or [`Quota::DEFAULT_TENANT`].
        tenant: &'a str,
        /// The new quota.
        quota: Quota,
    },
    /// Replaces a tenant's quota of stored bytes.
    SetStorageQuota {
        /// The tenant, or [`Quota::DEFAULT_TENANT`].
        tenant: &'a str,
        /// The new quota. `None` means the default for all tenants, or no limit.
        bytes: Option<u64>,
    },
    /// Deletes a queue that has no live tasks, dead letters or schedules, with its policy, pause and counters.
    DeleteQueue {
        /// The tenant of the queue.
        tenant: &'a str,
        /// The name of the queue.
        command: &'a str,
        /// The name of the client that requested it, for people.
        by: &'a str,
    },
    /// Records what happened to callbacks.
    Callback(CallbackOp<'a>),
    /// Changes the subscriptions of a tenant.
    Subscription(SubscriptionOp<'a>),
    /// Changes or runs a schedule.
    Schedule(ScheduleOp<'a>),
    /// Puts a list of schedules into effect for its owner, or renews it. Rejects a superseded one with `RecordChanged`.
    Declare(Declare<'a>),
    /// Sets schedules for an owner, and deletes its other ones.
    SetOwned(SetOwned<'a>),
    /// Changes a batch.
    Batch(BatchOp<'a>),
    /// Passes operations from one shard to another.
    Outbox(OutboxOp<'a>),
    /// Spreads a queue that has never had a task, unless its policy forbids it. Only for the home of the queue.
    SpreadIfNew {
        /// The tenant of the queue.
        tenant: &'a str,
        /// The name of the queue.
        command: &'a str,
        /// The number of shards.
        shards: u16,
    },
    /// Copies the state of a spread queue from its home. Only the outbox carries it.
    Mirror(Mirror<'a>),
    /// Replaces the cluster-wide settings with those of the leader.
    Configure(Policy),
    /// Begins or ends a time in which tasks stay within their [reserve](crate::admission). A task that returns to its
    /// queue then keeps the beginning of its error and no progress, and its history only counts the attempt's entries.
    Conserve(bool),
    /// From now on, replicas may leave waiting and ended tasks in their checkpoints, which get the sums for that. Only
    /// the first such operation has an effect.
    AllowPaging {
        /// See [`crate::PAGING_HEAD`].
        head: u32,
    },
    /// Delays the deletion of what has ended, because the schedule clock is about to make a step of this length that no
    /// other node confirms.
    PostponeDeletion(Millis),
    /// Raises the edition of the shard, and converts its state. It includes all earlier adoptions, and a repeat has no
    /// effect.
    Adopt(Edition),
    /// Raises the edition to [`Edition::V6`]: ended tasks share a slice by their lifetimes, a key keeps the window of
    /// its creation, queues take turns at due times, spread queues can return, and replicas keep a digest.
    AdoptRules {
        /// The data comes directly from version 0.4 or earlier. Its batches [keep their
        /// runs](crate::batches::AddTasks::keeps_runs).
        is_from_0_4: bool,
    },
    /// Advances the schedule clock and all delays by a time in which no node ran. It ends its entry.
    CountOutage(Millis),
    /// Records by how much the schedule clock may be behind, because the voters disagree about the time. Only leaders
    /// read it: see [`base::machine::StateMachine::time_doubt`].
    DoubtTime(Millis),
    /// Stores the key from which the secrets of webhooks are derived, unless the shard has one.
    OfferSigningKey([u8; 32]),
    /// Sets the schedule clock to that of the entry, even if that is earlier.
    ResetTime,
    /// Forgets up to 4,096 producer sessions, beginning with the one that was idle longest. From the first such
    /// operation on, the shard refuses no session.
    ForgetSessions {
        /// Sessions that have created a task after this entry stay.
        idle_since: base::Index,
        /// At least this number of sessions stay.
        keep: u64,
    },
    /// Stores a value, or a member of a set.
    PutValue(PutValue<'a>),
    /// Deletes a value, or members of a set.
    DeleteValues(DeleteValues<'a>),
    /// Passes a message to the readers of a channel.
    Publish {
        /// The tenant.
        tenant: &'a str,
        /// The channel.
        channel: &'a str,
        /// JSON.
        message: &'a [u8],
    },
}

impl Op<'_> {
    /// Returns the edition of the first release that can apply the operation. No node proposes it while a member may be
    /// older.
    pub fn edition(&self) -> Edition {
        match self {
            Op::Adopt(edition) => *edition,
            Op::Discard(Discard { command: Some(_), .. })
            | Op::Callback(CallbackOp::Remove(_))
            | Op::OfferSigningKey(_)
            | Op::Edit(Edit { version: Some(_), .. })
            | Op::Rewrite(Edit { version: Some(_), .. })
            | Op::Schedule(ScheduleOp::Replace { .. })
            | Op::Batch(BatchOp::CancelWaiting { .. }) => Edition::V7,
            _ => Edition::V6,
        }
    }
}

/// How a worker ends its attempt.
#[derive(Clone, Debug, PartialEq)]
pub enum End<'a> {
    /// The task returns to its queue. The attempt does not count.
    Release {
        /// Time until the task is ready.
        delay: Millis,
    },
    /// The attempt has failed, and the task may be retried.
    Retry {
        /// Time until the next attempt.
        delay: RetryDelay,
        /// The error.
        failure: Failure<'a>,
    },
    /// The attempt has failed, and its worker decides on the next one. The task gains an attempt for it, and loses its
    /// saved state.
    Resubmit {
        /// Time until the next attempt.
        delay: Millis,
        /// The error.
        failure: Failure<'a>,
        /// The payload of the next attempt, as JSON.
        payload: &'a [u8],
        /// The priority, 0 to 9, if it changes.
        priority: Option<u8>,
    },
    /// The task is completed.
    Complete {
        /// The result, as JSON.
        result: &'a [u8],
        /// A remark of the worker. May be empty.
        remark: &'a str,
        /// The artifacts of the result.
        artifacts: Vec<Upload<'a>>,
    },
    /// The task has failed, without a retry.
    Fail {
        /// The result, as JSON, if any.
        result: Option<&'a [u8]>,
        /// The error.
        failure: Failure<'a>,
        /// The artifacts of the result.
        artifacts: Vec<Upload<'a>>,
    },
}

impl<'a> End<'a> {
    /// Returns a completion without artifacts.
    pub fn complete(result: &'a [u8], remark: &'a str) -> End<'a> {
        End::Complete { result, remark, artifacts: Vec::new() }
    }

    /// Returns a failure without details and artifacts.
    pub fn fail(result: Option<&'a [u8]>, message: &'a str) -> End<'a> {
        End::Fail { result, failure: Failure::plain(message), artifacts: Vec::new() }
    }

    /// Returns a retry without details, after exactly `delay`.
    pub fn retry(delay: Millis, message: &'a str) -> End<'a> {
        End::Retry { delay: RetryDelay::Exact(delay), failure: Failure::plain(message) }
    }

    /// Returns a retry without details. The backoff limits `delay`, and replaces an absent one.
    pub fn nack(delay: Option<Millis>, message: &'a str) -> End<'a> {
        End::Retry { delay: delay.map_or(RetryDelay::Backoff, RetryDelay::Limited), failure: Failure::plain(message) }
    }

    /// Returns the error of a failed attempt.
    pub fn failure(&self) -> Option<Failure<'a>> {
        match self {
            End::Retry { failure, .. } | End::Resubmit { failure, .. } | End::Fail { failure, .. } => Some(*failure),
            End::Release { .. } | End::Complete { .. } => None,
        }
    }

    /// Returns the artifacts of a result.
    pub fn artifacts(&self) -> &[Upload<'a>] {
        match self {
            End::Complete { artifacts, .. } | End::Fail { artifacts, .. } => artifacts,
            End::Release { .. } | End::Retry { .. } | End::Resubmit { .. } => &[],
        }
    }
}

/// A worker's request for tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim<'a> {
    /// The tenant of the queues.
    pub tenant: &'a str,
    /// The name of the worker.
    pub worker: &'a str,
    /// The process of the worker that claims. May be empty. Limits of holders distinguish a worker's instances.
    pub instance: &'a str,
    /// From this claim on, the shard's histories name the instance of each attempt that ends without completing.
    pub records_instances: bool,
    /// The names of the queues, without duplicates. If empty, all queues of the tenant.
    pub commands: Vec<&'a str>,
    /// The order in which the queues are served. Must be `Fair` if `commands` is empty.
    pub order: ClaimOrder,
    /// Maximum number of tasks. With 0 the claim is a *probe*: it waits like any claim, but leases nothing. Its outcome
    /// is `Done` if it has found a task.
    pub count: u16,
    /// The number of tasks that the worker starts at once. The others are *prefetched*: until [`Op::Start`], their time
    /// limits do not run, and the end of their leases uses no attempt. The claim stops at a task that needs a slot.
    pub free_slots: Option<u16>,
    /// The length of the leases. `None` uses the default.
    pub lease: Option<Millis>,
    /// Maximum size of the tasks together, in bytes of payloads and texts. The first task may be larger. `None` has no
    /// limit.
    pub bytes_max: Option<u64>,
}

/// Replaces the policy of a queue. Creates the queue if it does not exist.
#[derive(Clone, Debug, PartialEq)]
pub struct SetPolicy<'a> {
    /// The tenant of the queue.
    pub tenant: &'a str,
    /// The name of the queue.
    pub command: &'a str,
    /// The new policy. `None` removes the policy.
    pub policy: Option<Arc<QueuePolicy>>,
    /// Changes the policy only if it has this version.
    pub version: Option<u64>,
    /// The name of the client that requested it, for people.
    pub by: &'a str,
}

/// The order in which a claim takes tasks from several queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimOrder {
    /// In the order of the request.
    Request,
    /// The queue whose first task has the highest priority, then the one whose first task is oldest.
    Priority,
    /// The queues whose first task has the highest priority, in turn. Each round is ordered by the age of the first
    /// tasks.
    Fair,
}

/// A task and the proof that the caller holds its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRef<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The task.
    pub task: TaskKey,
    /// The proof.
    pub credential: Credential<'a>,
}

impl<'a> LeaseRef<'a> {
    /// Returns the operation that ends the attempt of this lease.
    pub fn end(self, end: End<'a>) -> Op<'a> {
        Op::EndAttempt { lease: self, end }
    }
}

/// The proof that the caller holds a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential<'a> {
    /// The lease token.
    Token(LeaseToken),
    /// Only the worker's name. It cannot distinguish two leases of the same task held by the same worker.
    Worker(&'a str),
    /// A token that is not valid for any lease.
    Unknown,
}

/// Returns an ended task to its queue under the same id. The operation carries the task's record, because the record is
/// in the checkpoint and not in memory.
#[derive(Clone, Debug, PartialEq)]
pub struct Redrive<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The task.
    pub task: TaskKey,
    /// The entry that ended the task or last changed its record. If there is a later one, `record` is outdated.
    pub ended_at: base::Index,
    /// The record, encoded by `record::encode`.
    pub record: &'a [u8],
    /// Keeps the number of attempts instead of resetting it.
    pub keep_attempts: bool,
    /// Delay until the task is ready.
    pub delay: Millis,
    /// The new priority, if it changes.
    pub priority: Option<u8>,
}

/// Changes a delayed or ready task. Absent fields do not change.
#[derive(Clone, Debug, PartialEq)]
pub struct Edit<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The task.
    pub task: TaskKey,
    /// The priority, 0 to 9.
    pub priority: Option<u8>,
    /// When it becomes ready.
    pub schedule: Option<ReadyAt>,
    /// The payload, as JSON.
    pub payload: Option<&'a [u8]>,
    /// Maximum number of attempts, 1 to `ATTEMPTS_MAX`. At least one more than the attempts so far.
    pub max_attempts: Option<u32>,
    /// The URL that receives a webhook when the task ends. May be empty.
    pub webhook: Option<&'a str>,
    /// The [version](crate::TaskView::version) that the task must have.
    pub version: Option<u64>,
}

/// Replaces the record of a dead task, for example to change its payload or its maximum number of attempts before a
/// redrive. The operation carries the record, because the record is in the checkpoint and not in memory.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Amend<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The task.
    pub task: TaskKey,
    /// The entry that ended the task or last changed its record. If there is a later one, `record` is outdated.
    pub ended_at: base::Index,
    /// The new record, encoded by `record::encode`.
    pub record: &'a [u8],
}

/// Deletes one task.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Delete<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The task.
    pub task: TaskKey,
    /// The entry that ended a dead task. `None` for a delayed or ready task.
    pub ended_at: Option<base::Index>,
    /// `idempotency::scope_digest` of the task's idempotency key, if it has one. The deletion frees the key.
    pub key: Option<[u8; 16]>,
}

/// Deletes one completed task. The state machine does not know where such a task is stored, so the operation contains
/// its end time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Discard<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The task.
    pub task: TaskKey,
    /// The time at which the task was completed.
    pub finished_at: ScheduleTime,
    /// `idempotency::scope_digest` of the task's idempotency key, if it has one. The deletion frees the key.
    pub key: Option<[u8; 16]>,
    /// The task's queue, for the account. Since [`Edition::V7`].
    pub command: Option<&'a str>,
}

/// The originator of the changes that the state machine makes now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Originator {
    pub(crate) actor: Actor,
    /// The bulk operation whose step is applied.
    pub(crate) operation: Option<BulkId>,
}

impl Originator {
    /// For changes at a due time.
    pub(crate) const SYSTEM: Originator = Originator { actor: Actor::System, operation: None };

    /// Returns the actor that can request this operation.
    pub(crate) fn of(op: &Op<'_>) -> Originator {
        let actor = match op {
            Op::Create(_)
            | Op::Cancel { .. }
            | Op::Edit(_)
            | Op::Rewrite(_)
            | Op::Amend(_)
            | Op::Declare(_)
            | Op::PutValue(_)
            | Op::DeleteValues(_)
            | Op::Publish { .. }
            | Op::SetOwned(_) => Actor::Producer,
            Op::Claim(_)
            | Op::Extend { .. }
            | Op::Progress { .. }
            | Op::Start(_)
            | Op::Defer(_)
            | Op::Save { .. }
            | Op::Log { .. }
            | Op::EndAttempt { .. }
            | Op::Subscription(_) => Actor::Worker,
            Op::Redrive(_)
            | Op::Readmit(_)
            | Op::Delete(_)
            | Op::Discard(_)
            | Op::BulkStart(_)
            | Op::BulkStep(_)
            | Op::BulkSetState { .. }
            | Op::Pause { .. }
            | Op::Resume { .. }
            | Op::SetPolicy(_)
            | Op::SetQuota { .. }
            | Op::SetStorageQuota { .. }
            | Op::DeleteQueue { .. }
            | Op::ResetTime
            | Op::LimitTenant { .. } => Actor::Admin,
            Op::Schedule(op) => op.actor(),
            Op::Batch(op) => op.actor(),
            Op::Callback(_)
            | Op::Outbox(_)
            | Op::Configure(_)
            | Op::Conserve(_)
            | Op::AllowPaging { .. }
            | Op::SpreadIfNew { .. }
            | Op::Mirror(_)
            | Op::ForgetSessions { .. }
            | Op::Adopt(_)
            | Op::AdoptRules { .. }
            | Op::CountOutage(_)
            | Op::DoubtTime(_)
            | Op::OfferSigningKey(_)
            | Op::PostponeDeletion(_) => Actor::System,
        };
        Originator { actor, operation: None }
    }
}
