//! Extends the leases of all tasks in progress, each after a third of its length, and retries until that succeeds.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::lock::lock;
use crate::task::Task;
use crate::worker::job::Job;
use crate::worker::state::WorkerState;

/// Limit of leases that are extended in one message of the stream.
const MESSAGE_LEASES_MAX: usize = 1_000;

/// Minimum time for the stream to answer. A missed answer ends the stream, and leases become very short towards the
/// time limit of their attempt.
const STREAM_TIMEOUT_MIN: Duration = Duration::from_millis(250);

/// Limit of concurrent HTTP calls. Each extends one lease.
const CALLS_MAX: usize = 64;

/// Extends leases while the worker runs. Each lease has at most one extension in flight.
pub(super) async fn run(state: Arc<WorkerState>) {
    let calls = Arc::new(Semaphore::new(CALLS_MAX));
    let mut extensions = JoinSet::new();
    loop {
        let due = tokio::select! {
            due = state.leases.due() => due,
            Some(_) = extensions.join_next() => continue,
        };
        for jobs in due.chunks(MESSAGE_LEASES_MAX) {
            extensions.spawn(extend(state.clone(), jobs.to_vec(), calls.clone()));
        }
    }
}

/// Extends leases over the stream. Extends those that remain with one HTTP call each.
async fn extend(state: Arc<WorkerState>, due: Vec<Job>, calls: Arc<Semaphore>) {
    let sent = Instant::now();
    let patience = due.iter().map(|job| lock(&job.held().lease).length / 6).min().unwrap_or_default();
    let mut extended = Vec::new();
    if let Some(open_stream) = state.stream.opened() {
        let leases: Vec<_> = due.iter().map(|job| (&*job.task().id, &*job.task().lease_token)).collect();
        let longest = patience.max(STREAM_TIMEOUT_MIN);
        extended = open_stream.extend(&leases, state.lease, longest).await.unwrap_or_default();
    }
    let mut answers = extended.into_iter();
    let mut running = JoinSet::new();
    for job in due {
        if let Some(Some(extended)) = answers.next() {
            state.leases.on_extension(&job, sent, &Ok(extended));
            continue;
        }
        let call = calls.clone().acquire_owned().await.expect("the semaphore is never closed");
        let state = state.clone();
        running.spawn(async move {
            let (sent, Task { id, lease_token, .. }) = (Instant::now(), job.task());
            let extension = state.client.extend_within(id, lease_token, Some(state.lease), Some(patience)).await;
            state.leases.on_extension(&job, sent, &extension);
            drop(call);
        });
    }
    while running.join_next().await.is_some() {}
}
