//! The leases of all tasks in progress: finds those that are due for an extension, and notifies the handlers of lost
//! ones.
//!
//! The table knows the time of its next check, and nothing runs before it. So an idle worker does no work here, and one
//! with short tasks checks their leases once in a third of a lease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::lock::lock;
use crate::outcome::Extended;
use crate::worker::job::{Group, Job};
use crate::worker::lease::LeaseState;
use crate::worker::stop::Stop;

/// The leases of the tasks in progress.
#[derive(Default)]
pub(super) struct Leases {
    table: Mutex<LeaseTable>,
    /// The next check is earlier than before.
    rescheduled: Notify,
}

#[derive(Default)]
struct LeaseTable {
    last_key: u64,
    groups: BTreeMap<u64, Arc<Group>>,
    next_check: Option<Instant>,
}

/// Tasks in progress. The worker extends their leases and keeps their slots until this value is dropped.
pub(super) struct Hold {
    pub(super) group: Arc<Group>,
    leases: Arc<Leases>,
    key: u64,
    _slots: OwnedSemaphorePermit,
}

impl Leases {
    /// Starts extending the leases of `group`, which began at `received`.
    pub(super) fn hold(self: &Arc<Leases>, group: Arc<Group>, received: Instant, slots: OwnedSemaphorePermit) -> Hold {
        let first_check = group.tasks().iter().filter_map(|held| lock(&held.lease).next_check(received)).min();
        let mut table = lock(&self.table);
        table.last_key += 1;
        let key = table.last_key;
        table.groups.insert(key, group.clone());
        if table.check_by(first_check) {
            self.rescheduled.notify_one();
        }
        Hold { group, leases: self.clone(), key, _slots: slots }
    }

    /// The number of tasks in progress.
    pub(super) fn count(&self) -> usize {
        lock(&self.table).groups.values().map(|group| group.tasks().len()).sum()
    }

    /// Waits for the next check, and returns the tasks whose leases the caller must extend. There may be none.
    pub(super) async fn due(&self) -> Vec<Job> {
        loop {
            let next_check = lock(&self.table).next_check;
            match next_check {
                Some(time) if timeout_at(time, self.rescheduled.notified()).await.is_err() => break,
                Some(_) => {}
                None => self.rescheduled.notified().await,
            }
        }
        self.check(Instant::now())
    }

    fn check(&self, now: Instant) -> Vec<Job> {
        let mut table = lock(&self.table);
        let (mut due, mut next_check) = (Vec::new(), None);
        for group in table.groups.values() {
            for (index, held) in group.tasks().iter().enumerate() {
                let mut lease = lock(&held.lease);
                match lease.check(now) {
                    Some(LeaseState::Extending) => due.push(group.job(index)),
                    Some(LeaseState::Lost) if lease.is_timed_out(now) => _ = held.stop.raise(Stop::LeaseLost),
                    Some(LeaseState::Lost) => held.lose("the worker could not extend it in time"),
                    Some(LeaseState::Held) | None => {}
                }
                next_check = next_check.into_iter().chain(lease.next_check(now)).min();
            }
        }
        table.next_check = next_check;
        due
    }

    /// Records the answer to an extension that was sent at `sent`.
    pub(super) fn on_extension(&self, job: &Job, sent: Instant, answer: &Result<Extended, Error>) {
        let held = job.held();
        held.notice(answer);
        let mut lease = lock(&held.lease);
        match answer {
            Ok(extended) => *lease = lease.extended(sent, Duration::from_millis(extended.lease_ms)),
            Err(_) if lease.state == LeaseState::Lost => {}
            // The next checks retry until the lease expires.
            Err(_) => lease.state = LeaseState::Held,
        }
        let next_check = lease.next_check(Instant::now());
        // A check locks the table first.
        drop(lease);
        if lock(&self.table).check_by(next_check) {
            self.rescheduled.notify_one();
        }
    }
}

impl LeaseTable {
    /// Makes sure that there is a check by `time`. Returns true if that moves the next check.
    fn check_by(&mut self, time: Option<Instant>) -> bool {
        let is_earlier = time.is_some_and(|time| self.next_check.is_none_or(|next| time < next));
        if is_earlier {
            self.next_check = time;
        }
        is_earlier
    }
}

impl Hold {
    /// Stops extending the leases, but keeps the slots.
    pub(super) fn end_leases(&self) {
        if lock(&self.leases.table).groups.remove(&self.key).is_some() {
            self.group.tasks().iter().for_each(|held| lock(&held.lease).state = LeaseState::Lost);
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.end_leases();
    }
}
