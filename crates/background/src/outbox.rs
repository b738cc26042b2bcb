//! Sends the operations in the outboxes of the shards that this node leads. The state machine numbers them, so that a
//! repetition has no effect, and a new leader continues where the previous one stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use base::ShardId;
use cluster::Freshness;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use queue::outbox::Dispatch;
use service::shards::Shards;
use service::{operations, queries};

use crate::runner::Duty;
use crate::wakeup::Wakeup;

/// Delay after operations were not accepted, for example because a shard has no leader.
const AGAIN: Duration = Duration::from_millis(100);

/// Sends all operations. A shard that does not answer delays only the operations to itself.
pub(super) struct Outbox {
    shards: Shards,
    wakeup: Wakeup,
}

impl Outbox {
    pub(super) fn new(shards: Shards, wakeup: Wakeup) -> Outbox {
        Outbox { shards, wakeup }
    }

    /// Proposes operations at their receiver, and then confirms them at the sender. Returns both shards.
    async fn send(&self, from: ShardId, dispatch: Dispatch) -> (ShardId, ShardId) {
        let Dispatch { to, operation, confirmation } = dispatch;
        if !(self.propose(to, &operation).await && self.propose(from, &confirmation).await) {
            tokio::time::sleep(AGAIN).await;
        }
        (from, to)
    }

    async fn propose(&self, shard: ShardId, operation: &[u8]) -> bool {
        matches!(self.shards.submit(shard, &operations::prepared(operation)).await, Ok((_, Ok(()))))
    }
}

impl Duty for Outbox {
    async fn run(&mut self) {
        let mut sending = FuturesUnordered::new();
        let mut busy_pairs = BTreeSet::new();
        loop {
            for from in self.shards.led() {
                let Ok((_, dispatches)) = self.shards.read(from, queries::outbox(), Freshness::STALE).await else {
                    continue;
                };
                for dispatch in dispatches {
                    if busy_pairs.insert((from, dispatch.to)) {
                        sending.push(self.send(from, dispatch));
                    }
                }
            }
            tokio::select! {
                Some(pair) = sending.next() => drop(busy_pairs.remove(&pair)),
                () = self.wakeup.wait() => {}
            }
        }
    }
}
