//! Which of a node's threads writes and reads the checkpoint of a shard.

use std::collections::BTreeMap;

use base::ShardId;

/// The number of threads of each kind over which a node divides its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardThreads(usize);

impl ShardThreads {
    /// Returns `wanted` threads, but at least one and at most one for each shard.
    pub fn new(wanted: usize, shards: u16) -> ShardThreads {
        ShardThreads(wanted.min(usize::from(shards)).max(1))
    }

    /// Returns the number of threads.
    pub fn count(self) -> usize {
        self.0
    }

    /// Returns the number of a shard's thread, from 0.
    pub fn of(self, shard: ShardId) -> usize {
        usize::from(shard.0) % self.0
    }

    /// Returns the values of each thread.
    pub fn split<T>(self, values: BTreeMap<ShardId, T>) -> Vec<BTreeMap<ShardId, T>> {
        let mut parts: Vec<_> = (0..self.0).map(|_| BTreeMap::new()).collect();
        for (shard, value) in values {
            parts[self.of(shard)].insert(shard, value);
        }
        parts
    }
}
