//! What a worker does when the server has no capacity for a request of a leased task: it waits, and then releases the
//! task, so that the attempt does not count.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::connection::Answer;
use crate::error::{Error, Problem};
use crate::key::jitter;
use crate::lock::lock;
use crate::outcome::{Ending, Outcome};
use crate::repeat::backoff;
use crate::request::{Call, CallResult};
use crate::worker::failure::Verdict;
use crate::worker::job::Job;

/// Time until workers can claim a task that was released for a lack of capacity.
pub(super) const RELEASE_DELAY: Duration = Duration::from_secs(5);

/// Time for which a handler waits. It is short because the slot could run tasks that free capacity.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The end of a lease, at most a quarter of it, in which the worker no longer waits.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(3);

/// Sends a request for the saved state or the children of a task. Waits for capacity for a short time.
pub(super) async fn call(job: &Job, mut call: Call) -> Result<Answer, Error> {
    let end = Instant::now() + job.client().patience().min(WAIT_MAX);
    call.ends_without_capacity = true;
    let (mut tries, mut is_unknown) = (0, false);
    loop {
        tries += 1;
        let CallResult { outcome, maybe_done } = job.client().call(&call).await;
        is_unknown |= maybe_done;
        let Some(problem) = outcome.as_ref().err().and_then(Error::lack_of_capacity) else { return outcome };
        let length = pause(problem, tries);
        if length >= end.saturating_duration_since(Instant::now()) || !wait(job, length).await {
            let text = format!("{}{problem}", mark(&job.task().id));
            return Err(if is_unknown { Error::Unknown(text) } else { Error::Unavailable(text) });
        }
        call.begun = Instant::now();
    }
}

/// Returns the pause after `tries` refusals.
pub(super) fn pause(problem: &Problem, tries: u32) -> Duration {
    problem.retry_after().unwrap_or_default().max(backoff(tries, jitter()))
}

/// Sleeps for `length`. Returns false earlier if the lease is about to end. The worker extends a lease long before
/// that, unless the attempt reaches the time limit of its task or its queue.
pub(super) async fn wait(job: &Job, mut length: Duration) -> bool {
    let margin = (Duration::from_millis(job.task().lease_ms) / 4).min(RELEASE_TIME_MAX);
    while !length.is_zero() {
        let step = lock(&job.held().lease).left(Instant::now()).saturating_sub(margin).min(length);
        if step.is_zero() {
            return false;
        }
        sleep(step).await;
        length -= step;
    }
    true
}

/// Replaces the retry of `job` by a release if its error contains one with which [`call`] has given up. `together` are
/// the tasks of the same call of the handler.
pub(super) fn release_instead(job: &Job, together: &[Job], verdict: Verdict) -> Verdict {
    match &verdict {
        Verdict::Report(Ending { outcome: Outcome::Retry { error, .. }, .. })
            if is_marked(error, together.iter().map(|job| job.task().id.as_str())) =>
        {
            log_release(job, error);
            Verdict::Snooze(RELEASE_DELAY)
        }
        _ => verdict,
    }
}

pub(super) fn log_release(job: &Job, error: &str) {
    warn!(
        name: "worker.no_capacity",
        task = %job.task().id,
        error,
        "a task is released, because the server has no capacity; the attempt does not count"
    );
}

/// The words before the id in a [`mark`].
const MARK_START: &str = "no capacity for task ";

/// The text identifies the error, because handlers convert errors to text.
fn mark(id: &str) -> String {
    format!("{MARK_START}{id}: ")
}

fn is_marked<'a>(error: &str, mut ids: impl Iterator<Item = &'a str>) -> bool {
    error.contains(MARK_START) && ids.any(|id| error.contains(&mark(id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_refusal_of_an_own_task_is_recognised() {
        let refusal = Error::Unavailable(format!("{}the disk is full (no_space)", mark("a1")));
        assert_eq!(refusal.code(), "no_space");
        let wrapped = format!("cannot split the file: {refusal}");
        assert!(is_marked(&wrapped, ["b", "a1"].into_iter()));
        assert!(!is_marked(&wrapped, ["a"].into_iter()));
        assert!(!is_marked("the disk is full (no_space)", ["a1"].into_iter()));
    }
}
