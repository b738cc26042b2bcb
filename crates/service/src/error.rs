//! Converts errors to problem responses: one exhaustive match for each kind of error.

use api::v1::limits::{BATCH_ITEMS_MAX, CLAIM_COUNT_MAX};
use api::{Code, Problem};
use cluster::{RowsUnavailable, Unavailable};
use queue::Rejection;
use queue::batches::{BatchLimit, BatchLimits};
use queue::bulk::{OPERATIONS_MAX, operation_text};
use queue::options::SAVED_BYTES_MAX;
use queue::schedules::{OF_TENANT_MAX, SCHEDULES_MAX};
use queue::spread::SPREAD_QUEUES_MAX;

/// Selects the `error` text of a rejection: codeQ's texts differ by route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LegacyErrorText {
    /// Heartbeat, abandon, nack.
    Leases,
    /// Results.
    Results,
    /// Reads of a task.
    Tasks,
}

/// The error for an edit whose version is not the current one.
pub(crate) fn outdated(what: &str) -> Box<Problem> {
    let detail = format!("{what} since you read it; read it again, then repeat the change");
    Box::new(Problem::new(Code::VersionMismatch, detail).field("If-Match"))
}

/// The problem for a task id that the tenant does not have.
pub fn task_not_found(words: LegacyErrorText) -> Box<Problem> {
    let error = match words {
        LegacyErrorText::Leases => "not-found",
        LegacyErrorText::Results => "task not found",
        LegacyErrorText::Tasks => "not found",
    };
    Box::new(Problem::new(Code::TaskNotFound, "this tenant has no task with this id").error(error))
}

