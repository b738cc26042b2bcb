//! The workers that hold leases of a queue.

use std::sync::Arc;

use base::ScheduleTime;
use base::map::IdMap;

use crate::state::task::Lease;

/// The workers that hold leases of a queue.
#[derive(Default)]
pub(crate) struct Holders {
    /// The leases of each holder, see [`crate::state::task::holder`]. Holders without a lease have no entry. The hash
    /// saves time, because every claim and every end of a lease uses this map. Two holders with the same hash count as
    /// one.
    by_worker: IdMap<Holder>,
    /// The total number of leases.
    pub(crate) leases: u64,
}

/// A worker, or one of its instances, that holds leases of a queue.
pub(crate) struct Holder {
    pub(crate) worker: Arc<str>,
    /// `None` or empty: its claims name no instance.
    pub(crate) instance: Option<Arc<str>>,
    pub(crate) leases: u32,
    /// The time of its last claim.
    pub(crate) claimed_at: ScheduleTime,
    /// The time of its last extension of a lease. 0: there was none.
    pub(crate) extended_at: ScheduleTime,
}

impl Holders {
    /// Counts a lease. Returns true if it is the holder's first one.
    pub(crate) fn add(&mut self, lease: &Lease, claimed_at: ScheduleTime) -> bool {
        self.leases += 1;
        let new = || Holder {
            worker: lease.worker.clone(),
            instance: lease.details.as_ref().map(|details| details.instance.clone()),
            leases: 0,
            claimed_at,
            extended_at: ScheduleTime(0),
        };
        let holder = self.by_worker.entry(lease.holder()).or_insert_with(new);
        holder.leases += 1;
        holder.claimed_at = holder.claimed_at.max(claimed_at);
        holder.leases == 1
    }

    /// Records that the holder has extended a lease.
    pub(crate) fn on_extend(&mut self, holder: u64, now: ScheduleTime) {
        self.by_worker.get_mut(&holder).expect("who holds a lease is known").extended_at = now;
    }

    /// Removes a lease from the count. Returns true if it was the holder's last one.
    pub(crate) fn remove(&mut self, holder: u64) -> bool {
        self.leases -= 1;
        let known = self.by_worker.get_mut(&holder).expect("who holds a lease is known");
        known.leases -= 1;
        let is_last = known.leases == 0;
        if is_last {
            self.by_worker.remove(&holder);
        }
        is_last
    }

    /// Returns whether the holder has a lease.
    pub(crate) fn has(&self, holder: u64) -> bool {
        self.by_worker.contains_key(&holder)
    }

    /// Returns the numbers of all holders, in any order.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.by_worker.keys().copied()
    }

    /// Returns the workers in no particular order.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Holder> {
        self.by_worker.values()
    }

    /// Returns the number of workers that hold at least one lease.
    pub(crate) fn workers(&self) -> u64 {
        self.by_worker.len() as u64
    }
}
