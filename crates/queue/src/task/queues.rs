//! Creates and deletes queues and tenants.
//!
//! A queue exists from the first operation that stores something for it. Its deletion removes its counters, its policy
//! and its pause. The records of its ended tasks and its idempotency keys remain until their time is over, because
//! they are stored by time and not by queue. Waiting claims refer to its name, so they continue to wait.

use std::sync::Arc;

use crate::state::limiter::Opening;
use crate::state::queue::{LIMITED_TENANTS_MAX, QUEUES_MAX, Queue, Supplier, TENANTS_MAX, Tenant};
use crate::state::wait_keys::{room_of, work_of};
use crate::task::store::TaskStore;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::stats::Depth;

impl TaskStore {
    /// Returns the queue, if it exists.
    pub(crate) fn queue_id(&self, tenant: &str, command: &str) -> Option<u32> {
        let owner = self.tasks.tenant_ids.get(tenant)?;
        self.tasks.tenants[*owner as usize].queues.get(command).copied()
    }

    /// Returns the queue and creates it if necessary. Returns `None` if the limit of queues or tenants is reached.
    pub(crate) fn open_queue(&mut self, tenant: &str, command: &str) -> Option<u32> {
        if let Some(queue) = self.queue_id(tenant, command) {
            return Some(queue);
        }
        let has_tenant = self.tasks.tenants.len() < TENANTS_MAX || self.tasks.tenant(tenant).is_some();
        if self.tasks.queues.len() >= QUEUES_MAX || !has_tenant {
            return None;
        }
        let queue = self.tasks.queues.lowest_unused();
        self.add_queue(queue, tenant, command);
        Some(queue)
    }

    /// Adds a queue under the unused number `queue`.
    pub(super) fn add_queue(&mut self, queue: u32, tenant: &str, command: &str) {
        let owner = self.open_tenant(tenant);
        let tenant = self.tasks.tenants[owner as usize].name.clone();
        let command: Arc<str> = command.into();
        self.tasks.tenants[owner as usize].queues.insert(command.clone(), queue);
        let part = self.parts.get(&tenant, &command).cloned();
        let entry = Queue { part, ..Queue::new(tenant, command, owner) };
        self.tasks.suppliers.insert(entry.wait_keys[0].0, Supplier::Queue(queue));
        self.tasks.suppliers.insert(entry.wait_keys[1].0, Supplier::Tenant(owner));
        self.tasks.queues.insert(queue, entry);
        self.change_queue(queue);
        self.change_tenant(owner);
    }

    /// Deletes a queue without live tasks and dead letters. Has no effect if the queue does not exist.
    pub(crate) fn delete_queue(&mut self, tenant: &str, command: &str, by: &str) -> Result<Outcome, Rejection> {
        let Some(queue) = self.queue_id(tenant, command) else { return Ok(Outcome::Done) };
        if self.tasks.queue(queue).depth() != Depth::default() {
            return Err(Rejection::QueueHasTasks);
        }
        // The next save finds the number without a queue, and deletes the row.
        self.change_queue(queue);
        self.resume(tenant, command);
        if self.queue_policy(queue).is_some() {
            self.replace_policy(queue, None);
            self.emit_policy(queue, by, 0);
        }
        // The list of opened queues must not keep the number.
        self.wake_opened();
        let deleted = self.tasks.queues.remove(queue);
        self.tasks.tenants[deleted.owner as usize].queues.remove(command);
        self.tasks.suppliers.remove(&deleted.wait_keys[0].0);
        self.queue_changes.forget(self.entry.index);
        self.effects.signals.push(Signal::QueueDeleted { tenant: deleted.tenant, command: deleted.command });
        self.remove_tenant_if_empty(tenant);
        Ok(Outcome::Done)
    }

