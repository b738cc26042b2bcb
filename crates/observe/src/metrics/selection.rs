//! Chooses the queues that have series of their own, if there are more than `metrics.maxCommands`.
//!
//! Each scrape chooses anew, so that queues without work cannot keep the series from one that has some. A queue that
//! loses its series loses its counters. If it returns, they begin at 0, which Prometheus treats as a restart.

use std::collections::{BTreeMap, BTreeSet};

use queue::outcome::QueueStats;

use super::{Metrics, Queue};

/// Time for which an empty queue counts as in use after its last change, in milliseconds. Workers that keep up leave a
/// busy queue empty at most scrapes.
const IN_USE_MS: u64 = 5 * 60_000;

/// How much a queue needs its series. The first field in which two queues differ decides.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    has_live_tasks: bool,
    has_dead_letters: bool,
    is_in_use: bool,
    /// Among equals, the series stay where they are.
    has_series: bool,
    updated_at: u64,
}

impl Metrics {
    /// Returns the queues that have series of their own, and gives them the places for counters.
    pub(super) fn select(&self, queues: &[QueueStats], now: u64) -> BTreeSet<Queue> {
        let mut needs: BTreeMap<Queue, Need> = BTreeMap::new();
        for QueueStats { tenant, command, depth, updated_at, .. } in queues {
            let need = Need {
                has_live_tasks: depth.ready_total() + depth.delayed + depth.leased > 0,
                has_dead_letters: depth.dead > 0,
                is_in_use: now.saturating_sub(updated_at.0) < IN_USE_MS,
                has_series: false,
                updated_at: updated_at.0,
            };
            // The queues of several tenants can share their labels.
            let shared = needs.entry(self.labels(tenant, command)).or_default();
            *shared = need.max(*shared);
        }
        // The node's loop needs the lock, so it is not held while many queues are compared.
        let others = self.others();
        let counted: Vec<Queue> = self.commands.lock().keys().filter(|queue| **queue != others).cloned().collect();
        for queue in counted {
            needs.entry(queue).or_default().has_series = true;
        }
        if needs.len() <= self.commands_max {
            return needs.into_keys().collect();
        }
        let mut ranked: Vec<(Need, Queue)> = needs.into_iter().map(|(queue, need)| (need, queue)).collect();
        ranked.select_nth_unstable_by(self.commands_max, |one, other| other.cmp(one));
        let selected: BTreeSet<Queue> = ranked.into_iter().take(self.commands_max).map(|(_, queue)| queue).collect();
        let mut counters = self.commands.lock();
        counters.retain(|queue, _| *queue == others || selected.contains(queue));
        for queue in &selected {
            counters.entry(queue.clone()).or_default();
        }
        selected
    }
}
