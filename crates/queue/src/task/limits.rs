//! Limits on running tasks: how many there are at one time, who holds them, and how fast they start.
//!
//! A [`Gate`] decides this for one scope from the leases of that scope, so a limit cannot leak: a worker that disappears loses its leases, and
//! with them its places. The scopes are queues and tenants. Claims skip a queue whose gate is closed, like a paused one. Queues without a
//! policy have no gate; `tenants` has the limits of all queues of a tenant. The limits of fairness keys decide which tasks are in the ready
//! lists, see `keys`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::codec::Malformed;
use base::machine::Effects;
use base::rows::{RowReader, RowWriter};
use base::{LeaseTime, ScheduleTime};

use crate::lease::Holders;
use crate::machine::QueueMachine;
use crate::queue_policy::{PolicyView, QueueLimits, QueuePolicy, Rate};
use crate::task::credit::Credit;
use crate::task::ready::{PRIORITIES, Queue, Supplier, place_in, places_of};
use crate::task::{Lease, Tasks};

/// Who finds the ready tasks of a queue, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Nobody,
    /// Only workers that hold leases of the queue, because their number has reached its limit.
    Holders,
    Everyone,
}

/// The policy of a queue and the state of its limits.
pub(crate) struct Ruled {
    pub(crate) view: PolicyView,
    pub(crate) gate: Gate,
}

/// The limits of running tasks in a scope. The scope's leases are counted by its [`Holders`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gate {
    in_flight_max: u64,
    consumers_max: u64,
    rate: Option<Rate>,
    credit: Credit,
    /// When the rate allows the next start. Until the due phase has processed this time, nothing starts.
    pub(crate) opens: Option<LeaseTime>,
}

impl Ruled {
    /// Returns the rules for fairness keys: their limits and their weights.
    fn of_keys(ruled: Option<&Ruled>) -> (Option<u64>, Option<Rate>, Option<&BTreeMap<Box<str>, u8>>) {
        let policy = ruled.map(|ruled| &ruled.view.policy);
        let weights = policy.map(|policy| &policy.fairness_weights).filter(|weights| !weights.is_empty());
        let limits = policy.map(|policy| policy.limits).unwrap_or_default();
        (limits.in_flight_per_key, limits.rate_per_key, weights)
    }

    /// Appends a policy and the state of its limits, or their absence, to a row.
    pub(super) fn put(ruled: Option<&Ruled>, row: &mut RowWriter<'_>) {
        let view = ruled.map(|ruled| &ruled.view);
        row.added_text(&view.map(|view| view.policy.to_json()).unwrap_or_default());
        row.added_number(view.map(|view| view.version));
        row.added_number(view.map(|view| view.created_at.0));
        row.added_number(view.map(|view| view.updated_at.0));
        Gate::put(ruled.map(|ruled| &ruled.gate), row);
    }

    /// Reads the columns written by [`Ruled::put`].
    pub(super) fn read(row: &mut RowReader<'_>) -> Result<Option<Box<Ruled>>, Malformed> {
        let policy = row.added_text()?;
        let [version, created_at, updated_at] = [row.added_number()?, row.added_number()?, row.added_number()?];
        let policy = if policy.is_empty() { None } else { Some(Arc::new(QueuePolicy::from_json(policy)?)) };
        let limits = policy.as_ref().map(|policy| policy.limits).unwrap_or_default();
        let gate = Gate::read(&limits, row)?;
        let Some(policy) = policy else { return Ok(None) };
        let view = PolicyView {
            policy,
            version: version.ok_or(Malformed)?,
            created_at: ScheduleTime(created_at.ok_or(Malformed)?),
            updated_at: ScheduleTime(updated_at.ok_or(Malformed)?),
        };
        Ok(Some(Box::new(Ruled { view, gate })))
    }
}

impl Gate {
    /// Creates an open gate with these limits.
    pub(crate) fn new(limits: &QueueLimits, now: LeaseTime) -> Gate {
        let QueueLimits { in_flight, consumers, rate, .. } = *limits;
        Gate {
            in_flight_max: in_flight.unwrap_or(u64::MAX),
            consumers_max: consumers.unwrap_or(u64::MAX),
            rate,
            credit: rate.map_or_else(Credit::default, |rate| Credit::full(rate, now)),
            opens: None,
        }
    }

    /// Appends the state of the rate, or its absence, to a row.
    pub(super) fn put(gate: Option<&Gate>, row: &mut RowWriter<'_>) {
        let gate = gate.filter(|gate| gate.rate.is_some());
        row.added_number(gate.map(|gate| gate.credit.units));
        row.added_number(gate.map(|gate| gate.credit.at.0));
        row.added_number(gate.and_then(|gate| gate.opens).map(|time| time.0));
    }

    /// Reads the columns written by [`Gate::put`].
    pub(super) fn read(limits: &QueueLimits, row: &mut RowReader<'_>) -> Result<Gate, Malformed> {
        let [units, at, opens] = [row.added_number()?, row.added_number()?, row.added_number()?];
        let credit = Credit { units: units.unwrap_or_default(), at: LeaseTime(at.unwrap_or_default()) };
        Ok(Gate { credit, opens: opens.map(LeaseTime), ..Gate::new(limits, credit.at) })
    }

