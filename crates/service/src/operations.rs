//! The operations of the queue, each with the type of its outcome.
//!
//! The log has one enum for all operations and one for all outcomes. Only this file knows which belong together.
//! The operations on a lease convert their outcome with `From`, so that a stream can submit all kinds in one entry.

use std::sync::Arc;

use base::{Index, Millis, ScheduleTime};
use cluster::Unavailable;
use queue::artifacts::Artifact;
use queue::batches::{AddTasks, Addition, BatchOp};
use queue::bulk::{BulkId, BulkState};
use queue::op::{Amend, BulkStart, Claim, Create, Delete, Discard, Edit, End, LeaseRef, Redrive, SetPolicy};
use queue::outcome::{Created, Grant};
use queue::queue_policy::{PolicyView, Quota, TenantLimits};
use queue::schedules::{Declare, ScheduleOp, SetOwned};
use queue::subscriptions::SubscriptionOp;
use queue::values::{DeleteValues, PutValue, Stored};
use queue::webhooks::CallbackOp;
use queue::{Edition, Op, Outcome, Rejection, TaskId, TaskKey, TaskView, codec};

/// Bytes that most operations need without a payload.
const OPERATION_BYTES: usize = 128;

/// An operation whose outcome is a `T`, unless the state machine rejects it.
pub struct Proposal<'a, T> {
    body: Body<'a>,
    outcome_type: OutcomeType<T>,
}

enum Body<'a> {
    Op(Op<'a>),
    Encoded(Vec<u8>),
}

/// An artifact of a result, with its content unless it is elsewhere.
pub type StoredArtifact = (Artifact, Option<Vec<u8>>);

impl<'a, T> Proposal<'a, T> {
    fn new(op: Op<'a>, read: fn(Outcome) -> Option<T>) -> Proposal<'a, T> {
        Proposal { body: Body::Op(op), outcome_type: OutcomeType(read) }
    }

    /// Returns the same operation without references to its request.
    pub(crate) fn into_owned(self) -> Proposal<'static, T> {
        let mut bytes = Vec::with_capacity(self.size_hint());
        self.encode(&mut bytes);
        Proposal { body: Body::Encoded(bytes), outcome_type: self.outcome_type }
    }

    /// Returns false for the tasks of a batch. Their service admits them, because only it can recognise the repeat of a
    /// batch that has left memory.
    pub(crate) fn needs_admission(&self) -> bool {
        !matches!(self.body, Body::Op(Op::Batch(_)))
    }

