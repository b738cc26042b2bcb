//! The operations that shards send to each other for batches.

use std::collections::BTreeMap;

use crate::record::{Answer, BatchCall, Call, Digest, Name, Report, Task};

/// Operations between shards.
#[derive(Clone, Default)]
pub(crate) struct Exchange {
    /// All operations that were ever sent, by receiver and number, and all that were received, by sender and number.
    pub(crate) sent: BTreeMap<(u16, u64), Call>,
    pub(crate) received: BTreeMap<(u16, u64), Call>,
    /// The last confirmed number by receiver.
    pub(crate) confirmed: BTreeMap<u16, u64>,
}

pub(crate) fn last(exchange: &BTreeMap<(u16, u64), Call>, shard: u16) -> u64 {
    exchange.range((shard, 0)..=(shard, u64::MAX)).next_back().map_or(0, |((_, number), _)| *number)
}

impl Exchange {
    pub(crate) fn send(&mut self, (to, call): Message) {
        self.sent.insert((to, last(&self.sent, to) + 1), call);
    }

    pub(crate) fn confirm(&mut self, by: u16, last: u64) -> Answer {
        let confirmed = self.confirmed.entry(by).or_default();
        *confirmed = last.max(*confirmed);
        Answer::Done
    }
}

/// A receiver and an operation.
pub(crate) type Message = (u16, Call);

/// Returns the shard that stores a batch.
pub(crate) fn home_of(id: u64) -> u16 {
    (id as u16).swap_bytes()
}

pub(crate) fn to_home(id: u64, call: BatchCall) -> Message {
    (home_of(id), Call::Batch(Box::new(call)))
}

pub(crate) fn reported(report: Report) -> Message {
    to_home(report.id, BatchCall::Report(report))
}

pub(crate) fn cancellation(tenant: Name, task: Task) -> Message {
    (task.shard, Call::Cancel { tenant, task, reason: Digest::of(b"BATCH_CANCELLED"), force: false })
}
