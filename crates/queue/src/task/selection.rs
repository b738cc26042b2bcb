//! Selects the ready task for a claim, and the keys for which a claim without a task waits.

use std::collections::BTreeSet;

use base::machine::WaitKey;

use crate::state::limiter::Access;
use crate::state::queue::Supplier;
use crate::state::task::{Slot, Task, holder};
use crate::state::wait_keys::{place_in, places_of, work_in, work_of};
use crate::state::window::Order;
use crate::task::store::TaskStore;
use crate::types::op::{Claim, ClaimOrder};
use crate::types::stats::Offer;
use crate::types::task::PRIORITIES;

/// Number of the last woken keys among which a key is not repeated.
const RECENT_KEYS: usize = 16;

impl TaskStore {
    /// Selects the ready task for a claim. The result contains the queue whose turn it was, if turns decided.
    pub(crate) fn next_for(&self, claim: &Claim<'_>) -> Option<Selection> {
        if self.full_tenant(claim.tenant).is_some() {
            return None;
        }
        if claim.commands.is_empty() {
            let owner = *self.tasks.tenant_ids.get(claim.tenant)?;
            let turns = &self.tasks.tenants[owner as usize].turns;
            let top = (0..PRIORITIES).rev().find_map(|priority| {
                let (round, place, queue) = turns[priority].waiting.first()?;
                Some((PRIORITIES - priority, *round, *place, *queue))
            });
            // Queues that only their holders find are not in the turns.
            let held = self.held_by(claim).filter_map(|queue| {
                let entry = &self.tasks.queues[queue as usize];
                let priority = entry.top_priority().filter(|_| entry.access == Access::Holders)?;
                Some((PRIORITIES - priority, entry.lists[priority].round, self.head_place(queue, priority), queue))
            });
            let (from_top, _, _, queue) = top.into_iter().chain(held).min()?;
            return Some(Selection { queue, priority: PRIORITIES - from_top, by_turn: true });
        }
        let tops = self.named_by(claim).filter_map(|queue| Some((queue, self.tasks.queue(queue).top_priority()?)));
        let best = |by_turn: bool| {
            let round = |queue: u32, priority: usize| {
                if by_turn { self.tasks.queues[queue as usize].lists[priority].round } else { 0 }
            };
            tops.clone()
                .min_by_key(|(queue, priority)| {
                    (PRIORITIES - priority, round(*queue, *priority), self.head_place(*queue, *priority))
                })
                .map(|(queue, priority)| Selection { queue, priority, by_turn })
        };
        match claim.order {
            ClaimOrder::Request => {
                tops.clone().next().map(|(queue, priority)| Selection { queue, priority, by_turn: false })
            }
            ClaimOrder::Priority => best(false),
            ClaimOrder::Fair => best(true),
        }
    }

    /// Describes the tasks that a claim would find.
    pub(crate) fn offer_for(&self, claim: &Claim<'_>) -> Option<Offer> {
        let next = self.next_for(claim)?;
        let turns = self.tasks.tenant(claim.tenant).filter(|_| claim.commands.is_empty()).map(|tenant| &tenant.turns);
        let is_only_for_holders = |queue: &u32| self.tasks.queue(*queue).access == Access::Holders;
        let outside_turns: Vec<u32> = match turns {
            Some(_) => self.held_by(claim).filter(is_only_for_holders).collect(),
            None => self.named_by(claim).collect(),
        };
        let ready = std::array::from_fn(|priority| {
            let in_turns = turns.iter().flat_map(|turns| &turns[priority].waiting).map(|(_, _, queue)| queue);
            let queues = in_turns.take(claim.count.into()).chain(&outside_turns);
            queues.map(|queue| self.tasks.queue(*queue).waiting(Order::Ready(priority as u8))).sum()
        });
        let has_tasks = |queue: &&u32| self.tasks.queue(**queue).lists[next.priority].length > 0;
        let queues = turns.map_or(0, |turns| turns[next.priority].waiting.len())
            + outside_turns.iter().filter(has_tasks).count();
        Some(Offer { priority: next.priority, ready_since: self.selected(&next).updated_at, queues, ready })
    }

    /// Returns the queues that a claim names, if they admit its worker.
    fn named_by(&self, claim: &Claim<'_>) -> impl Iterator<Item = u32> + Clone {
        let queues = claim.commands.iter().filter_map(|command| self.queue_id(claim.tenant, command));
        queues.filter(|queue| self.tasks.queue(*queue).admits(|| holder(claim.worker, claim.instance)))
    }

