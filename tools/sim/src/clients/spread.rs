//! How clients reach spread queues. A run without them draws no random number here, so its seed keeps its meaning.

use std::sync::Arc;

use base::ShardId;
use queue::Op;
use queue::op::Create;
use queue::spread::{QueuePart, Spread, Way, way_of};

use crate::world::World;

impl World {
    /// Whether a queue may be spread. Every second one keeps its limits and its exact order.
    pub(super) fn may_spread(&self, command: &str) -> bool {
        self.options.has_spread() && command.ends_with(['0', '2'])
    }

    /// Draws a shard that can have tasks of a queue.
    pub(super) fn some_part(&mut self, command: &str, home: ShardId) -> ShardId {
        if self.may_spread(command) { ShardId(self.clients.rng.below(self.options.shards) as u16) } else { home }
    }

    /// Returns the shard that a random node chooses for a task. Its replicas can lag, and its setting can differ.
    /// `asked` is the second result of the last call, if that shard has rejected the task.
    pub(super) fn route(
        &mut self,
        create: &mut Create<'_>,
        home: ShardId,
        asked: Option<Spread>,
    ) -> (ShardId, Option<Spread>) {
        let Create { tenant, command, .. } = *create;
        if !self.may_spread(command) {
            return (home, None);
        }
        let n = self.clients.rng.below(self.options.nodes) as usize;
        let Some(parts) = self.known_parts(n, tenant, command) else {
            if !self.clients.rng.one_in(4) {
                self.propose_op(n, home, &Op::SpreadIfNew { tenant, command, shards: self.options.shards as u16 });
            }
            return (home, None);
        };
        let spread = parts[0].spread;
        match way_of(spread, |shard| parts[usize::from(shard.0)].earlier, create, asked == Some(spread)) {
            Way::Any => (self.some_part(command, home), None),
            Way::To(shard) => (shard, None),
            Way::Ask(shard) => (shard, Some(spread)),
            Way::Home => {
                self.reach("returned-task");
                Arc::make_mut(create.options.get_or_insert_default()).absent_after_moves = Some(spread.moves);
                (home, None)
            }
        }
    }

    /// Returns the parts of a spread queue, if all replicas of a node agree about it.
    fn known_parts(&mut self, n: usize, tenant: &str, command: &str) -> Option<Vec<Arc<QueuePart>>> {
        let mut known = Vec::new();
        for shard in self.shards() {
            let mut parts = self.nodes[n].process_mut()?.machine(shard)?.spread_parts();
            known.push(parts.find(|part| (&*part.tenant, &*part.command) == (tenant, command))?.clone());
        }
        Some(known).filter(|all| all.iter().all(|part| part.spread == all[0].spread))
    }
}
