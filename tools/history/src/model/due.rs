//! Which leases and delays an entry ends. Source: docs/internals/entries.md.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Model;

/// How long a task has been due, and its key. The most overdue task sorts first.
type Overdue = (Reverse<u64>, u64);

fn overdue(index: &BTreeSet<(u64, u64)>, now: u64) -> impl Iterator<Item = Overdue> {
    index.range(..=(now, u64::MAX)).map(move |(time, key)| (Reverse(now - time), *key))
}

impl Model<'_> {
    /// Returns the first due tasks under the rules before 0.6: leases and delays by their times, then start times.
    pub(super) fn first_due(&self, count: u32) -> Vec<u64> {
        let first = |index, now| overdue(index, now).take(count as usize);
        let delays = first(&self.due_by_delay, self.lease + self.outages);
        let both: BTreeSet<_> = first(&self.due_by_lease, self.lease).chain(delays).collect();
        let all = both.into_iter().chain(first(&self.due_by_schedule, self.schedule));
        all.take(count as usize).map(|(_, key)| key).collect()
    }

    /// Whether a new task has an ordering key, and its queue has delayed tasks that are due.
    pub(super) fn must_follow_due(&self, task: u64) -> bool {
        let queue_of = |key: u64| (self.tasks[&key].tenant, self.tasks[&key].command);
        let mut due =
            overdue(&self.due_by_delay, self.lease + self.outages).chain(overdue(&self.due_by_schedule, self.schedule));
        self.has_adopted
            && self.tasks[&task].options.ordering_key.is_some()
            && due.any(|(_, key)| queue_of(key) == queue_of(task))
    }

    /// Returns the due tasks of an entry in which the queues take turns.
    pub(super) fn turns_of_due(&self) -> Vec<u64> {
        let limit = self.due_per_entry as usize;
        let (mut by_queue, mut served) = (BTreeMap::<_, BTreeSet<Overdue>>::new(), BTreeSet::new());
        let clocks = [(&self.due_by_delay, self.lease + self.outages, 0), (&self.due_by_schedule, self.schedule, 1)];
        for (index, now, rounding) in clocks {
            let mut queues = Vec::new();
            for (Reverse(late), key) in overdue(index, now) {
                let queue = (self.tasks[&key].tenant, self.tasks[&key].command);
                by_queue.entry(queue).or_default().insert((Reverse(late + rounding), key));
                if !queues.contains(&queue) {
                    queues.push(queue);
                }
            }
            served.extend(queues.iter().take(limit.div_ceil(2)).chain(queues.iter().rev().take(limit / 2)).copied());
        }
        by_queue.retain(|queue, _| served.contains(queue));
        let mut chosen = BTreeSet::new();
        while chosen.len() < limit && by_queue.values().any(|due| !due.is_empty()) {
            chosen.extend(by_queue.values_mut().filter_map(BTreeSet::pop_first));
        }
        chosen.extend(overdue(&self.due_by_lease, self.lease).take(limit));
        chosen.into_iter().map(|(_, key)| key).collect()
    }
}