    pub(crate) fn size_hint(&self) -> usize {
        match &self.body {
            Body::Op(Op::Create(create)) => OPERATION_BYTES + create.payload.len() + create.webhook.len(),
            Body::Op(_) => OPERATION_BYTES,
            Body::Encoded(bytes) => OPERATION_BYTES + bytes.len(),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match &self.body {
            Body::Op(op) => codec::encode(op, out),
            Body::Encoded(bytes) => out.extend_from_slice(bytes),
        }
    }

    pub(crate) fn outcome_type(&self) -> OutcomeType<T> {
        OutcomeType(self.outcome_type.0)
    }
}

/// Reads the outcomes of one kind of operation.
pub(crate) struct OutcomeType<T>(fn(Outcome) -> Option<T>);

impl<T> OutcomeType<T> {
    /// A leader of another release might return no outcome, or another kind. The operation may then have taken effect.
    pub(crate) fn read(&self, outcome: Option<Outcome>) -> Result<Result<T, Rejection>, Unavailable> {
        match outcome {
            Some(Outcome::Rejected(rejection)) => Ok(Err(rejection)),
            outcome => outcome.and_then(self.0).map(Ok).ok_or(Unavailable::Unknown),
        }
    }
}

/// The outcome of [`create`].
#[derive(Clone, Copy, Debug)]
pub enum Creation {
    /// The task is new.
    New(Created),
    /// The idempotency key belongs to this task.
    Replayed(TaskId),
}

/// Creates a task.
pub fn create(create: Create<'_>) -> Proposal<'_, Creation> {
    Proposal::new(Op::Create(create), |outcome| match outcome {
        Outcome::Created(created) => Some(Creation::New(created)),
        Outcome::Replayed(first) => Some(Creation::Replayed(first)),
        _ => None,
    })
}

/// Leases ready tasks to a worker.
pub fn claim(claim: Claim<'_>) -> Proposal<'_, Vec<Grant>> {
    Proposal::new(Op::Claim(claim), |outcome| match outcome {
        Outcome::Claimed(grants) => Some(grants),
        Outcome::KeptApart => Some(Vec::new()),
        _ => None,
    })
}

/// Finds out whether a claim would get a task, and leases none.
pub(crate) fn probe(claim: Claim<'_>) -> Proposal<'_, bool> {
    Proposal::new(Op::Claim(Claim { count: 0, ..claim }), |outcome| Some(outcome == Outcome::Done))
}

/// The outcome of [`extend`] and [`progress`].
#[derive(Clone, Copy, Debug)]
pub struct Extension {
    /// The remaining length of the lease.
    pub remaining: Millis,
    /// The estimated end of the lease.
    pub until: ScheduleTime,
    /// Whether the worker should stop.
    pub cancel_requested: bool,
}

/// Extends a lease to `length` from now, or to the default length.
pub fn extend<T: From<Extension>>(lease: LeaseRef<'_>, length: Option<Millis>) -> Proposal<'_, T> {
    Proposal::new(Op::Extend { lease, length }, extension)
}

/// Extends a lease, and records the progress of the attempt.
pub fn progress<'a, T: From<Extension>>(
    lease: LeaseRef<'a>,
    length: Option<Millis>,
    percent: u8,
    text: &'a str,
) -> Proposal<'a, T> {
    Proposal::new(Op::Progress { lease, length, percent, text }, extension)
}

/// Records whether the function of a leased task has started.
pub fn start(lease: LeaseRef<'_>, has_started: bool) -> Proposal<'_, ()> {
    Proposal::new(if has_started { Op::Start(lease) } else { Op::Defer(lease) }, done)
}

/// Saves values for later attempts.
pub fn save<'a>(lease: LeaseRef<'a>, values: Vec<(&'a str, &'a str)>) -> Proposal<'a, ()> {
    Proposal::new(Op::Save { lease, values }, done)
}

/// Adds text to the log of an attempt.
pub fn log<'a>(lease: LeaseRef<'a>, offset: Option<u64>, text: &'a str) -> Proposal<'a, ()> {
    Proposal::new(Op::Log { lease, offset, text }, done)
}

#[expect(clippy::needless_pass_by_value, reason = "all readers of outcomes have one signature")]
fn extension<T: From<Extension>>(outcome: Outcome) -> Option<T> {
    let Outcome::Extended { remaining, until, cancel_requested } = outcome else { return None };
    Some(Extension { remaining, until, cancel_requested }.into())
}

/// What has become of a task after its worker has ended the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptEnd {
    /// The task is completed, or has failed for good.
    Finished {
        /// The end time.
        at: ScheduleTime,
        /// The number of the attempt.
        attempt: u32,
    },
    /// The task waits for its next attempt.
    Retried {
        /// The time until it is ready.
        delay: Millis,
        /// The attempts so far.
        attempts: u32,
    },
    /// The task is a dead letter.
    DeadLettered {
        /// The attempts so far.
        attempts: u32,
    },
    /// The task is back in its queue, and the attempt does not count.
    Released,
    /// The task is cancelled, because its worker had been asked to stop.
    Cancelled {
        /// The attempts so far.
        attempts: u32,
    },
}

/// Ends an attempt.
pub fn end_attempt<'a, T: From<AttemptEnd>>(lease: LeaseRef<'a>, end: End<'a>) -> Proposal<'a, T> {
    Proposal::new(Op::EndAttempt { lease, end }, attempt_end)
}

fn attempt_end<T: From<AttemptEnd>>(outcome: Outcome) -> Option<T> {
    let end = match outcome {
        Outcome::Finished { at, attempt } => AttemptEnd::Finished { at, attempt },
        Outcome::Retried { delay, attempts } => AttemptEnd::Retried { delay, attempts },
        Outcome::DeadLettered { attempts } => AttemptEnd::DeadLettered { attempts },
        Outcome::Released => AttemptEnd::Released,
        Outcome::Cancelled(task) => AttemptEnd::Cancelled { attempts: task.attempts },
        _ => return None,
    };
    Some(end.into())
}

/// The outcome of [`cancel`].
#[derive(Debug)]
pub enum Cancellation {
    /// The task is cancelled.
    Cancelled(Arc<TaskView>),
    /// The worker of the task is asked to stop.
    Requested(Arc<TaskView>),
}

/// Cancels a task, or asks its worker to stop unless `force` is set.
pub fn cancel<'a>(tenant: &'a str, task: TaskKey, reason: &'a str, force: bool) -> Proposal<'a, Cancellation> {
    Proposal::new(Op::Cancel { tenant, task, reason, force }, |outcome| match outcome {
        Outcome::Cancelled(task) => Some(Cancellation::Cancelled(task.into())),
        Outcome::CancelRequested(task) => Some(Cancellation::Requested(task.into())),
        _ => None,
    })
}

/// Returns an ended task to its queue, under the rules for new tasks.
pub fn readmit(redrive: Redrive<'_>) -> Proposal<'_, Arc<TaskView>> {
    Proposal::new(Op::Readmit(redrive), changed_task)
}

/// Returns an ended task to its queue by force.
pub fn redrive(redrive: Redrive<'_>) -> Proposal<'_, Arc<TaskView>> {
    Proposal::new(Op::Redrive(redrive), changed_task)
}

/// Changes a delayed or ready task.
pub fn edit(edit: Edit<'_>) -> Proposal<'_, Arc<TaskView>> {
    Proposal::new(Op::Edit(edit), changed_task)
}

/// Changes a delayed or ready task, and clears its saved state.
pub fn rewrite(edit: Edit<'_>) -> Proposal<'_, Arc<TaskView>> {
    Proposal::new(Op::Rewrite(edit), changed_task)
}

/// Changes the record of a dead task.
pub fn amend(amend: Amend<'_>) -> Proposal<'_, Arc<TaskView>> {
    Proposal::new(Op::Amend(amend), changed_task)
}

fn changed_task(outcome: Outcome) -> Option<Arc<TaskView>> {
    match outcome {
        Outcome::Redriven(task) | Outcome::Edited(task) => Some(task.into()),
        _ => None,
    }
}

/// Deletes a delayed, ready or dead task.
pub fn delete(delete: Delete<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::Delete(delete), done)
}

/// Deletes a completed task.
pub fn discard(discard: Discard<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::Discard(discard), done)
}

/// Starts an operation on many tasks.
pub fn bulk_start(start: BulkStart<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::BulkStart(start), done)
}

/// Stops, resumes, fails or forgets an operation on many tasks.
pub fn bulk_set_state<'a>(tenant: &'a str, id: BulkId, to: BulkState, error: &'a str) -> Proposal<'a, ()> {
    Proposal::new(Op::BulkSetState { tenant, id, to, error }, done)
}

/// A pause of a queue.
#[derive(Clone, Copy, Debug)]
pub struct Pause<'a> {
    /// The length. `None` has no end.
    pub length: Option<Millis>,
    /// The reason, for people.
    pub reason: &'a str,
    /// The name of the operator.
    pub by: &'a str,
}

/// Pauses a queue.
pub fn pause<'a>(tenant: &'a str, command: &'a str, pause: Pause<'a>) -> Proposal<'a, ()> {
    let Pause { length, reason, by } = pause;
    Proposal::new(Op::Pause { tenant, command, length, reason, by }, done)
}

