//! The part of a group's log that is in memory, in the form that the `raft` crate reads.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use crate::codec::{SnapshotOf, from_log, to_log};
use crate::spill::{ENTRY_BYTES, Spill};

/// Consecutive entries after the last checkpoint. They are written, but may not be synced yet.
pub(crate) struct Log {
    /// Index and term of the last dropped entry, which the checkpoint covers.
    base: (u64, u64),
    entries: VecDeque<Entry>,
    /// Dropped entries that can still be sent. They end at `base`.
    pub(crate) spill: Option<Spill>,
    hard_state: HardState,
    configuration: ConfState,
    /// Position and members of the snapshot that this node can send.
    checkpoint: SnapshotOf,
    /// A member needs a snapshot that is newer than the checkpoint.
    wants_checkpoint: Cell<bool>,
}

impl Log {
    pub(crate) fn new(
        base: (u64, u64),
        entries: VecDeque<Entry>,
        hard_state: HardState,
        checkpoint: SnapshotOf,
    ) -> Log {
        let contiguous = entries.iter().zip(base.0 + 1..).all(|(entry, index)| entry.index == index);
        assert!(contiguous, "the log follows its checkpoint without a gap");
        let configuration = checkpoint.configuration.to_raft();
        Log { base, entries, spill: None, hard_state, configuration, checkpoint, wants_checkpoint: Cell::new(false) }
    }

    /// Sets the position of a new durable checkpoint.
    pub(crate) fn saved(&mut self, checkpoint: SnapshotOf) {
        self.checkpoint = checkpoint;
        self.wants_checkpoint.set(false);
    }

    /// Returns the last entry that the checkpoint covers.
    pub(crate) fn checkpoint(&self) -> base::Index {
        self.checkpoint.index
    }

    /// Replaces the log with a snapshot.
    pub(crate) fn install(&mut self, snapshot: SnapshotOf) {
        self.entries.clear();
        self.base = (snapshot.index.0, snapshot.term.0);
        self.saved(snapshot);
    }

