//! Sends the logs of attempts: at intervals while a handler runs, and before its outcome, after which the server
//! accepts no more lines.
//!
//! A request names the offset of its text, so requests may repeat and overlap. An attempt without lines costs nothing
//! here, and a log that cannot be sent never changes an outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::lock::lock;
use crate::repeat::Repeat;
use crate::request::{body, path_segment};
use crate::worker::event::WorkerEvent;
use crate::worker::job::{Job, Log};
use crate::worker::lease::is_lost;
use crate::worker::log_buffer::LogPart;
use crate::worker::state::{Phase, WorkerState};
use crate::worker::stop::Stop;

/// Longest time for which a line waits for its request, a request for its answer, and an outcome for the last lines.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Shortest time for which a line waits, shortly before the end of its lease.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Time for the last lines once the worker drops its handlers. It leaves most of the remaining time for the outcomes.
const DROPPING_WAIT: Duration = Duration::from_millis(500);

/// Limit of concurrent requests. They do not count towards the client's limit, so that they delay no other request.
pub(super) const CALLS_MAX: usize = 64;

/// Sends the lines of running attempts. `begun` receives each attempt with its first line.
pub(super) async fn run(state: Arc<WorkerState>, mut begun: UnboundedReceiver<Job>) {
    let mut senders = JoinSet::new();
    loop {
        tokio::select! {
            Some(job) = begun.recv() => drop(senders.spawn(keep_sending(state.clone(), job))),
            Some(_) = senders.join_next() => {}
            else => return,
        }
    }
}

async fn keep_sending(state: Arc<WorkerState>, job: Job) {
    let Some(log) = job.held().log.get() else { return };
    let sending = async {
        loop {
            log.added.notified().await;
            sleep(pause(&job)).await;
            match send(&state, &job, log).await {
                Ok(()) => {}
                Err(error @ Error::Refused(_)) if !state.client.may_pass(&error) => return,
                Err(_) => log.added.notify_one(),
            }
        }
    };
    tokio::select! {
        biased;
        () = log.ended.notified() => {}
        () = sending => {}
    }
}

/// Returns how long new lines wait. They must arrive within the lease, which may end with the attempt's time limit.
fn pause(job: &Job) -> Duration {
    match lease_left(job) {
        Duration::ZERO => WAIT_MAX,
        left => (left / 2).clamp(PAUSE_MIN, WAIT_MAX),
    }
}

fn lease_left(job: &Job) -> Duration {
    lock(&job.held().lease).left(Instant::now())
}

/// Sends the last lines of the attempts of one call, concurrently.
pub(super) async fn finish(state: &Arc<WorkerState>, jobs: &[Job]) {
    let logged: Vec<Job> = jobs.iter().filter(|job| job.held().log.get().is_some()).cloned().collect();
    if !logged.is_empty() {
        let mut senders: JoinSet<()> = logged.into_iter().map(|job| send_last(state.clone(), job)).collect();
        while senders.join_next().await.is_some() {}
    }
}

async fn send_last(state: Arc<WorkerState>, job: Job) {
    let Some(log) = job.held().log.get() else { return };
    log.ended.notify_one();
    let lease_ends = async {
        job.held().stop.wait_for(|why| *why == Stop::LeaseLost).await;
        // The outcome needs the other half.
        sleep(lease_left(&job) / 2).await;
    };
    let worker_ends = async {
        state.reaches(Phase::Dropping).await;
        sleep(DROPPING_WAIT).await;
    };
    tokio::select! {
        biased;
        _ = send(&state, &job, log) => return,
        () = lease_ends => {}
        () = worker_ends => {}
        () = sleep(WAIT_MAX) => {}
    }
    warn_once(&state, &job, "the server has not confirmed the last lines in time".into());
}

/// Sends the text that the server lacks. Repeats a request once, unless the server has refused it.
async fn send(state: &WorkerState, job: &Job, log: &Log) -> Result<(), Error> {
    let parts = lock(&log.buffer).unconfirmed();
    for part in parts {
        let mut sent = post(state, job, &part).await;
        if matches!(sent, Err(Error::Unavailable(_) | Error::Unknown(_))) {
            sent = post(state, job, &part).await;
        }
        match sent {
            Ok(()) => lock(&log.buffer).confirm(&part),
            // The worker reports a lost lease with the outcome.
            Err(error) if is_lost(&error) => return Err(error),
            Err(error) => {
                warn_once(state, job, error.to_string());
                return Err(error);
            }
        }
    }
    Ok(())
}

async fn post(state: &WorkerState, job: &Job, LogPart { offset, text }: &LogPart) -> Result<(), Error> {
    let _permit = state.log_calls.acquire().await.expect("the semaphore is never closed");
    let path = format!("/v1/codeq/tasks/{}/logs", path_segment(&job.task().id));
    let request = serde_json::json!({"leaseToken": job.task().lease_token, "text": text, "offset": offset});
    let mut call = state.client.post(&path, body(&request), Repeat::Always)?;
    // Try each server once, and do not wait for the time that it names.
    call.patience = Some(Duration::ZERO);
    match timeout(WAIT_MAX, state.client.call_at_once(&call)).await {
        Ok(result) => result.outcome.map(drop),
        Err(_) => Err(Error::Unknown(format!("no response within {WAIT_MAX:?}"))),
    }
}

fn warn_once(state: &WorkerState, job: &Job, why: String) {
    if !state.has_warned_of_logs.swap(true, Ordering::Relaxed) {
        state.emit(&WorkerEvent::LogNotSent { task: Arc::new(job.task().clone()), why }, None);
    }
}
