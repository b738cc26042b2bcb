//! Tasks that are leased, but have not started. Source: docs/use/worker-protocol.md.

use base::Millis;
use queue::op::LeaseRef;
use queue::{Outcome, Rejection};

use super::state::{Model, Stage};

impl<'a> Model<'a> {
    /// Returns the maximum time of an attempt in ms.
    pub(super) fn time_limit(&self, key: u64) -> u64 {
        let item = &self.tasks[&key];
        let max_run = self.rules((item.tenant, item.command)).and_then(|rules| rules.max_run);
        max_run.into_iter().chain(item.options.attempt_timeout).min().unwrap_or(Millis(u64::MAX)).0
    }

    pub(super) fn needs_free_slot(&self, key: u64) -> bool {
        let item = &self.tasks[&key];
        self.rules((item.tenant, item.command)).is_some_and(|rules| rules.limits.counts_leases())
            || self.tenants.get(&item.tenant).is_some_and(|tenant| tenant.limiter.is_some())
            || item.options.expires_at.is_some()
            || item.error == "LEASE_EXPIRED"
    }

    pub(super) fn is_prefetched(&self, key: u64) -> bool {
        matches!(self.tasks[&key].stage, Stage::Leased { is_prefetched: true, .. })
    }

    pub(super) fn start(&mut self, lease: &LeaseRef<'a>, has_started: bool) -> Result<Outcome, Rejection> {
        let key = self.held(lease)?;
        let end = self.lease.saturating_add(self.time_limit(key));
        let Stage::Leased { latest, is_prefetched, .. } = &mut self.item(key).stage else { panic!("it is held") };
        (*latest, *is_prefetched) = (end, !has_started);
        Ok(Outcome::Done)
    }

    /// Ends an expired lease without an attempt, if the task is prefetched and not cancelled. Returns whether it is.
    pub(super) fn return_prefetched(&mut self, key: u64) -> bool {
        let returns = self.is_prefetched(key) && self.tasks[&key].cancel.is_none();
        if returns {
            self.leave(key);
            let item = self.item(key);
            (item.attempts, item.error) = (item.attempts - 1, "LEASE_EXPIRED");
            // The expiry may have passed during the lease.
            self.expiries.extend(self.tasks[&key].options.expires_at.map(|time| (time.0, key)));
            self.return_to_queue(key, 0);
        }
        returns
    }
}
