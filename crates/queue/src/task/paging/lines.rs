//! Decides which held tasks an entry needs.
//!
//! A *line* is the set of held tasks that wait for one turn, or in one lane with one priority. Memory has the keys of
//! all, so a fetch can name each task. The rules take tasks only from the *front* of a line:
//!
//! - A turn gives up one task for each task of its ordering key that leaves.
//! - Without departures, a lane lists only among its oldest `weight` tasks, whatever its limits do. They are always in
//!   memory, with one more that a rate can wait for. Each departure adds one to that.
//!
//! The work is to bound the departures by claims. Any lane could serve them all, but lanes take turns.

use std::collections::BTreeMap;

use crate::state::key_set::KeySet;
use crate::state::lanes::{KeyedTasks, Lane};
use crate::state::limiter::Opening;
use crate::state::packed::Field;
use crate::state::task::{Slot, Stage, Task};
use crate::state::window::Order;
use crate::task::paging::prepare::{Course, ENTRIES_AHEAD};
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::task::PRIORITIES;

/// What an entry can do to the lines of a queue.
#[derive(Default)]
struct QueueReach<'a> {
    /// The number of departures of each turn.
    turns: BTreeMap<&'a str, usize>,
    /// Includes each lane that can begin to list tasks.
    lanes: BTreeMap<&'a str, LaneReach>,
    /// The number of tasks that can leave the ready lists without a claim.
    departures: usize,
}

#[derive(Default)]
struct LaneReach {
    /// The greatest weight that a new policy gives it.
    weight: usize,
    /// The number of leases that can end.
    ends: usize,
    /// By priority.
    departures: [usize; PRIORITIES],
}

/// The part of a line that an entry needs.
struct Front<'a> {
    queue: u32,
    line: &'a KeySet,
    length: usize,
    departures: usize,
}

impl<'a> QueueReach<'a> {
    fn add_leaving(&mut self, task: &'a Task) {
        let waits = usize::from(task.lease().is_none());
        self.departures += waits;
        if let Some(name) = task.text(Field::OrderingKey) {
            *self.turns.entry(name).or_default() += 1;
        }
        if let Some(name) = task.text(Field::FairnessKey) {
            let lane = self.lanes.entry(name).or_default();
            // A waiting task can be claimed and end within the entry.
            lane.ends += 1;
            lane.departures[usize::from(task.priority)] += waits;
        }
    }
}

impl TaskStore {
    /// Returns whether an entry has its held tasks, if it has all others. Asks for those that it or the next ones need.
    pub(super) fn prepare_lines(&mut self, course: &Course<'_>, has_others: bool) -> bool {
        if self.edition < Edition::V6 {
            return has_others;
        }
        if has_others {
            let fronts = self.fronts(course, |keyed| keyed.paged > 0);
            if fronts.iter().flat_map(|front| self.needed_of(front)).all(|(key, _)| self.tasks.find(key).is_some()) {
                let ahead: Vec<_> = fronts.iter().flat_map(|front| self.missing_ahead(front)).collect();
                self.paging.ahead.extend(ahead);
                return true;
            }
        }
        // What waits is repeated after the fetch. Meanwhile a sweep must also spare the lines that are complete.
        if !self.paging.is_fetching {
            let fronts = self.fronts(course, |_| true);
            self.paging.needed = fronts.iter().flat_map(|front| self.needed_of(front)).collect();
        }
        false
    }

    /// Returns whether a held task must stay in memory, or should so that the next departure waits for no fetch.
    pub(super) fn is_at_front(&self, task: &Task) -> bool {
        let keyed = self.tasks.queue(task.queue).keyed.as_ref().expect("the queue has a held task");
        if let Some(name) = task.text(Field::OrderingKey) {
            return self.held_in(&keyed.turns[name].waiting).take(2).any(|key| key == task.key);
        }
        let name = task.text(Field::FairnessKey).expect("a held task has a key");
        let line = keyed.lanes[name].held.line(task.priority).expect("the task is in its line");
        line.iter().nth(2 * self.weight_of_key(task.queue, name)).is_none_or(|last| task.key <= last)
    }

