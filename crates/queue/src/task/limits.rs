//! Limits on running tasks: how many there are at one time, who holds them, and how fast they start.
//!
//! Claims skip a queue whose [`Gate`] is closed, like a paused one. Queues without a policy have no gate; `tenants` has
//! the limits of all queues of a tenant. The limits of fairness keys decide which tasks are in the ready lists, see
//! `keys`.

use std::collections::{BTreeMap, BTreeSet};

use base::LeaseTime;

use crate::state::limiter::{Access, Gate, Opening, QueueLimiter};
use crate::state::queue::Supplier;
use crate::state::task::Lease;
use crate::state::wait_keys::{place_in, places_of};
use crate::task::store::TaskStore;
use crate::types::queue_policy::PolicyView;
use crate::types::task::PRIORITIES;

impl TaskStore {
    /// Counts a new lease of a queue.
    pub(super) fn add_holder(&mut self, queue: u32, lease: &Lease) {
        let entry = &mut self.tasks.queues[queue as usize];
        let is_new = entry.holders.add(lease, self.clocks.schedule);
        let owner = entry.owner;
        self.start_in_tenant(owner);
        let Some(limiter) = &mut self.tasks.queues[queue as usize].limiter else { return };
        if is_new && limiter.gate.counts_consumers() {
            let tenant = &mut self.tasks.tenants[owner as usize];
            tenant.held.insert((lease.holder(), queue));
            self.tasks.moved.push(places_of(&tenant.name, lease.holder()));
        }
        let before = limiter.gate.opens;
        limiter.gate.start(self.clocks.lease);
        let after = limiter.gate.opens;
        self.move_opening(queue, before, after);
        self.follow_access(queue);
    }

    /// Records that a holder has extended a lease of a queue, for the list of workers.
    pub(crate) fn note_extension(&mut self, queue: u32, holder: u64) {
        self.tasks.queues[queue as usize].holders.on_extend(holder, self.clocks.schedule);
    }

    /// Removes a lease of a queue from the count.
    pub(super) fn remove_holder(&mut self, queue: u32, holder: u64) {
        let entry = &mut self.tasks.queues[queue as usize];
        let is_gone = entry.holders.remove(holder);
        let owner = entry.owner;
        if entry.limiter.is_some() {
            if is_gone {
                self.tasks.tenants[owner as usize].held.remove(&(holder, queue));
            }
            self.follow_access(queue);
        }
        self.end_in_tenant(owner);
    }

    /// Replaces the policy of a queue, or removes it. The caller has announced the change of the queue.
    pub(crate) fn replace_policy(&mut self, queue: u32, view: Option<PolicyView>) {
        let now = self.clocks.lease;
        let entry = &mut self.tasks.queues[queue as usize];
        let before = entry.limiter.take();
        self.tasks.policies = self.tasks.policies + usize::from(view.is_some()) - usize::from(before.is_some());
        entry.limiter = view.map(|view| {
            let limits = &view.policy.limits;
            let gate = before.as_ref().map_or_else(|| Gate::new(limits, now), |limiter| limiter.gate.with(limits, now));
            Box::new(QueueLimiter { view, gate })
        });
        let (old, new) = (QueueLimiter::of_keys(before.as_deref()), QueueLimiter::of_keys(entry.limiter.as_deref()));
        let changes_keys = old != new;
        let old_rate = old.1;
        let new_rate = new.1;
        // The new rules change nothing for the other keys, of which a queue can have very many.
        let mut keys: BTreeSet<Box<str>> =
            [old.2, new.2].into_iter().flatten().flat_map(BTreeMap::keys).cloned().collect();
        self.move_opening(queue, before.and_then(|limiter| limiter.gate.opens), None);
        self.enter_gate(queue);
        if changes_keys {
            self.add_limited_keys(queue, &mut keys);
            self.change_paces(queue, old_rate, new_rate);
            self.balance_keys(queue, keys);
        }
    }

