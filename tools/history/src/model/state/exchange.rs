//! The operations that shards send to each other for batches.

use std::collections::BTreeMap;

use base::ShardId;
use queue::batches::{BatchId, BatchOp, Report, batch_id};
use queue::options::BatchPart;
use queue::{Op, Outcome, TaskId};

use crate::record::Encoded;

/// Operations between shards.
#[derive(Clone, Default)]
pub(crate) struct Exchange {
    /// All operations that were ever sent, by receiver and number, and all that were received, by sender and number.
    pub(crate) sent: BTreeMap<(ShardId, u64), Encoded>,
    pub(crate) received: BTreeMap<(ShardId, u64), Encoded>,
    /// The last confirmed number by receiver.
    pub(crate) confirmed: BTreeMap<ShardId, u64>,
}

pub(crate) fn last(exchange: &BTreeMap<(ShardId, u64), Encoded>, shard: ShardId) -> u64 {
    exchange.range((shard, 0)..=(shard, u64::MAX)).next_back().map_or(0, |((_, number), _)| *number)
}

impl Exchange {
    pub(crate) fn send(&mut self, (to, op): Message<'_>) {
        self.sent.insert((to, last(&self.sent, to) + 1), Encoded::of(&op));
    }

    pub(crate) fn confirm(&mut self, by: ShardId, last: u64) -> Outcome {
        let confirmed = self.confirmed.entry(by).or_default();
        *confirmed = last.max(*confirmed);
        Outcome::Done
    }
}

/// A receiver and an operation.
pub(crate) type Message<'a> = (ShardId, Op<'a>);

/// Returns the shard that stores a batch.
pub(crate) fn home_of(id: BatchId) -> ShardId {
    ShardId(u16::from_be_bytes([id[0], id[1]]))
}

pub(crate) fn batch_of(part: &BatchPart) -> BatchId {
    batch_id(&part.id).expect("the id of a batch is valid")
}

pub(crate) fn to_home(id: BatchId, op: BatchOp<'_>) -> Message<'_> {
    (home_of(id), Op::Batch(op))
}

pub(crate) fn reported(report: Report) -> Message<'static> {
    to_home(report.id, BatchOp::Report(report))
}

pub(crate) fn cancellation(tenant: &str, task: TaskId) -> Message<'_> {
    (task.shard, Op::Cancel { tenant, task: task.key, reason: "BATCH_CANCELLED", force: false })
}
