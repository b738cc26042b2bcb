//! Limits on the running tasks of all queues of a tenant. A tenant without limits needs no memory for them.
//!
//! While a tenant has reached a limit, its claims find no task, and wait for a key of their own instead of those of
//! their queues.

use std::sync::Arc;

use base::LeaseTime;
use base::machine::WaitKey;

use crate::state::limiter::{Gate, Opening, TenantLimiter, of_gate};
use crate::state::queue::Supplier;
use crate::state::wait_keys::room_of;
use crate::task::store::TaskStore;
use crate::types::outcome::Outcome;
use crate::types::queue_policy::{Quota, TenantLimits};
use crate::types::rejection::Rejection;

impl TaskStore {
    /// Returns the tenants that have a queue, a limit or a quota.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &Arc<str>> {
        let used = self.tasks.tenants.iter().filter(|tenant| !tenant.is_empty());
        used.map(|tenant| &tenant.name).filter(|name| &***name != Quota::DEFAULT_TENANT)
    }

    /// Returns the limits of a tenant.
    pub(crate) fn tenant_limits(&self, tenant: &str) -> TenantLimits {
        let limiter = self.tasks.tenant(tenant).and_then(|tenant| tenant.limiter.as_ref());
        limiter.map(|limiter| limiter.limits).unwrap_or_default()
    }

    /// Replaces the limits of a tenant. Starts that an old rate has counted still count.
    pub(crate) fn limit_tenant(&mut self, tenant: &str, limits: TenantLimits) -> Result<Outcome, Rejection> {
        if self.tenant_limits(tenant) == limits {
            return Ok(Outcome::Done);
        }
        let owner = self.open_limited_tenant(tenant)?;
        let now = self.clocks.lease;
        let before = self.tasks.tenants[owner as usize].limiter.take();
        self.tasks.limited_tenants -= usize::from(before.is_some());
        let opening = before.as_ref().and_then(|limiter| limiter.gate.opens);
        self.tasks.openings.replace(opening.map(|time| (time, Opening::Tenant(owner))), None);
        if limits != TenantLimits::default() {
            let new = of_gate(limits);
            let gate = before.map_or_else(|| Gate::new(&new, now), |limiter| limiter.gate.with(&new, now));
            self.tasks.tenants[owner as usize].limiter = Some(Box::new(TenantLimiter { limits, gate, leases: 0 }));
            self.enter_tenant_limiter(owner);
        }
        self.tasks.opened_tenants.push(owner);
        Ok(Outcome::Done)
    }

    /// Adds the new or restored limits of a tenant to the indexes, if it has some, and counts its leases.
    pub(super) fn enter_tenant_limiter(&mut self, owner: u32) {
        let tenant = &mut self.tasks.tenants[owner as usize];
        let Some(limiter) = &mut tenant.limiter else { return };
        limiter.leases = tenant.queues.values().map(|queue| self.tasks.queues[*queue as usize].holders.leases).sum();
        self.tasks.limited_tenants += 1;
        self.tasks.openings.replace(None, limiter.gate.opens.map(|time| (time, Opening::Tenant(owner))));
        self.tasks.suppliers.insert(room_of(&tenant.name).0, Supplier::Room(owner));
    }

    /// Returns the key for which the claims of a tenant wait if the tenant has reached one of its limits.
    pub(super) fn full_tenant(&self, tenant: &str) -> Option<WaitKey> {
        // Most shards have no such limits, and their claims need not look for the tenant.
        let limiter =
            if self.tasks.limited_tenants > 0 { self.tasks.tenant(tenant)?.limiter.as_ref()? } else { return None };
        limiter.is_closed().then(|| room_of(tenant))
    }

    /// Returns how many of the claims that wait for room in the limits of a tenant can get a task now.
    pub(super) fn supply_of_room(&self, owner: u32) -> usize {
        let tenant = &self.tasks.tenants[owner as usize];
        match &tenant.limiter {
            Some(limiter) if limiter.is_closed() => 0,
            Some(limiter) if tenant.ready > 0 => limiter.gate.room(limiter.leases, self.clocks.lease),
            // They have to wait for their queues again. This needs no entry for each of them.
            _ => usize::MAX,
        }
    }

    /// Counts a new lease of a tenant.
    pub(super) fn start_in_tenant(&mut self, owner: u32) {
        if self.tasks.limited_tenants == 0 || self.tasks.tenants[owner as usize].limiter.is_none() {
            return;
        }
        self.change_tenant(owner);
        let limiter = self.tasks.tenants[owner as usize].limiter.as_mut().expect("it was found");
        limiter.leases += 1;
        limiter.gate.start(self.clocks.lease);
        // The gate was open.
        self.tasks.openings.replace(None, limiter.gate.opens.map(|time| (time, Opening::Tenant(owner))));
    }

    /// Removes a lease of a tenant from the count.
    pub(super) fn end_in_tenant(&mut self, owner: u32) {
        if self.tasks.limited_tenants > 0
            && let Some(limiter) = &mut self.tasks.tenants[owner as usize].limiter
        {
            let was_closed = limiter.is_closed();
            limiter.leases -= 1;
            if was_closed && !limiter.is_closed() {
                self.tasks.opened_tenants.push(owner);
            }
        }
    }

    /// Lets a tenant start tasks again, because its rate allows it.
    pub(super) fn open_rate_of_tenant(&mut self, time: LeaseTime, owner: u32) {
        self.change_tenant(owner);
        self.tasks.openings.replace(Some((time, Opening::Tenant(owner))), None);
        let limiter = self.tasks.tenants[owner as usize].limiter.as_mut();
        limiter.expect("only a tenant with limits has an opening").gate.opens = None;
        self.tasks.opened_tenants.push(owner);
    }

    /// Returns the keys of the tenants that have room again since the last call.
    pub(super) fn opened_tenants(&mut self) -> Vec<WaitKey> {
        let opened = std::mem::take(&mut self.tasks.opened_tenants);
        opened.into_iter().map(|owner| room_of(&self.tasks.tenants[owner as usize].name)).collect()
    }
}
