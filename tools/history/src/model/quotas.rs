//! The quotas of tenants. Their usage is computed from the tasks each time, not from counters.

use queue::queue_policy::Quota;
use queue::{Outcome, Rejection};

use super::state::{Model, Stage, StoredTask};

impl<'a> Model<'a> {
    pub(super) fn set_quota(&mut self, tenant: &'a str, quota: Quota) -> Outcome {
        let before = self.quotas.insert(tenant, quota).unwrap_or_default();
        if before != quota && tenant != Quota::DEFAULT_TENANT {
            self.open_tenant(tenant);
        }
        Outcome::Done
    }

    /// Refuses a new task of a tenant that has reached its quota.
    pub(super) fn check_quota(&self, tenant: &'a str) -> Result<(), Rejection> {
        match self.quota(tenant).tasks {
            Some(most) if self.live_tasks(tenant).count() as u64 >= most => Err(Rejection::TaskQuota { most }),
            _ => self.check_bytes(tenant),
        }
    }

    /// Refuses a larger payload for a task whose tenant has reached its quota of bytes.
    pub(super) fn check_growth(&self, key: u64, payload_bytes: usize) -> Result<(), Rejection> {
        let task = &self.tasks[&key];
        if payload_bytes > task.payload.len() { self.check_bytes(task.tenant) } else { Ok(()) }
    }

    fn check_bytes(&self, tenant: &'a str) -> Result<(), Rejection> {
        let used = || self.live_tasks(tenant).map(|task| task.payload.len() as u64).sum::<u64>();
        match self.quota(tenant).bytes {
            Some(most) if used() >= most => Err(Rejection::ByteQuota { most }),
            _ => Ok(()),
        }
    }

    /// Returns the quota in force.
    fn quota(&self, tenant: &'a str) -> Quota {
        let [own, default] = [tenant, Quota::DEFAULT_TENANT].map(|of| self.quotas.get(of).copied().unwrap_or_default());
        Quota { tasks: own.tasks.or(default.tasks), bytes: own.bytes.or(default.bytes) }
    }

    fn live_tasks(&self, tenant: &'a str) -> impl Iterator<Item = &StoredTask<'a>> {
        self.tasks.values().filter(move |task| task.tenant == tenant && !matches!(task.stage, Stage::Ended { .. }))
    }
}
