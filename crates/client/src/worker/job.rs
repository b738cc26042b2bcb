//! What a handler receives and returns.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::Code;
use serde::Serialize;

use crate::client::Client;
use crate::error::Error;
use crate::outcome::{Outcome, RESULT_BYTES_MAX};
use crate::task::Task;
use crate::worker::stop::{Signal, Stop};

/// The future of a running handler.
pub(super) type HandlerFuture = Pin<Box<dyn Future<Output = Verdict> + Send>>;

pub(super) type Handler = Arc<dyn Fn(Job) -> HandlerFuture + Send + Sync>;

/// What the worker reports to the server after a handler has ended.
#[derive(Debug)]
pub(super) enum Verdict {
    Report(Outcome),
    /// Release the task.
    Release,
    /// Return the task for later.
    Snooze(Duration),
}

/// The task of a handler, and the signal that asks the handler to stop.
#[derive(Clone, Debug)]
pub struct Job {
    pub(super) task: Arc<Task>,
    pub(super) client: Client,
    pub(super) stop: Arc<Signal>,
}

impl Job {
    /// Returns the task.
    pub fn task(&self) -> &Task {
        &self.task
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.task.attempts
    }

    /// Returns the worker's client, for example to create more tasks.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Records the progress of this attempt, which clients see in the task. `percent` is 0 to 100.
    ///
    /// # Errors
    /// See [`Error`]. The handler can ignore an error.
    pub async fn progress(&self, percent: u8, text: &str) -> Result<(), Error> {
        let Task { id, lease_token, lease_ms, .. } = &*self.task;
        // The worker extends the lease in time only if it keeps its length.
        let lease = Some(Duration::from_millis(*lease_ms));
        self.client.report_progress(id, lease_token, lease, percent, text).await.map(|_| ())
    }

    /// Returns why the handler should stop, or `None` if it should continue. For handlers that compute for a long time.
    pub fn should_stop(&self) -> Option<Stop> {
        self.stop.get()
    }

    /// Waits until the handler should stop. For handlers that wait for other futures, in a `select!`.
    pub async fn stopped(&self) -> Stop {
        self.stop.wait_for(|_| true).await
    }
}

/// A failed attempt, returned by a handler. `?` converts any error into one that is retried.
#[derive(Debug)]
pub struct Failure(FailureKind);

#[derive(Debug)]
enum FailureKind {
    Permanent(String),
    Retry(String, Option<Duration>),
    Release,
    Snooze(Duration),
}

impl Failure {
    /// The attempt failed. The server retries the task after the queue's backoff while attempts are left.
    pub fn retry(error: impl Into<String>) -> Failure {
        Failure(FailureKind::Retry(error.into(), None))
    }

    /// The attempt failed. The server retries the task after `delay` while attempts are left. With zero, it retries
    /// immediately.
    pub fn retry_after(delay: Duration, error: impl Into<String>) -> Failure {
        Failure(FailureKind::Retry(error.into(), Some(delay)))
    }

    /// The task failed and is not retried.
    pub fn permanent(error: impl Into<String>) -> Failure {
        Failure(FailureKind::Permanent(error.into()))
    }

    /// Releases the task for another worker. The attempt does not count.
    pub fn release() -> Failure {
        Failure(FailureKind::Release)
    }

    /// Returns the task to its queue, from which workers get it after `delay`. The attempt does not count.
    pub fn snooze(delay: Duration) -> Failure {
        Failure(FailureKind::Snooze(delay))
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(deeper) = cause {
            text = format!("{text}: {deeper}");
            cause = deeper.source();
        }
        Failure::retry(text)
    }
}

/// Converts the return value of a handler.
pub(super) fn verdict(returned: Result<impl Serialize, Failure>) -> Verdict {
    match returned {
        Ok(result) => Verdict::Report(match Outcome::completed(&result) {
            // Servers refuse a request of this size before reading it, and may close the connection before the response
            // arrives.
            Ok(Outcome::Completed(result)) if result.get().len() > RESULT_BYTES_MAX => {
                let (code, length) = (Code::ResultTooLarge.name(), result.get().len());
                Outcome::Failed(format!("{code}: the result has {length} bytes, the limit is {RESULT_BYTES_MAX}"))
            }
            Ok(outcome) => outcome,
            Err(why) => Outcome::Failed(format!("cannot serialize the result: {why}")),
        }),
        Err(Failure(FailureKind::Permanent(error))) => Verdict::Report(Outcome::Failed(error)),
        Err(Failure(FailureKind::Retry(error, delay))) => Verdict::Report(Outcome::Retry { error, delay }),
        Err(Failure(FailureKind::Release)) => Verdict::Release,
        Err(Failure(FailureKind::Snooze(delay))) => Verdict::Snooze(delay),
    }
}
