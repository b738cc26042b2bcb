//! Code that runs around every handler.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::task::Poll;

use tokio::sync::{mpsc, oneshot};

use crate::outcome::{Ending, Outcome};
use crate::worker::failure::{Failure, Verdict};
use crate::worker::handler::{Handler, ManyHandler, Work};
use crate::worker::job::Job;

pub(super) type Middleware = Arc<dyn Fn(Job, Next) -> Work<Handled> + Send + Sync>;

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
        self.ending().map(|ending| &ending.outcome)
    }

    /// Returns the type of the error that ended the attempt. Empty if there is none.
    pub fn error_type(&self) -> &str {
        self.ending().map_or("", Ending::error_type)
    }

    /// Returns the stack of the error that ended the attempt. Empty if there is none.
    pub fn error_stack(&self) -> &str {
        self.ending().map_or("", Ending::error_stack)
    }

    fn ending(&self) -> Option<&Ending> {
        match &self.0 {
            Verdict::Report(ending) => Some(ending),
            Verdict::Release | Verdict::Snooze(_) | Verdict::Lost => None,
        }
    }
}

impl From<Failure> for Handled {
    fn from(failure: Failure) -> Handled {
        Handled(failure.into())
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Next")
    }
}

/// Returns the handler inside its middleware.
pub(super) fn wrap(handler: Handler, middleware: &[Middleware]) -> Handler {
    middleware.iter().cloned().rfold(handler, |inner, middleware| {
        Arc::new(move |job| {
            let handled = middleware(job, Next(inner.clone()));
            Box::pin(async move { handled.await.0 })
        })
    })
}

/// Returns a handler that passes each task through the middleware, and then calls `handler` with all that have passed.
/// Tasks that the middleware delays get a later call: waiting for them would block middleware that limits concurrency.
pub(super) fn wrap_many(handler: ManyHandler, middleware: &[Middleware]) -> ManyHandler {
    if middleware.is_empty() {
        return handler;
    }
    let middleware = middleware.to_vec();
    Arc::new(move |jobs| {
        let (passed, arriving) = mpsc::unbounded_channel();
        let innermost: Handler = Arc::new(move |job| {
            let (verdict_tx, verdict_rx) = oneshot::channel();
            // Both channels fail only for middleware that outlives the call.
            let _ = passed.send((job, verdict_tx));
            Box::pin(async { verdict_rx.await.unwrap_or(Verdict::Release) })
        });
        let wrapped = wrap(innermost, &middleware);
        let (each, handler) = (jobs.iter().map(|job| wrapped(job.clone())).collect(), handler.clone());
        Box::pin(async move {
            tokio::select! {
                biased;
                verdicts = join(each) => verdicts,
                never = serve(handler, arriving) => match never {},
            }
        })
    })
}

/// Calls `handler` with the tasks that have arrived, again and again.
async fn serve(
    handler: ManyHandler,
    mut arriving: mpsc::UnboundedReceiver<(Job, oneshot::Sender<Verdict>)>,
) -> Infallible {
    let mut arrived = Vec::new();
    while arriving.recv_many(&mut arrived, usize::MAX).await > 0 {
        let (jobs, waiting): (Vec<_>, Vec<_>) = arrived.drain(..).unzip();
        for (waiting, verdict) in waiting.into_iter().zip(handler(&jobs).await) {
            // The middleware may have stopped waiting.
            let _ = waiting.send(verdict);
        }
    }
    std::future::pending().await
}

/// Runs futures concurrently and returns their verdicts in order.
async fn join(mut running: Vec<Work<Verdict>>) -> Vec<Verdict> {
    let mut verdicts = vec![None; running.len()];
    std::future::poll_fn(|context| {
        for (work, verdict) in running.iter_mut().zip(&mut verdicts).filter(|(_, verdict)| verdict.is_none()) {
            if let Poll::Ready(ended) = work.as_mut().poll(context) {
                *verdict = Some(ended);
            }
        }
        if verdicts.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    verdicts.into_iter().flatten().collect()
}
