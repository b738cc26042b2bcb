//! Keeps a task that kills its worker from taking other tasks to the dead letters.
//!
//! All leases of a dead worker expire, so the server cannot tell which task has killed it. A task is a *suspect* from
//! its third attempt on, if its last lease has expired. The fewer attempts a suspect has left, the fewer other suspects
//! share its holder, and in its last attempt none does. The second attempt has no limit, because most crashes are not
//! the fault of a task.
//!
//! A claim delays a suspect that its holder cannot take, and continues. It cannot leave the suspect in its list,
//! because the tasks behind it may be only on disk. The delay uses no attempt, and has no event and no history entry.

use base::rng::scale;
use base::{Index, Millis};

use crate::state::packed::Field;
use crate::state::task::{Slot, Task, holder};
use crate::task::lifecycle::LEASE_EXPIRED;
use crate::task::selection::Selection;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::op::Claim;

/// The first attempt in which a task can be a suspect.
const FIRST_ATTEMPT: u32 = 3;

/// Maximum number of suspects of a holder, by the number of attempts that one of them has after the current one.
const GROUP_MAX: [usize; 4] = [1, 5, 25, 125];

/// The delay of a suspect is random, so that suspects return one by one. This is its usual maximum.
const DELAY_MAX: Millis = Millis(10_000);

/// The maximum is at least this long for each task of the queue that waits for a retry. So about 200 suspects return
/// per second, however many there are.
const DELAY_PER_RETRY: Millis = Millis(10);

/// Maximum number of suspects that the claims of an entry delay. Paging keeps them in memory.
const DELAYS_PER_ENTRY: usize = 256;

/// Returns the maximum number of suspects of the holder of `task` in this attempt. `None`: it is no suspect.
fn group_max(task: &Task, attempt: u32) -> Option<usize> {
    let left = task.max_attempts.saturating_sub(attempt) as usize;
    (attempt >= FIRST_ATTEMPT && task.text(Field::LastError) == Some(LEASE_EXPIRED))
        .then(|| GROUP_MAX[left.min(GROUP_MAX.len() - 1)])
}

impl TaskStore {
    /// Returns whether a waiting task is a suspect in its next attempt.
    pub(super) fn is_suspect(&self, task: &Task) -> bool {
        self.edition >= Edition::V7 && group_max(task, task.attempts + 1).is_some()
    }

    /// Returns whether `task` is a suspect that the holder of `claim` cannot take beside those that it has.
    pub(crate) fn is_kept_apart(&self, task: &Task, claim: &Claim<'_>) -> bool {
        self.is_suspect(task) && {
            let limits = || self.suspects_of(claim).map(|(most, _)| most).chain(group_max(task, task.attempts + 1));
            limits().min() < Some(limits().count())
        }
    }

    /// Delays the selected suspect, which takes the turn of its queue like a grant. Returns false if that must wait for
    /// the next entry, because this one was not [prepared](TaskStore::delays_max) for it.
    pub(crate) fn delay_suspect(&mut self, selection: &Selection, claim: &Claim<'_>) -> bool {
        let had_suspect = self.suspects_of(claim).any(|(_, leased_at)| leased_at < self.entry.index);
        if !had_suspect || self.counts.delays >= self.delays_max(claim.tenant) {
            return false;
        }
        self.counts.delays += 1;
        let longest = DELAY_MAX.0.max(DELAY_PER_RETRY.0 * self.tasks.queue(selection.queue).delayed.retrying);
        let delay = Millis(1 + scale(self.random_for(self.selected(selection)), longest));
        let slot = self.pop_ready(selection);
        self.become_delayed(slot, self.due_after(delay));
        true
    }

    /// Returns how many suspects of a tenant the claims of the next entry can delay.
    pub(crate) fn delays_max(&self, tenant: &str) -> usize {
        let has_suspects = self.tasks.tenant(tenant).is_some_and(|tenant| !tenant.suspects.is_empty());
        if has_suspects { DELAYS_PER_ENTRY.min(self.due_limit()) } else { 0 }
    }

    /// Returns the limit of each suspect that the holder of `claim` has, and the entry that has leased it.
    fn suspects_of(&self, claim: &Claim<'_>) -> impl Iterator<Item = (usize, Index)> {
        let holder = holder(claim.worker, claim.instance);
        let tenant = self.tasks.tenant(claim.tenant).expect("the claim has selected one of its tasks");
        tenant.suspects.range((holder, 0)..=(holder, u64::MAX)).map(|(_, suspect)| *suspect)
    }

    /// Counts the task in `slot` if it is a leased suspect.
    pub(super) fn add_suspect(&mut self, slot: Slot) {
        let task = self.tasks.slab.get(slot);
        if let (Some(lease), Some(most)) = (task.lease(), group_max(task, task.attempts)) {
            let owner = self.tasks.queues[task.queue as usize].owner;
            self.tasks.tenants[owner as usize].suspects.insert((lease.holder(), task.key), (most, lease.index));
        }
    }

    /// Stops counting the task in `slot`, which leaves its stage.
    pub(super) fn remove_suspect(&mut self, slot: Slot) {
        let task = self.tasks.slab.get(slot);
        let suspects = &mut self.tasks.tenants[self.tasks.queues[task.queue as usize].owner as usize].suspects;
        if let Some(lease) = task.lease().filter(|_| !suspects.is_empty()) {
            suspects.remove(&(lease.holder(), task.key));
        }
    }
}
