//! Keeps producer sessions within their share of the memory, by forgetting those that were idle longest.
//!
//! A shard knows only the entry of each session's last task. Its leader notes when it has seen these entries, and so
//! finds the sessions that no client uses for a repeat any more. Time without a leader does not count.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base::{Index, Millis, Mono, ShardId};
use cluster::Freshness;
use observe::metrics::Metrics;
use queue::idempotency::{SESSION_BYTES, SESSIONS_MAX, SessionUsage};
use service::shards::Shards;
use service::{operations, queries};

use crate::runner::Duty;

/// A session stays at least this long after its last task: four times as long as the SDKs repeat a call by default.
const IDLE_MIN: Millis = Millis(120_000);

/// Sessions may take 1/`BUDGET_PART` of the memory budget.
const BUDGET_PART: u64 = 16;

/// Maximum number of sessions that a shard keeps with any budget. It lifts [`SESSIONS_MAX`] before a tenant reaches it.
const KEPT_MAX: u64 = SESSIONS_MAX as u64 / 2;

/// Up to this number of sessions to forget wait for the next round, so that each new session does not cause an entry.
const WAITING_MAX: u64 = 1_000;

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SessionWatch {
    shards: Shards,
    metrics: Arc<Metrics>,
    /// The number of sessions that a shard keeps even if they are idle.
    keep: u64,
    /// The last reading of each shard.
    usage: Vec<SessionUsage>,
    sightings: Vec<Sightings>,
    /// The number of operations that this node has proposed successfully.
    rounds: u64,
}

impl SessionWatch {
    pub(super) fn new(shards: Shards, memory_budget: Option<u64>, metrics: Arc<Metrics>) -> SessionWatch {
        let count = usize::from(shards.count());
        let keep = (memory_budget.unwrap_or(u64::MAX) / BUDGET_PART / count as u64 / SESSION_BYTES).min(KEPT_MAX);
        let (usage, sightings) = (vec![SessionUsage::default(); count], vec![Sightings::default(); count]);
        SessionWatch { shards, metrics, keep, usage, sightings, rounds: 0 }
    }

    /// Returns whether the shard may have many more sessions to forget.
    async fn visit(&mut self, shard: ShardId) -> bool {
        let number = usize::from(shard.0);
        let Ok((_, usage)) = self.shards.read(shard, queries::usage(), Freshness::STALE).await else { return false };
        self.usage[number] = usage.sessions;
        if !self.shards.led().any(|led| led == shard) {
            self.sightings[number] = Sightings::default();
            return false;
        }
        let SessionUsage { count, forgotten, oldest_use, newest_use } = usage.sessions;
        let idle_since = self.sightings[number].note(newest_use, self.shards.monotonic());
        // The first operation lifts the limit of sessions, even if none is idle.
        if count <= self.keep || (oldest_use > idle_since && forgotten.is_some()) {
            return false;
        }
        if self.shards.submit(shard, &operations::forget_sessions(idle_since, self.keep)).await.is_err() {
            return false;
        }
        self.rounds += 1;
        if self.rounds.is_power_of_two() {
            tracing::info!(
                event = "sessions.forgetting",
                shard = shard.0,
                forgotten = forgotten.unwrap_or(0),
                "the shard has {count} producer sessions and room for {}; it forgets those that were idle longest",
                self.keep
            );
        }
        count - self.keep > WAITING_MAX
    }
}

impl Duty for SessionWatch {
    async fn run(&mut self) {
        loop {
            let mut has_more = false;
            for shard in self.shards.all() {
                has_more |= self.visit(shard).await;
            }
            self.metrics.sessions.store(self.usage.iter().map(|usage| usage.count).sum(), Relaxed);
            self.metrics.sessions_forgotten.store(self.usage.iter().filter_map(|usage| usage.forgotten).sum(), Relaxed);
            if !has_more {
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }
}

/// Entries in which sessions have created tasks, ascending, each with a time at which it was already applied. Only the
/// first can be older than [`IDLE_MIN`].
#[derive(Clone, Default)]
struct Sightings(VecDeque<(Index, Mono)>);

impl Sightings {
    /// Records the newest entry. Returns the last one that is at least [`IDLE_MIN`] old, or 0.
    fn note(&mut self, newest: Index, now: Mono) -> Index {
        // A restore uses the later indexes again.
        self.0.retain(|(index, _)| *index <= newest);
        if self.0.back().is_none_or(|(last, _)| *last < newest) {
            self.0.push_back((newest, now));
        }
        let old = self.0.partition_point(|(_, seen)| now - *seen >= IDLE_MIN);
        let Some(outdated) = old.checked_sub(1) else { return Index(0) };
        self.0.drain(..outdated);
        self.0[0].0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_idle_two_minutes_after_it_was_first_seen() {
        let mut sightings = Sightings::default();
        let mut note = |newest: u64, second: u64| sightings.note(Index(newest), Mono(second * 1_000)).0;
        assert_eq!([note(5, 1_000), note(9, 1_060), note(9, 1_119)], [0, 0, 0]);
        assert_eq!([note(12, 1_120), note(12, 1_180), note(12, 1_240)], [5, 9, 12]);
        assert_eq!([note(7, 1_241), note(12, 1_242), note(12, 1_361)], [0, 0, 7], "after a restore");
    }
}
