//! Extends the leases of all tasks in progress, each after a third of its length, and retries until that succeeds.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::streams::{OpenStream, WorkerService};
use crate::worker::leases::Lease;
use crate::worker::state::WorkerState;

/// Limit of leases that are extended together, with one HTTP call each.
const HTTP_GROUP_MAX: usize = 16;
/// Limit of leases that are extended in one message of the stream.
const STREAM_GROUP_MAX: usize = 1_000;

/// Limit of groups of leases that are extended concurrently.
const GROUPS_MAX: usize = 4;

/// Number of checks within a third of a lease.
const CHECKS: u32 = 4;

/// Minimum time between two checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Maximum time between two checks. It suits a lease of a second, which a queue may grant instead of a longer one.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Extends leases while the worker runs.
pub(super) async fn run(state: Arc<WorkerState>) {
    let mut checks = interval((state.lease / (3 * CHECKS)).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX));
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut groups = JoinSet::new();
    loop {
        tokio::select! {
            _ = checks.tick() => {}
            Some(_) = groups.join_next() => continue,
        }
        if groups.len() >= GROUPS_MAX {
            continue;
        }
        let open_stream = state.stream.opened();
        let due =
            state.leases.due(Instant::now(), if open_stream.is_some() { STREAM_GROUP_MAX } else { HTTP_GROUP_MAX });
        if !due.is_empty() {
            groups.spawn(extend(state.clone(), open_stream, due));
        }
    }
}

/// Extends leases over the stream. Extends those that remain with one HTTP call each.
async fn extend(state: Arc<WorkerState>, open_stream: Option<Arc<OpenStream<WorkerService>>>, due: Vec<(u64, Lease)>) {
    let sent = Instant::now();
    let patience = due.iter().map(|(_, lease)| lease.length / 6).min().unwrap_or_default();
    let mut extended = Vec::new();
    if let Some(open_stream) = open_stream {
        let leases: Vec<_> = due.iter().map(|(_, lease)| (&*lease.task.id, &*lease.task.lease_token)).collect();
        extended = open_stream.extend(&leases, state.lease, patience).await.unwrap_or_default();
    }
    let mut answers = extended.into_iter();
    let mut calls = JoinSet::new();
    for (key, lease) in due {
        if let Some(Some(extended)) = answers.next() {
            state.leases.on_extension(key, sent, Ok(extended));
            continue;
        }
        let state = state.clone();
        calls.spawn(async move {
            let sent = Instant::now();
            let extension =
                state.client.extend_within(&lease.task.id, &lease.task.lease_token, Some(state.lease), patience);
            state.leases.on_extension(key, sent, extension.await);
        });
    }
    while calls.join_next().await.is_some() {}
}
