//! Keeps a task that kills its worker from taking other tasks to the dead letters.
//!
//! All leases of a dead worker expire, so the server cannot tell which task has killed it. A task is a *suspect* from
//! its third attempt on, if its last lease has expired. The fewer attempts a suspect has left, the fewer other suspects
//! share its holder, and in its last attempt none does. The second attempt has no limit, because most crashes are not
//! the fault of a task.
//!
//! A claim stops at a suspect that its holder cannot take. It cannot pass over that task, because the tasks behind it
//! may be only on disk.

use crate::state::packed::Field;
use crate::state::task::{Slot, Task, holder};
use crate::state::wait_keys::suspects_of;
use crate::task::lifecycle::LEASE_EXPIRED;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::op::Claim;

/// The first attempt in which a task can be a suspect.
const FIRST_ATTEMPT: u32 = 3;

/// Maximum number of suspects of a holder, by the number of attempts that one of them has after the current one.
const GROUP_MAX: [usize; 4] = [1, 5, 25, 125];

/// Returns the maximum number of suspects of the holder of `task` in this attempt. `None`: it is no suspect.
fn group_max(task: &Task, attempt: u32) -> Option<usize> {
    let left = task.max_attempts.saturating_sub(attempt) as usize;
    (attempt >= FIRST_ATTEMPT && task.text(Field::LastError) == Some(LEASE_EXPIRED))
        .then(|| GROUP_MAX[left.min(GROUP_MAX.len() - 1)])
}

impl TaskStore {
    /// Returns whether `task` is a suspect that the holder of `claim` cannot take beside those that it has.
    pub(super) fn is_kept_apart(&self, task: &Task, claim: &Claim<'_>) -> bool {
        let Some(own) = group_max(task, task.attempts + 1).filter(|_| self.edition >= Edition::V7) else {
            return false;
        };
        let holder = holder(claim.worker, claim.instance);
        let tenant = &self.tasks.tenants[self.tasks.queue(task.queue).owner as usize];
        let held = tenant.suspects.range((holder, 0)..=(holder, u64::MAX));
        let (count, most) = held.fold((0, own), |(count, most), (_, other)| (count + 1, most.min(*other)));
        count >= most
    }

    /// Counts the task in `slot` if it is a leased suspect.
    pub(super) fn add_suspect(&mut self, slot: Slot) {
        let task = self.tasks.slab.get(slot);
        if let (Some(lease), Some(most)) = (task.lease(), group_max(task, task.attempts)) {
            let owner = self.tasks.queues[task.queue as usize].owner;
            self.tasks.tenants[owner as usize].suspects.insert((lease.holder(), task.key), most);
        }
    }

    /// Stops counting the task in `slot`, which leaves its stage. That can let a claim continue.
    pub(super) fn remove_suspect(&mut self, slot: Slot) {
        self.wake_kept_apart(self.tasks.get(slot).queue);
        let task = self.tasks.slab.get(slot);
        let suspects = &mut self.tasks.tenants[self.tasks.queues[task.queue as usize].owner as usize].suspects;
        if let Some(lease) = task.lease().filter(|_| !suspects.is_empty()) {
            suspects.remove(&(lease.holder(), task.key));
        }
    }

    /// Wakes the claims that have stopped at a suspect of the tenant of `queue`.
    pub(super) fn wake_kept_apart(&mut self, queue: u32) {
        let tenant = &self.tasks.tenants[self.tasks.queue(queue).owner as usize];
        if !tenant.suspects.is_empty() {
            self.wake(suspects_of(&tenant.name));
        }
    }
}