/// Resumes a paused queue.
pub fn resume<'a>(tenant: &'a str, command: &'a str) -> Proposal<'a, ()> {
    Proposal::new(Op::Resume { tenant, command }, done)
}

/// Sets the schedule clock of a shard to the time on which the voters agree.
pub fn reset_time() -> Proposal<'static, ()> {
    Proposal::new(Op::ResetTime, done)
}

/// The outcome of [`set_policy`].
#[derive(Debug)]
pub enum PolicyChange {
    /// The queue had no policy before.
    Created(PolicyView),
    /// The queue had a policy before.
    Replaced(PolicyView),
    /// The queue has no policy any more.
    Removed,
}

/// Replaces or removes the policy of a queue.
pub fn set_policy(set: SetPolicy<'_>) -> Proposal<'_, PolicyChange> {
    Proposal::new(Op::SetPolicy(set), |outcome| match outcome {
        Outcome::PolicySet { policy, created: true } => Some(PolicyChange::Created(policy)),
        Outcome::PolicySet { policy, created: false } => Some(PolicyChange::Replaced(policy)),
        Outcome::Done => Some(PolicyChange::Removed),
        _ => None,
    })
}

/// Replaces the limits of a tenant.
pub fn limit_tenant(tenant: &str, limits: TenantLimits) -> Proposal<'_, ()> {
    Proposal::new(Op::LimitTenant { tenant, limits }, done)
}

/// Replaces the quota of a tenant.
pub fn set_quota(tenant: &str, quota: Quota) -> Proposal<'_, ()> {
    Proposal::new(Op::SetQuota { tenant, quota }, done)
}

/// Replaces a tenant's quota of stored bytes.
pub fn set_storage_quota(tenant: &str, bytes: Option<u64>) -> Proposal<'_, ()> {
    Proposal::new(Op::SetStorageQuota { tenant, bytes }, done)
}