    /// Returns whether a member needs a snapshot with a later state or other members than the checkpoint.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        self.wants_checkpoint.get()
    }

    /// Returns the index up to which entries can be dropped so that at most `bytes` remain before `index`.
    pub(crate) fn start_of_last(&self, bytes: u64, index: u64) -> u64 {
        let before = (index.min(self.last()) - self.base.0.min(index)) as usize;
        let mut kept = 0;
        for entry in self.entries.range(..before).rev() {
            kept += entry.data.len() as u64 + ENTRY_BYTES;
            if kept > bytes {
                return entry.index;
            }
        }
        self.base.0
    }

    /// Returns the index before the first entry in memory.
    pub(crate) fn base(&self) -> u64 {
        self.base.0
    }

    pub(crate) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// Appends entries. They replace the entries at their indexes and all later ones.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.base.0 && first.index <= self.last() + 1, "entries continue the log");
        self.entries.truncate((first.index - self.base.0 - 1) as usize);
        // Our own encoding sets the type of each entry from its kind.
        self.entries.extend(entries.iter().map(|entry| from_log(&to_log(entry))));
    }

    /// Keeps the entries that are dropped from now on in a spill, unless there is one already.
    pub(crate) fn begin_spill(&mut self) {
        self.spill.get_or_insert_with(|| Spill::after(self.base));
    }

    /// Drops the entries up to `index`. They are applied, and a checkpoint covers them.
    pub(crate) fn compact(&mut self, index: u64) {
        let index = index.min(self.last());
        if index > self.base.0 {
            let term = self.term(index).expect("it is in the log");
            let dropped = self.entries.drain(..(index - self.base.0) as usize);
            if let Some(spill) = &mut self.spill {
                dropped.for_each(|entry| spill.push(to_log(&entry)));
            }
            self.base = (index, term);
        }
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.configuration.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.first_index()? {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last() + 1, "the range ends after the last entry");
        let max_size = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let mut fits = |entry: &Entry| {
            let first = size == 0;
            size += entry.data.len() as u64 + ENTRY_BYTES;
            first || size <= max_size
        };
        if let Some(spill) = self.spill.as_ref().filter(|_| low <= self.base.0) {
            // Without the chunk, the leader sends an empty append, whose answer reveals lost messages. After
            // `LogTemporarilyUnavailable` it would send nothing, and a member with a full window would wait for ever.
            return Ok((low..high).map_while(|index| spill.get(index)).map(from_log).take_while(fits).collect());
        }
        let range = (low - self.base.0 - 1) as usize..(high - self.base.0 - 1) as usize;
        Ok(self.entries.range(range).take_while(|entry| fits(entry)).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            let term = self.spill.as_ref().and_then(|spill| spill.term(index));
            return term.ok_or(Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get((index - self.base.0 - 1) as usize);
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.spill.as_ref().map_or(self.base.0, Spill::base) + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // The snapshot's configuration must contain the member that installs it.
        let fits = self.checkpoint.index.0 >= request_index && self.checkpoint.configuration.members().contains(&to);
        if !fits {
            self.wants_checkpoint.set(true);
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        Ok(self.checkpoint.to_raft())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Configuration;

    fn log(from: u64) -> Log {
        let checkpoint = SnapshotOf {
            index: base::Index(from),
            term: base::Term(1),
            configuration: Configuration { voters: vec![1], ..Configuration::default() },
        };
        Log::new((from, 1), VecDeque::new(), HardState::default(), checkpoint)
    }

    fn entries(indexes: std::ops::Range<u64>, term: u64) -> Vec<Entry> {
        let entry =
            |index| Entry { index, term, data: vec![crate::codec::OPERATIONS, index as u8].into(), ..Entry::default() };
        indexes.map(entry).collect()
    }

    fn read(log: &Log, low: u64, high: u64) -> Vec<(u64, u64)> {
        let found = log.entries(low, high, None, GetEntriesContext::empty(false)).expect("they are there");
        found.iter().map(|entry| (entry.index, entry.term)).collect()
    }

    fn bounds(log: &Log) -> (u64, u64) {
        (log.first_index().expect("it always has"), log.last_index().expect("it always has"))
    }

    /// Goal: the first and last index follow from the appended and the dropped entries, and appended entries read back.
    #[test]
    fn the_bounds_follow_what_is_appended_and_cut() {
        let mut log = log(0);
        assert_eq!(bounds(&log), (1, 0), "nothing is there");
        log.append(&[]);
        assert_eq!(bounds(&log), (1, 0));
        log.append(&entries(1..2, 1));
        log.append(&entries(2..6, 1));
        assert_eq!((bounds(&log), read(&log, 2, 4)), ((1, 5), vec![(2, 1), (3, 1)]));
        assert_eq!(read(&log, 3, 3), [], "an empty range has nothing in it");
        // Entries from a later leader replace the end of the log.
        log.append(&entries(4..5, 2));
        assert_eq!((bounds(&log), read(&log, 3, 5)), ((1, 4), vec![(3, 1), (4, 2)]));
        log.compact(1);
        log.compact(3);
        assert_eq!((bounds(&log), read(&log, 4, 5)), ((4, 4), vec![(4, 2)]));
        log.compact(2);
        assert_eq!(bounds(&log), (4, 4), "what is cut off stays cut off");
        log.compact(9);
        assert_eq!(bounds(&log), (5, 4), "no more is cut off than there is");
    }

    /// Goal: `term` distinguishes dropped, existing and future entries.
    #[test]
    fn what_is_not_there_is_told_apart() {
        let mut log = log(3);
        log.append(&entries(4..7, 2));
        assert_eq!(log.term(3), Ok(1), "the last one that is cut off still has its term");
        assert_eq!((log.term(4), log.term(6)), (Ok(2), Ok(2)));
        assert_eq!(log.term(2), Err(Error::Store(StorageError::Compacted)));
        assert_eq!(log.term(7), Err(Error::Store(StorageError::Unavailable)));
        let cut_off = log.entries(3, 5, None, GetEntriesContext::empty(false));
        assert_eq!(cut_off, Err(Error::Store(StorageError::Compacted)));
    }

    /// Goal: a spill keeps the terms of its entries, and holds their data only until it is written.
    #[test]
    fn spilled_entries_keep_their_terms_and_leave_memory() {
        let mut log = log(3);
        log.append(&[entries(4..5, 1), entries(5..7, 2), entries(7..9, 4)].concat());
        log.begin_spill();
        log.compact(7);
        assert_eq!((bounds(&log), read(&log, 4, 6)), ((4, 8), vec![(4, 1), (5, 2)]));
        let spill = log.spill.as_mut().expect("it has begun");
        assert!(spill.next_job(2 * ENTRY_BYTES, &[]).is_some());
        spill.on_done(Vec::new());
        assert_eq!((read(&log, 5, 9), read(&log, 6, 9)), (vec![], vec![(6, 2), (7, 4)]));
        assert_eq!([2, 3, 4, 5, 6, 7].map(|index| log.term(index).unwrap_or(0)), [0, 1, 1, 2, 2, 4]);
    }

    /// Goal: a range that ends before it begins, or after the last entry, causes a panic.
    #[test]
    fn nobody_asks_for_what_cannot_be() {
        let mut log = log(0);
        log.append(&entries(1..4, 1));
        for (low, high) in [(3, 2), (2, 6)] {
            let asked = std::panic::AssertUnwindSafe(|| log.entries(low, high, None, GetEntriesContext::empty(false)));
            assert!(std::panic::catch_unwind(asked).is_err(), "{low}..{high}");
        }
    }
}
