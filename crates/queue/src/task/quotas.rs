//! The quotas of tenants: how many live tasks a tenant may have in the shard, and how many bytes their payloads.
//!
//! Usage counts the length of each payload, which a task knows also when the payload is only in the checkpoint. All
//! replicas therefore decide alike, whatever they keep in memory.

use crate::state::task::Slot;
use crate::task::store::TaskStore;
use crate::types::outcome::Outcome;
use crate::types::queue_policy::{Quota, QuotaView, Usage};
use crate::types::rejection::Rejection;

impl TaskStore {
    /// Returns the quota of a tenant with its usage.
    pub(crate) fn quota(&self, tenant: &str) -> QuotaView {
        let of = |name| self.tasks.tenant(name).map(|known| (known.quota, known.usage)).unwrap_or_default();
        let ((own, usage), (default, _)) = (of(tenant), of(Quota::DEFAULT_TENANT));
        let effective = Quota { tasks: own.tasks.or(default.tasks), bytes: own.bytes.or(default.bytes) };
        QuotaView { own, effective, usage }
    }

    /// Replaces the quota of a tenant. Tasks beyond a lower quota remain.
    pub(crate) fn set_quota(&mut self, tenant: &str, quota: Quota) -> Result<Outcome, Rejection> {
        if self.quota(tenant).own != quota {
            let owner = self.open_limited_tenant(tenant)?;
            self.keep_quota(owner, quota);
        }
        self.remove_tenant_if_empty(tenant);
        Ok(Outcome::Done)
    }

    /// Stores the new or restored quota of a tenant.
    pub(super) fn keep_quota(&mut self, owner: u32, quota: Quota) {
        let before = std::mem::replace(&mut self.tasks.tenants[owner as usize].quota, quota);
        self.tasks.quotas += usize::from(quota != Quota::default());
        self.tasks.quotas -= usize::from(before != Quota::default());
    }

    /// Refuses a further task of a queue whose tenant has reached its quota.
    pub(crate) fn check_quota(&self, queue: u32) -> Result<(), Rejection> {
        if self.tasks.quotas == 0 {
            return Ok(());
        }
        self.quota(&self.tasks.queue(queue).tenant).check_task()
    }

    /// Refuses to replace the payload of a live task by a larger one if its tenant has reached its quota of bytes.
    pub(crate) fn check_growth(&self, slot: Slot, payload: &[u8]) -> Result<(), Rejection> {
        let task = self.tasks.get(slot);
        if payload.len() <= task.payload.len() {
            return Ok(());
        }
        self.quota(&self.tasks.queue(task.queue).tenant).check_bytes()
    }

    /// Adds a live task to the usage of its tenant.
    pub(super) fn add_usage(&mut self, slot: Slot) {
        let (usage, bytes) = self.usage_of(slot);
        usage.tasks += 1;
        usage.bytes += bytes;
    }

    /// Removes a live task from the usage of its tenant.
    pub(super) fn remove_usage(&mut self, slot: Slot) {
        let (usage, bytes) = self.usage_of(slot);
        usage.tasks -= 1;
        usage.bytes -= bytes;
    }

    /// Returns the usage of a task's tenant, and the bytes of the task.
    fn usage_of(&mut self, slot: Slot) -> (&mut Usage, u64) {
        let task = self.tasks.slab.get(slot);
        let owner = self.tasks.queues[task.queue as usize].owner;
        (&mut self.tasks.tenants[owner as usize].usage, task.payload.len() as u64)
    }
}
