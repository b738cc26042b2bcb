//! The quotas of tenants. Their usage is computed from the tasks each time, not from counters.

use super::state::{Model, Stage, StoredTask};
use crate::record::{Answer, Digest, Name, Rejection};

impl Model {
    /// Stores the length of a payload. A quota in bytes needs those of all payloads, because calls have only digests.
    pub fn learn_payload(&mut self, payload: &[u8]) {
        self.payload_bytes.insert(Digest::of(payload), payload.len() as u64);
    }

    pub(super) fn set_quota(&mut self, tenant: Option<Name>, quota: [Option<u64>; 2]) -> Answer {
        let before = self.quotas.insert(tenant, quota).unwrap_or_default();
        if let Some(tenant) = tenant.filter(|_| before != quota) {
            self.open_tenant(tenant);
        }
        Answer::Done
    }

    /// Refuses a new task of a tenant that has reached its quota.
    pub(super) fn check_quota(&self, tenant: Name) -> Result<(), Rejection> {
        let [tasks, _] = self.quota(tenant);
        if tasks.is_some_and(|most| self.live_tasks(tenant).count() as u64 >= most) {
            return Err(Rejection::TaskQuota);
        }
        if self.has_all_bytes(tenant) { Err(Rejection::ByteQuota) } else { Ok(()) }
    }

    /// Refuses a larger payload for a task whose tenant has reached its quota of bytes.
    pub(super) fn check_growth(&self, key: u64, payload: Digest) -> Result<(), Rejection> {
        let task = &self.tasks[&key];
        let is_refused =
            self.has_all_bytes(task.tenant) && self.payload_bytes[&payload] > self.payload_bytes[&task.payload];
        if is_refused { Err(Rejection::ByteQuota) } else { Ok(()) }
    }

    fn has_all_bytes(&self, tenant: Name) -> bool {
        let [_, bytes] = self.quota(tenant);
        let used = || self.live_tasks(tenant).map(|task| self.payload_bytes[&task.payload]).sum::<u64>();
        bytes.is_some_and(|most| used() >= most)
    }

    /// Returns the quota in force, in tasks and in bytes.
    fn quota(&self, tenant: Name) -> [Option<u64>; 2] {
        let [own, default] = [Some(tenant), None].map(|of| self.quotas.get(&of).copied().unwrap_or_default());
        [own[0].or(default[0]), own[1].or(default[1])]
    }

    fn live_tasks(&self, tenant: Name) -> impl Iterator<Item = &StoredTask> {
        self.tasks.values().filter(move |task| task.tenant == tenant && !matches!(task.stage, Stage::Ended { .. }))
    }
}