/// The problem for a rejected operation. `ended` is set if the task is known to have ended.
pub fn rejected(rejection: &Rejection, words: LegacyErrorText, ended: Option<Ended>) -> Box<Problem> {
    let not_in_progress = "no worker holds a lease on the task; claim it again, or read its result";
    Box::new(match rejection {
        Rejection::NotLive => match ended {
            None => return task_not_found(words),
            Some(Ended { by_token: true }) => {
                Problem::new(Code::LeaseLost, "the task has ended, so the lease is no longer valid")
                    .error("not-in-progress")
            }
            Some(Ended { by_token: false }) => {
                Problem::new(Code::NotInProgress, "the task has ended; read its result").error("not-in-progress")
            }
        },
        Rejection::NotLeased => Problem::new(Code::NotInProgress, not_in_progress).error("not-in-progress"),
        Rejection::NotOwner => {
            Problem::new(Code::NotOwner, "another worker holds the lease; send the lease token that the claim returned")
                .error("not-owner")
        }
        Rejection::LeaseLost { held: true } => {
            Problem::new(Code::LeaseLost, "the lease has ended, and another lease on the task is active")
                .error("not-owner")
        }
        Rejection::LeaseLost { held: false } => {
            Problem::new(Code::LeaseLost, "the lease has ended; the queue delivers the task again")
                .error("not-in-progress")
        }
        Rejection::KeyConflict { first } => {
            let detail = "the idempotency key belongs to a request with other content; use another key, or repeat the \
                          first request";
            let problem = Problem::new(Code::IdempotencyConflict, detail).error("idempotency conflict");
            Problem { task_id: Some(first.to_string()), ..problem }
        }
        Rejection::NotEnded => {
            Problem::new(Code::NotFinished, "only a task in state FAILED, DEAD or CANCELLED can be redriven")
        }
        Rejection::RecordChanged => {
            Problem::new(Code::Overloaded, "the task changed during the request; retry the request").retry_after(1000)
        }
        Rejection::TooManyTasks => {
            let detail = "the shard has as many live tasks as limits.maxLiveTasks allows for all tenants together; \
                          retry after workers have finished some. `codeq usage` shows the queues of this tenant";
            Problem::new(Code::NoSpace, detail).retry_after(1000)
        }
        Rejection::IsLeased => Problem::new(
            Code::AlreadyLeased,
            "a worker holds a lease on the task; wait until the lease ends, or cancel the task",
        ),
        Rejection::OperationConflict { with } => {
            let detail = format!(
                "operation {} can change the same queues (a filter without queues counts for all); wait until it \
                 ends, or stop it",
                operation_text(with)
            );
            Problem::new(Code::OperationConflict, detail)
        }
        Rejection::NoOperation => Problem::new(
            Code::OperationNotFound,
            "this tenant has no operation with this id; the server keeps operations for 7 days",
        ),
        Rejection::OperationState => Problem::new(Code::OperationState, "the operation has already ended"),
        Rejection::TooManyOperations => Problem::new(
            Code::NoSpace,
            format!(
                "the shard stores {OPERATIONS_MAX} operations on many tasks, which is the maximum; it removes the \
                 oldest ended operations when all members are reachable and run the same version"
            ),
        )
        .error("too many operations on many tasks")
        .retry_after(60_000),
        Rejection::NoCallback => {
            Problem::new(Code::UpgradeInProgress, "the shard does not record callbacks yet; retry the request")
                .retry_after(1000)
        }
        Rejection::KeyCollision => {
            Problem::new(Code::InvalidField, "the key has the same hash as another one; use another key").field("key")
        }
        Rejection::NoSubscription => Problem::new(
            Code::SubscriptionNotFound,
            "this tenant has no subscription with this id; it may have expired",
        )
        .error("not-found"),
        Rejection::TooManySubscriptions => {
            Problem::new(Code::QueueFull, "the tenant has subscriptions.maxPerTenant subscriptions; delete one")
                .retry_after(60_000)
        }
        Rejection::NoSchedule => {
            Problem::new(Code::ScheduleNotFound, "the queue has no schedule with this name").error("not-found")
        }
        Rejection::TooManySchedules => Problem::new(
            Code::TooManySchedules,
            format!("a shard stores {OF_TENANT_MAX} schedules of a tenant and {SCHEDULES_MAX} in total; delete one"),
        ),
        Rejection::NoBatch => {
            Problem::new(Code::BatchNotFound, "this tenant has no batch with this id").error("not-found")
        }
        Rejection::BatchSealed => {
            Problem::new(Code::BatchSealed, "the batch is sealed or cancelled; create another one for further tasks")
        }
        Rejection::BatchLimit(limit) => batch_limit(*limit),
        // A redrive of the task has not reached its batch yet, or the lease has just ended.
        Rejection::BatchDormant | Rejection::ParentEnded => return unavailable(Unavailable::Overloaded),
        Rejection::StateTooLarge => {
            let detail = format!(
                "the saved state of a task has at most {} KiB; store large values elsewhere, and save a reference",
                SAVED_BYTES_MAX >> 10
            );
            Problem::new(Code::StateTooLarge, detail).field("state")
        }
        Rejection::UnknownDependency { place } => {
            let detail = "dependsOn must name tasks before this one; list the tasks in an order in which they can run. \
                          Of several with the name, one must be a sibling of this task or of its parents";
            Problem::new(Code::InvalidDependency, detail).field(format!("tasks[{place}].dependsOn"))
        }
        Rejection::DuplicateName { place } => {
            let detail = "another task of the batch has this name; if an earlier attempt has added it with other \
                          content, fail the adding task and run `codeq batch rerun`, which replaces its children";
            Problem::new(Code::InvalidDependency, detail).field(format!("tasks[{place}].name"))
        }
        Rejection::BatchConflict => {
            let detail =
                "another request to this batch has the same idempotency key and other content; use another key";
            Problem::new(Code::IdempotencyConflict, detail).error("idempotency conflict")
        }
        Rejection::TooManyQueues => {
            Problem::new(Code::NoSpace, "the shard has reached its maximum number of queues").retry_after(1000)
        }
        Rejection::QueueFull => {
            let detail = "the queue has as many waiting tasks as its policy allows (limits.maxPending); retry later";
            Problem::new(Code::QueueFull, detail).retry_after(1000)
        }
        Rejection::KeyFull => {
            let detail = "the fairness key has as many waiting tasks as the policy of the queue allows \
                          (limits.maxPendingPerKey); retry later. Tasks with other keys are accepted";
            Problem::new(Code::QueueFull, detail).field("fairnessKey").retry_after(1000)
        }
        Rejection::PayloadTooLarge { most } => {
            let detail = format!("the policy of the queue limits payloads to {most} bytes (limits.maxPayloadBytes)");
            Problem::new(Code::PayloadTooLarge, detail).field("payload")
        }
        Rejection::VersionMismatch { current } => {
            let detail = match current {
                0 => "the queue has no policy of its own".to_owned(),
                current => format!("the policy has version {current}"),
            };
            Problem::new(Code::VersionMismatch, format!("{detail}; read it again, then repeat the change"))
                .field("If-Match")
        }
        Rejection::QueueHasTasks => Problem::new(
            Code::QueueNotEmpty,
            "the queue has live tasks or dead letters; purge them, and wait for leased tasks or cancel them. If tasks \
             of batches wait for room in it, cancel those batches",
        ),
        Rejection::QueueHasSchedules => Problem::new(Code::QueueNotEmpty, "the queue has schedules; delete them first"),
        Rejection::TaskQuota { most } => quota_exceeded(&format!("{most} live tasks (maxTasks)")),
        Rejection::ByteQuota { most } => quota_exceeded(&format!("{most} bytes of payloads (maxBytes)")),
        Rejection::StorageQuota { most } => {
            let detail = format!(
                "the tenant has reached its quota of {most} stored bytes in this shard, which includes ended tasks \
                 and values; `codeq usage` shows what takes the most. For live tasks, let workers finish them. For \
                 ended ones, wait for their retention, or run `codeq task cleanup --older-than 0s`, which deletes \
                 them with their results. For values, such as the results of Celery, wait for their expiry, or run \
                 `codeq value cleanup --older-than 0s`, which also deletes unread ones"
            );
            Problem::new(Code::QuotaExceeded, detail).retry_after(5_000)
        }
        Rejection::SequenceSettled => Problem::new(
            Code::SequenceSettled,
            "a later key of this session has a floor above this sequence; use a new sequence for a new task",
        )
        .field("idempotencyKey"),
        Rejection::TooManySessions => {
            let detail = "the tenant has as many producer sessions as a shard stores; reuse clients, and retry";
            Problem::new(Code::NoSpace, detail).retry_after(60_000)
        }
        Rejection::WrongShard => {
            let detail = "this node does not know the current shards of the queue yet; retry the request";
            Problem::new(Code::Overloaded, detail).retry_after(1000)
        }
        // Only the rules of old logs have these.
        Rejection::IsSpread | Rejection::BatchFull => *unavailable(Unavailable::Upgrading),
        Rejection::TooManySpread => {
            let detail = format!("the cluster has spread {SPREAD_QUEUES_MAX} queues, which is the limit; omit spread");
            Problem::new(Code::PolicyInvalid, detail).field("spread")
        }
        Rejection::TooManyUnsettled => {
            let detail = "the producer session has as many unsettled sequences as a shard stores; raise the floor in \
                          its keys, or start a new session";
            Problem::new(Code::NoSpace, detail).retry_after(1000)
        }
    })
}

