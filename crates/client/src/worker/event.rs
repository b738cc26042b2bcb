//! Events of a running worker, for the log and for the function set with `on_event`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tracing::{error, info, warn};

use crate::error::Error;
use crate::error_detail::ErrorDetail;
use crate::task::Task;

/// An event of a running worker. See [`WorkerBuilder::on_event`](crate::WorkerBuilder::on_event).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WorkerEvent {
    /// An attempt ended without completing its task. Released tasks are not reported.
    AttemptFailed {
        /// The task, as it was claimed.
        task: Arc<Task>,
        /// The error that the task shows.
        error: String,
        /// What happens to the task next.
        next: AfterFailure,
    },
    /// The server did not receive the outcome of an attempt: the lease was lost, or no server accepted the outcome in
    /// time. Another worker repeats the task.
    OutcomeLost {
        /// The task, as it was claimed.
        task: Arc<Task>,
        /// The reason.
        why: String,
    },
    /// No server accepts claims. The worker keeps trying. Emitted once until [`WorkerEvent::ClaimsAgain`].
    CannotClaim {
        /// The last error.
        error: Error,
    },
    /// A server accepts claims again.
    ClaimsAgain,
    /// The server has not received lines of [`Job::log`](crate::Job::log). A worker emits this only once.
    LogNotSent {
        /// The task, as it was claimed.
        task: Arc<Task>,
        /// The reason.
        why: String,
    },
    /// An administrator has drained the process. The worker ends when its running tasks have ended.
    Draining,
}

/// What happens to a task after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterFailure {
    /// The task is ready for its next attempt after this time.
    Retry(Duration),
    /// The task is a dead letter: this was its last attempt.
    Dead,
    /// The task failed and is not retried.
    Failed,
    /// The task was cancelled.
    Cancelled,
}

impl fmt::Display for AfterFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AfterFailure::Retry(delay) => write!(f, "next attempt in {delay:?}"),
            AfterFailure::Dead => f.write_str("no attempts are left, the task is dead"),
            AfterFailure::Failed => f.write_str("the task has failed and is not retried"),
            AfterFailure::Cancelled => f.write_str("the task is cancelled"),
        }
    }
}

impl WorkerEvent {
    pub(super) fn log(&self, detail: Option<&ErrorDetail>) {
        match self {
            WorkerEvent::AttemptFailed { task, error, next } => {
                let Task { id, command, attempts, max_attempts, .. } = &**task;
                error!(
                    name: "worker.attempt_failed",
                    task = %id,
                    queue = %command,
                    attempt = attempts,
                    of = max_attempts,
                    error,
                    error_type = detail.map(ErrorDetail::error_type),
                    stack = detail.map(ErrorDetail::stack),
                    %next,
                    "an attempt failed"
                );
            }
            WorkerEvent::OutcomeLost { task, why } => {
                error!(name: "worker.outcome_lost", task = %task.id, why, "the outcome of an attempt is lost");
            }
            WorkerEvent::CannotClaim { error } => {
                error!(name: "worker.cannot_claim", %error, "no server accepts claims");
            }
            WorkerEvent::ClaimsAgain => info!(name: "worker.claims_again", "a server accepts claims again"),
            WorkerEvent::LogNotSent { task, why } => {
                warn!(name: "worker.log_not_sent", task = %task.id, why, "cannot send a log; this is reported once");
            }
            WorkerEvent::Draining => info!(name: "worker.draining", "drained; ending after the running tasks"),
        }
    }
}