    /// Returns a gate with other limits. Starts that the old rate has counted still count.
    pub(super) fn with(&self, limits: &QueueLimits, now: LeaseTime) -> Gate {
        let mut gate = Gate::new(limits, now);
        if let (Some(old), Some(new)) = (self.rate, gate.rate) {
            gate.credit = self.credit.under(old, new, now);
            gate.opens = gate.credit.next_start(new);
        }
        gate
    }

    /// Whether the gate distinguishes holders from other workers.
    pub(super) fn counts_consumers(&self) -> bool {
        self.consumers_max < u64::MAX
    }

    /// Counts the start of a task, which the gate has allowed.
    pub(super) fn start(&mut self, now: LeaseTime) {
        if let Some(rate) = self.rate {
            self.credit.start(rate, now);
            self.opens = self.credit.next_start(rate);
        }
    }

    /// Returns whether no task can start. `leases` is the number of leases in the scope.
    pub(super) fn is_closed(&self, leases: u64) -> bool {
        self.opens.is_some() || leases >= self.in_flight_max
    }

    fn access(&self, holders: &Holders) -> Access {
        if self.is_closed(holders.leases) {
            Access::Nobody
        } else if holders.workers() >= self.consumers_max {
            Access::Holders
        } else {
            Access::Everyone
        }
    }

    /// Returns how many tasks can start now.
    pub(super) fn room(&self, leases: u64, now: LeaseTime) -> usize {
        let by_rate = self.rate.map_or(u64::MAX, |rate| self.credit.starts(rate, now));
        let room = self.in_flight_max.saturating_sub(leases).min(by_rate);
        usize::try_from(room).unwrap_or(usize::MAX)
    }
}

/// What can start tasks again when a rate allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Opening {
    Queue(u32),
    Tenant(u32),
    /// The fairness key of this task.
    Key(u64),
}

/// The times at which rates allow further starts.
#[derive(Default)]
pub(crate) struct Openings(BTreeSet<(LeaseTime, Opening)>);

impl Openings {
    pub(crate) fn next(&self) -> Option<LeaseTime> {
        self.0.first().map(|(time, _)| *time)
    }

    pub(super) fn replace(&mut self, before: Option<(LeaseTime, Opening)>, after: Option<(LeaseTime, Opening)>) {
        if let Some(before) = before {
            self.0.remove(&before);
        }
        self.0.extend(after);
    }
}

impl Tasks {
    /// Returns whether a queue of the shard has a policy of its own.
    pub(crate) fn has_policies(&self) -> bool {
        self.policies > 0
    }
}

impl Queue {
    /// Returns the number of ready tasks that claims can take now.
    pub(super) fn supply(&self, now: LeaseTime) -> usize {
        let ready = self.listed() + self.keyed.as_ref().map_or(0, |keyed| keyed.next);
        match (&self.ruled, self.access) {
            (_, Access::Nobody) => 0,
            (None, _) => ready,
            (Some(ruled), _) => ready.min(ruled.gate.room(self.holders.leases, now)),
        }
    }
}

impl QueueMachine {
    /// Counts a new lease of a queue.
    pub(super) fn add_holder(&mut self, queue: u32, lease: &Lease) {
        let entry = &mut self.tasks.queues[queue as usize];
        let is_new = entry.holders.add(lease, self.clocks.schedule);
        let owner = entry.owner;
        self.start_in_tenant(owner);
        let Some(ruled) = &mut self.tasks.queues[queue as usize].ruled else { return };
        if is_new && ruled.gate.counts_consumers() {
            let tenant = &mut self.tasks.tenants[owner as usize];
            tenant.held.insert((lease.holder(), queue));
            self.tasks.moved.push(places_of(&tenant.name, lease.holder()));
        }
        let before = ruled.gate.opens;
        ruled.gate.start(self.clocks.lease);
        let after = ruled.gate.opens;
        self.move_opening(queue, before, after);
        self.follow_access(queue);
    }

    /// Removes a lease of a queue from the count.
    pub(super) fn remove_holder(&mut self, queue: u32, holder: u64) {
        let entry = &mut self.tasks.queues[queue as usize];
        let is_gone = entry.holders.remove(holder);
        let owner = entry.owner;
        if entry.ruled.is_some() {
            if is_gone {
                self.tasks.tenants[owner as usize].held.remove(&(holder, queue));
            }
            self.follow_access(queue);
        }
        self.end_in_tenant(owner);
    }

