//! The entry and the queries of a shard that wait for rows of its checkpoint, and the fetch that they wait for.
//!
//! A turn first repeats what waits, so that the state machine learns what is still missing, and ends with
//! [`Paging::page`]. Nothing is repeated during a fetch. The turns of ticks notice the deadlines in this module.
//!
//! The state machine decides which rows an entry needs. For tasks, start at `queue/src/task/paging/mod.rs`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::log::Entry;
use base::machine::StateMachine;
use base::rows::Unreadable;
use base::{Index, Millis, Mono, ShardId};

use crate::batch::{operations, read_entry};
use crate::fetch::{FetchJob, FetchResult};

/// Maximum number of queries that wait for rows. Further ones are refused.
const QUERIES_MAX: usize = 8_192;

/// Number of waiting queries that are repeated for one fetch, so that it has room for the rows of the entry.
const QUERIES_PER_FETCH: usize = 256;

/// Longest time that a query waits for rows.
const QUERY_WAIT_MAX: Millis = Millis(5_000);

/// Time between a failed fetch and the next one.
const RETRY_PAUSE: Millis = Millis(100);

/// Number of consecutive failures after which a waiting entry blocks its shard. One failure may concern other rows.
const FAILURES_MAX: u32 = 10;

/// What waits for the fetches of a shard. `Q` is a query with its client.
pub(crate) struct Paging<Q> {
    /// The number of the shard's earlier state machines.
    generation: u64,
    is_fetching: bool,
    /// A fetch has ended since the last turn.
    has_fetched: bool,
    next_fetch: Mono,
    /// The next committed entry lacks rows.
    holds_entry: bool,
    /// Consecutive failed fetches for which that entry has waited.
    failures: u32,
    /// In the order of their deadlines.
    queries: VecDeque<(Mono, Q)>,
    steps: Arc<AtomicU64>,
}

impl<Q> Paging<Q> {
    pub(crate) fn new() -> Paging<Q> {
        Paging {
            generation: 0,
            is_fetching: false,
            has_fetched: false,
            next_fetch: Mono(0),
            holds_entry: false,
            failures: 0,
            queries: VecDeque::new(),
            steps: Arc::default(),
        }
    }

    /// Begins a turn. Returns whether to repeat the queries. If so, the entry is repeated too.
    pub(crate) fn begin_turn(&mut self, now: Mono) -> bool {
        let repeats = std::mem::take(&mut self.has_fetched) || self.may_page(now);
        self.holds_entry &= !repeats;
        repeats
    }

    /// Returns whether the next committed entry can be applied. `index` is its index as the machine sees it.
    pub(crate) fn prepare_entry<S: StateMachine>(&mut self, machine: &mut S, index: Index, entry: &Entry) -> bool {
        // The machine sees no entry of another kind, and none with the stamps of another term.
        let read = read_entry(index, &entry.data).ok().filter(|(header, _)| header.term == entry.term);
        self.holds_entry = self.holds_entry
            || read
                .is_some_and(|(header, rest)| !machine.prepare_entry(&header, operations(rest).map_while(Result::ok)));
        if !self.holds_entry {
            self.failures = 0;
        }
        !self.holds_entry
    }

    /// Lets a query wait. Returns it if too many do.
    pub(crate) fn hold_query(&mut self, now: Mono, query: Q) -> Option<Q> {
        if self.queries.len() >= QUERIES_MAX {
            return Some(query);
        }
        self.queries.push_back((now + QUERY_WAIT_MAX, query));
        None
    }

    /// Removes and returns the next query that `prepare` accepts. `passed` counts the others, from 0 in each turn.
    pub(crate) fn next_ready(&mut self, passed: &mut usize, mut prepare: impl FnMut(&Q) -> bool) -> Option<Q> {
        *passed += self.queries.iter().take(QUERIES_PER_FETCH).skip(*passed).position(|(_, query)| prepare(query))?;
        self.queries.remove(*passed).map(|(_, query)| query)
    }

    /// Removes and returns a query whose deadline has passed.
    pub(crate) fn next_late(&mut self, now: Mono) -> Option<Q> {
        self.queries.front().filter(|(deadline, _)| *deadline <= now)?;
        self.queries.pop_front().map(|(_, query)| query)
    }

    /// Lets the machine evict, and returns its next fetch.
    pub(crate) fn page<S: StateMachine>(&mut self, now: Mono, shard: ShardId, machine: &mut S) -> Option<FetchJob<S>> {
        if !self.may_page(now) {
            return None;
        }
        let fetch = machine.page()?;
        self.is_fetching = true;
        Some(FetchJob { shard, generation: self.generation, fetch, steps: self.steps.clone() })
    }

    /// Gives fetched rows to the machine. Returns `None` if an earlier machine has asked for them.
    pub(crate) fn on_fetched<S>(
        &mut self,
        now: Mono,
        machine: &mut S,
        result: FetchResult<S>,
    ) -> Option<Result<(), Unreadable>> {
        if result.generation != self.generation {
            return None;
        }
        (self.is_fetching, self.has_fetched) = (false, true);
        let loaded = (result.fetched)(machine);
        if loaded.is_ok() {
            self.failures = 0;
        } else {
            self.failures = self.failures.saturating_add(u32::from(self.holds_entry));
            self.next_fetch = now + RETRY_PAUSE;
        }
        Some(loaded)
    }

    /// Forgets the fetch and the entry of a machine that is being replaced. The next machine answers the queries.
    pub(crate) fn on_unloaded(&mut self) {
        let queries = std::mem::take(&mut self.queries);
        *self = Paging { generation: self.generation + 1, queries, steps: self.steps.clone(), ..Paging::new() };
    }

    fn may_page(&self, now: Mono) -> bool {
        !self.is_fetching && now >= self.next_fetch
    }

    /// Returns whether another turn has immediate work.
    pub(crate) fn has_work<S: StateMachine>(&self, now: Mono, machine: &S) -> bool {
        self.has_fetched || (self.may_page(now) && machine.wants_to_page())
    }

    /// Returns whether nothing waits that a stopping node could still finish.
    pub(crate) fn is_idle(&self) -> bool {
        self.queries.is_empty() && (!self.holds_entry || self.is_blocked())
    }

    pub(crate) fn holds_entry(&self) -> bool {
        self.holds_entry
    }

    /// Returns whether the next entry needs rows that cannot be read.
    pub(crate) fn is_blocked(&self) -> bool {
        self.failures >= FAILURES_MAX
    }

    pub(crate) fn is_fetching(&self) -> bool {
        self.is_fetching
    }

    /// Returns a number that grows while fetches make progress.
    pub(crate) fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests;
