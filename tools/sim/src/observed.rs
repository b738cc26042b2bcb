//! What the simulator has observed of all nodes. `invariants` compares each step with it.

use std::collections::{BTreeMap, BTreeSet};

use base::log::Entry;
use base::{Incarnation, Mono, ShardId, Term};
use consensus::Configuration;

use crate::directory::WrittenLog;

/// The first entry after the configuration of a new shard.
pub(crate) const FIRST_ENTRY: u64 = 2;

/// What the nodes have done.
#[derive(Default)]
pub(crate) struct Observations {
    /// The cluster's incarnation.
    pub incarnation: Option<Incarnation>,
    /// Committed entries from [`FIRST_ENTRY`] on.
    pub committed: BTreeMap<(ShardId, u64), Committed>,
    /// Committed entries that change the members.
    pub changes: BTreeSet<(ShardId, u64)>,
    /// Members by the entry that has changed them; 0: the founders.
    pub configurations: BTreeMap<(ShardId, u64), Configuration>,
    /// For each such entry, the last one that a leader has committed before it applied the next change.
    pub counted: BTreeMap<(ShardId, u64), u64>,
    /// Leaders by term.
    pub leaders: BTreeMap<(ShardId, Term), u64>,
    /// Terms that began with an early election.
    pub early: BTreeSet<(ShardId, Term)>,
    /// Hashes of the state after each entry, with its deadline and the first node that had it.
    pub states: BTreeMap<(ShardId, u64), (u64, Deadline, usize)>,
    /// The digest of the right state after each entry.
    pub digests: BTreeMap<(ShardId, u64), Option<u64>>,
    /// The entries that have left a deadline in the past, by that deadline.
    pub past_deadlines: BTreeMap<(ShardId, u64), BTreeSet<u64>>,
    /// The last entry with a checked reply.
    pub replied: BTreeMap<ShardId, u64>,
    /// By node.
    pub progress: BTreeMap<(usize, ShardId), Progress>,
    /// By node: term and commit index of a leader.
    pub leading: BTreeMap<(usize, ShardId), (Term, u64)>,
    /// What data directories had acknowledged before they were lost, by id. A leader may still count it.
    pub lost_logs: BTreeMap<u64, BTreeMap<ShardId, WrittenLog>>,
    /// By leader and id of a member: the term of the member's last response to a heartbeat, and the leader's monotonic
    /// time when that response was sent.
    pub responded: BTreeMap<(usize, ShardId, u64), (Term, Mono)>,
    /// By node: the term of a leader, and the start of its last confirmed round.
    pub confirmed: BTreeMap<(usize, ShardId), (Term, Mono)>,
}

/// A committed entry.
pub(crate) struct Committed {
    pub entry: Entry,
    /// The first node that has applied it.
    pub node: usize,
    /// The term of the leader at that time. The entry itself may be older.
    pub known_in: Term,
}

/// When a state has work again on the schedule clock.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    /// In ms. The maximum means never.
    pub time: u64,
    /// A node with tasks that are paged out knows only a lower bound of their expiries.
    pub is_exact: bool,
}

impl Deadline {
    /// Adds what another node knows of the same state. Returns false if the two contradict each other.
    pub(crate) fn merge(&mut self, other: Deadline) -> bool {
        let time = self.time.max(other.time);
        let agree = [*self, other].iter().all(|deadline| !deadline.is_exact || deadline.time == time);
        *self = Deadline { time, is_exact: self.is_exact || other.is_exact };
        agree
    }
}

/// How far a process has applied the log of a shard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The number of the process on its node.
    pub epoch: u32,
    pub applied: u64,
    /// During an installation: the checkpoint that it replaces. A turn can end one installation and begin the next.
    pub replacing: Option<u64>,
}

impl Observations {
    /// The committed entries of a shard.
    pub(crate) fn committed(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = &Committed> {
        self.committed.range((shard, 0)..=(shard, u64::MAX)).map(|(_, entry)| entry)
    }

    /// A committed entry.
    pub(crate) fn entry(&self, shard: ShardId, index: u64) -> Option<&Entry> {
        self.committed.get(&(shard, index)).map(|Committed { entry, .. }| entry)
    }

    /// The last committed entry.
    pub(crate) fn committed_to(&self, shard: ShardId) -> u64 {
        self.committed(shard).next_back().map_or(FIRST_ENTRY - 1, |Committed { entry, .. }| entry.index.0)
    }

    /// The last entry before `index` that has changed the members of a shard; 0: none.
    pub(crate) fn change_before(&self, shard: ShardId, index: u64) -> u64 {
        self.changes.range((shard, 0)..(shard, index)).next_back().map_or(0, |(_, change)| *change)
    }

    /// Whether a log has all committed entries durably.
    pub(crate) fn has_all(&self, shard: ShardId, written: &WrittenLog) -> bool {
        let last = self.committed(shard).next_back();
        last.is_none_or(|Committed { entry, .. }| written.has_durably(entry.index.0, entry.term))
    }
}