fn quota_exceeded(quota: &str) -> Problem {
    let detail = format!("the tenant has reached its quota of {quota} in this shard; retry after tasks have ended");
    Problem::new(Code::QuotaExceeded, detail).retry_after(1000)
}

fn batch_limit(limit: BatchLimit) -> Problem {
    let limits = BatchLimits::DEFAULT;
    let of_batch = |what: String| {
        Problem::new(Code::BatchTooLarge, format!("a batch has at most {what}; put further tasks into another batch"))
    };
    let of_tenant = |what: String| {
        let detail = format!("a tenant has at most {what} in a shard; retry after some of its batches have ended");
        Problem::new(Code::NoSpace, detail).retry_after(60_000)
    };
    match limit {
        BatchLimit::Tasks => of_batch(format!("{} tasks", limits.tasks)),
        BatchLimit::Bytes => of_batch(format!("{} MiB of waiting tasks", limits.bytes >> 20)),
        BatchLimit::AfterAll => of_batch(format!("{} tasks with dependsOnAll", limits.after_all)),
        BatchLimit::Depth => {
            let detail =
                format!("batches can be nested {} deep; add the tasks to the same batch instead", limits.depth);
            Problem::new(Code::BatchTooLarge, detail)
        }
        BatchLimit::TenantBatches => of_tenant(format!("{} resident batches", limits.tenant_batches)),
        BatchLimit::TenantTasks => of_tenant(format!("{} tasks in resident batches", limits.tenant_tasks)),
        BatchLimit::TenantBytes => {
            of_tenant(format!("{} MiB of waiting tasks in resident batches", limits.tenant_bytes >> 20))
        }
    }
}

