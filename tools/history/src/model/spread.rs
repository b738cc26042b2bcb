//! Spread queues. Source: docs/internals/entries.md, "Shard of a queue".

use base::rng::mix_all;

use super::state::{Model, Queue};
use crate::record::{Answer, Call, Create, Mirror, QueuePolicy, Rejection, Spread};

fn needs_one_shard(rules: &QueuePolicy) -> bool {
    let count = rules.pending.or(rules.in_flight).or(rules.consumers).or(rules.in_flight_per_key);
    rules.spread == Some(0) || count.is_some() || rules.rate.or(rules.rate_per_key).is_some()
}

impl Model {
    /// Rejects a task that belongs to another shard. A repeat never does: it would create a second task there.
    pub(super) fn check_shard(&self, create: &Create) -> Result<(), Rejection> {
        let Some(spread) = self.spread.get(&(create.tenant, create.command)) else { return Ok(()) };
        let shard = match create.session {
            _ if matches!(self.answer_of_session(create), Some(Ok(_))) => self.shard,
            _ if create.key.is_some() || create.options.values().ordering_key.is_some() => spread.home,
            None => self.shard,
            Some(key) if key.id <= spread.last_key.0 && key.sequence <= spread.last_key.1 => spread.home,
            Some(key) => {
                let count = if key.sequence < 1 << 32 { key.sequence } else { key.sequence >> 32 };
                (mix_all(&key.id).wrapping_add(count / 128) % u64::from(spread.shards)) as u16
            }
        };
        if shard == self.shard { Ok(()) } else { Err(Rejection::WrongShard) }
    }

    pub(super) fn spread_by_policy(&mut self, queue: Queue, rules: &QueuePolicy) -> Result<(), Rejection> {
        if self.spread.contains_key(&queue) && needs_one_shard(rules) {
            return Err(Rejection::IsSpread);
        }
        self.begin_spreading(queue, rules.spread.unwrap_or(0));
        Ok(())
    }

    pub(super) fn spread_if_new(&mut self, queue: Queue, shards: u16) -> Answer {
        let is_new = self.stats(queue.0, queue.1).totals.created == 0;
        if is_new && !self.rules(queue).is_some_and(needs_one_shard) && self.begin_spreading(queue, shards) {
            self.send_mirrors(queue);
        }
        Answer::Done
    }

    fn begin_spreading(&mut self, queue: Queue, shards: u16) -> bool {
        if shards < 2 || self.spread.contains_key(&queue) {
            return false;
        }
        self.open(queue);
        let sessions =
            self.sessions.iter().filter(|((tenant, _), session)| *tenant == queue.0 && self.lease < session.ends);
        let id = sessions.clone().map(|(_, session)| session.id).max();
        let sequence = sessions.flat_map(|(_, session)| session.tasks.keys().copied()).max();
        let last_key = (id.unwrap_or_default(), sequence.unwrap_or_default());
        self.spread.insert(queue, Spread { home: self.shard, shards, last_key });
        true
    }

    /// Informs the other shards after `call` has succeeded, if it concerns a whole queue.
    pub(super) fn mirror_change(&mut self, call: &Call) {
        if let Call::Pause { tenant, command, .. }
        | Call::Resume { tenant, command }
        | Call::SetPolicy { tenant, command, .. }
        | Call::DeleteQueue { tenant, command } = *call
        {
            self.send_mirrors((tenant, command));
        }
    }

    fn send_mirrors(&mut self, queue: Queue) {
        let Some(spread) = self.spread.get(&queue).copied().filter(|spread| spread.home == self.shard) else { return };
        let pause = self.queues.get(&queue).and_then(|state| state.pause);
        let pause = pause.map(|(end, reason)| (end.map(|end| end.saturating_sub(self.lease)), reason));
        let mirror = Call::Mirror(Box::new(Mirror { queue, spread, rules: self.rules(queue).cloned(), pause }));
        for shard in (0..spread.shards).filter(|shard| *shard != spread.home) {
            self.exchange.send((shard, mirror.clone()));
            if !self.queues.contains_key(&queue) {
                self.exchange.send((shard, Call::DeleteQueue { tenant: queue.0, command: queue.1 }));
            }
        }
    }

    pub(super) fn adopt_mirror(&mut self, mirror: &Mirror) -> Result<Answer, Rejection> {
        self.spread.insert(mirror.queue, mirror.spread);
        self.rule(mirror.queue, mirror.rules.as_ref(), None)?;
        match mirror.pause {
            Some((remaining, reason)) => drop(self.pause(mirror.queue, remaining, reason)),
            None => self.end_pause(mirror.queue),
        }
        Ok(Answer::Done)
    }
}
