//! The tasks of a queue that have an ordering key or a fairness key. `task::keys` defines turns and lanes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::LeaseTime;
use base::codec::Write;

use crate::state::counts::Counts;
use crate::state::credit::Credit;
use crate::state::key_set::KeySet;
use crate::state::limiter::Opening;
use crate::state::task::Task;
use crate::types::task::PRIORITIES;

/// The tasks of a queue that have keys.
#[derive(Default)]
pub(crate) struct KeyedTasks {
    pub(crate) turns: BTreeMap<Box<str>, Turn>,
    pub(crate) lanes: BTreeMap<Box<str>, Lane>,
    /// The number of held tasks by priority.
    pub(crate) held: [u32; PRIORITIES],
    /// The keys of the held tasks. The first one is the oldest.
    pub(crate) held_keys: KeySet,
    /// The number of those that this replica has only in its checkpoint.
    pub(crate) paged: u64,
    pub(crate) paged_delayed: PagedDelayed,
    /// The number of live tasks of each fairness key.
    pub(crate) live: Counts,
    /// The number of held tasks that can start without the end of a lease.
    pub(crate) next: usize,
    pub(crate) paces: Paces,
}

/// The delayed tasks with keys that are paged out. They need memory again when they become due.
#[derive(Default)]
pub(crate) struct PagedDelayed {
    pub(crate) by_key: Counts,
    pub(crate) tasks: u64,
    /// The number of those that would then stay at the front of their line.
    pub(crate) staying: u64,
}

impl KeyedTasks {
    /// Returns the oldest held task, and then the oldest listed task of each fairness key.
    pub(crate) fn first_of_each(&self) -> impl Iterator<Item = u64> {
        let listed = self.lanes.values().filter_map(|lane| lane.listed.first().map(|(_, key)| *key));
        self.held_keys.first().into_iter().chain(listed)
    }

    /// Returns the held tasks.
    pub(crate) fn held_tasks(&self) -> impl Iterator<Item = u64> {
        let waiting = self.turns.values().flat_map(|turn| turn.waiting.iter());
        let lines = self.lanes.values().flat_map(|lane| lane.held.lines());
        waiting.filter(|key| self.held_keys.contains(*key)).chain(lines.flat_map(|(_, line)| line.iter()))
    }

    /// Returns the number of delayed and ready tasks of a fairness key.
    pub(crate) fn pending(&self, name: &str) -> u64 {
        self.live.get(&[name]) - self.lanes.get(name).map_or(0, |lane| lane.leased)
    }
}

/// The turn of an ordering key.
#[derive(Default)]
pub(crate) struct Turn {
    /// The task that has the turn.
    pub(crate) of: u64,
    /// The held tasks, and retries that have lost the turn to a redrive or were imported. Those are newer than `of`.
    pub(crate) waiting: KeySet,
}

/// The ready and leased tasks with the same fairness key.
#[derive(Default)]
pub(crate) struct Lane {
    pub(crate) held: HeldInLane,
    /// The tasks in the ready lists.
    pub(crate) listed: BTreeSet<Rank>,
    pub(crate) leased: u64,
    /// The lane's part of [`KeyedTasks::next`].
    pub(crate) next: usize,
}

/// The order within a lane: by priority, 0 for the highest, then by age.
pub(crate) type Rank = (u8, u64);

pub(crate) fn rank(task: &Task) -> Rank {
    (reversed(task.priority), task.key)
}

/// Converts between a priority and its part of a rank.
fn reversed(priority: u8) -> u8 {
    PRIORITIES as u8 - 1 - priority
}

/// The held tasks of a lane in the order of their ranks: a line for each priority that has some.
#[derive(Default)]
pub(crate) struct HeldInLane(Vec<(u8, KeySet)>);

impl HeldInLane {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|(_, line)| line.len()).sum()
    }

    pub(crate) fn first(&self) -> Option<Rank> {
        self.firsts().next()
    }

    fn firsts(&self) -> impl Iterator<Item = Rank> {
        self.0.iter().filter_map(|(rank, line)| Some((*rank, line.first()?)))
    }

    /// Returns the lines with their priorities.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (u8, &KeySet)> {
        self.0.iter().map(|(rank, line)| (reversed(*rank), line))
    }

    pub(crate) fn line(&self, priority: u8) -> Option<&KeySet> {
        self.lines().find_map(|(own, line)| (own == priority).then_some(line))
    }

    pub(crate) fn insert(&mut self, (rank, key): Rank) {
        let place = self.place(rank).unwrap_or_else(|place| {
            self.0.reserve_exact(1);
            self.0.insert(place, (rank, KeySet::default()));
            place
        });
        self.0[place].1.insert(key);
    }

    pub(crate) fn remove(&mut self, (rank, key): Rank) {
        let Ok(place) = self.place(rank) else { return };
        self.0[place].1.remove(key);
        if self.0[place].1.first().is_none() {
            self.0.remove(place);
        }
    }

    fn place(&self, rank: u8) -> Result<usize, usize> {
        self.0.binary_search_by_key(&rank, |(own, _)| *own)
    }
}

impl Lane {
    /// Returns the next task to list, if its priority has fewer than `weight` listed ones.
    pub(crate) fn next_to_list(&self, weight: usize) -> Option<Rank> {
        // Searching a range is slow, and most lanes have tasks of one priority.
        let is_alone =
            |rank| [self.listed.first(), self.listed.last()].iter().flatten().all(|(other, _)| *other == rank);
        let listed = |rank| self.listed.range((rank, 0)..=(rank, u64::MAX)).take(weight).count();
        let is_full = |rank| self.listed.len() >= weight && (is_alone(rank) || listed(rank) == weight);
        self.held.firsts().find(|(rank, _)| !is_full(*rank))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.first().is_none() && self.listed.is_empty() && self.leased == 0
    }
}

/// The fairness keys of a queue that have started tasks recently.
pub(crate) type Paces = BTreeMap<Arc<str>, Pace>;

/// The keys of all queues by the time at which their credit is full.
pub(crate) type FullCredits = BTreeSet<(LeaseTime, u32, Arc<str>)>;

pub(crate) struct Pace {
    pub(crate) credit: Credit,
    /// When the rate allows the next start. Set only while a task waits for that.
    pub(crate) opening: Option<(LeaseTime, Opening)>,
}

/// Returns the credits as they are stored in the row of a queue.
pub(crate) fn encode(paces: &Paces) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, Pace { credit, .. }) in paces {
        bytes.put_bytes(name.as_bytes());
        bytes.put_varint(credit.units);
        bytes.put_varint(credit.at.0);
    }
    bytes
}
