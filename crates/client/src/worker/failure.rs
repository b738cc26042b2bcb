//! What a handler returns, and what the worker reports for it.

use std::panic::Location;
use std::time::Duration;

use api::Code;
use serde::Serialize;

use crate::error_detail::ErrorDetail;
use crate::outcome::{Ending, Outcome, RESULT_BYTES_MAX};

/// What the worker does with a task after its handler has ended.
#[derive(Clone, Debug)]
pub(super) enum Verdict {
    Report(Ending),
    /// Release the task.
    Release,
    /// Return the task for later.
    Snooze(Duration),
    /// Nothing: the lease was lost, and the handler did not stop in time.
    Lost,
}

/// A failed attempt, returned by a handler.
///
/// `?` converts any error into a failure that is retried. The task then also shows the type of the error, and a stack
/// with the place of the `?`, the sources of the error and, if `RUST_BACKTRACE` is set, a backtrace.
#[derive(Clone, Debug)]
pub struct Failure {
    kind: FailureKind,
    detail: Option<Box<ErrorDetail>>,
}

#[derive(Clone, Debug)]
enum FailureKind {
    Permanent(String),
    Retry(String, Option<Duration>),
    Release,
    Snooze(Duration),
}

impl Failure {
    /// The attempt failed. The server retries the task after the queue's backoff while attempts are left.
    pub fn retry(error: impl Into<String>) -> Failure {
        Failure::of_kind(FailureKind::Retry(error.into(), None))
    }

    /// The attempt failed. The server retries the task after `delay` while attempts are left. With zero, it retries
    /// immediately.
    pub fn retry_after(delay: Duration, error: impl Into<String>) -> Failure {
        Failure::of_kind(FailureKind::Retry(error.into(), Some(delay)))
    }

    /// The task failed and is not retried.
    pub fn permanent(error: impl Into<String>) -> Failure {
        Failure::of_kind(FailureKind::Permanent(error.into()))
    }

    /// Releases the task for another worker. The attempt does not count.
    pub fn release() -> Failure {
        Failure::of_kind(FailureKind::Release)
    }

    /// Returns the task to its queue, from which workers get it after `delay`. The attempt does not count.
    pub fn snooze(delay: Duration) -> Failure {
        Failure::of_kind(FailureKind::Snooze(delay))
    }

    /// Fails the task where it would be retried: `Failure::from(error).without_retry()` keeps type and stack.
    #[must_use]
    pub fn without_retry(self) -> Failure {
        match self.kind {
            FailureKind::Retry(error, _) => Failure { kind: FailureKind::Permanent(error), ..self },
            _ => self,
        }
    }

    /// Sets the type of the error that the task shows. The first 256 bytes count.
    #[must_use]
    pub fn with_type(self, name: &str) -> Failure {
        Failure { detail: Some(Box::new(self.detail.unwrap_or_default().with_type(name))), ..self }
    }

    /// Sets the stack that the task shows. Beyond 32 KiB, its middle is omitted.
    #[must_use]
    pub fn with_stack(self, stack: &str) -> Failure {
        Failure { detail: Some(Box::new(self.detail.unwrap_or_default().with_stack(stack))), ..self }
    }

    /// A payload or a result cannot be converted, and the next attempt would not change that.
    pub(super) fn of_json(what: &str, error: &serde_json::Error) -> Failure {
        Failure::permanent(format!("{what}: {error}")).with_type("serde_json::Error")
    }

    fn of_kind(kind: FailureKind) -> Failure {
        Failure { kind, detail: None }
    }
}

impl<E: std::error::Error> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Failure {
        let sources = std::iter::successors(error.source(), |source| source.source());
        let text = sources.fold(error.to_string(), |text, source| format!("{text}: {source}"));
        Failure { detail: Some(Box::new(ErrorDetail::of_error(&error, Location::caller()))), ..Failure::retry(text) }
    }
}

impl From<Failure> for Verdict {
    fn from(Failure { kind, detail }: Failure) -> Verdict {
        let outcome = match kind {
            FailureKind::Permanent(error) => Outcome::Failed(error),
            FailureKind::Retry(error, delay) => Outcome::Retry { error, delay },
            FailureKind::Release => return Verdict::Release,
            FailureKind::Snooze(delay) => return Verdict::Snooze(delay),
        };
        Verdict::Report(Ending { detail, ..outcome.into() })
    }
}

/// Converts the return value of a handler.
pub(super) fn verdict(returned: Result<impl Serialize, Failure>) -> Verdict {
    match returned.map(|result| Outcome::completed(&result)) {
        // Servers refuse a request of this size before reading it, and may close the connection before the response
        // arrives.
        Ok(Ok(Outcome::Completed(result))) if result.get().len() > RESULT_BYTES_MAX => {
            let (code, length) = (Code::ResultTooLarge.name(), result.get().len());
            Failure::permanent(format!("{code}: the result has {length} bytes, the limit is {RESULT_BYTES_MAX}")).into()
        }
        Ok(Ok(outcome)) => Verdict::Report(outcome.into()),
        Ok(Err(why)) => Failure::of_json("cannot serialize the result", &why).into(),
        Err(failure) => failure.into(),
    }
}
