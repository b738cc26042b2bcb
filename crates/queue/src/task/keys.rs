//! Tasks with keys: which task has the turn of an ordering key, and how the fairness keys of a queue share its workers.
//!
//! A ready list contains only some of these tasks. The others are *held*: they are ready too, but claims do not see
//! them, so that a claim takes the same time for any number of them.
//!
//! - Tasks with the same ordering key run one after the other. The first one that becomes ready gets the *turn* of the
//!   key. It keeps the turn until it has ended, also between its attempts. Then the oldest one that is ready gets it.
//!   A redriven task takes the turn from a newer one that is not leased. That one keeps its place, even if delayed.
//!   While the due phase is behind with a queue, a new task becomes ready through it too, and so overtakes no due one.
//! - Tasks with the same fairness key share a *lane*. The list of a priority contains the oldest one of each lane, or
//!   as many as the weight of the key. When a worker claims it, the next task of the lane joins the end of the list, so
//!   the lanes take turns. A lane that has reached its limit of leased tasks, or the limit of its rate, has no task in
//!   the lists. The first limit is computed from the leases, so it cannot leak; `paces` has the second.
//!
//! A task with both keys first waits for the turn, and then in the lane.

use std::collections::BTreeSet;

use crate::state::lanes::{KeyedTasks, Rank, Turn, rank};
use crate::state::packed::Field;
use crate::state::task::{Slot, Stage, Task};
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::options::TaskMetadata;

impl TaskStore {
    pub(super) fn keyed(&mut self, queue: u32) -> &mut KeyedTasks {
        self.tasks.queues[queue as usize].keyed.get_or_insert_default()
    }

    /// Returns how many leases each fairness key of a queue may have.
    pub(super) fn limit_of_keys(&self, queue: u32) -> u64 {
        self.queue_policy(queue).and_then(|policy| policy.limits.in_flight_per_key).unwrap_or(u64::MAX)
    }

    pub(super) fn weight_of_key(&self, queue: u32, name: &str) -> usize {
        let weight = self.queue_policy(queue).and_then(|policy| policy.fairness_weights.get(name));
        weight.map_or(1, |weight| usize::from(*weight))
    }

    /// Counts a task that becomes live for its fairness key.
    pub(super) fn count_for_key(&mut self, task: &Task) {
        if let Some(name) = task.text(Field::FairnessKey) {
            self.keyed(task.queue).live.add(&[name]);
        }
    }

    /// Removes a task that is no longer live from its keys.
    pub(super) fn end_for_keys(&mut self, task: &Task) {
        if let Some(name) = task.text(Field::OrderingKey) {
            self.pass_turn(task.queue, task.key, name);
        }
        if let Some(name) = task.text(Field::FairnessKey) {
            self.keyed(task.queue).live.remove(&[name]);
        }
    }

    /// Returns the task that has the turn of an ordering key.
    pub(crate) fn turn_holder(&self, queue: u32, name: &str) -> Option<u64> {
        Some(self.tasks.queue(queue).keyed.as_ref()?.turns.get(name)?.of)
    }

    /// Returns whether a new task must wait behind tasks that are due, because they can have its ordering key.
    pub(crate) fn must_follow_due(&self, queue: u32, options: &TaskMetadata) -> bool {
        options.ordering_key.is_some()
            && self.edition >= Edition::V6
            && self.tasks.queue(queue).delayed.has_due(self.delay_clocks())
    }

    /// Gives a new delayed task its place among the tasks of its ordering key, as if it had already run.
    pub(crate) fn reserve_turn(&mut self, queue: u32, key: u64, name: &str) {
        let turn = self.keyed(queue).turns.entry(name.into()).or_insert_with(|| Turn { of: key, ..Turn::default() });
        if turn.of != key {
            turn.waiting.insert(key);
        }
    }

    /// Adds a task with keys to the ready list, or holds it. The task has just become ready.
    pub(super) fn arrive(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let key = task.key;
        if let Some(name) = task.ordering_key() {
            let turn = self.keyed(queue).turns.entry(name).or_insert_with(|| Turn { of: key, ..Turn::default() });
            if turn.of != key {
                turn.waiting.insert(key);
                return self.hold(slot);
            }
        }
        self.enter_lane(slot);
    }

    /// Adds a ready task that has its turn to its lane.
    fn enter_lane(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let rank = rank(task);
        match task.fairness_key() {
            None => self.join_list(slot),
            Some(name) => {
                self.keyed(queue).lanes.entry(name.clone()).or_default().held.insert(rank);
                self.hold(slot);
                self.balance(queue, &name);
            }
        }
    }

    fn hold(&mut self, slot: Slot) {
        let task = self.tasks.slab.get_mut(slot);
        task.stage = Stage::Held;
        let (queue, key, priority) = (task.queue, task.key, usize::from(task.priority));
        let keyed = self.keyed(queue);
        keyed.held[priority] += 1;
        keyed.held_keys.insert(key);
    }

