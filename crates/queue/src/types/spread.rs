//! Queues whose tasks are in all shards.
//!
//! - The home of a queue, [`shard_of`](super::id::shard_of), decides that it is spread. Its parts in the other
//!   shards then remain for good, also after the deletion of the queue.
//! - The home has the policy and the pause, and sends the other shards a [`Mirror`] after each change.
//! - [`Spread::shard_for`] names the shard of a new task, and every other shard rejects it.
//! - The queue can return to its home, and be spread again. After such a *move*, the task of a repeated creation can be
//!   in the former shard of its key. The node asks there first, and the home needs its word for that: see [`way_of`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::rng::mix_all;
use base::{Millis, ShardId};

use crate::types::create::{Create, CreationKey};
use crate::types::id::TaskId;
use crate::types::queue_policy::QueuePolicy;
use crate::types::session::{SessionId, SessionKey};

/// A home spreads no further queue if it knows this number of them, including deleted ones.
pub const SPREAD_QUEUES_MAX: usize = 10_000;

/// A tenant with fewer spread queues can add some beyond [`SPREAD_QUEUES_MAX`], up to twice that number.
pub const SPREAD_SHARE: usize = 100;

/// Number of consecutive tasks of a producer session that share a shard, so that a request needs few entries.
const RUN_TASKS: u64 = 128;

/// The idempotency key of an imported task is this text, and its id in the cluster that it comes from.
const IMPORT_PREFIX: &str = "import:";

/// How the tasks of a queue are divided among the shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spread {
    /// The home of the queue.
    pub home: ShardId,
    /// The number of shards, at least 2.
    pub shards: u16,
    /// The highest id among the tenant's sessions in the home when the queue was spread.
    pub last_session: SessionId,
    /// The highest sequence among them. A key that exceeds neither can repeat an earlier task, so it stays in the home.
    pub last_sequence: u64,
    /// How often the queue has returned to its home, or was spread again.
    pub moves: u32,
    /// The keys of imports select their shards, until the first move. Only for a queue that was spread before its first
    /// task, because the home can have any key of another one.
    pub divides_imports: bool,
}

/// The highest id and the highest sequence among some sessions. A key that exceeds either belongs to none of them.
pub type SessionMarks = (SessionId, u64);

/// Where a node sends a new task of a spread queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// To any shard.
    Any,
    /// To this shard.
    To(ShardId),
    /// To this shard, which answers a repeat and rejects a new task.
    Ask(ShardId),
    /// To the home, with [`crate::options::TaskMetadata::absent_after_moves`].
    Home,
}

/// Returns the way of a task. `marks` has [`QueuePart::earlier`] of each shard under `spread`. `has_asked`: under the
/// same `spread`, the shard of [`Way::Ask`] has rejected the task.
pub fn way_of(spread: Spread, marks: impl Fn(ShardId) -> SessionMarks, create: &Create<'_>, has_asked: bool) -> Way {
    let Some(former) = spread.former_shard(create) else { return spread.shard_for(create).map_or(Way::Any, Way::To) };
    let (last_session, last_sequence) = marks(former);
    let is_later = matches!(create.key, Some(CreationKey::Session { key, .. })
        if key.session > last_session || key.sequence > last_sequence);
    if is_later || has_asked { Way::Home } else { Way::Ask(former) }
}

fn has_ordering_key(create: &Create<'_>) -> bool {
    create.options.as_ref().is_some_and(|options| options.ordering_key.is_some())
}

fn session_of(create: &Create<'_>) -> Option<SessionKey> {
    match create.key? {
        CreationKey::Session { key, .. } => Some(key),
        CreationKey::Ordinary(_) => create.session_in_text(),
    }
}

impl Spread {
    /// Returns whether all new tasks go to the home again.
    pub fn has_returned(&self) -> bool {
        self.moves % 2 == 1
    }

    /// Returns the only shard that may create a task, or `None` if each may. The result must never change, because
    /// apply depends on it.
    ///
    /// The idempotency and ordering keys of producers stay in the home: a task can have one of each kind, and must meet
    /// the other tasks of both.
    pub fn shard_for(&self, create: &Create<'_>) -> Option<ShardId> {
        if self.has_returned() || has_ordering_key(create) {
            return Some(self.home);
        }
        if let Some(shard) = self.shard_of_import(create).filter(|_| self.moves == 0) {
            return Some(shard);
        }
        let is_later = |key: &SessionKey| key.session > self.last_session || key.sequence > self.last_sequence;
        create.key.map(|_| session_of(create).filter(is_later).map_or(self.home, |key| self.shard_of_session(key)))
    }