    /// Returns the tasks of a line, without the delayed ones that wait to regain their turn.
    fn held_in(&self, line: &KeySet) -> impl Iterator<Item = u64> {
        let is_held = |slot| matches!(self.tasks.get(slot).stage, Stage::Held);
        line.iter().filter(move |key| self.tasks.find(*key).is_none_or(is_held))
    }

    /// Returns the tasks of a front, each with its queue.
    fn needed_of(&self, front: &Front<'_>) -> impl Iterator<Item = (u64, u32)> {
        self.held_in(front.line).take(front.length).map(|key| (key, front.queue))
    }

    /// Returns the tasks to fetch for further entries like the current one, once half of them are used up.
    fn missing_ahead(&self, front: &Front<'_>) -> impl Iterator<Item = (u64, u32)> {
        let &Front { queue, line, length, departures } = front;
        let share = self.share_of(queue, 1) * line.len() / line.len().max(self.tasks.paged.tasks as usize);
        let ahead = (departures * ENTRIES_AHEAD).max(self.usual_head(queue)).min(share).max(departures);
        let is_missing = |key: &u64| self.tasks.find(*key).is_none();
        let middle = line.iter().nth((length + ahead / 2).min(line.len().saturating_sub(1)));
        let count = middle.filter(is_missing).map_or(0, |_| length + ahead);
        line.iter().take(count).filter(is_missing).map(move |key| (key, queue))
    }

