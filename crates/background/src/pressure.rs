//! Keeps the reserves of accepted tasks current, makes the shards conserve while there is pressure, and lets them
//! page when a backlog grows.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster::Freshness;
use observe::metrics::Metrics;
use queue::admission::ShardUsage;
use service::shards::Shards;
use service::{operations, queries};

use crate::runner::Duty;

/// Time between two readings of the usage: while it changes, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// Fewer live tasks cannot fill a node by their retries, so they keep their histories.
const CONSERVING_TASKS_MIN: u64 = 1_000;

pub(super) struct PressureWatch {
    shards: Shards,
    metrics: Arc<Metrics>,
    /// The last reading of each shard.
    usage: Vec<ShardUsage>,
}

impl PressureWatch {
    pub(super) fn new(shards: Shards, metrics: Arc<Metrics>) -> PressureWatch {
        PressureWatch { usage: shards.all().map(|_| ShardUsage::default()).collect(), shards, metrics }
    }

    /// Returns whether the usage has changed.
    async fn run_once(&mut self) -> bool {
        let (shards, before) = (&self.shards, self.usage.clone());
        let readings = shards.all().map(|shard| shards.read(shard, queries::usage(), Freshness::STALE));
        for (usage, reading) in self.usage.iter_mut().zip(futures_util::future::join_all(readings).await) {
            // A shard that is being replaced will need about as much as before.
            if let Ok((_, read)) = reading {
                *usage = read;
            }
        }
        shards.admission().set_usage(self.usage.clone());
        self.metrics.tasks_paged.store(self.usage.iter().map(|usage| usage.paged_tasks).sum(), Relaxed);
        let live_tasks: u64 = self.usage.iter().map(|usage| usage.live_tasks).sum();
        let conserves = live_tasks >= CONSERVING_TASKS_MIN && shards.admission().pressure().is_some();
        for shard in shards.led().filter(|shard| self.usage[usize::from(shard.0)].is_conserving != conserves) {
            // The next reading shows whether it has taken effect.
            drop(shards.submit(shard, &operations::conserve(conserves)).await);
        }
        for shard in shards.led().filter(|shard| self.usage[usize::from(shard.0)].wants_paging) {
            // This is refused while a member is older.
            drop(shards.submit(shard, &operations::allow_paging()).await);
        }
        self.usage != before
    }
}

impl Duty for PressureWatch {
    async fn run(&mut self) {
        loop {
            let has_changed = self.run_once().await;
            tokio::time::sleep(if has_changed { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }
}
