//! Extends the leases of all tasks in progress. Extends each lease after a third of its length and retries until that succeeds.
//!
//! A lease counts as lost if the server says so, or if the worker could not extend it within nine tenths of its length. A worker without a
//! connection must not assume that it still holds the task. The length counts from the receipt of the claim's answer, or from the sending
//! of the last granted extension.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::Code;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::warn;

use crate::error::Error;
use crate::lock::lock;
use crate::routes::Extended;
use crate::streams::{Line, Working};
use crate::task::Task;
use crate::worker::Crew;
use crate::worker::stop::{Signal, Stop};

/// Limit of leases that are extended together: with one HTTP call each, or in one message of the stream.
const TOGETHER_MAX: (usize, usize) = (16, 1_000);
/// Limit of groups of leases that are extended concurrently.
const GROUPS_MAX: usize = 4;
/// Number of checks within a third of a lease.
const LOOKS: u32 = 4;
/// Minimum and maximum time between two checks.
const LOOK: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(5));

/// The leases of the tasks in progress.
#[derive(Debug, Default)]
pub(super) struct Leases {
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    next: u64,
    leases: BTreeMap<u64, Lease>,
}

#[derive(Clone, Debug)]
struct Lease {
    task: Arc<Task>,
    length: Duration,
    since: Instant,
    /// An extension is in flight.
    is_asking: bool,
    stop: Arc<Signal>,
}

impl Leases {
    /// Starts extending the lease of `task`. Returns the key for [`Leases::forget`].
    pub(super) fn hold(&self, task: Arc<Task>, received: Instant, stop: Arc<Signal>) -> u64 {
        let lease =
            Lease { length: Duration::from_millis(task.lease_ms), task, since: received, is_asking: false, stop };
        let mut held = lock(&self.held);
        held.next += 1;
        let key = held.next;
        held.leases.insert(key, lease);
        key
    }

    /// Stops extending the lease `key`.
    pub(super) fn forget(&self, key: u64) {
        lock(&self.held).leases.remove(&key);
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.held).leases.len()
    }

    /// Returns up to `most` leases to extend now. Notifies the handlers of expired leases.
    fn due(&self, now: Instant, most: usize) -> Vec<(u64, Lease)> {
        let mut due = Vec::new();
        for (key, lease) in &mut lock(&self.held).leases {
            let age = now.saturating_duration_since(lease.since);
            if age >= lease.length.mul_f64(0.9) {
                lose(lease, "the worker could not extend it in time");
            } else if age >= lease.length / 3 && !lease.is_asking && due.len() < most {
                lease.is_asking = true;
                due.push((*key, lease.clone()));
            }
        }
        due
    }

    fn answered(&self, key: u64, sent: Instant, answer: Result<Extended, Error>) {
        let mut held = lock(&self.held);
        // The task may have ended in the meantime.
        let Some(lease) = held.leases.get_mut(&key) else { return };
        lease.is_asking = false;
        match answer {
            Ok(Extended { lease_ms, cancel_requested }) => {
                lease.since = sent;
                lease.length = Duration::from_millis(lease_ms);
                if cancel_requested {
                    lease.stop.raise(Stop::Cancelled);
                }
            }
            Err(error) if is_lost(&error) => lose(lease, &error.to_string()),
            // The next check retries until the lease expires.
            Err(_) => {}
        }
    }
}

/// Notifies a handler once that its lease is lost.
fn lose(lease: &Lease, why: &str) {
    if lease.stop.raise(Stop::LeaseLost) {
        warn!(name: "worker.lease_lost", task = %lease.task.id, why, "a lease is lost");
    }
}

/// Whether the server refused a request because the lease has ended.
pub(super) fn is_lost(error: &Error) -> bool {
    [Code::LeaseLost, Code::NotInProgress, Code::NotOwner, Code::TaskNotFound].iter().any(|code| error.is(*code))
}

/// Extends leases while the worker runs.
pub(super) async fn keep(crew: Arc<Crew>) {
    let mut looks = interval((crew.lease / (3 * LOOKS)).clamp(LOOK.0, LOOK.1));
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut groups = JoinSet::new();
    loop {
        tokio::select! {
            _ = looks.tick() => {}
            Some(_) = groups.join_next() => continue,
        }
        if groups.len() >= GROUPS_MAX {
            continue;
        }
        let line = crew.stream.opened();
        let due = crew.leases.due(Instant::now(), if line.is_some() { TOGETHER_MAX.1 } else { TOGETHER_MAX.0 });
        if !due.is_empty() {
            groups.spawn(extend(crew.clone(), line, due));
        }
    }
}

/// Extends leases over the stream. Extends those that remain with one HTTP call each.
async fn extend(crew: Arc<Crew>, line: Option<Arc<Line<Working>>>, due: Vec<(u64, Lease)>) {
    let sent = Instant::now();
    let patience = due.iter().map(|(_, lease)| lease.length / 6).min().unwrap_or_default();
    let mut extended = Vec::new();
    if let Some(line) = line {
        let leases: Vec<_> = due.iter().map(|(_, lease)| (&*lease.task.id, &*lease.task.lease_token)).collect();
        extended = line.extend(&leases, crew.lease, patience).await.unwrap_or_default();
    }
    let mut answers = extended.into_iter();
    let mut calls = JoinSet::new();
    for (key, lease) in due {
        if let Some(Some(extended)) = answers.next() {
            crew.leases.answered(key, sent, Ok(extended));
            continue;
        }
        let crew = crew.clone();
        calls.spawn(async move {
            let sent = Instant::now();
            let asked = crew.client.extend_within(&lease.task.id, &lease.task.lease_token, Some(crew.lease), patience);
            crew.leases.answered(key, sent, asked.await);
        });
    }
    while calls.join_next().await.is_some() {}
}