    /// Returns the tenant and creates it if necessary.
    pub(super) fn open_tenant(&mut self, tenant: &str) -> u32 {
        if let Some(owner) = self.tasks.tenant_ids.get(tenant) {
            return *owner;
        }
        let name: Arc<str> = tenant.into();
        let owner = self.tasks.tenants.len() as u32;
        self.tasks.tenant_ids.insert(name.clone(), owner);
        self.tasks.tenants.push(Tenant { name, ..Tenant::default() });
        owner
    }

    /// Returns the tenant for which a limit or a quota is about to change.
    pub(super) fn open_limited_tenant(&mut self, tenant: &str) -> Result<u32, Rejection> {
        if self.tasks.tenant(tenant).is_none() && self.tasks.tenants.len() >= LIMITED_TENANTS_MAX {
            return Err(Rejection::TooManyQueues);
        }
        let owner = self.open_tenant(tenant);
        self.change_tenant(owner);
        Ok(owner)
    }

    /// Removes a tenant that has no queue, no limits and no quota. The last tenant takes its number, so that the
    /// numbers have no gaps. The only tenant stays, because it shows that the shard was used.
    ///
    /// No operation of a release before 0.4 may call this: the number of tenants decides about later operations.
    pub(super) fn remove_tenant_if_empty(&mut self, name: &str) {
        let Some(&owner) = self.tasks.tenant_ids.get(name) else { return };
        let last = self.tasks.tenants.len() as u32 - 1;
        if !self.tasks.tenants[owner as usize].is_empty() || last == 0 {
            return;
        }
        // The next save finds the last number without a tenant, and deletes the row.
        self.change_tenant(owner);
        self.change_tenant(last);
        self.tasks.tenants.swap_remove(owner as usize);
        self.tasks.tenant_ids.remove(name);
        self.tasks.suppliers.remove(&work_of(name).0);
        self.tasks.suppliers.remove(&room_of(name).0);
        if owner != last {
            self.renumber_tenant(last, owner);
        }
    }

    /// Updates the references to a tenant that has moved from the number `before` to `owner`.
    fn renumber_tenant(&mut self, before: u32, owner: u32) {
        let tasks = &mut self.tasks;
        let tenant = &tasks.tenants[owner as usize];
        tasks.tenant_ids.insert(tenant.name.clone(), owner);
        for queue in tenant.queues.values() {
            tasks.queues[*queue as usize].owner = owner;
        }
        let name = &tenant.name;
        for (key, supplier) in [(work_of(name), Supplier::Tenant(owner)), (room_of(name), Supplier::Room(owner))] {
            if tasks.suppliers.remove(&key.0).is_some() {
                tasks.suppliers.insert(key.0, supplier);
            }
        }
        let opens = tenant.limiter.as_ref().and_then(|limiter| limiter.gate.opens);
        let opening = |number| opens.map(|time| (time, Opening::Tenant(number)));
        tasks.openings.replace(opening(before), opening(owner));
    }
}

#[cfg(test)]
mod tests {
    use base::machine::ShardInfo;
    use base::{Incarnation, ShardId};

    use super::*;
    use crate::types::queue_policy::Quota;

    /// Goal: at the limit, only known tenants get a quota. The removal of a quota makes room.
    #[test]
    fn the_number_of_tenants_with_quotas_is_limited() {
        let mut store = TaskStore::new(ShardInfo { shard: ShardId(0), incarnation: Incarnation(1) });
        let quota = |tasks| Quota { tasks: Some(tasks), bytes: None };
        for number in 0..LIMITED_TENANTS_MAX {
            assert_eq!(store.set_quota(&number.to_string(), quota(1)), Ok(Outcome::Done));
        }
        assert_eq!(store.set_quota("new", quota(1)), Err(Rejection::TooManyQueues));
        assert_eq!(store.set_quota("0", quota(2)), Ok(Outcome::Done));
        assert_eq!(store.set_quota("0", Quota::default()), Ok(Outcome::Done));
        assert_eq!(store.set_quota("new", quota(1)), Ok(Outcome::Done));
    }
}