/// A task that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Ended {
    /// The request had a lease token.
    pub by_token: bool,
}

/// The problem for an operation that the node could not execute.
pub fn unavailable(why: Unavailable) -> Box<Problem> {
    Box::new(match why {
        Unavailable::NoLeader => Problem::new(Code::NoLeader, "the shard has no leader; retry the request")
            .error("not leader")
            .retry_after(1000),
        Unavailable::Overloaded => {
            Problem::new(Code::Overloaded, "the server has too many pending requests; retry the request")
                .retry_after(1000)
        }
        Unavailable::Draining => {
            Problem::new(Code::Draining, "this server is shutting down; retry on another server").retry_after(0)
        }
        Unavailable::TooStale => Problem::new(
            Code::TooStale,
            "this server did not reach the requested position in time; increase wait, or use another server",
        )
        .retry_after(1000),
        Unavailable::Restoring => {
            Problem::new(Code::RestoreInProgress, "the cluster is restoring a backup; retry the request")
                .retry_after(1000)
        }
        Unavailable::Upgrading => Problem::new(
            Code::UpgradeInProgress,
            "a member may run an older version that does not support this request; find it with `codeq version \
             --all`, upgrade it, then retry the request",
        )
        .retry_after(1000),
        Unavailable::Unknown => Problem::new(
            Code::OutcomeUnknown,
            "the request may have taken effect; repeat it with the same idempotency key, or read the task",
        ),
    })
}

/// The problem for a request that took effect, as `effect` describes, but whose result cannot be returned because of
/// `why`.
pub fn after_effect(effect: &str, why: &Problem) -> Box<Problem> {
    Box::new(Problem::new(
        Code::OutcomeUnknown,
        format!("{effect}, but the server cannot return the result: {}", why.detail),
    ))
}

/// The problem for a checkpoint row that could not be read.
pub fn rows_unavailable(why: &RowsUnavailable) -> Box<Problem> {
    Box::new(match why {
        RowsUnavailable::Overloaded => {
            Problem::new(Code::Overloaded, "too many requests are reading finished tasks; retry the request")
                .retry_after(1000)
        }
        RowsUnavailable::NotRunning => {
            Problem::new(Code::NotReady, "the server is starting or stopping; retry the request").retry_after(1000)
        }
        RowsUnavailable::Failed => damaged(),
    })
}

/// The problem for damaged data on this node, which raises the alarm `data-damaged`.
pub fn damaged() -> Problem {
    let detail = "the requested data is damaged on this server; send the request to another server, and see the alarm \
                  data-damaged";
    Problem::new(Code::DataDamaged, detail).retry_after(1000)
}

/// The problem for an invalid request body.
pub fn invalid_body(detail: impl Into<String>) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidBody, detail).error("invalid body"))
}

/// The problem for a request with more than `most` items.
pub fn batch_too_large(most: usize) -> Box<Problem> {
    let detail = format!("batch size exceeds maximum of {most}");
    // The limit that codeQ has too has its `error` text.
    let error = if most == BATCH_ITEMS_MAX { detail.clone() } else { Code::BatchTooLarge.title().to_owned() };
    Box::new(Problem::new(Code::BatchTooLarge, detail).error(error))
}

/// The problem for a claim of too many tasks.
pub fn count_too_large() -> Box<Problem> {
    Box::new(Problem::new(Code::BatchTooLarge, format!("count exceeds maximum of {CLAIM_COUNT_MAX}")))
}

/// Adds a prefix to a problem's field.
pub trait MapField {
    /// Changes the field to `prefix.field`, or to `prefix` if there is none.
    #[must_use]
    fn map_field(self, prefix: &str) -> Self;
}

impl MapField for Box<Problem> {
    fn map_field(mut self, prefix: &str) -> Self {
        self.field = Some(match self.field.take() {
            Some(field) => format!("{prefix}.{field}"),
            None => prefix.to_owned(),
        });
        self
    }
}
