//! Runs the handler of one task.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use api::Code;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::Error;
use crate::key::chance;
use crate::repeat::pause;
use crate::routes::{Outcome, RESULT_BYTES_MAX, Report, Settled, Told};
use crate::task::Task;
use crate::worker::event::{AfterFailure, WorkerEvent};
use crate::worker::leases::is_lost;
use crate::worker::stop::{Signal, Stop};
use crate::worker::{Crew, Ended, Phase, Verdict, count};

/// Time that a handler may continue after its lease was lost. Then the worker drops it at its next await point.
const AFTER_LOSS: Duration = Duration::from_secs(5);

/// The task of a handler, and the signal that asks the handler to stop.
#[derive(Clone, Debug)]
pub struct Job {
    task: Arc<Task>,
    client: Client,
    stop: Arc<Signal>,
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
pub struct Failure(Said);

#[derive(Debug)]
enum Said {
    Permanent(String),
    Retry(String, Option<Duration>),
    Release,
    Snooze(Duration),
}

impl Failure {
    /// The attempt failed. The server retries the task after the queue's backoff while attempts are left.
    pub fn retry(error: impl Into<String>) -> Failure {
        Failure(Said::Retry(error.into(), None))
    }

    /// The attempt failed. The server retries the task after `delay` while attempts are left. With zero, it retries immediately.
    pub fn retry_after(delay: Duration, error: impl Into<String>) -> Failure {
        Failure(Said::Retry(error.into(), Some(delay)))
    }

    /// The task failed and is not retried.
    pub fn permanent(error: impl Into<String>) -> Failure {
        Failure(Said::Permanent(error.into()))
    }

    /// Releases the task for another worker. The attempt does not count.
    pub fn release() -> Failure {
        Failure(Said::Release)
    }

    /// Returns the task to its queue, from which workers get it after `delay`. The attempt does not count.
    pub fn snooze(delay: Duration) -> Failure {
        Failure(Said::Snooze(delay))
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
        Ok(result) => Verdict::Tell(match Outcome::completed(&result) {
            // Servers refuse a request of this size before reading it, and may close the connection before the response arrives.
            Ok(Outcome::Completed(result)) if result.get().len() > RESULT_BYTES_MAX => {
                let (code, length) = (Code::ResultTooLarge.name(), result.get().len());
                Outcome::Failed(format!("{code}: the result has {length} bytes, the limit is {RESULT_BYTES_MAX}"))
            }
            Ok(outcome) => outcome,
            Err(why) => Outcome::Failed(format!("cannot serialize the result: {why}")),
        }),
        Err(Failure(Said::Permanent(error))) => Verdict::Tell(Outcome::Failed(error)),
        Err(Failure(Said::Retry(error, delay))) => Verdict::Tell(Outcome::Retry { error, delay }),
        Err(Failure(Said::Release)) => Verdict::Release,
        Err(Failure(Said::Snooze(delay))) => Verdict::Snooze(delay),
    }
}

/// Processes a task until the server has accepted its outcome, then frees its slot.
pub(super) async fn run(crew: Arc<Crew>, task: Arc<Task>, received: Instant, place: OwnedSemaphorePermit) {
    let stop = Arc::new(Signal::default());
    let held = crew.leases.hold(task.clone(), received, stop.clone());
    let verdict = match crew.handlers.get(&task.command) {
        Some(handler) => {
            let job = Job { task: task.clone(), client: crew.client.clone(), stop: stop.clone() };
            // A handler may also panic before it returns its future.
            match catch_unwind(AssertUnwindSafe(|| handler(job))) {
                Ok(work) => watch_over(&crew, work, &stop).await,
                Err(panic) => Some(panicked(&*panic)),
            }
        }
        // The worker did not ask for this queue.
        None => Some(Verdict::Release),
    };
    let is_given_back = matches!(verdict, Some(Verdict::Release));
    settle(&crew, &task, verdict).await;
    crew.leases.forget(held);
    if is_given_back {
        Box::pin(rest(&crew)).await;
    } else {
        crew.releases_in_a_row.store(0, Ordering::Relaxed);
    }
    drop(place);
}

/// Keeps the slot of a released task occupied for a pause that grows with each consecutive release, because the next claim may return the
/// same task immediately.
async fn rest(crew: &Crew) {
    let releases = crew.releases_in_a_row.fetch_add(1, Ordering::Relaxed).saturating_add(1);
    let mut phase = crew.phase.subscribe();
    tokio::select! {
        () = sleep(pause(releases, chance())) => {}
        _ = phase.wait_for(|phase| *phase > Phase::Working) => {}
    }
}

/// Runs a handler to its end. Returns `None` if its lease was lost and it did not stop in time.
async fn watch_over(crew: &Crew, mut work: Ended, stop: &Signal) -> Option<Verdict> {
    let work = std::future::poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(Poll::Ready(verdict)) => Poll::Ready(verdict),
        Ok(Poll::Pending) => Poll::Pending,
        Err(panic) => Poll::Ready(panicked(&*panic)),
    });
    tokio::select! {
        biased;
        verdict = work => Some(verdict),
        // A handler that returns at once never needs this.
        verdict = async { Box::pin(give_up(crew, stop)).await } => verdict,
    }
}

