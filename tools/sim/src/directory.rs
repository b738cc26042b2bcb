//! The data directory of a node, and what the simulator has seen written to it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use base::ScheduleTime;
use base::log::Entry;
use base::rng::SplitMix;
use base::{Incarnation, ShardId, Term};
use queue::listing::{Listing, Reached};
use queue::{Payload, TaskId, TaskView};
use replica::RestoreId;
use replica::RestoreShard;
use replica::disputes::Record;
use replica::forming::{ClusterId, Proposal};
use storage::checkpoint::{Checkpoint, MemoryCheckpoint, Meta, RowReader};
use storage::wal::ExtentFile;

use crate::checkpoint::SimCheckpoint;
use crate::disk::SimDisk;
use crate::wrong_states::Wrong;

/// The log of one shard on one node, as the simulator has seen it written.
#[derive(Clone, Default)]
pub(crate) struct WrittenLog {
    /// Entries by index, and whether each is durable. No entry is durable without the ones before it.
    pub entries: BTreeMap<u64, (Entry, bool)>,
    /// The last entry that the job of the log in progress makes durable, and its term of the hard state.
    pub in_job: (u64, u64),
    /// The last entry that a durable checkpoint covers.
    pub checkpoint: u64,
    /// The last entry that any process of this data directory has applied.
    pub applied: u64,
    /// The highest term in which this data directory has made a promise.
    pub promised: u64,
    /// The last written term, and the last durable one.
    pub term: u64,
    pub durable_term: u64,
    /// The last entry and term that a later write proves to be durable. A damaged log can lack what is behind them.
    pub proven_index: u64,
    pub proven_term: u64,
}

impl WrittenLog {
    /// Index and term of the last entry that survives a power failure.
    pub(crate) fn last_durable(&self) -> Option<(u64, Term)> {
        self.entries.iter().rev().find(|(_, (_, durable))| *durable).map(|(index, (entry, _))| (*index, entry.term))
    }

    /// Whether this entry survives a power failure.
    pub(crate) fn has_durably(&self, index: u64, term: Term) -> bool {
        index <= self.checkpoint
            || self.entries.get(&index).is_some_and(|(entry, durable)| *durable && entry.term == term)
    }

    /// Continues with the log that a new process has recovered, and returns what is missing in it. `durable`: the
    /// checkpoint that would survive a power failure now. The log must hold all entries after that one, even if the
    /// process has read a later checkpoint.
    pub(crate) fn recover<S>(
        &mut self,
        restored: &RestoreShard<S>,
        durable: u64,
        log: Vec<Entry>,
        is_damaged: bool,
    ) -> Option<String> {
        let term = restored.hard_state.term.max(restored.term).0;
        let last = if is_damaged { self.proven_index } else { u64::MAX };
        let promised = if is_damaged { self.promised.min(self.proven_term) } else { self.promised };
        let has = |index: u64, entry: &Entry| {
            index <= durable || log.iter().any(|found| found.index.0 == index && found.term >= entry.term)
        };
        let problem = if durable < self.checkpoint {
            Some(format!("I1: the durable checkpoint at {} is lost", self.checkpoint))
        } else if term < promised {
            Some(format!("I3: the node made a promise in term {promised}, but knows only term {term}"))
        } else {
            let mut proven = self.entries.range(..=last);
            let lost = proven.find(|(index, (entry, is_durable))| *is_durable && !has(**index, entry));
            lost.map(|(index, _)| format!("I1: the durable entry {index} is lost"))
        };
        self.checkpoint = durable;
        self.term = term;
        self.durable_term = term;
        self.proven_index = log.last().map_or(0, |entry| entry.index.0);
        self.proven_term = term;
        self.entries = log.into_iter().map(|entry| (entry.index.0, (entry, true))).collect();
        problem
    }
}

