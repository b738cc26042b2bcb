//! Measures the memory of the process for the node, which raises alarms and refuses new tasks near the budget.
//!
//! A measurement includes what a sum of estimates would miss: buffers of connections, caches of SQLite, and the waste
//! of the allocator.

use std::time::Duration;

use service::shards::Node;

use crate::runner::Duty;

/// The fastest growth that a flood of large tasks causes, in bytes per millisecond.
const GROWTH_MAX: u64 = 2 << 20;

/// The use may grow by 1/`STEP_PART` of the budget between two measurements.
const STEP_PART: u64 = 16;

/// Bounds of the time between two measurements, in milliseconds.
const INTERVAL_MS: (u64, u64) = (10, 500);

/// Tells the node how much of its budget is in use.
pub(super) struct MemoryWatch {
    node: Node,
    budget: u64,
}

impl MemoryWatch {
    pub(super) fn new(node: &Node, budget: u64) -> MemoryWatch {
        MemoryWatch { node: node.clone(), budget }
    }
}

impl Duty for MemoryWatch {
    async fn run(&mut self) {
        let mut has_warned = false;
        loop {
            let used = observe::process::memory().map(|memory| memory.used);
            match used {
                Some(used) => self.node.set_memory(used, self.budget),
                None if has_warned => {}
                None => {
                    let text = "cannot read /proc/self/status; memory.budget has no effect meanwhile";
                    tracing::warn!(event = "memory.unmeasured", "{text}");
                    has_warned = true;
                }
            }
            tokio::time::sleep(interval(used.unwrap_or(0), self.budget)).await;
        }
    }
}

/// Returns the time until the next measurement: long while no flood can reach half of the budget in it.
fn interval(used: u64, budget: u64) -> Duration {
    let growth = (budget / 2).saturating_sub(used).max(budget / STEP_PART);
    Duration::from_millis((growth / GROWTH_MAX).clamp(INTERVAL_MS.0, INTERVAL_MS.1))
}