    /// Replaces the policy of a queue, or removes it. The caller has announced the change of the queue.
    pub(crate) fn replace_ruled(&mut self, queue: u32, view: Option<PolicyView>) {
        let now = self.clocks.lease;
        let entry = &mut self.tasks.queues[queue as usize];
        let before = entry.ruled.take();
        self.tasks.policies = self.tasks.policies + usize::from(view.is_some()) - usize::from(before.is_some());
        entry.ruled = view.map(|view| {
            let limits = &view.policy.limits;
            let gate = before.as_ref().map_or_else(|| Gate::new(limits, now), |ruled| ruled.gate.with(limits, now));
            Box::new(Ruled { view, gate })
        });
        let (old, new) = (Ruled::of_keys(before.as_deref()), Ruled::of_keys(entry.ruled.as_deref()));
        let (changes_keys, old_rate, new_rate) = (old != new, old.1, new.1);
        // The new rules change nothing for the other keys, of which a queue can have very many.
        let mut keys: BTreeSet<Box<str>> =
            [old.2, new.2].into_iter().flatten().flat_map(BTreeMap::keys).cloned().collect();
        self.move_opening(queue, before.and_then(|ruled| ruled.gate.opens), None);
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
        let gate = entry.ruled.as_ref().map(|ruled| &ruled.gate);
        let (opens, counts) = (gate.and_then(|gate| gate.opens), gate.is_some_and(Gate::counts_consumers));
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

    /// Opens queues, tenants and fairness keys whose rate allows a further start, at most `at_most`. Returns their number.
    pub(super) fn open_gates(&mut self, at_most: usize) -> usize {
        for opened in 0..at_most {
            let first = self.tasks.openings.0.first().copied().filter(|(time, _)| *time <= self.clocks.lease);
            match first {
                None => return opened,
                Some((time, Opening::Queue(queue))) => {
                    self.change_queue(queue);
                    self.move_opening(queue, Some(time), None);
                    let ruled = self.tasks.queues[queue as usize].ruled.as_mut();
                    ruled.expect("only a queue with a policy has an opening").gate.opens = None;
                    self.follow_access(queue);
                }
                Some((time, Opening::Tenant(owner))) => self.open_rate_of_tenant(time, owner),
                Some((_, Opening::Key(task))) => self.open_key(task),
            }
        }
        at_most
    }

    /// Determines who finds the tasks of a queue, after a change of its pause, its limits or its leases. Only queues that everyone finds are
    /// in the turns of their tenant.
    pub(super) fn follow_access(&mut self, queue: u32) {
        let entry = &self.tasks.queues[queue as usize];
        let access = match (&entry.pause, &entry.ruled) {
            (Some(_), _) => Access::Nobody,
            (None, None) => Access::Everyone,
            (None, Some(ruled)) => ruled.gate.access(&entry.holders),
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
        let tenant = &mut self.tasks.tenants[entry.owner as usize];
        tenant.ready = tenant.ready + offered - before;
    }

    /// Wakes the claims that wait for queues whose tasks more workers find since the last call, or for their tenant.
    pub(crate) fn wake_opened(&mut self, effects: &mut Effects<Self>) {
        effects.woken.extend(self.opened_tenants());
        for place in 0..self.tasks.opened.len() {
            self.wake_claims(self.tasks.opened[place], effects);
        }
        self.tasks.opened.clear();
        effects.woken.append(&mut self.tasks.moved);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::credit::START;

    fn gate(per_minute: u32, burst: u32) -> Gate {
        Gate::new(&QueueLimits { rate: Some(Rate { per_minute, burst }), ..QueueLimits::default() }, LeaseTime(0))
    }

    /// Goal: in no period do more tasks start than the burst and the rate allow together. Method: start tasks whenever the gate is open.
    #[test]
    fn a_rate_is_exact() {
        for (per_minute, burst) in [(1, 1), (7, 3), (60, 1), (999, 10), (120_000, 5), (1_000_000_000, 1_000)] {
            let mut gate = gate(per_minute, burst);
            let mut starts: Vec<u64> = Vec::new();
            for ms in 0..90_000_u64 {
                if gate.opens.is_some_and(|opens| opens.0 <= ms) {
                    gate.opens = None;
                }
                while gate.opens.is_none() && starts.len() < 5_000 {
                    gate.start(LeaseTime(ms));
                    starts.push(ms);
                }
            }
            for (first, begin) in starts.iter().enumerate().step_by(starts.len().div_ceil(50)) {
                for (last, end) in starts.iter().enumerate().skip(first) {
                    let allowed = u64::from(burst) * START + (end - begin) * u64::from(per_minute);
                    assert!((last - first + 1) as u64 * START <= allowed, "{per_minute} {burst}: {begin} to {end}");
                }
            }
            let expected = u64::from(burst) + 89_999 * u64::from(per_minute) / START;
            assert_eq!(starts.len() as u64, expected.min(5_000), "{per_minute} {burst}: no start is wasted");
        }
    }

    #[test]
    fn a_new_rate_does_not_forget_the_last_starts() {
        let mut used = gate(60, 2);
        used.start(LeaseTime(0));
        used.start(LeaseTime(0));
        for (burst, opens) in [(1, Some(LeaseTime(10_000))), (2, Some(LeaseTime(10_000))), (3, None)] {
            let other = QueueLimits { rate: Some(Rate { per_minute: 6, burst }), ..QueueLimits::default() };
            assert_eq!(used.with(&other, LeaseTime(0)).opens, opens, "{burst}");
        }
        assert_eq!(used.with(&QueueLimits::default(), LeaseTime(0)).opens, None);
    }
}
