//! Ordering keys and fairness keys. The model looks at all tasks of a key each time, and keeps no counters.

use std::collections::BTreeSet;

use queue::queue_policy::Rate;

use super::state::{Key, Kind, Model, Queue, Stage};

impl<'a> Model<'a> {
    fn key_of(&self, task: u64, kind: Kind) -> Option<Key<'a>> {
        let item = &self.tasks[&task];
        let name = if kind == Kind::Ordering { &item.options.ordering_key } else { &item.options.fairness_key };
        name.clone().map(|name| ((item.tenant, item.command), kind, name))
    }

    /// Whether a task has an idempotency, ordering or fairness key.
    pub(super) fn has_keys(&self, task: u64) -> bool {
        self.tasks[&task].key.is_some()
            || [Kind::Ordering, Kind::Fairness].into_iter().any(|kind| self.key_of(task, kind).is_some())
    }

    /// Returns the number of delayed and ready tasks with a fairness key.
    pub(super) fn pending_of_key(&self, queue: Queue<'a>, name: &str) -> u64 {
        let all = self.keyed.get(&(queue, Kind::Fairness, name.into())).into_iter().flatten();
        all.filter(|task| !matches!(self.tasks[task].stage, Stage::Leased { .. })).count() as u64
    }

    /// Adds a live task to its keys, or removes it.
    pub(super) fn join_keys(&mut self, task: u64, is_live: bool) {
        for key in [Kind::Ordering, Kind::Fairness].map(|kind| self.key_of(task, kind)).into_iter().flatten() {
            let members = self.keyed.entry(key).or_default();
            if is_live {
                members.insert(task)
            } else {
                members.remove(&task)
            };
        }
    }

    /// Whether a task has the turn of its ordering key, or needs none.
    fn has_turn(&self, task: u64) -> bool {
        self.key_of(task, Kind::Ordering).is_none_or(|key| self.turns.get(&key) == Some(&task))
    }

    /// Makes a task available that has just become ready, unless it must wait for its keys.
    pub(super) fn arrive(&mut self, task: u64) {
        self.displaced.remove(&task);
        if let Some(key) = self.key_of(task, Kind::Ordering) {
            self.turns.entry(key).or_insert(task);
        }
        if self.has_turn(task) {
            self.offer(task);
        }
    }

    fn offer(&mut self, task: u64) {
        match self.key_of(task, Kind::Fairness) {
            None => self.list(task),
            Some(_) => self.balance(task),
        }
    }

    /// Lists the tasks that the fairness key of a task allows: none if too many of them run, or else the first ones of
    /// each priority.
    pub(super) fn balance(&mut self, task: u64) {
        let Some(key) = self.key_of(task, Kind::Fairness) else { return };
        let rules = self.rules(key.0);
        let most = rules.and_then(|rules| rules.limits.in_flight_per_key).unwrap_or(u64::MAX);
        let weight = rules.and_then(|rules| rules.fairness_weights.get(&key.2));
        let weight = weight.map_or(1, |weight| usize::from(*weight));
        let all: Vec<u64> = self.keyed.get(&key).into_iter().flatten().copied().collect();
        let leased = all.iter().filter(|task| matches!(self.tasks[task].stage, Stage::Leased { .. })).count() as u64;
        let is_closed = leased >= most || self.free_at(&key).is_some_and(|time| time > self.lease);
        let weight = weight.min(usize::try_from(most.saturating_sub(leased)).unwrap_or(usize::MAX));
        for priority in (0..10).rev() {
            let of_priority = all.iter().copied().filter(|task| self.tasks[task].priority == priority);
            let (listed, others): (Vec<u64>, Vec<u64>) =
                of_priority.partition(|task| matches!(self.tasks[task].stage, Stage::Ready { .. }));
            if is_closed {
                listed.into_iter().for_each(|task| self.unlist(task));
                continue;
            }
            let waits = |task: &u64| matches!(self.tasks[task].stage, Stage::Held) && self.has_turn(*task);
            let next: Vec<u64> = others.into_iter().filter(waits).take(weight.saturating_sub(listed.len())).collect();
            next.into_iter().for_each(|task| self.list(task));
        }
    }

    /// Counts the start of a task for the rate of its fairness key.
    pub(super) fn count_start_of_key(&mut self, task: u64) {
        let Some(key) = self.key_of(task, Kind::Fairness) else { return };
        if let Some(rate) = self.rules(key.0).and_then(|rules| rules.limits.rate_per_key) {
            self.starts.entry(key).or_default().start(rate, self.lease);
        }
    }

    /// Returns the time from which the rate of a fairness key allows another start, unless it always did.
    fn free_at(&self, key: &Key<'a>) -> Option<u64> {
        self.starts.get(key)?.free_at(self.rules(key.0)?.limits.rate_per_key?)
    }

    /// Keeps what the old rate of a queue's fairness keys has counted, if there is a new one.
    pub(super) fn change_rate_of_keys(&mut self, queue: Queue<'a>, old: Option<Rate>) {
        let now = self.lease;
        let new = self.rules(queue).and_then(|rules| rules.limits.rate_per_key);
        self.starts.retain(|(of, ..), counted| match (old, new) {
            _ if *of != queue => true,
            (Some(old), Some(new)) => {
                *counted = counted.under(old, new, now);
                true
            }
            _ => false,
        });
    }

    /// Returns the fairness keys whose tasks wait only for their rate: the time at which it allows the next start, and
    /// the first task.
    pub(super) fn waiting_keys(&self) -> impl Iterator<Item = (u64, u64)> {
        self.starts.keys().filter_map(|key| {
            let time = self.free_at(key).filter(|time| *time <= self.lease)?;
            let all = &self.keyed[key];
            let most = self.rules(key.0).and_then(|rules| rules.limits.in_flight_per_key).unwrap_or(u64::MAX);
            let leased = all.iter().filter(|task| matches!(self.tasks[task].stage, Stage::Leased { .. })).count();
            let is_listed = all.iter().any(|task| matches!(self.tasks[task].stage, Stage::Ready { .. }));
            let first = self.first_held(all).filter(|_| !is_listed && (leased as u64) < most)?;
            Some((time, first.1))
        })
    }

    /// Returns the first of these tasks that waits for its fairness key, with its priority, 0 for the highest.
    fn first_held(&self, tasks: &BTreeSet<u64>) -> Option<(u8, u64)> {
        let waits = |task: &&u64| matches!(self.tasks[*task].stage, Stage::Held) && self.has_turn(**task);
        tasks.iter().filter(waits).map(|task| (9 - self.tasks[task].priority, *task)).min()
    }

    /// Applies a new policy to all fairness keys of a queue.
    pub(super) fn balance_queue(&mut self, queue: Queue<'a>) {
        let of_queue = self.keyed.iter().filter(|((of, kind, _), _)| (*of, *kind) == (queue, Kind::Fairness));
        let mut some: Vec<(Option<(u8, u64)>, u64)> =
            of_queue.filter_map(|(_, members)| Some((self.first_held(members), *members.first()?))).collect();
        some.sort_unstable();
        some.into_iter().for_each(|(_, task)| self.balance(task));
    }

    /// Lets an imported retry hold up its ordering key while it is delayed.
    pub(super) fn reserve_turn(&mut self, task: u64) {
        let is_delayed = matches!(self.tasks[&task].stage, Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_));
        if let Some(key) = self.key_of(task, Kind::Ordering).filter(|_| is_delayed)
            && *self.turns.entry(key).or_insert(task) != task
        {
            self.displaced.insert(task);
        }
    }

    /// Takes the turn from a newer task that is not leased, if a task that has just been redriven is ready.
    pub(super) fn reclaim_turn(&mut self, task: u64) {
        let is_ready = matches!(self.tasks[&task].stage, Stage::Held);
        let holder = self.key_of(task, Kind::Ordering).and_then(|key| self.turns.get(&key).copied());
        let Some(holder) = holder.filter(|holder| is_ready && *holder > task) else { return };
        match self.tasks[&holder].stage {
            Stage::Leased { .. } => {}
            Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_) => {
                self.pass_turn(holder);
                self.displaced.insert(holder);
            }
            _ => {
                self.leave(holder);
                self.pass_turn(holder);
                self.item(holder).stage = Stage::Held;
                self.count_held(holder, true);
            }
        }
    }

    /// Gives the turn of a task to the oldest other one that is ready, or that has lost the turn to a redrive.
    pub(super) fn pass_turn(&mut self, task: u64) {
        self.displaced.remove(&task);
        let Some(key) = self.key_of(task, Kind::Ordering).filter(|key| self.turns.get(key) == Some(&task)) else {
            return;
        };
        self.turns.remove(&key);
        let mut others = self.keyed.get(&key).into_iter().flatten().copied();
        let waits = |other: &u64| matches!(self.tasks[other].stage, Stage::Held) || self.displaced.contains(other);
        let next = others.find(|other| *other != task && waits(other));
        if let Some(next) = next {
            self.turns.insert(key, next);
            if !self.displaced.remove(&next) {
                self.offer(next);
            }
        }
    }
}