/// Deletes an empty queue.
pub fn delete_queue<'a>(tenant: &'a str, command: &'a str, by: &'a str) -> Proposal<'a, ()> {
    Proposal::new(Op::DeleteQueue { tenant, command, by }, done)
}

/// Records what happened to callbacks.
pub fn callback(op: CallbackOp<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::Callback(op), done)
}

/// Changes a subscription. The outcome is its end, or `None` after its removal.
pub fn subscription(op: SubscriptionOp<'_>) -> Proposal<'_, Option<ScheduleTime>> {
    Proposal::new(Op::Subscription(op), |outcome| match outcome {
        Outcome::Extended { until, .. } => Some(Some(until)),
        Outcome::Done => Some(None),
        _ => None,
    })
}

/// Changes or runs a schedule. The outcome is the task that a step has created.
pub fn schedule(op: ScheduleOp<'_>) -> Proposal<'_, Option<Created>> {
    Proposal::new(Op::Schedule(op), |outcome| match outcome {
        Outcome::Created(created) => Some(Some(created)),
        Outcome::Done => Some(None),
        _ => None,
    })
}

/// Puts a list of schedules into effect for its owner, unless it is superseded.
pub fn declare(declare: Declare<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::Declare(declare), done)
}

/// Replaces the schedules of an owner in a shard.
pub fn set_owned(owned: SetOwned<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::SetOwned(owned), done)
}

/// Forgets producer sessions that have created no task after the entry `idle_since`, until `keep` sessions are left.
pub fn forget_sessions(idle_since: Index, keep: u64) -> Proposal<'static, ()> {
    Proposal::new(Op::ForgetSessions { idle_since, keep }, done)
}

/// Stores a value, or a member of a set.
pub fn put_value(put: PutValue<'_>) -> Proposal<'_, Stored> {
    Proposal::new(Op::PutValue(put), |outcome| match outcome {
        Outcome::Stored(stored) => Some(stored),
        _ => None,
    })
}

/// Deletes a value, or members of a set.
pub fn delete_values(delete: DeleteValues<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::DeleteValues(delete), done)
}

/// Passes a message to the readers of a channel.
pub fn publish<'a>(tenant: &'a str, channel: &'a str, message: &'a [u8]) -> Proposal<'a, ()> {
    Proposal::new(Op::Publish { tenant, channel, message }, done)
}

/// Creates a batch, or adds to it. Only a request with [`AddTasks::recognition`] has an outcome.
pub fn add_to_batch(request: AddTasks<'_>) -> Proposal<'_, Option<Addition>> {
    Proposal::new(Op::Batch(BatchOp::Add(request)), |outcome| match outcome {
        Outcome::Done => Some(None),
        Outcome::Added(addition) => Some(Some(addition)),
        _ => None,
    })
}

/// Changes a batch.
pub fn batch(op: BatchOp<'_>) -> Proposal<'_, ()> {
    Proposal::new(Op::Batch(op), done)
}

/// An operation that the state machine has encoded itself: a step of an operation on many tasks, or a delivery or a
/// confirmation of an outbox.
///
/// # Panics
/// The bytes are not an operation.
pub fn prepared(bytes: &[u8]) -> Proposal<'_, ()> {
    Proposal::new(codec::decode(bytes).expect("this program has encoded the operation"), done)
}

#[expect(clippy::needless_pass_by_value, reason = "all readers of outcomes have one signature")]
fn done(outcome: Outcome) -> Option<()> {
    matches!(outcome, Outcome::Done).then_some(())
}

/// Makes the tasks of a shard stay within their reserve, or ends that.
pub fn conserve(begins: bool) -> Proposal<'static, ()> {
    Proposal::new(Op::Conserve(begins), done)
}

/// Makes a shard follow the rules of this release. The node refuses it until every member has reported that release.
pub fn adopt() -> Proposal<'static, ()> {
    Proposal::new(Op::Adopt(Edition::NEWEST), done)
}

/// Gives a shard the key of webhooks, unless it has one.
pub(crate) fn offer_signing_key(key: [u8; 32]) -> Proposal<'static, ()> {
    Proposal::new(Op::OfferSigningKey(key), done)
}

/// Lets the replicas of a shard keep a backlog on disk.
pub fn allow_paging() -> Proposal<'static, ()> {
    Proposal::new(Op::AllowPaging { head: queue::PAGING_HEAD }, done)
}

/// Spreads a queue over `shards` shards if it has never had a task.
pub fn spread_if_new<'a>(tenant: &'a str, command: &'a str, shards: u16) -> Proposal<'a, ()> {
    Proposal::new(Op::SpreadIfNew { tenant, command, shards }, done)
}