    /// Adds a held task to its ready list.
    fn list_held(&mut self, key: u64) {
        let slot = self.tasks.find(key).expect("the entry was prepared for the front of each line");
        self.save(slot);
        self.end_hold(slot);
        self.join_list(slot);
    }

    fn end_hold(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let (queue, key, priority) = (task.queue, task.key, usize::from(task.priority));
        let keyed = self.keyed(queue);
        keyed.held[priority] -= 1;
        keyed.held_keys.remove(key);
    }

    /// Lists as many tasks of a lane as the weight of its key and its limits allow.
    fn balance(&mut self, queue: u32, name: &str) {
        let (limit, weight) = (self.limit_of_keys(queue), self.weight_of_key(queue, name));
        let starts = self.starts_of_key_at(queue, name, self.clocks.lease);
        loop {
            let Some(lane) = self.keyed(queue).lanes.get_mut(name) else { return };
            if lane.leased < limit && starts > 0 {
                // Others would only leave the list again when the lane reaches its limit.
                let room = usize::try_from(limit - lane.leased).unwrap_or(usize::MAX);
                let Some(next) = lane.next_to_list(weight.min(room)) else { break };
                lane.held.remove(next);
                lane.listed.insert(next);
                self.list_held(next.1);
                self.tasks.opened.push(queue);
            } else {
                let Some(last) = lane.listed.pop_last() else { break };
                lane.held.insert(last);
                let slot = self.tasks.find(last.1).expect("what is listed is live");
                self.save(slot);
                self.unlink_ready(slot);
                self.hold(slot);
            }
        }
        self.follow_lane(queue, name, limit, starts);
    }

    /// Counts the held tasks of a lane that can start now, and determines when its rate allows the next start. The
    /// lane may have `limit` leased tasks, and its rate allows `starts` starts now.
    fn follow_lane(&mut self, queue: u32, name: &str, limit: u64, starts: u64) {
        let keyed = self.keyed(queue);
        let lane = keyed.lanes.get_mut(name).expect("the caller has found it");
        let room = usize::try_from(limit.saturating_sub(lane.leased).min(starts)).unwrap_or(usize::MAX);
        let next = lane.held.len().min(room.saturating_sub(lane.listed.len()));
        keyed.next = keyed.next + next - std::mem::replace(&mut lane.next, next);
        // Without a rate, a lane below its limit has a listed task.
        let is_waiting = lane.listed.is_empty() && lane.leased < limit;
        let waiting = lane.held.first().filter(|_| is_waiting).map(|(_, key)| key);
        if lane.is_empty() {
            keyed.lanes.remove(name);
        }
        self.follow_pace(queue, name, waiting);
        self.offer(queue);
    }

    /// Lists the next tasks of the fairness key of a task, after the rate has allowed another start.
    pub(super) fn open_key(&mut self, task: u64) {
        let task = self.tasks.get(self.tasks.find(task).expect("what waits for a rate is live"));
        let queue = task.queue;
        let name = task.fairness_key().expect("it waits for that of its key");
        self.balance(queue, &name);
    }

    /// Follows the lanes of a restored queue, whose lists have the right tasks already.
    pub(super) fn restore_lanes(&mut self, queue: u32) {
        let Some(keyed) = &self.tasks.queues[queue as usize].keyed else { return };
        let names: Vec<Box<str>> = keyed.lanes.keys().cloned().collect();
        let limit = self.limit_of_keys(queue);
        for name in &names {
            self.follow_lane(queue, name, limit, self.starts_of_key_at(queue, name, self.clocks.lease));
        }
    }

    /// Adds the fairness keys of a queue to which limits can apply: those with leased tasks or with recent starts.
    pub(super) fn add_limited_keys(&self, queue: u32, names: &mut BTreeSet<Box<str>>) {
        let Some(keyed) = &self.tasks.queues[queue as usize].keyed else { return };
        names.extend(keyed.lanes.iter().filter(|(_, lane)| lane.leased > 0).map(|(name, _)| name.clone()));
        names.extend(keyed.paces.keys().map(|name| Box::from(&**name)));
    }

    /// Balances the lanes of these fairness keys, after a change of their queue's policy.
    pub(super) fn balance_keys(&mut self, queue: u32, names: BTreeSet<Box<str>>) {
        let Some(keyed) = &self.tasks.queues[queue as usize].keyed else { return };
        // The order in which they list their next tasks.
        let first = |name: Box<str>| Some((keyed.lanes.get(&name)?.held.first(), name));
        let mut lanes: Vec<(Option<Rank>, Box<str>)> = names.into_iter().filter_map(first).collect();
        lanes.sort_unstable();
        lanes.iter().for_each(|(_, name)| self.balance(queue, name));
    }

