//! Reports how attempts have ended, counts them and emits their events.

use std::sync::Arc;
use std::time::Duration;

use api::Code;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::warn;

use crate::artifact::NewArtifact;
use crate::error::Error;
use crate::lock::lock;
use crate::outcome::{Ending, Outcome, Settled};
use crate::task::Task;
use crate::worker::capacity;
use crate::worker::event::{AfterFailure, WorkerEvent};
use crate::worker::failure::Verdict;
use crate::worker::job::Job;
use crate::worker::lease::is_lost;
use crate::worker::reports::Reported;
use crate::worker::state::{Phase, WorkerState, count};
use crate::worker::stop::Stop;

/// Limit for the artifacts of a result in a request, in bytes. With the largest result, they stay below the server's
/// default limit for a request. A server may close the connection of a larger one before its response arrives.
const ARTIFACTS_BYTES_MAX: usize = 12 << 20;

/// The error of an attempt that has reached its time limit.
const TIMED_OUT: &str = "the attempt has reached its time limit";

/// The error of an attempt that counts although the shutdown has interrupted it.
const INTERRUPTED: &str = "the worker has stopped during the attempt";

/// Returns the verdict for the outcome of a handler, given the reason for which it was asked to stop.
pub(super) fn with_stop(state: &WorkerState, job: &Job, verdict: Verdict) -> Verdict {
    match (job.held().stop.get(), verdict) {
        (None, verdict) => verdict,
        (Some(_), verdict) if lock(&job.held().lease).is_timed_out(Instant::now()) => timed_out(verdict),
        (Some(Stop::WorkerEnds), Verdict::Release) if state.counts_interrupted => {
            Verdict::Report(Outcome::Retry { error: INTERRUPTED.into(), delay: None }.into())
        }
        (Some(_), verdict) => verdict,
    }
}

/// Returns the verdict for a handler that its time limit has stopped. The attempt fails with that cause.
fn timed_out(verdict: Verdict) -> Verdict {
    let (error, detail) = match verdict {
        Verdict::Report(Ending { ref outcome, .. }) if outcome.error().is_none() => return verdict,
        Verdict::Report(Ending { outcome, detail, .. }) => {
            (format!("{TIMED_OUT}: {}", outcome.error().unwrap_or_default()), detail)
        }
        Verdict::Release | Verdict::Snooze(_) | Verdict::Lost => (TIMED_OUT.into(), None),
    };
    let detail = Some(Box::new(detail.unwrap_or_default().with_type("timeout")));
    Verdict::Report(Ending { detail, ..Outcome::Retry { error, delay: None }.into() })
}

/// Settles one task.
pub(super) async fn settle(state: &WorkerState, job: Job, verdict: Verdict) {
    match verdict {
        Verdict::Report(ending) => {
            let ending = with_artifacts(&job, ending);
            match state.reports.send(job, ending).await {
                Some(reported) if reported.is_completed() => count(&state.counts.completed),
                // Boxed, like the call below, because these futures are larger than everything else that a task needs.
                Some(reported) => Box::pin(conclude(state, reported)).await,
                // The worker has ended and has counted the task as lost.
                None => {}
            }
        }
        Verdict::Release => Box::pin(release(state, job.task(), Duration::ZERO)).await,
        Verdict::Snooze(delay) => Box::pin(release(state, job.task(), delay)).await,
        Verdict::Lost => state.lose(job.task(), "the lease was lost and the handler did not stop in time".into()),
    }
}

/// Settles the tasks of one call. Completed tasks share all the work.
pub(super) async fn settle_all(state: &Arc<WorkerState>, jobs: Vec<Job>, verdicts: Vec<Verdict>) {
    let (mut endings, mut others) = (Vec::with_capacity(jobs.len()), JoinSet::new());
    for (job, verdict) in jobs.into_iter().zip(verdicts) {
        if let Verdict::Report(ending) = verdict {
            let ending = with_artifacts(&job, ending);
            endings.push((job, ending));
        } else {
            let state = state.clone();
            others.spawn(async move { settle(&state, job, verdict).await });
        }
    }
    for reported in state.reports.send_all(endings).await {
        if reported.is_completed() {
            count(&state.counts.completed);
        } else {
            let state = state.clone();
            others.spawn(async move { conclude(&state, reported).await });
        }
    }
    while others.join_next().await.is_some() {}
}

