//! Makes a queue of this shard a part of a spread queue.

use base::limits::SHARDS_MAX;

use crate::task::store::TaskStore;
use crate::types::create::Create;
use crate::types::edition::Edition;
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::spread::{QueuePart, SPREAD_QUEUES_MAX, SPREAD_SHARE, SessionMarks, Spread};

impl TaskStore {
    /// Spreads a queue whose home is this shard. Returns false if it is spread already, or if there is no other shard.
    pub(crate) fn spread(&mut self, tenant: &str, command: &str, shards: u16) -> Result<bool, Rejection> {
        let home = self.ids.shard;
        if !(2..=SHARDS_MAX).contains(&shards) || home.0 >= shards || self.parts.get(tenant, command).is_some() {
            return Ok(false);
        }
        let has_share = self.edition >= Edition::V6 && self.parts.count_of(tenant) < SPREAD_SHARE;
        if self.parts.all().len() >= SPREAD_QUEUES_MAX * if has_share { 2 } else { 1 } {
            return Err(Rejection::TooManySpread);
        }
        let queue = self.open_queue(tenant, command).ok_or(Rejection::TooManyQueues)?;
        let divides_imports = self.edition >= Edition::V6 && self.tasks.queue(queue).counters.totals.created == 0;
        let (last_session, last_sequence) = self.sessions.highest(tenant, self.clocks.lease);
        self.keep_part(
            tenant,
            command,
            Spread { home, shards, last_session, last_sequence, moves: 0, divides_imports },
        );
        Ok(true)
    }

    /// Returns a spread queue to this shard, its home, or spreads it again.
    pub(crate) fn move_queue(&mut self, tenant: &str, command: &str, before: Spread) {
        let (last_session, last_sequence) = self.marks_above(tenant, (before.last_session, before.last_sequence));
        let moves = before.moves.wrapping_add(1);
        self.keep_part(tenant, command, Spread { last_session, last_sequence, moves, ..before });
    }

    /// Raises marks so that they cover the sessions of a tenant.
    fn marks_above(&self, tenant: &str, marks: SessionMarks) -> SessionMarks {
        let (session, sequence) = self.sessions.highest(tenant, self.clocks.lease);
        (session.max(marks.0), sequence.max(marks.1))
    }

    /// Returns whether another shard must decide on a creation.
    pub(crate) fn is_misplaced(&self, queue: u32, create: &Create<'_>) -> bool {
        let Some(QueuePart { shard, spread, .. }) = self.tasks.queue(queue).part.as_deref() else { return false };
        let has_proof = create.options.as_ref().is_some_and(|options| options.absent_after_moves == Some(spread.moves));
        let is_own = spread.shard_for(create).is_none_or(|own| own == *shard);
        let may_create = is_own && (has_proof || spread.former_shard(create).is_none());
        !may_create && (spread.moves == 0 || !self.is_repeat(queue, create))
    }

    /// Records that a queue is spread, and reports it to the node.
    pub(crate) fn keep_part(&mut self, tenant: &str, command: &str, spread: Spread) {
        let earlier = match self.parts.get(tenant, command) {
            Some(known) if known.spread == spread => return,
            Some(known) if spread.moves > 0 => self.marks_above(tenant, known.earlier),
            _ => SessionMarks::default(),
        };
        let part = QueuePart::new(tenant, command, self.ids.shard, spread, earlier);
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
