//! Spread queues. Source: docs/internals/entries.md, "Shard of a queue".

use std::sync::Arc;

use base::rng::mix_all;
use base::{Millis, ShardId};
use queue::op::{Create, CreationKey, SetPolicy};
use queue::queue_policy::QueuePolicy;
use queue::spread::{Mirror, MirroredPause, Spread};
use queue::{Op, Outcome, Rejection};

use super::state::{Model, Queue};

fn needs_one_shard(rules: &QueuePolicy) -> bool {
    let limits = rules.limits;
    let count = limits.pending.or(limits.in_flight).or(limits.consumers).or(limits.in_flight_per_key);
    rules.spread == Some(0) || count.is_some() || limits.rate.or(limits.rate_per_key).is_some()
}

impl<'a> Model<'a> {
    /// Rejects a task that belongs to another shard. A repeat never does: it would create a second task there.
    pub(super) fn check_shard(&self, create: &Create<'a>) -> Result<(), Rejection> {
        let Some(spread) = self.spread.get(&(create.tenant, create.command)) else { return Ok(()) };
        let shard = match create.key {
            _ if matches!(self.answer_of_session(create), Some(Ok(_))) => self.shard,
            _ if create.options.as_ref().is_some_and(|options| options.ordering_key.is_some()) => spread.home,
            None => self.shard,
            Some(CreationKey::Session { key, .. })
                if key.session > spread.last_session || key.sequence > spread.last_sequence =>
            {
                let count = if key.sequence < 1 << 32 { key.sequence } else { key.sequence >> 32 };
                let id = u128::from_be_bytes(key.session);
                let first = mix_all(&[(id >> 64) as u64, id as u64]);
                ShardId((first.wrapping_add(count / 128) % u64::from(spread.shards)) as u16)
            }
            Some(_) => spread.home,
        };
        if shard == self.shard { Ok(()) } else { Err(Rejection::WrongShard) }
    }

    pub(super) fn spread_by_policy(&mut self, queue: Queue<'a>, rules: &QueuePolicy) -> Result<(), Rejection> {
        if self.spread.contains_key(&queue) && needs_one_shard(rules) {
            return Err(Rejection::IsSpread);
        }
        self.begin_spreading(queue, rules.spread.unwrap_or(0));
        Ok(())
    }

    pub(super) fn spread_if_new(&mut self, queue: Queue<'a>, shards: u16) -> Outcome {
        let is_new = self.stats(queue.0, queue.1).totals.created == 0;
        if is_new && !self.rules(queue).is_some_and(needs_one_shard) && self.begin_spreading(queue, shards) {
            self.send_mirrors(queue);
        }
        Outcome::Done
    }

    fn begin_spreading(&mut self, queue: Queue<'a>, shards: u16) -> bool {
        if shards < 2 || self.spread.contains_key(&queue) {
            return false;
        }
        self.open(queue);
        let sessions =
            self.sessions.iter().filter(|((tenant, _), session)| *tenant == queue.0 && self.lease < session.ends);
        let last_session = sessions.clone().map(|((_, id), _)| *id).max().unwrap_or_default();
        let last_sequence = sessions.flat_map(|(_, session)| session.tasks.keys().copied()).max().unwrap_or_default();
        self.spread.insert(queue, Spread { home: self.shard, shards, last_session, last_sequence });
        true
    }

    /// Informs the other shards after `op` has succeeded, if it concerns a whole queue.
    pub(super) fn mirror_change(&mut self, op: &Op<'a>) {
        if let Op::Pause { tenant, command, .. }
        | Op::Resume { tenant, command }
        | Op::SetPolicy(SetPolicy { tenant, command, .. })
        | Op::DeleteQueue { tenant, command, .. } = *op
        {
            self.send_mirrors((tenant, command));
        }
    }

    fn send_mirrors(&mut self, queue: Queue<'a>) {
        let Some(spread) = self.spread.get(&queue).copied().filter(|spread| spread.home == self.shard) else { return };
        let pause = self.queues.get(&queue).and_then(|state| state.pause);
        let pause = pause.map(|(end, reason)| MirroredPause {
            remaining: end.map(|end| Millis(end.saturating_sub(self.lease))),
            reason,
            by: "",
        });
        let ((tenant, command), policy) = (queue, self.rules(queue).cloned().map(Arc::new));
        let mirror = Op::Mirror(Mirror { tenant, command, spread, policy, pause });
        for shard in (0..spread.shards).map(ShardId).filter(|shard| *shard != spread.home) {
            self.exchange.send((shard, mirror.clone()));
            if !self.queues.contains_key(&queue) {
                self.exchange.send((shard, Op::DeleteQueue { tenant, command, by: "" }));
            }
        }
    }

    pub(super) fn adopt_mirror(&mut self, mirror: &Mirror<'a>) -> Result<Outcome, Rejection> {
        let queue = (mirror.tenant, mirror.command);
        self.spread.insert(queue, mirror.spread);
        self.rule(queue, mirror.policy.as_deref(), None)?;
        match mirror.pause {
            Some(MirroredPause { remaining, reason, .. }) => drop(self.pause(queue, remaining, reason)),
            None => self.end_pause(queue),
        }
        Ok(Outcome::Done)
    }
}
