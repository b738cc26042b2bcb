//! What a replica knows about the tasks that it has left in its checkpoint. None of it is replicated.

use std::collections::{BTreeMap, BTreeSet};

use base::map::IdMap;
use base::{LeaseTime, ScheduleTime};

use crate::state::bindings::KeyNeeds;
use crate::state::key_logs::KeyScope;
use crate::state::task::Task;
use crate::state::window::{Position, Sequence};

/// Estimates of the memory of a live task without its texts, and of the location of an ended one, in bytes.
pub(crate) const RESIDENT_BYTES: u64 = 256;
pub(crate) const REDRIVABLE_BYTES: u64 = 90;

/// The memory that a held task keeps when it is paged out: its key in its line, and among those of its queue.
pub(crate) const HELD_BYTES: u64 = 17;

/// An estimate of the memory of a turn or a lane, in bytes.
pub(crate) const LINE_BYTES: u64 = 150;

/// The memory that a leased task keeps when it is paged out, and that of a worker with leases in a queue, in bytes.
pub(crate) const LEASE_BYTES: u64 = 36;
pub(crate) const HOLDER_BYTES: u64 = 250;

/// Returns the memory of a live task, in bytes. Payloads have a limit of their own.
pub(crate) fn weight(task: &Task) -> u64 {
    RESIDENT_BYTES + task.extra_bytes() as u64
}

/// The tasks among which an operation looks for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Live,
    /// Also those that can be redriven.
    Ended,
}

#[derive(Default)]
pub(crate) struct Paging {
    /// The memory for tasks that could be paged out, in bytes.
    pub(crate) bytes_max: u64,
    /// Includes all queues that have a window, or held tasks that are paged out.
    pub(crate) queues: BTreeSet<u32>,
    /// All tasks that expire up to this position are in memory. `None`: all that expire.
    pub(crate) expiry_frontier: Option<Position>,
    pub(crate) removed: Removed,

    /// The held tasks that the waiting entry needs, and those that further entries probably will, with their queues.
    pub(crate) needed: BTreeMap<u64, u32>,
    pub(crate) ahead: BTreeMap<u64, u32>,
    /// The tasks whose leases expire in the entry that has waited last, with their deadlines.
    pub(crate) due_leases: BTreeMap<u64, LeaseTime>,
    /// The tasks that the waiting entry and the waiting queries name.
    pub(crate) named: BTreeMap<u64, Scope>,
    /// The keys that fetches have looked for, for as long as they are named.
    pub(crate) searched: BTreeMap<u64, Scope>,
    /// The sequences whose heads must grow to their targets.
    pub(crate) short: BTreeSet<Sequence>,
    /// The sequences for which the next entry has waited.
    pub(crate) awaited: BTreeSet<Sequence>,
    pub(crate) wants_expiries: bool,
    /// The idempotency keys that the waiting entry and the waiting queries need, and those of tasks that were claimed.
    pub(crate) keys: KeyNeeds,
    pub(crate) keys_ahead: Vec<KeyScope>,
    /// The schedule clock of the entry that waits.
    pub(crate) horizon: Option<ScheduleTime>,
    pub(crate) is_fetching: bool,

    pub(crate) sweep: Option<Sweep>,
    /// The number of long sequences at the beginning of the last sweep.
    pub(crate) sequences: usize,
    /// The number of sequences from which entries had taken tasks before that sweep.
    pub(crate) draining: usize,
    /// The memory of the tasks that the last sweep had to keep even if they were saved, in bytes.
    pub(crate) kept_bytes: u64,
    /// Whether a save has ended since that sweep began, and how much was fetched since, in bytes.
    pub(crate) has_saved: bool,
    pub(crate) fetched_bytes: u64,
}

/// A pass over all tasks in memory, which evicts those that can leave.
#[derive(Default)]
pub(crate) struct Sweep {
    /// The next slot of a live task, and the next key of an ended one.
    pub(crate) slot: u32,
    pub(crate) key: u64,
    /// The sequences whose heads it has shortened.
    pub(crate) trimmed: BTreeSet<Sequence>,
    /// The memory of the tasks that it has kept, and of the leased ones that it has examined, in bytes.
    pub(crate) kept_bytes: u64,
    pub(crate) leased_bytes: u64,
}

/// The keys of tasks that have ended or were deleted, while a fetch can still find their former rows.
#[derive(Default)]
pub(crate) struct Removed {
    recent: IdMap<()>,
    saving: IdMap<()>,
    /// Saved after the fetch in progress was created.
    saved: Vec<IdMap<()>>,
}

impl Removed {
    pub(crate) fn insert(&mut self, key: u64) {
        self.recent.insert(key, ());
    }

    pub(crate) fn contains(&self, key: u64) -> bool {
        [&self.recent, &self.saving].into_iter().chain(&self.saved).any(|keys| keys.contains_key(&key))
    }
}

impl Paging {
    pub(crate) fn on_freeze(&mut self) {
        self.removed.saving = std::mem::take(&mut self.removed.recent);
    }

    pub(crate) fn on_saved(&mut self) {
        let keys = std::mem::take(&mut self.removed.saving);
        if self.is_fetching {
            self.removed.saved.push(keys);
        }
        self.has_saved = true;
    }

    /// Ends a fetch. What still waits then names its needs again.
    pub(crate) fn on_fetched(&mut self) {
        self.is_fetching = false;
        self.wants_expiries = false;
        self.named.clear();
        self.needed.clear();
        self.due_leases.clear();
        self.removed.saved.clear();
    }
}
