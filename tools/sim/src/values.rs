//! Writes values and messages. Sizes vary, so replicas that differ in a value differ in their stored bytes (I5).

use base::{Millis, ShardId};
use queue::Op;
use queue::values::{DeleteValues, PutValue};

use crate::world::World;

impl World {
    pub(crate) fn run_values(&mut self, n: usize, shard: ShardId) {
        if self.healed.is_some() {
            return;
        }
        let [key, member] = [10, 4].map(|count| self.rng.below(count).to_string());
        let (tenant, key, member) = ("values", &*key, self.rng.one_in(2).then_some(&*member));
        let value = &[b'1'; 1_000][self.rng.below(1_000) as usize..];
        let (lifetime, is_final) = (Millis(1 + self.rng.below(10_000)), self.rng.one_in(3));
        let op = match self.rng.below(6) {
            0 => Op::DeleteValues(DeleteValues { tenant, key, members: Vec::from_iter(member), version_max: u64::MAX }),
            1 => Op::Publish { tenant, channel: key, message: value },
            _ => Op::PutValue(PutValue { tenant, key, member, weight: 1, value, lifetime, is_final }),
        };
        self.propose_op(n, shard, &op);
    }
}
