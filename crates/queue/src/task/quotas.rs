//! The quotas of tenants: of live tasks in the shard, of their payloads, and of all stored bytes.
//!
//! Usage counts the length of each payload, which a task knows also when the payload is only in the checkpoint. All
//! replicas therefore decide alike, whatever they keep in memory.

use crate::state::task::Slot;
use crate::task::store::TaskStore;
use crate::types::admission::{Level, Storage, TASK_BYTES};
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

    /// Refuses a further task of a queue whose tenant's quota has reached the level `refusing`.
    pub(crate) fn check_quota(&self, queue: u32, refusing: Level) -> Result<(), Rejection> {
        if self.tasks.quotas == 0 {
            return Ok(());
        }
        let mut quota = self.quota(&self.tasks.queue(queue).tenant);
        let Usage { tasks, bytes } = quota.usage;
        quota.effective.tasks.take_if(|most| Level::of_tasks(tasks, *most) < refusing);
        quota.effective.bytes.take_if(|most| Level::of_bytes(bytes, *most) < refusing);
        quota.check_task()
    }

    /// Refuses to replace the payload of a live task by a larger one if its tenant has reached its quota of bytes.
    pub(crate) fn check_growth(&self, slot: Slot, payload: &[u8]) -> Result<(), Rejection> {
        let task = self.tasks.get(slot);
        if payload.len() <= task.payload.len() {
            return Ok(());
        }
        self.quota(&self.tasks.queue(task.queue).tenant).check_bytes()
    }

    /// Returns what a tenant stores outside of batches, with its quota. Apply does not check that quota.
    pub(crate) fn stored(&self, tenant: &str) -> Storage {
        let known = self.tasks.tenant(tenant);
        let own_max = known.and_then(|known| known.stored_bytes_max);
        Storage {
            live: known.map_or(0, |known| known.usage.tasks * TASK_BYTES + known.usage.bytes + known.extra_bytes),
            ended: self.ended.ledger.bytes_of(tenant),
            own_max,
            max: own_max.or_else(|| self.tasks.tenant(Quota::DEFAULT_TENANT)?.stored_bytes_max),
        }
    }

    /// Replaces a tenant's quota of stored bytes.
    pub(crate) fn set_storage_quota(&mut self, tenant: &str, bytes: Option<u64>) -> Result<Outcome, Rejection> {
        if self.stored(tenant).own_max != bytes {
            let owner = self.open_limited_tenant(tenant)?;
            self.keep_storage_quota(owner, bytes);
        }
        self.remove_tenant_if_empty(tenant);
        Ok(Outcome::Done)
    }

    pub(super) fn keep_storage_quota(&mut self, owner: u32, bytes: Option<u64>) {
        let before = std::mem::replace(&mut self.tasks.tenants[owner as usize].stored_bytes_max, bytes);
        self.tasks.storage_quotas += usize::from(bytes.is_some());
        self.tasks.storage_quotas -= usize::from(before.is_some());
    }
}
