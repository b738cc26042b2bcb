//! Spread queues. Source: docs/internals/entries.md, "Shard of a queue".

use std::sync::Arc;

use base::rng::mix_all;
use base::{Millis, ShardId};
use queue::op::{Create, CreationKey, SetPolicy};
use queue::queue_policy::QueuePolicy;
use queue::spread::{Mirror, MirroredPause, SessionMarks, Spread};
use queue::{Op, Outcome, Rejection, TaskId};

use super::options::idempotency_key;
use super::state::{Model, Queue};

fn needs_one_shard(rules: &QueuePolicy) -> bool {
    let limits = rules.limits;
    let count = limits.pending.or(limits.in_flight).or(limits.consumers).or(limits.in_flight_per_key);
    let count = count.or(limits.pending_per_key);
    rules.spread == Some(0) || count.is_some() || limits.rate.or(limits.rate_per_key).is_some()
}

impl<'a> Model<'a> {
    /// Rejects a task that belongs to another shard. A repeat never does: it would create a second task there.
    pub(super) fn check_shard(&self, create: &Create<'a>) -> Result<(), Rejection> {
        let Some(spread) = self.spread.get(&(create.tenant, create.command)) else { return Ok(()) };
        let options = create.options.as_deref();
        let has_ordering_key = options.is_some_and(|all| all.ordering_key.is_some());
        let session = match create.key {
            Some(CreationKey::Session { key, .. }) if !has_ordering_key => Some(key),
            _ => None,
        };
        let of_session = session.map(|key| {
            let count = if key.sequence < 1 << 32 { key.sequence } else { key.sequence >> 32 };
            let id = u128::from_be_bytes(key.session);
            let first = mix_all(&[(id >> 64) as u64, id as u64]);
            ShardId((first.wrapping_add(count / 128) % u64::from(spread.shards)) as u16)
        });
        let of_import = match create.key {
            Some(CreationKey::Ordinary(key)) if spread.divides_imports && !has_ordering_key => {
                let is_import = key.text.strip_prefix("import:").is_some_and(|id| id.parse::<TaskId>().is_ok());
                is_import.then(|| ShardId((u128::from_be_bytes(key.scope) % u128::from(spread.shards)) as u16))
            }
            _ => None,
        };
        let is_new =
            session.is_some_and(|key| key.session > spread.last_session || key.sequence > spread.last_sequence);
        let shard = match (of_session, of_import) {
            _ if spread.moves % 2 == 1 => spread.home,
            (Some(shard), _) if is_new => shard,
            (_, Some(shard)) if spread.moves == 0 => shard,
            _ if create.key.is_some() || has_ordering_key => spread.home,
            _ => self.shard,
        };
        // After a move, the shard of the key may have the task.
        let needs_proof = spread.moves > 0 && of_session.or(of_import).is_some_and(|former| former != shard);
        let has_proof = options.is_some_and(|all| all.absent_after_moves == Some(spread.moves));
        let is_repeat = match self.answer_of_session(create) {
            Some(answer) => answer.is_ok() || spread.moves > 0,
            None => {
                let queue = (create.tenant, create.command);
                spread.moves > 0 && idempotency_key(create).is_some_and(|key| self.bound.contains_key(&(queue, key)))
            }
        };
        if is_repeat || (shard == self.shard && (has_proof || !needs_proof)) {
            Ok(())
        } else {
            Err(Rejection::WrongShard)
        }
    }

    pub(super) fn spread_by_policy(&mut self, queue: Queue<'a>, rules: &QueuePolicy) -> Result<(), Rejection> {
        let shards = if needs_one_shard(rules) { 0 } else { rules.spread.unwrap_or(0) };
        let Some(before) = self.spread.get(&queue).copied() else {
            self.begin_spreading(queue, shards);
            return Ok(());
        };
        let moves = if before.moves % 2 == 1 { shards > 0 } else { needs_one_shard(rules) };
        if moves && before.home == self.shard {
            if !self.has_adopted {
                return Err(Rejection::IsSpread);
            }
            let (session, sequence) = self.highest_session(queue.0);
            let (last_session, last_sequence) = (session.max(before.last_session), sequence.max(before.last_sequence));
            self.spread.insert(queue, Spread { last_session, last_sequence, moves: before.moves + 1, ..before });
        }
        Ok(())
    }

    fn highest_session(&self, of: &str) -> SessionMarks {
        let sessions = self.sessions.iter().filter(|((tenant, _), session)| *tenant == of && self.lease < session.ends);
        let last_session = sessions.clone().map(|((_, id), _)| *id).max().unwrap_or_default();
        (last_session, sessions.flat_map(|(_, session)| session.tasks.keys().copied()).max().unwrap_or_default())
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
        let divides_imports = self.open(queue).totals.created == 0 && self.has_adopted;
        let (last_session, last_sequence) = self.highest_session(queue.0);
        self.spread
            .insert(queue, Spread { home: self.shard, shards, last_session, last_sequence, moves: 0, divides_imports });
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