/// A data directory. It outlives processes.
#[derive(Default)]
pub(crate) struct Directory {
    pub id: u64,
    pub accepted: Option<Proposal>,
    pub cluster: Option<(ClusterId, Incarnation)>,
    /// The folder of the log, and the one with its extent.
    pub disk: SimDisk,
    pub root: SimDisk,
    pub checkpoints: BTreeMap<ShardId, SimCheckpoint>,
    /// Parts of a backup that can replace checkpoints.
    pub staged: BTreeMap<ShardId, (RestoreId, MemoryCheckpoint)>,
    pub written: BTreeMap<ShardId, WrittenLog>,
    /// When its data was damaged. The process may refuse to start.
    pub damaged: Option<u64>,
    /// The shards whose checkpoints the node knows to be damaged. Only fetches fail to read their rows.
    pub rotten: BTreeSet<ShardId>,
    /// The shards whose states are wrong.
    pub wrong: BTreeMap<ShardId, Wrong>,
    /// The saved part of the node in the disputes of each shard.
    pub records: BTreeMap<ShardId, Record>,
    /// It replaces a lost one.
    pub replaces: bool,
    /// The last process stopped because the disk was full.
    pub was_full: bool,
    /// All writes are synced, so the next write proves them.
    pub sealed: bool,
    /// Size of the log since the process has opened it, in bytes.
    pub log_bytes: u64,
}

impl Directory {
    /// An empty directory with a new id.
    pub(crate) fn new(rng: &mut SplitMix) -> Directory {
        Directory { id: rng.next_u64().max(1), ..Directory::default() }
    }

    pub(crate) fn extent(&self) -> ExtentFile<SimDisk> {
        ExtentFile::new(self.root.clone(), self.id)
    }

    /// Returns whether no bit of the log has flipped, no part of it is missing, and no state is wrong.
    pub(crate) fn is_intact(&self) -> bool {
        self.damaged.is_none()
            && self.wrong.is_empty()
            && self.extent().missing(&self.disk).is_ok_and(|missing| missing.is_none())
    }

    pub(crate) fn log(&mut self, shard: ShardId) -> &mut WrittenLog {
        self.written.get_mut(&shard).expect("every shard has a log")
    }

    pub(crate) fn checkpoint(&mut self, shard: ShardId) -> &mut SimCheckpoint {
        self.checkpoints.get_mut(&shard).expect("every shard has a checkpoint")
    }

    /// A reader of the committed and shown rows of a shard.
    pub(crate) fn reader(&self, shard: ShardId) -> Box<dyn RowReader> {
        self.checkpoints[&shard].reader().expect("rows in memory can be read")
    }

    /// Records the size of the log. If it has grown, the process has written to the disk.
    pub(crate) fn log_grew_to(&mut self, bytes: u64) {
        if bytes != std::mem::replace(&mut self.log_bytes, bytes) && take(&mut self.sealed) {
            for log in self.written.values_mut() {
                log.proven_index = log.last_durable().map_or(0, |(index, _)| index);
                log.proven_term = log.durable_term;
            }
        }
    }

    /// Reads a page from the checkpoint of a shard. Without time, the search stops early.
    pub(crate) fn read_page(&self, shard: ShardId, listing: &mut Listing, has_time: bool) -> (Meta, Reached) {
        let mut reader = self.reader(shard);
        let meta = reader.begin().expect("rows in memory can be read").unwrap_or_default();
        let reached = listing.read(vec![(shard, &mut *reader)], &|| has_time).expect("rows in memory can be read");
        (meta, reached)
    }

    /// Finds an ended task in the checkpoint, except in the slices `dropped`.
    pub(crate) fn find_ended(&self, id: TaskId, dropped: &[u32]) -> Option<TaskView> {
        use queue::checkpoint::{COMPLETED, DEAD, FAILED};
        let mut reader = self.reader(id.shard);
        let find = |table| reader.find(table, id.key.0 as i64).ok().flatten();
        let row = [COMPLETED, FAILED, DEAD].into_iter().find_map(find).filter(|row| !dropped.contains(&row.slice))?;
        ended(&row.bytes, id)
    }

    pub(crate) fn find_payload(&self, id: TaskId) -> Option<Payload> {
        let row = self.reader(id.shard).find(queue::checkpoint::PAYLOADS, id.key.0 as i64).ok().flatten();
        let bytes = row.and_then(|row| Some(base::rows::Row(&row.bytes).reader().maybe_bytes().ok()??.to_vec()));
        bytes.map(|bytes| Payload::Resident(bytes.into())).or_else(|| self.find_ended(id, &[]).map(|view| view.payload))
    }
}

/// Decodes the record of an ended task, without the times that only estimates need.
fn ended(row: &[u8], id: TaskId) -> Option<TaskView> {
    queue::record::decode(row, id).ok().map(|view| TaskView { updated_at: ScheduleTime(0), ..view })
}