    /// Returns the queues that limit the number of their holders and of which the worker holds a lease.
    fn held_by(&self, claim: &Claim<'_>) -> impl Iterator<Item = u32> {
        let held = self.tasks.tenant(claim.tenant).map(|tenant| &tenant.held).filter(|held| !held.is_empty());
        let of = |held: &'_ BTreeSet<(u64, u32)>| {
            let holder = holder(claim.worker, claim.instance);
            held.range((holder, 0)..=(holder, u32::MAX)).map(|(_, queue)| *queue).collect::<Vec<_>>()
        };
        held.map(of).into_iter().flatten()
    }

    /// Lists the events for which a claim without a result waits.
    pub(crate) fn claim_keys(&self, claim: &Claim<'_>, keys: &mut Vec<WaitKey>) {
        if let Some(room) = self.full_tenant(claim.tenant) {
            return keys.push(room);
        }
        if claim.commands.is_empty() {
            keys.push(work_of(claim.tenant));
            keys.extend(self.held_by(claim).map(|queue| self.tasks.queues[queue as usize].wait_keys[0]));
            keys.push(places_of(claim.tenant, holder(claim.worker, claim.instance)));
            return;
        }
        let mut waits_for_any_place = false;
        keys.extend(claim.commands.iter().map(|command| {
            let queue = self.queue_id(claim.tenant, command).map(|queue| &self.tasks.queues[queue as usize]);
            let waits_for_place = queue.is_some_and(|queue| {
                queue.access == Access::Holders && !queue.admits(|| holder(claim.worker, claim.instance))
            });
            waits_for_any_place |= waits_for_place;
            if waits_for_place { place_in(claim.tenant, command) } else { work_in(claim.tenant, command) }
        }));
        if waits_for_any_place {
            keys.push(places_of(claim.tenant, holder(claim.worker, claim.instance)));
        }
    }

    /// Returns the selected task.
    pub(crate) fn selected(&self, selection: &Selection) -> &Task {
        self.tasks.get(self.first_of(selection))
    }

    /// Returns the slot of the selected task.
    pub(crate) fn first_of(&self, selection: &Selection) -> Slot {
        self.tasks.queues[selection.queue as usize].lists[selection.priority].head
    }

    /// Removes the selected task from its list.
    pub(super) fn pop_ready(&mut self, selection: &Selection) -> Slot {
        let queue = &self.tasks.queues[selection.queue as usize];
        let list = queue.lists[selection.priority];
        if selection.by_turn {
            // The served queue moves to the next round: it leaves the turns and enters them again.
            let owner = queue.owner as usize;
            let has_turn = queue.access == Access::Everyone;
            self.change_queue(selection.queue);
            self.change_tenant(owner as u32);
            if has_turn {
                self.give_up_turn(selection.queue, selection.priority);
            }
            let turns = &mut self.tasks.tenants[owner].turns[selection.priority];
            turns.round = turns.round.max(list.round);
            self.tasks.queues[selection.queue as usize].lists[selection.priority].round = list.round + 1;
            if has_turn {
                self.take_turn(selection.queue, selection.priority);
            }
        }
        self.leave_stage(list.head);
        list.head
    }

    /// Returns the number of ready tasks available to claims that wait for `key`. Returns the maximum if `key` does not
    /// belong to claims.
    pub(crate) fn supply(&self, key: WaitKey) -> usize {
        match self.tasks.suppliers.get(&key.0) {
            Some(Supplier::Queue(queue)) => self.tasks.queues[*queue as usize].supply(self.clocks.lease),
            Some(Supplier::Newcomers(queue)) => self.tasks.queues[*queue as usize].offered,
            Some(Supplier::Tenant(owner)) => self.tasks.tenants[*owner as usize].ready,
            Some(Supplier::Room(owner)) => self.supply_of_room(*owner),
            None => usize::MAX,
        }
    }

    /// Wakes the claims that wait for this queue.
    pub(crate) fn wake_claims(&mut self, queue: u32) {
        let entry = &self.tasks.queues[queue as usize];
        let newcomers = entry.limiter.as_ref().map(|_| place_in(&entry.tenant, &entry.command));
        for key in entry.wait_keys.into_iter().chain(newcomers) {
            // A key may repeat, and a search of all would make a large entry quadratic.
            if !self.effects.woken.iter().rev().take(RECENT_KEYS).any(|woken| *woken == key) {
                self.effects.woken.push(key);
            }
        }
    }
}

/// The list from which a claim takes a task.
pub(crate) struct Selection {
    pub(crate) queue: u32,
    pub(crate) priority: usize,
    by_turn: bool,
}