    /// Adds a new or restored gate to the indexes.
    pub(super) fn enter_gate(&mut self, queue: u32) {
        let entry = &self.tasks.queues[queue as usize];
        let gate = entry.limiter.as_ref().map(|limiter| &limiter.gate);
        let opens = gate.and_then(|gate| gate.opens);
        let counts = gate.is_some_and(Gate::counts_consumers);
        let held = &mut self.tasks.tenants[entry.owner as usize].held;
        for holder in entry.holders.numbers() {
            if counts {
                held.insert((holder, queue));
                self.tasks.moved.push(places_of(&entry.tenant, holder));
            } else {
                held.remove(&(holder, queue));
            }
        }
        let newcomers = place_in(&entry.tenant, &entry.command);
        if counts {
            self.tasks.suppliers.insert(newcomers.0, Supplier::Newcomers(queue));
        } else if self.tasks.suppliers.remove(&newcomers.0).is_some() {
            self.tasks.moved.push(newcomers);
        }
        self.move_opening(queue, None, opens);
        self.follow_access(queue);
    }

    fn move_opening(&mut self, queue: u32, before: Option<LeaseTime>, after: Option<LeaseTime>) {
        let opening = |time| (time, Opening::Queue(queue));
        self.tasks.openings.replace(before.map(opening), after.map(opening));
    }

    /// Opens queues, tenants and fairness keys whose rate allows a further start, at most `at_most`. Returns their
    /// number.
    pub(super) fn open_gates(&mut self, at_most: usize) -> usize {
        for opened in 0..at_most {
            let first = self.tasks.openings.0.first().copied().filter(|(time, _)| *time <= self.clocks.lease);
            match first {
                None => return opened,
                Some((time, Opening::Queue(queue))) => {
                    self.change_queue(queue);
                    self.move_opening(queue, Some(time), None);
                    let limiter = self.tasks.queues[queue as usize].limiter.as_mut();
                    limiter.expect("only a queue with a policy has an opening").gate.opens = None;
                    self.follow_access(queue);
                }
                Some((time, Opening::Tenant(owner))) => self.open_rate_of_tenant(time, owner),
                Some((_, Opening::Key(task))) => self.open_key(task),
            }
        }
        at_most
    }

    /// Determines who finds the tasks of a queue, after a change of its pause, its limits or its leases. Only queues
    /// that everyone finds are in the turns of their tenant.
    pub(super) fn follow_access(&mut self, queue: u32) {
        let entry = &self.tasks.queues[queue as usize];
        let access = match (&entry.pause, &entry.limiter) {
            (Some(_), _) => Access::Nobody,
            (None, None) => Access::Everyone,
            (None, Some(limiter)) => limiter.gate.access(&entry.holders),
        };
        let before = entry.access;
        if access != before {
            if before == Access::Everyone {
                self.leave_turns(queue);
            }
            self.tasks.queues[queue as usize].access = access;
            if access == Access::Everyone {
                self.return_to_turns(queue);
            }
        }
        if access > before {
            self.tasks.opened.push(queue);
        }
        self.offer(queue);
    }

    /// Updates the number of tasks that claims of any queue of the tenant find in this one.
    pub(super) fn offer(&mut self, queue: u32) {
        let now = self.clocks.lease;
        let entry = &mut self.tasks.queues[queue as usize];
        let offered = if entry.access == Access::Everyone { entry.supply(now) } else { 0 };
        let before = std::mem::replace(&mut entry.offered, offered);
        entry.publish_supply();
        let tenant = &mut self.tasks.tenants[entry.owner as usize];
        tenant.ready = tenant.ready + offered - before;
    }

    /// Wakes the claims that wait for queues whose tasks more workers find since the last call, or for their tenant.
    pub(crate) fn wake_opened(&mut self) {
        let tenants = self.opened_tenants();
        self.effects.woken.extend(tenants);
        for place in 0..self.tasks.opened.len() {
            self.wake_claims(self.tasks.opened[place]);
        }
        self.tasks.opened.clear();
        self.effects.woken.append(&mut self.tasks.moved);
    }

    fn leave_turns(&mut self, queue: u32) {
        for priority in 0..PRIORITIES {
            if self.tasks.queues[queue as usize].lists[priority].length > 0 {
                self.give_up_turn(queue, priority);
            }
        }
    }

    fn return_to_turns(&mut self, queue: u32) {
        let owner = self.tasks.queues[queue as usize].owner as usize;
        for priority in 0..PRIORITIES {
            if self.tasks.queues[queue as usize].lists[priority].length > 0 {
                // Continue with the current round and skip the missed ones.
                let served = self.tasks.tenants[owner].turns[priority].round;
                let list = &mut self.tasks.queues[queue as usize].lists[priority];
                list.round = list.round.max(served);
                self.take_turn(queue, priority);
            }
        }
    }
}