    /// Counts the lease that a task is about to get.
    pub(super) fn start_in_lane(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        if let Some(name) = task.fairness_key() {
            self.keyed(queue).lanes.get_mut(&name).expect("a ready task is in its lane").leased += 1;
            self.start_of_key(queue, &name);
        }
    }

    /// Removes a task from the indexes of its keys, before it leaves its stage. It keeps the turn of its ordering key.
    pub(super) fn leave_keys(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let key = task.key;
        let rank = rank(task);
        let is_held = matches!(task.stage, Stage::Held);
        let is_leased = task.lease().is_some();
        let ordering = task.ordering_key();
        let fairness = task.fairness_key();
        if is_held {
            self.end_hold(slot);
            if let Some(name) = ordering
                && let Some(turn) = self.keyed(queue).turns.get_mut(&name)
                && turn.waiting.remove(key)
            {
                return;
            }
        }
        let Some(name) = fairness else { return };
        let Some(lane) = self.keyed(queue).lanes.get_mut(&name) else { return };
        if is_leased {
            lane.leased -= 1;
        } else if is_held {
            lane.held.remove(rank);
        } else {
            lane.listed.remove(&rank);
        }
        self.balance(queue, &name);
    }

    /// Takes the turn from a newer task that is not leased, if a task that has just been redriven waits for it.
    pub(crate) fn reclaim_turn(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let (queue, key) = (task.queue, task.key);
        let Some(name) = task.ordering_key().filter(|_| matches!(task.stage, Stage::Held)) else { return };
        let holder = self.keyed(queue).turns[&name].of;
        let other = self.tasks.find(holder).expect("what has a turn is live");
        if holder <= key || self.tasks.get(other).lease().is_some() {
            return;
        }
        self.save(other);
        if matches!(self.tasks.get(other).stage, Stage::Ready { .. }) {
            self.unlink_ready(other);
        }
        if !matches!(self.tasks.get(other).stage, Stage::Delayed(_)) {
            self.leave_keys(other);
            self.hold(other);
        }
        self.keyed(queue).turns.get_mut(&name).expect("it was found").waiting.insert(holder);
        self.pass_turn(queue, holder, &name);
    }

    /// Removes a task from its ordering key. If it has the turn, the next task gets it.
    pub(super) fn pass_turn(&mut self, queue: u32, key: u64, name: &str) {
        let turns = &mut self.keyed(queue).turns;
        let Some(turn) = turns.get_mut(name) else { return };
        if turn.of != key {
            turn.waiting.remove(key);
            return;
        }
        let Some(next) = turn.waiting.first() else {
            turns.remove(name);
            return;
        };
        let slot = self.tasks.find(next).expect("the entry was prepared for the front of each line");
        // The previous state of its row does not have the turn.
        self.save(slot);
        let turn = self.keyed(queue).turns.get_mut(name).expect("it was found");
        turn.waiting.remove(next);
        turn.of = next;
        if matches!(self.tasks.get(slot).stage, Stage::Held) {
            self.end_hold(slot);
            self.enter_lane(slot);
            self.tasks.opened.push(queue);
        }
    }

    /// Returns whether a task has the turn of its ordering key, or is delayed and will get it back.
    pub(super) fn has_turn(&self, task: &Task) -> bool {
        let keyed = self.tasks.queues[task.queue as usize].keyed.as_ref();
        let turn = task.text(Field::OrderingKey).and_then(|name| keyed?.turns.get(name));
        let is_delayed = matches!(task.stage, Stage::Delayed(_));
        turn.is_some_and(|turn| turn.of == task.key || (is_delayed && turn.waiting.contains(task.key)))
    }

    /// Adds a restored task to the indexes of its keys. Those with a turn are restored oldest first.
    pub(super) fn restore_keys(&mut self, slot: Slot, has_turn: bool) {
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let key = task.key;
        let rank = rank(task);
        let is_held = matches!(task.stage, Stage::Held);
        let is_leased = task.lease().is_some();
        let is_delayed = matches!(task.stage, Stage::Delayed(_));
        let ordering = task.ordering_key();
        let fairness = task.fairness_key();
        if is_held {
            self.hold(slot);
        }
        if let Some(name) = ordering.filter(|_| has_turn || is_held) {
            let turn = self.keyed(queue).turns.entry(name).or_default();
            if !has_turn || (is_delayed && turn.of != 0) {
                turn.waiting.insert(key);
                return;
            }
            turn.of = key;
        }
        let Some(name) = fairness.filter(|_| !is_delayed) else { return };
        let lane = self.keyed(queue).lanes.entry(name).or_default();
        if is_leased {
            lane.leased += 1;
        } else if is_held {
            lane.held.insert(rank);
        } else {
            lane.listed.insert(rank);
        }
    }
}
