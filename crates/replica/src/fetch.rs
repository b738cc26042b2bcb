//! The job that reads rows which a state machine has left in its checkpoint, and the watch on its progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::ShardId;
use base::machine::{Fetch, Fetched};
use base::rows::{IndexRange, Row, RowLookup, RowVisitor, TableId, Unreadable};

/// A read of a shard's checkpoint. Entries can wait for it, so it must not wait for other jobs.
pub struct FetchJob<S> {
    /// The shard.
    pub shard: ShardId,
    /// The number of the shard's state machines before the one that asks.
    pub(crate) generation: u64,
    pub(crate) fetch: Fetch<S>,
    /// Counts the shard's fetches and their rows.
    pub(crate) steps: Arc<AtomicU64>,
}

/// What a [`FetchJob`] has read, for [`crate::NodeControl::Fetched`].
pub struct FetchResult<S> {
    /// The shard.
    pub shard: ShardId,
    pub(crate) generation: u64,
    pub(crate) fetched: Fetched<S>,
}

impl<S> FetchJob<S> {
    /// Reads from one version of the checkpoint: the latest one at the job's creation, or a later one.
    pub fn run(self, rows: &mut dyn RowLookup) -> FetchResult<S> {
        let FetchJob { shard, generation, fetch, steps } = self;
        steps.fetch_add(1, Ordering::Relaxed);
        let fetched = fetch(&mut CountedRows { rows, steps: &steps });
        FetchResult { shard, generation, fetched }
    }
}

struct CountedRows<'a> {
    rows: &'a mut dyn RowLookup,
    steps: &'a AtomicU64,
}

impl RowLookup for CountedRows<'_> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        self.steps.fetch_add(1, Ordering::Relaxed);
        self.rows.get(table, slice, key)
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        let steps = self.steps;
        self.rows.walk(range, &mut |order, key, row| {
            steps.fetch_add(1, Ordering::Relaxed);
            visit(order, key, row)
        })
    }
}

/// Notices fetches that hang. Their age would not show that: a fetch can need thousands of reads from a slow disk, and
/// waits for those of other shards.
#[derive(Default)]
pub(crate) struct FetchWatch {
    steps: Option<u64>,
    ticks: u64,
}

impl FetchWatch {
    /// Returns the number of ticks without progress. `steps`: those of one thread, if a fetch is in progress.
    pub(crate) fn tick(&mut self, steps: Option<u64>) -> u64 {
        self.ticks = if steps.is_some() && steps == self.steps { self.ticks + 1 } else { 0 };
        self.steps = steps;
        self.ticks
    }
}