    /// Returns the other shard that may have created a task of the home before the last move.
    pub fn former_shard(&self, create: &Create<'_>) -> Option<ShardId> {
        let can_have_moved = self.moves > 0 && !has_ordering_key(create) && self.shard_for(create) == Some(self.home);
        let of_key = || session_of(create).map(|key| self.shard_of_session(key)).or(self.shard_of_import(create));
        can_have_moved.then(of_key)?.filter(|shard| *shard != self.home)
    }

    fn shard_of_import(&self, create: &Create<'_>) -> Option<ShardId> {
        let CreationKey::Ordinary(key) = create.key.filter(|_| self.divides_imports)? else { return None };
        key.text.strip_prefix(IMPORT_PREFIX)?.parse::<TaskId>().ok()?;
        Some(ShardId((u128::from_be_bytes(key.scope) % u128::from(self.shards)) as u16))
    }

    fn shard_of_session(&self, SessionKey { session, sequence, .. }: SessionKey) -> ShardId {
        // The SDKs count in the upper half of a sequence, and fill the lower half with random bits.
        let count = Some(sequence >> u32::BITS).filter(|upper| *upper > 0).unwrap_or(sequence);
        let id = u128::from_be_bytes(session);
        let turn = mix_all(&[(id >> u64::BITS) as u64, id as u64]).wrapping_add(count / RUN_TASKS);
        ShardId((turn % u64::from(self.shards)) as u16)
    }
}

/// What the other shards copy from the home of a spread queue.
#[derive(Clone, Debug, PartialEq)]
pub struct Mirror<'a> {
    /// The tenant of the queue.
    pub tenant: &'a str,
    /// The name of the queue.
    pub command: &'a str,
    /// The division of its tasks.
    pub spread: Spread,
    /// Its policy, if it has one.
    pub policy: Option<Arc<QueuePolicy>>,
    /// Its pause, if it is paused.
    pub pause: Option<MirroredPause<'a>>,
}

/// The pause in a [`Mirror`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirroredPause<'a> {
    /// The time until it ends. `None` if it has no end.
    pub remaining: Option<Millis>,
    /// The reason. May be empty.
    pub reason: &'a str,
    /// The operator who paused the queue.
    pub by: &'a str,
}

/// The part of a spread queue in one shard. The replica shares it with its node, which can thus choose a shard for a
/// claim without a query to each.
#[derive(Debug)]
pub struct QueuePart {
    /// The tenant of the queue.
    pub tenant: Arc<str>,
    /// The name of the queue.
    pub command: Arc<str>,
    /// The shard of this part.
    pub shard: ShardId,
    /// The division of the queue's tasks.
    pub spread: Spread,
    /// Covers the session keys with which this shard has created tasks before the last move.
    pub earlier: SessionMarks,
    /// See [`QueuePart::supply`]; the priority is the lowest byte. Apply writes it and never reads it.
    supply: AtomicU64,
}

impl QueuePart {
    pub(crate) fn new(tenant: &str, command: &str, shard: ShardId, spread: Spread, earlier: SessionMarks) -> Arc<Self> {
        let (tenant, command) = (tenant.into(), command.into());
        Arc::new(QueuePart { tenant, command, shard, spread, earlier, supply: AtomicU64::new(0) })
    }

    /// Returns whether this part is in the home of the queue.
    pub fn is_home(&self) -> bool {
        self.shard == self.spread.home
    }

    /// Returns the number of tasks that claims can take from this replica, and their highest priority.
    pub fn supply(&self) -> (u64, u8) {
        let packed = self.supply.load(Ordering::Relaxed);
        (packed >> u8::BITS, packed as u8)
    }

    pub(crate) fn set_supply(&self, tasks: u64, priority: u8) {
        self.supply.store(tasks << u8::BITS | u64::from(priority), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPREAD: Spread = Spread {
        home: ShardId(1),
        shards: 4,
        last_session: [5; 16],
        last_sequence: 1_000,
        moves: 0,
        divides_imports: false,
    };

    fn shards(session: u8, sequences: [u64; 5]) -> [u16; 5] {
        sequences.map(|sequence| {
            let key = SessionKey { session: [session; 16], sequence, floor: 1 };
            let shard = SPREAD.shard_for(&Create::new("t", "q", b"1").in_session(key));
            assert_eq!(SPREAD.shard_for(&Create::new("t", "q", b"1").keyed(&key.to_string())), shard);
            shard.expect("a repeat must find the task").0
        })
    }

    /// Goal: a session visits the shards in runs, except with keys that can be older than the spreading.
    #[test]
    fn sessions_keep_their_shards() {
        let counts = [1, 127, 128, 256, 384];
        assert_eq!(shards(6, counts), [2, 2, 3, 0, 1]);
        assert_eq!(shards(6, counts.map(|count| (count << 32) + count * 7_919)), shards(6, counts));
        assert_eq!(shards(5, counts), [1; 5]);
        assert_ne!(shards(5, counts.map(|count| count + 1_000)), [1; 5]);
    }
}
