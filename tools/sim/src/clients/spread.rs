//! How clients reach spread queues. A run without them draws no random number here, so its seed keeps its meaning.

use base::ShardId;
use queue::Op;
use queue::op::Create;
use queue::spread::Spread;

use crate::world::World;

impl World {
    /// Whether a queue may be spread. Every second one keeps its limits and its exact order.
    pub(super) fn may_spread(&self, command: &str) -> bool {
        self.options.has_spread() && self.is_upgraded() && command.ends_with(['0', '2'])
    }

    /// Draws a shard that can have tasks of a queue.
    pub(super) fn some_part(&mut self, command: &str, home: ShardId) -> ShardId {
        if self.may_spread(command) { ShardId(self.clients.rng.below(self.options.shards) as u16) } else { home }
    }

    /// Returns the shard that a random node chooses for a task. Its replicas can lag, and its setting can differ.
    pub(super) fn route(&mut self, create: &Create<'_>, home: ShardId) -> ShardId {
        let Create { tenant, command, .. } = *create;
        if !self.may_spread(command) {
            return home;
        }
        let n = self.clients.rng.below(self.options.nodes) as usize;
        let Some(spread) = self.known_spread(n, tenant, command) else {
            if !self.clients.rng.one_in(4) {
                self.propose_op(n, home, &Op::SpreadIfNew { tenant, command, shards: self.options.shards as u16 });
            }
            return home;
        };
        spread.shard_for(create).unwrap_or_else(|| self.some_part(command, home))
    }

    /// Returns how a queue is spread, if all replicas of a node know it.
    fn known_spread(&mut self, n: usize, tenant: &str, command: &str) -> Option<Spread> {
        let mut known = None;
        for shard in self.shards() {
            let mut parts = self.nodes[n].process_mut()?.machine(shard)?.spread_parts();
            known = Some(parts.find(|part| (&*part.tenant, &*part.command) == (tenant, command))?.spread);
        }
        known
    }
}
