//! Makes a queue of this shard a part of a spread queue.

use base::limits::SHARDS_MAX;

use crate::task::store::TaskStore;
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::spread::{QueuePart, SPREAD_QUEUES_MAX, Spread};

impl TaskStore {
    /// Spreads a queue whose home is this shard. Returns false if it is spread already, or if there is no other shard.
    pub(crate) fn spread(&mut self, tenant: &str, command: &str, shards: u16) -> Result<bool, Rejection> {
        let home = self.ids.shard;
        if !(2..=SHARDS_MAX).contains(&shards) || home.0 >= shards || self.parts.get(tenant, command).is_some() {
            return Ok(false);
        }
        if self.parts.all().len() >= SPREAD_QUEUES_MAX {
            return Err(Rejection::TooManySpread);
        }
        self.open_queue(tenant, command).ok_or(Rejection::TooManyQueues)?;
        let (last_session, last_sequence) = self.sessions.highest(tenant, self.clocks.lease);
        self.keep_part(tenant, command, Spread { home, shards, last_session, last_sequence });
        Ok(true)
    }

    /// Records that a queue is spread, and reports it to the node.
    pub(crate) fn keep_part(&mut self, tenant: &str, command: &str, spread: Spread) {
        if self.parts.get(tenant, command).is_some_and(|known| known.spread == spread) {
            return;
        }
        let part = QueuePart::new(tenant, command, self.ids.shard, spread);
        if let Some(queue) = self.queue_id(tenant, command) {
            self.change_queue(queue);
            let entry = &mut self.tasks.queues[queue as usize];
            entry.part = Some(part.clone());
            entry.publish_supply();
        }
        self.parts.put(part.clone());
        self.signal(Signal::Spread(part));
    }
}