/// Returns when the worker no longer waits for a handler.
async fn give_up(crew: &Crew, stop: &Signal) -> Option<Verdict> {
    let lost = async {
        stop.wait_for(|why| *why == Stop::LeaseLost).await;
        sleep(AFTER_LOSS).await;
    };
    let mut phase = crew.phase.subscribe();
    let dropped = async {
        let _ = phase.wait_for(|phase| *phase >= Phase::Stopping).await;
        stop.raise(Stop::WorkerEnds);
        let _ = phase.wait_for(|phase| *phase >= Phase::Dropping).await;
    };
    tokio::select! {
        biased;
        () = lost => None,
        () = dropped => Some(Verdict::Release),
    }
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> Verdict {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    Verdict::Tell(Outcome::Retry { error: format!("the handler panicked: {text}"), delay: None })
}

/// Reports the outcome of an attempt and counts it. `verdict` is `None` if the lease was lost and the handler did not stop in time.
async fn settle(crew: &Crew, task: &Arc<Task>, verdict: Option<Verdict>) {
    let counts = &crew.counts;
    let lost = |why: String| {
        count(&counts.lost);
        crew.emit(&WorkerEvent::OutcomeLost { task: task.clone(), why });
    };
    let (error, next) = match verdict {
        None => return lost("the lease was lost and the handler did not stop in time".into()),
        Some(verdict @ (Verdict::Release | Verdict::Snooze(_))) => {
            let delay = if let Verdict::Snooze(delay) = verdict { delay } else { Duration::ZERO };
            // Boxed, because the future of an HTTP call is larger than everything else that a task needs.
            match Box::pin(crew.client.snooze(&task.id, &task.lease_token, delay)).await {
                Ok(Settled::Cancelled) => ("stopped".into(), AfterFailure::Cancelled),
                Ok(_) => return count(&counts.released),
                Err(error) => return lost(error.to_string()),
            }
        }
        Some(Verdict::Tell(outcome)) => match report(crew, task, outcome).await {
            (None, Ok(_)) => return count(&counts.completed),
            (Some(error), Ok(told)) => {
                let next = match told.settled() {
                    Settled::Requeued => AfterFailure::Retry(told.delay()),
                    Settled::Dead => AfterFailure::Dead,
                    Settled::Cancelled => AfterFailure::Cancelled,
                    Settled::Ended => AfterFailure::Failed,
                };
                (error, next)
            }
            (_, Err(error)) => return lost(error.to_string()),
        },
    };
    count(if matches!(next, AfterFailure::Retry(_)) { &counts.retried } else { &counts.failed });
    crew.emit(&WorkerEvent::AttemptFailed { task: task.clone(), error, next });
}

/// Reports an outcome. If the server refuses it, for example because the result is too large, reports the refusal as the error of the
/// attempt. Otherwise the task would be repeated after its lease and refused again. Returns the error of the attempt, if it failed, and the
/// server's answer.
async fn report(crew: &Crew, task: &Task, outcome: Outcome) -> (Option<String>, Result<Told, Error>) {
    let send = |outcome| crew.reports.tell(Report::new(&task.id, &task.lease_token, outcome));
    let (error, is_retried) = match &outcome {
        Outcome::Completed(_) => (None, false),
        Outcome::Failed(error) => (Some(error.clone()), false),
        Outcome::Retry { error, .. } => (Some(error.clone()), true),
    };
    let answer = send(outcome).await;
    let refused = answer.as_ref().err().filter(|error| !is_lost(error)).and_then(Error::problem);
    let Some(problem) = refused else { return (error, answer) };
    let error = format!("{}: {}", problem.code, problem.text());
    // The next attempt may succeed if the error was the server's.
    let instead = if is_retried || problem.status >= 500 {
        Outcome::Retry { error: error.clone(), delay: None }
    } else {
        Outcome::Failed(error.clone())
    };
    (Some(error), send(instead).await)
}
