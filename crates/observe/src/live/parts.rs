//! The last statistics of each part of a spread queue. Shards report their changes separately, and dashboards show
//! the sum.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ShardId;
use queue::outcome::QueueStats;

/// Statistics, with the listing of a shard that has contained the queue.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) shard: ShardId,
    pub(super) listing: u64,
    pub(super) stats: QueueStats,
}

/// A tenant and one of its queues.
type Name = (Arc<str>, Arc<str>);

/// The parts of all spread queues.
#[derive(Default)]
pub(super) struct Parts(BTreeMap<Name, BTreeMap<ShardId, Part>>);

impl Parts {
    /// Returns whether the statistics are a part. The replica of the home can be the last one to know it.
    pub(super) fn wants(&self, stats: &QueueStats) -> bool {
        stats.is_spread || self.0.contains_key(&name_of(stats))
    }

    /// Stores a part. Returns the sum of its queue, and whether the part is new.
    pub(super) fn put(&mut self, part: Part) -> (Part, bool) {
        let parts = self.0.entry(name_of(&part.stats)).or_default();
        let is_new = parts.insert(part.shard, part).is_none();
        (sum(parts).expect("the queue has a part"), is_new)
    }

    /// Removes the parts that a complete listing of their shard lacks. Returns the sums of what their queues have left.
    pub(super) fn end_listing(&mut self, shard: ShardId, listing: u64) -> Vec<Part> {
        let mut sums = Vec::new();
        self.0.retain(|_, parts| {
            if parts.get(&shard).is_some_and(|part| part.listing != listing) {
                parts.remove(&shard);
                sums.extend(sum(parts));
            }
            !parts.is_empty()
        });
        sums
    }
}

fn name_of(stats: &QueueStats) -> Name {
    (stats.tenant.clone(), stats.command.clone())
}

/// The sum has the listing of its first part.
fn sum(parts: &BTreeMap<ShardId, Part>) -> Option<Part> {
    let mut parts = parts.values();
    let mut sum = parts.next()?.clone();
    parts.for_each(|part| sum.stats.add(&part.stats));
    Some(sum)
}