/// Adds the files that the handler has attached, if the task is completed.
fn with_artifacts(job: &Job, ending: Ending) -> Ending {
    if ending.outcome.error().is_some() {
        return ending;
    }
    let artifacts = std::mem::take(&mut *lock(&job.held().artifacts));
    let bytes: usize = artifacts.iter().map(NewArtifact::bytes).sum();
    if bytes > ARTIFACTS_BYTES_MAX {
        let code = Code::ArtifactTooLarge.name();
        let why = format!("{code}: the artifacts have {bytes} bytes in Base64, the limit is {ARTIFACTS_BYTES_MAX}");
        return Outcome::Failed(why).into();
    }
    Ending { artifacts, ..ending }
}

async fn release(state: &WorkerState, task: &Task, delay: Duration) {
    match state.client.snooze(&task.id, &task.lease_token, delay).await {
        Ok(Settled::Cancelled) => fail(state, task, &Outcome::Failed("stopped".into()).into(), AfterFailure::Cancelled),
        Ok(_) => count(&state.counts.released),
        Err(error) => state.lose(task, error.to_string()),
    }
}

/// Retries a report while the server has no capacity for it. Releases the task before its lease or the worker ends.
/// Returns `None` if nothing remains to be done.
async fn wait_for_capacity(state: &WorkerState, mut reported: Reported) -> Option<Reported> {
    let mut tries = 0;
    while let Some(problem) = reported.answer.as_ref().err().and_then(Error::lack_of_capacity) {
        let job = &reported.job;
        tries += 1;
        if tries == 1 {
            let task = &job.task().id;
            warn!(name: "worker.outcome_waits", %task, error = %problem, "an outcome waits for capacity");
        }
        let may_retry = tokio::select! {
            has_waited = capacity::wait(job, capacity::pause(problem, tries)) => has_waited,
            () = state.reaches(Phase::Dropping) => false,
        };
        if !may_retry {
            capacity::log_release(job, &problem.to_string());
            release(state, job.task(), capacity::RELEASE_DELAY).await;
            return None;
        }
        reported = state.reports.send_again(reported).await?;
    }
    Some(reported)
}

/// Handles a report that has not completed its task. If the server has refused it, for example because the result is
/// too large, reports the refusal as the error of the attempt. Otherwise the task would be repeated after its lease and
/// refused again.
async fn conclude(state: &WorkerState, reported: Reported) {
    let Some(mut reported) = wait_for_capacity(state, reported).await else { return };
    if reported.is_completed() {
        return count(&state.counts.completed);
    }
    if let Some(problem) = reported.answer.as_ref().err().filter(|error| !is_lost(error)).and_then(Error::problem) {
        let cause = reported.ending.outcome.error().map(|cause| format!("; the attempt had failed: {cause}"));
        // The size of the error may be the reason for the refusal.
        let cause = cause.filter(|_| problem.code == Code::InvalidDelay.name());
        let detail = reported.ending.detail.take().filter(|_| cause.is_some());
        let error = format!("{}: {}{}", problem.code, problem.text(), cause.unwrap_or_default());
        // The next attempt may succeed if the error was the server's.
        let instead = if matches!(reported.ending.outcome, Outcome::Retry { .. }) || problem.status >= 500 {
            Outcome::Retry { error, delay: None }
        } else {
            Outcome::Failed(error)
        };
        let Some(again) = state.reports.send(reported.job, Ending { detail, ..instead.into() }).await else { return };
        let Some(again) = wait_for_capacity(state, again).await else { return };
        reported = again;
    }
    let Reported { job, ending, answer, .. } = reported;
    let next = match answer.map(|ack| (ack.settled, ack.delay())) {
        Ok((Settled::Requeued, delay)) => AfterFailure::Retry(delay),
        Ok((Settled::Dead, _)) => AfterFailure::Dead,
        Ok((Settled::Cancelled, _)) => AfterFailure::Cancelled,
        Ok((Settled::Ended, _)) => AfterFailure::Failed,
        Err(error) => {
            // Only the log can still show why the attempt failed.
            let cause = ending.outcome.error().map(|cause| format!("; the attempt had failed: {cause}"));
            return state.lose(job.task(), format!("{error}{}", cause.unwrap_or_default()));
        }
    };
    fail(state, job.task(), &ending, next);
}

fn fail(state: &WorkerState, task: &Task, ending: &Ending, next: AfterFailure) {
    count(if matches!(next, AfterFailure::Retry(_)) { &state.counts.retried } else { &state.counts.failed });
    let error = ending.outcome.error().unwrap_or_default().into();
    state.emit(&WorkerEvent::AttemptFailed { task: Arc::new(task.clone()), error, next }, ending.detail.as_deref());
}
