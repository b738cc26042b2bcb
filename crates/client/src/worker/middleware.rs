//! Code that runs around every handler.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::outcome::Outcome;
use crate::worker::job::{Failure, Handler, Job, Verdict, verdict};

pub(super) type Middleware = Arc<dyn Fn(Job, Next) -> Pin<Box<dyn Future<Output = Handled> + Send>> + Send + Sync>;

/// The handler of a task, with the middleware inside this one. See [`WorkerBuilder::around`](crate::WorkerBuilder).
pub struct Next(Handler);

/// The end of an attempt, as the worker will report it.
#[derive(Debug)]
pub struct Handled(Verdict);

impl Next {
    /// Runs the handler.
    pub async fn run(self, job: Job) -> Handled {
        Handled(self.0(job).await)
    }
}

impl Handled {
    /// Returns the outcome, or `None` if the task returns to its queue without one.
    pub fn outcome(&self) -> Option<&Outcome> {
        match &self.0 {
            Verdict::Report(outcome) => Some(outcome),
            Verdict::Release | Verdict::Snooze(_) => None,
        }
    }
}

impl From<Failure> for Handled {
    fn from(failure: Failure) -> Handled {
        Handled(verdict(Err::<(), _>(failure)))
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Next")
    }
}

/// Returns the handlers inside their middleware.
pub(super) fn wrap(handlers: BTreeMap<String, Handler>, middleware: &[Middleware]) -> BTreeMap<String, Handler> {
    handlers.into_iter().map(|(queue, handler)| (queue, middleware.iter().rfold(handler, wrap_one))).collect()
}

fn wrap_one(inner: Handler, middleware: &Middleware) -> Handler {
    let middleware = middleware.clone();
    Arc::new(move |job| {
        let handled = middleware(job, Next(inner.clone()));
        Box::pin(async move { handled.await.0 })
    })
}
