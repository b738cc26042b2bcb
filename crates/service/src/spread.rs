//! The spread queues that this node's replicas know, and the choice of a shard for their tasks and claims.
//!
//! The knowledge can lag. A new task then goes to the home of its queue, which creates it or rejects it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use base::ShardId;
use observe::Observer;
use parking_lot::RwLock;
use queue::spread::{QueuePart, SPREAD_QUEUES_MAX, SessionMarks, Spread};
use queue::{QueueMachine, Signal};
use tokio::sync::Notify;

/// The spread queues of a tenant, by name.
type OfTenant = BTreeMap<Arc<str>, Arc<SpreadQueue>>;

/// The queues of which at least one replica of this node has a part.
#[derive(Default)]
pub struct SpreadQueues {
    tenants: RwLock<BTreeMap<Arc<str>, OfTenant>>,
    changed: Notify,
}

impl SpreadQueues {
    /// Replaces the parts of a shard whose state was loaded or replaced.
    pub fn set(&self, machine: &QueueMachine) {
        let mut tenants = self.tenants.write();
        for queue in tenants.values_mut().flat_map(BTreeMap::values_mut) {
            *queue = queue.with(machine.shard(), None);
        }
        machine.spread_parts().for_each(|part| add(&mut tenants, part));
        for queues in tenants.values_mut() {
            queues.retain(|_, queue| queue.parts.iter().any(Option::is_some));
        }
        self.changed.notify_waiters();
    }

    pub(crate) fn get(&self, tenant: &str, command: &str) -> Option<Arc<SpreadQueue>> {
        self.tenants.read().get(tenant)?.get(command).cloned()
    }

    /// Calls `find` now and after each change, until it returns a value.
    pub(crate) async fn wait_for<T>(&self, find: impl Fn() -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = find() {
                return found;
            }
            changed.await;
        }
    }
}

impl Observer for SpreadQueues {
    fn observe(&self, signals: &[Signal]) {
        for signal in signals {
            if let Signal::Spread(part) = signal {
                let mut tenants = self.tenants.write();
                add(&mut tenants, part);
                let is_new = part.is_home() && part.spread.moves == 0;
                if is_new && tenants.values().map(BTreeMap::len).sum::<usize>() >= SPREAD_QUEUES_MAX {
                    let text = "queues are spread; further ones stay in one shard, unless their tenant has only few";
                    tracing::warn!(event = "queue.spread_limit", "{SPREAD_QUEUES_MAX} {text}");
                }
                self.changed.notify_waiters();
            }
        }
    }
}

fn add(tenants: &mut BTreeMap<Arc<str>, OfTenant>, part: &Arc<QueuePart>) {
    let queue = tenants.entry(part.tenant.clone()).or_default().entry(part.command.clone());
    let queue = queue.or_insert_with(|| SpreadQueue::new(vec![None; part.spread.shards.into()]));
    // A signal can arrive after a snapshot has replaced the state that gave it.
    let covers = |known: &Arc<QueuePart>| known.spread == part.spread || known.spread.moves > part.spread.moves;
    if !queue.parts.iter().flatten().any(|known| known.shard == part.shard && covers(known)) {
        *queue = queue.with(part.shard, Some(part));
    }
}

/// A spread queue, as this node knows it.
pub(crate) struct SpreadQueue {
    /// By shard.
    parts: Vec<Option<Arc<QueuePart>>>,
    /// Set while all shards agree on it, and so have the policy. Otherwise new tasks go to the home.
    pub(crate) spread: Option<Spread>,
    /// By shard, the number of tasks that claims of this node are about to take.
    reserved: Vec<AtomicU64>,
    creation_turn: AtomicUsize,
    claim_turn: AtomicUsize,
}

impl SpreadQueue {
    fn new(parts: Vec<Option<Arc<QueuePart>>>) -> Arc<SpreadQueue> {
        let mut spreads = parts.iter().map(|part| part.as_ref().map(|part| part.spread));
        Arc::new(SpreadQueue {
            spread: spreads.next().flatten().filter(|first| spreads.all(|other| other == Some(*first))),
            reserved: parts.iter().map(|_| AtomicU64::new(0)).collect(),
            parts,
            creation_turn: AtomicUsize::new(0),
            claim_turn: AtomicUsize::new(0),
        })
    }

    fn with(&self, shard: ShardId, part: Option<&Arc<QueuePart>>) -> Arc<SpreadQueue> {
        let parts = (0..).zip(&self.parts).map(|(number, known)| if number == shard.0 { part } else { known.as_ref() });
        SpreadQueue::new(parts.map(Option::<&_>::cloned).collect())
    }

    /// Returns [`QueuePart::earlier`] of a shard.
    pub(crate) fn earlier(&self, shard: ShardId) -> SessionMarks {
        self.parts[usize::from(shard.0)].as_ref().map(|part| part.earlier).unwrap_or_default()
    }

    /// Returns the shard for the next tasks that any shard may create.
    pub(crate) fn next_shard(&self) -> ShardId {
        ShardId((self.creation_turn.fetch_add(1, Relaxed) % self.parts.len()) as u16)
    }

    /// Returns whether a part has ready tasks above the lowest priority.
    pub(crate) fn has_urgent_tasks(&self) -> bool {
        self.parts.iter().flatten().any(|part| matches!(part.supply(), (1.., 1..)))
    }

    /// Returns all shards in the order in which a claim of `count` tasks should ask them: first those with tasks that
    /// no other claim is about to take, by priority. Equal shards take turns.
    pub(crate) fn order_for_claim(self: Arc<Self>, count: u16) -> (Vec<ShardId>, Intent) {
        let mut order: Vec<ShardId> = (0..self.parts.len() as u16).map(ShardId).collect();
        order.rotate_left(self.claim_turn.fetch_add(1, Relaxed) % self.parts.len());
        order.sort_by_cached_key(|shard| {
            let index = usize::from(shard.0);
            let (tasks, priority) = self.parts[index].as_ref().map_or((0, 0), |part| part.supply());
            Reverse((tasks > self.reserved[index].load(Relaxed), tasks > 0, priority))
        });
        let (index, tasks) = (usize::from(order[0].0), u64::from(count));
        self.reserved[index].fetch_add(tasks, Relaxed);
        (order, Intent { queue: self, index, tasks })
    }
}

/// Steers other claims away from the tasks that one claim is about to take, until it is dropped.
pub(crate) struct Intent {
    queue: Arc<SpreadQueue>,
    index: usize,
    tasks: u64,
}

impl Drop for Intent {
    fn drop(&mut self) {
        self.queue.reserved[self.index].fetch_sub(self.tasks, Relaxed);
    }
}
