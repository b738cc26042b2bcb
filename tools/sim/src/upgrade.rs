//! The adoption of the newest edition, and the operations that need no client.

use base::machine::StateMachine;
use base::rng::mix_all;
use base::{Index, ShardId};
use queue::account::Kind;
use queue::admission::ShardUsage;
use queue::channels::MessagesOf;
use queue::schedules::Declare;
use queue::{Answer, Edition, Op, Query, QueueMachine, codec};

use crate::world::World;

/// Number of lists of schedules that an owner declares.
const LISTS: u8 = 3;

impl World {
    /// Gives a shard the newest edition, once all members would have reported its release.
    pub(crate) fn adopt(&mut self, n: usize, shard: ShardId) {
        let is_upgraded = self.time / 1_000 >= self.options.upgrade_ms;
        if is_upgraded && self.process(n).machine(shard).is_some_and(|machine| machine.edition() < Edition::NEWEST) {
            self.propose_op(n, shard, &Op::Adopt(Edition::NEWEST));
        }
    }

    /// Declares a list of schedules, or forgets producer sessions.
    pub(crate) fn run_upkeep(&mut self, n: usize, shard: ShardId) {
        if self.healed.is_some() {
            return;
        }
        let op = if self.rng.one_in(2) {
            declaration(self.rng.below(LISTS.into()) as u8)
        } else {
            let applied = self.process(n).batch_duties(shard).applied;
            let idle_since = Index(applied.0.saturating_sub(self.rng.below(50)));
            Op::ForgetSessions { idle_since, keep: self.rng.below(3) }
        };
        self.propose_op(n, shard, &op);
    }
}

fn declaration(list: u8) -> Op<'static> {
    Op::Declare(Declare { tenant: "t0", owner: "o0", list: [list; 16] })
}

/// A hash of the list in effect, and of the numbers of live tasks, sessions, batches, bytes of values and messages.
pub(crate) fn hash(machine: &QueueMachine, usage: &ShardUsage) -> u64 {
    let is_in_effect = |list: &u8| {
        let mut bytes = Vec::new();
        codec::encode(&declaration(*list), &mut bytes);
        matches!(machine.query(&Query::Differs(bytes.into())).0, Answer::Differs(Ok(false)))
    };
    let mut parts = vec![u64::from((0..LISTS).find(is_in_effect).unwrap_or(LISTS))];
    parts.extend([usage.live_tasks, usage.sessions.count, usage.sessions.forgotten.unwrap_or(0)]);
    if let (Answer::Account(page), _) = machine.query(&Query::Account(u32::MAX)) {
        parts.push(page.items.iter().filter(|item| item.kind == Kind::Values).map(|item| item.footprint.disk).sum());
    }
    if let (Answer::BatchDuties(duties), _) = machine.query(&Query::BatchDuties) {
        parts.extend([machine.edition() as u64, duties.resident as u64, duties.not_ended as u64]);
    }
    let last_message = Query::Messages(MessagesOf { tenant: "".into(), channel: "".into(), after: None });
    if let (Answer::Messages(page), _) = machine.query(&last_message) {
        parts.push(page.next);
    }
    mix_all(&parts)
}
