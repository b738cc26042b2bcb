//! The outcomes of operations.

use base::{Millis, ScheduleTime};

use crate::types::batches::Addition;
use crate::types::id::{LeaseToken, TaskId};
use crate::types::queue_policy::PolicyView;
use crate::types::rejection::Rejection;
use crate::types::task::TaskView;
use crate::types::values::Stored;

/// The outcome of an applied operation. Every variant except `Rejected` means success, possibly without a change.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The task was created.
    Created(Created),
    /// The idempotency key is bound to this earlier task. No task was created.
    Replayed(TaskId),
    /// The leased tasks, at most as many as requested. Empty if no task was ready.
    Claimed(Vec<Grant>),
    /// The claim has met only suspects that its holder cannot take. Other tasks may be ready behind them.
    KeptApart,
    /// The lease was extended.
    Extended {
        /// Time until the lease expires.
        remaining: Millis,
        /// The time at which the lease expires, estimated on the schedule clock.
        until: ScheduleTime,
        /// A client asked to cancel the task.
        cancel_requested: bool,
    },
    /// The task is ready again. The attempt does not count.
    Released,
    /// The attempt failed. The task is retried after `delay`.
    Retried {
        /// Time until the task is ready.
        delay: Millis,
        /// The number of attempts so far.
        attempts: u32,
    },
    /// The last attempt failed. The task is a dead letter.
    DeadLettered {
        /// The number of attempts.
        attempts: u32,
    },
    /// The task completed or failed.
    Finished {
        /// The end time.
        at: ScheduleTime,
        /// The number of the attempt that ended the task.
        attempt: u32,
    },
    /// The task was cancelled.
    Cancelled(Box<TaskView>),
    /// The worker was asked to stop.
    CancelRequested(Box<TaskView>),
    /// The task was redriven.
    Redriven(Box<TaskView>),
    /// The task after the change.
    Edited(Box<TaskView>),
    /// The operation succeeded and returns no data.
    Done,
    /// The policy of the queue is in force. It may have been the same before.
    PolicySet {
        /// The policy.
        policy: PolicyView,
        /// The queue had no policy before.
        created: bool,
    },
    /// The settings are in force.
    Configured,
    /// What has become of the children of a running task.
    Added(Addition),
    /// The value is stored, or a final one was kept.
    Stored(Stored),
    /// The operation was rejected. It changed nothing, except that the task's history records a refused result.
    Rejected(Rejection),
}

/// The created task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Created {
    /// The task's id.
    pub id: TaskId,
    /// The creation time.
    pub at: ScheduleTime,
    /// The time at which a delayed task becomes ready. `None` if it is ready.
    pub run_at: Option<ScheduleTime>,
    /// The maximum number of attempts.
    pub max_attempts: u32,
    /// The priority, if the policy of the queue has changed it.
    pub priority: Option<u8>,
}

/// A leased task.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    /// The task after the claim.
    pub task: TaskView,
    /// The lease token.
    pub token: LeaseToken,
    /// The length of the lease.
    pub length: Millis,
}
