//! Runs handlers: one call for one task, or for many. A call has one Tokio task, and no timer while all goes well.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use crate::key::jitter;
use crate::repeat::backoff;
use crate::streams::Claimed;
use crate::task::Task;
use crate::worker::failure::Verdict;
use crate::worker::gatherer::Gathering;
use crate::worker::handler::Work;
use crate::worker::job::{Group, Job};
use crate::worker::leases::Hold;
use crate::worker::settle::{settle, settle_all, with_stop};
use crate::worker::state::{Many, Phase, QueueHandler, WorkerState};
use crate::worker::stop::Stop;
use crate::worker::{capacity, logs, panics};

/// Time that a handler may continue after its lease was lost. Then the worker drops it at its next await point.
const LEASE_LOSS_GRACE: Duration = Duration::from_secs(5);

/// Starts the handlers for the tasks of a claim. `slots` has a permit for each task.
pub(super) fn start(state: &Arc<WorkerState>, tasks: Claimed, mut slots: OwnedSemaphorePermit) {
    let received = Instant::now();
    let tasks = tasks.into_iter().take(slots.num_permits());
    let mut hold = |tasks: &mut dyn Iterator<Item = Box<Task>>| {
        let group = Group::new(state.client.clone(), state.logs_begun.clone(), tasks, received);
        let slots = slots.split(group.tasks().len()).expect("there is a permit for each task");
        state.leases.hold(group, received, slots)
    };
    let mut together = BTreeMap::new();
    for task in tasks {
        match state.handlers.get_key_value(&task.command) {
            Some((queue, QueueHandler::Many(many))) => together.entry(queue).or_insert((many, Vec::new())).1.push(task),
            _ => drop(tokio::spawn(run_one(state.clone(), hold(&mut std::iter::once(task))))),
        }
    }
    for (many, tasks) in together.into_values() {
        let mut tasks = tasks.into_iter();
        for gathering in many.gatherer.add(tasks.len(), |count| hold(&mut tasks.by_ref().take(count))) {
            tokio::spawn(run_many(state.clone(), many.clone(), gathering));
        }
    }
}

/// Processes a task until the server has accepted its outcome, then frees its slot.
async fn run_one(state: Arc<WorkerState>, hold: Hold) {
    let job = hold.group.job(0);
    let verdict = match state.handlers.get(&job.task().command) {
        Some(QueueHandler::One(handler)) => {
            let ended = supervise(&state, std::slice::from_ref(&job), || handler(job.clone())).await;
            ended.unwrap_or_else(|instead| instead)
        }
        // The worker did not ask for this queue.
        _ => Verdict::Release,
    };
    let verdict = capacity::release_instead(&job, std::slice::from_ref(&job), with_stop(&state, &job, verdict));
    logs::finish(&state, std::slice::from_ref(&job)).await;
    let is_given_back = matches!(verdict, Verdict::Release);
    settle(&state, job, verdict).await;
    if is_given_back {
        Box::pin(back_off(&state, &[hold])).await;
    } else {
        state.releases_in_a_row.store(0, Ordering::Relaxed);
    }
}

/// Processes the tasks of one call until the server has accepted their outcomes, then frees their slots.
async fn run_many(state: Arc<WorkerState>, many: Arc<Many>, gathering: Gathering) {
    let holds = many.gatherer.gather(gathering, state.reaches(Phase::Draining)).await;
    let jobs: Vec<Job> = holds.iter().flat_map(|hold| hold.group.jobs()).collect();
    let ended = supervise(&state, &jobs, || (many.handler)(&jobs)).await;
    let verdicts = ended.unwrap_or_else(|instead| vec![instead; jobs.len()]);
    let decide = |(job, verdict)| capacity::release_instead(job, &jobs, with_stop(&state, job, verdict));
    let verdicts: Vec<_> = jobs.iter().zip(verdicts).map(decide).collect();
    logs::finish(&state, &jobs).await;
    let is_given_back = verdicts.iter().all(|verdict| matches!(verdict, Verdict::Release));
    settle_all(&state, jobs, verdicts).await;
    if is_given_back {
        back_off(&state, &holds).await;
    } else {
        state.releases_in_a_row.store(0, Ordering::Relaxed);
    }
}

/// Keeps the slots of released tasks occupied for a pause that grows with each consecutive release, because the next
/// claim may return the same tasks immediately.
async fn back_off(state: &WorkerState, holds: &[Hold]) {
    holds.iter().for_each(Hold::end_leases);
    let releases = state.releases_in_a_row.fetch_add(1, Ordering::Relaxed).saturating_add(1);
    tokio::select! {
        () = sleep(backoff(releases, jitter())) => {}
        () = state.reaches(Phase::Draining) => {}
    }
}

/// Runs the handler that `call` starts for `jobs`. If it panics, or the worker no longer waits for it, returns the
/// verdict for all its tasks.
async fn supervise<T>(state: &WorkerState, jobs: &[Job], call: impl FnOnce() -> Work<T>) -> Result<T, Verdict> {
    // A handler may also panic before it returns its future.
    let mut work = panics::catch(call)?;
    let ended = std::future::poll_fn(|context| match panics::catch(|| work.as_mut().poll(context)) {
        Ok(poll) => poll.map(Ok),
        Err(failure) => Poll::Ready(Err(failure.into())),
    });
    let verdict = tokio::select! {
        biased;
        ended = ended => return ended,
        // A handler that returns at once never needs this.
        verdict = async { Box::pin(give_up(state, jobs)).await } => verdict,
    };
    // A destructor of the handler may panic too.
    panics::catch(|| drop(work))?;
    Err(verdict)
}

/// Returns when the worker no longer waits for a handler.
async fn give_up(state: &WorkerState, jobs: &[Job]) -> Verdict {
    let lost = async {
        for job in jobs {
            job.held().stop.wait_for(|why| *why == Stop::LeaseLost).await;
        }
        sleep(LEASE_LOSS_GRACE).await;
    };
    let dropped = async {
        state.reaches(Phase::Stopping).await;
        for job in jobs {
            job.held().stop.raise(Stop::WorkerEnds);
        }
        state.reaches(Phase::Dropping).await;
    };
    tokio::select! {
        biased;
        () = lost => Verdict::Lost,
        () = dropped => Verdict::Release,
    }
}