    /// Returns the fronts that an entry can touch, in the queues that `is_selected`.
    fn fronts<'a>(&'a self, course: &'a Course<'_>, is_selected: impl Fn(&KeyedTasks) -> bool) -> Vec<Front<'a>> {
        let keyed = |queue: u32| self.tasks.queue(queue).keyed.as_deref().filter(|keyed| is_selected(keyed));
        let task = |key: u64| Some(self.tasks.get(self.tasks.find(key)?)).filter(|task| keyed(task.queue).is_some());
        let mut queues: BTreeMap<u32, QueueReach<'a>> = BTreeMap::new();
        for task in course.leaving.iter().copied().filter_map(task) {
            queues.entry(task.queue).or_default().add_leaving(task);
        }
        for (tenant, command, policy) in &course.reach.policies {
            let Some(queue) = self.queue_id(tenant, command).filter(|queue| keyed(*queue).is_some()) else { continue };
            for (name, weight) in policy.iter().flat_map(|policy| &policy.fairness_weights) {
                let lane = queues.entry(queue).or_default().lanes.entry(name).or_default();
                lane.weight = lane.weight.max(usize::from(*weight));
            }
        }
        let claimed: Vec<_> = course.claimed.iter().filter_map(|queue| Some((*queue, keyed(*queue)?))).collect();
        // Any change of its lane anticipates an opening that the due phase has not reached.
        let due = self.tasks.openings.0.iter().take_while(|(time, _)| *time <= course.now.lease && !claimed.is_empty());
        for task in due.filter_map(|(_, opening)| if let Opening::Key(key) = opening { task(*key) } else { None }) {
            let name = task.text(Field::FairnessKey).expect("it waits for the rate of its key");
            queues.entry(task.queue).or_default().lanes.entry(name).or_default();
        }
        for (queue, keyed) in claimed.into_iter().filter(|(_, keyed)| !keyed.lanes.is_empty()) {
            self.add_claims(course, queue, keyed, queues.entry(queue).or_default());
        }

        let mut fronts = Vec::new();
        for (queue, QueueReach { turns, lanes, .. }) in queues {
            let keyed = keyed(queue).expect("it was selected");
            for (name, departures) in turns {
                let front = |line| Front { queue, line, length: departures + 1, departures };
                fronts.extend(keyed.turns.get(name).map(|turn| front(&turn.waiting)));
            }
            for (name, reach) in lanes {
                let weight = reach.weight.max(self.weight_of_key(queue, name));
                for (priority, line) in keyed.lanes.get(name).into_iter().flat_map(|lane| lane.held.lines()) {
                    let departures = reach.departures[usize::from(priority)];
                    fronts.push(Front { queue, line, length: weight + 1 + departures, departures });
                }
            }
        }
        fronts
    }

    /// Adds the tasks that the claims of an entry can take from each line of a queue's lanes.
    fn add_claims<'a>(&'a self, course: &Course<'_>, queue: u32, keyed: &'a KeyedTasks, reach: &mut QueueReach<'a>) {
        let entry = self.tasks.queue(queue);
        // Each of these events removes one task from the lists, and closes at most one lane.
        let events = course.claims(entry) + reach.departures;
        // A suspect that is delayed counts for no limit of its lane.
        let delays = self.delays_max(&entry.tenant) as u64;
        let names_queue =
            |(tenant, command, _): &(&str, &str, _)| (*tenant, *command) == (&entry.tenant, &entry.command);
        let has_new_rules = course.reach.claims_follow_policy && course.reach.policies.iter().any(names_queue);
        for priority in (0..PRIORITIES).rev().filter(|priority| entry.waiting(Order::Ready(*priority as u8)) > 0) {
            let most = course.claims_of(entry, Order::Ready(priority as u8));
            if has_new_rules {
                // Leaders form no such entry, see `StateMachine::ends_entry`.
                keyed.lanes.keys().for_each(|name| reach.lanes.entry(name).or_default().departures[priority] += most);
                continue;
            }
            let (listed, others) = self.listed_lanes(entry.lists[priority].head, events);
            for (name, count) in &listed {
                let lane = reach.lanes.entry(name).or_default();
                // The next tasks of the lanes join the end of the list, which the claims do not reach.
                lane.departures[priority] += if listed.len() + others == events { most.min(*count) } else { 0 };
            }
            if listed.len() + others == events {
                return;
            }

            let starts = |name: &str| self.starts_of_key_at(queue, name, course.now.lease);
            let room = |lane: &Lane| self.limit_of_keys(queue).saturating_sub(lane.leased);
            let supply = |(name, count): (&&str, &usize)| {
                let lane = &keyed.lanes[*name];
                let tasks = count + lane.held.line(priority as u8).map_or(0, KeySet::len);
                (self.weight_of_key(queue, name).min(*count), room(lane).min(starts(name)).min(tasks as u64) as usize)
            };
            let rounds = rounds_for(&listed.iter().map(supply).collect::<Vec<_>>(), events - others);
            for (name, reach) in &mut reach.lanes {
                let Some(lane) = keyed.lanes.get(*name) else { continue };
                let per_round = self.weight_of_key(queue, name).max(listed.get(name).copied().unwrap_or(0));
                let leases = room(lane).saturating_add(reach.ends as u64).min(starts(name));
                let allowed = leases.saturating_add(delays);
                reach.departures[priority] += allowed.min(most.min(rounds * per_round) as u64) as usize;
            }
        }
    }

    /// Walks a ready list from `next` until it has passed `most` lanes and tasks without a lane. Returns the number of
    /// passed tasks of each lane, and that of the others.
    fn listed_lanes(&self, mut next: Slot, most: usize) -> (BTreeMap<&str, usize>, usize) {
        let (mut lanes, mut others) = (BTreeMap::new(), 0);
        while next != Slot::NONE && lanes.len() + others < most {
            let task = self.tasks.get(next);
            match task.text(Field::FairnessKey) {
                Some(name) => *lanes.entry(name).or_default() += 1,
                None => others += 1,
            }
            let Stage::Ready { after, .. } = task.stage else { panic!("a ready list links ready tasks") };
            next = after;
        }
        (lanes, others)
    }
}

/// Returns a number of rounds in which `tasks` are served, at most twice the least one. Each of the `lanes` gives up
/// some tasks in a round, up to a total.
fn rounds_for(lanes: &[(usize, usize)], tasks: usize) -> usize {
    let served = |rounds: usize| lanes.iter().map(|(some, total)| (rounds * some).min(*total)).sum::<usize>();
    let mut rounds = 1;
    while served(rounds) < tasks && rounds < tasks {
        rounds *= 2;
    }
    rounds
}
