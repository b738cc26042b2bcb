//! Measures the memory of the process for the node, which raises alarms and refuses new tasks near the budget.
//!
//! A measurement includes what a sum of estimates would miss: buffers of connections, caches of SQLite, and the waste
//! of the allocator. Clients can fill memory without creating tasks, for example with responses that they do not read.
//! The last resort against that is to close their connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use config::settings::Limits;
use service::shards::Node;
use tokio::sync::Notify;

use crate::runner::Duty;

/// The fastest growth that a flood of large tasks causes, in bytes per millisecond.
const GROWTH_MAX: u64 = 2 << 20;

/// The use may grow by 1/`STEP_PART` of the budget between two measurements.
const STEP_PART: u64 = 16;

/// Bounds of the time between two measurements, in milliseconds.
const INTERVAL_MS: (u64, u64) = (10, 500);

/// Time between two readings of the limits of the process. A container can be resized while it runs.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Share of the budget above which the server closes connections, in percent.
const SHED_PERCENT: u64 = 85;

/// The memory that connections may hold in any case, in bytes, so that workers can drain a node that is full of tasks.
const CONNECTION_BYTES_MIN: u64 = 4 << 20;

/// Closes connections, and returns their number. The smallest may hold this many bytes, and so may the oldest working
/// ones.
pub(super) type Shed = Box<dyn Fn(usize) -> usize + Send + Sync>;

/// Tells the node how much of its budget is in use.
pub(super) struct MemoryWatch {
    node: Node,
    budget: u64,
    /// When the limits of the process were last read. `None`: the operator has set the budget.
    limit_read: Option<Instant>,
    shed: Shed,
    /// Number of connections that were closed for lack of memory.
    closed: usize,
    /// Is notified of each step of growth, and the least use since the last one, in bytes.
    growth: Arc<Notify>,
    least: u64,
}

impl MemoryWatch {
    /// Returns `None` if there is no budget.
    pub(super) fn new(node: &Node, limits: &Limits, shed: Shed, growth: Arc<Notify>) -> Option<MemoryWatch> {
        let limit_read = limits.memory_budget_is_default.then(Instant::now);
        let budget = limits.memory_budget?;
        Some(MemoryWatch { node: node.clone(), budget, limit_read, shed, closed: 0, growth, least: 0 })
    }

    fn maybe_follow_limit(&mut self) {
        let Some(read) = self.limit_read.as_mut().filter(|read| read.elapsed() >= LIMIT_INTERVAL) else { return };
        *read = Instant::now();
        if let Some(budget) = config::default_budget().filter(|budget| *budget != self.budget) {
            tracing::info!(
                event = "memory.budget_changed",
                "the memory limit has changed, so memory.budget is {} MiB instead of {} MiB; caches keep their sizes \
                 until a restart",
                budget >> 20,
                self.budget >> 20
            );
            self.budget = budget;
        }
    }

    fn on_measured(&mut self, used: u64) {
        self.least = self.least.min(used);
        if used - self.least >= self.budget / STEP_PART {
            self.least = used;
            self.growth.notify_one();
        }
        self.node.set_memory(used, self.budget);
        let Some(bytes_max) = connection_bytes_max(used, self.budget) else { return };
        let before = self.closed;
        self.closed += (self.shed)(usize::try_from(bytes_max).unwrap_or(usize::MAX));
        // Logs whenever the number has doubled.
        if self.closed.checked_ilog2() > before.checked_ilog2() {
            tracing::warn!(
                event = "http.connections_shed",
                closed = self.closed,
                "{} of {} MiB of memory are in use (memory.budget); closing the connections that hold the most",
                used >> 20,
                self.budget >> 20
            );
        }
    }
}

impl Duty for MemoryWatch {
    async fn run(&mut self) {
        let mut has_warned = false;
        loop {
            self.maybe_follow_limit();
            let used = system::memory().map(|memory| memory.used);
            match used {
                Some(used) => self.on_measured(used),
                None if has_warned => {}
                None => {
                    let text = "cannot measure the memory of the process (on Linux, /proc/self/status); memory.budget \
                                has no effect meanwhile";
                    tracing::warn!(event = "memory.unmeasured", "{text}");
                    has_warned = true;
                }
            }
            tokio::time::sleep(interval(used.unwrap_or(0), self.budget)).await;
        }
    }
}

/// Returns the memory that each group of [`Shed`] may hold: a third of what is left. `None`: there is no limit.
fn connection_bytes_max(used: u64, budget: u64) -> Option<u64> {
    (used > budget / 100 * SHED_PERCENT).then(|| (budget.saturating_sub(used) / 3).max(CONNECTION_BYTES_MIN))
}

/// Returns the time until the next measurement: long while no flood can reach half of the budget in it.
fn interval(used: u64, budget: u64) -> Duration {
    let growth = (budget / 2).saturating_sub(used).max(budget / STEP_PART);
    Duration::from_millis((growth / GROWTH_MAX).clamp(INTERVAL_MS.0, INTERVAL_MS.1))
}
