//! The entries before the log in memory that a leader keeps on disk. All are committed, so none is ever replaced.
//!
//! Memory holds one number for each chunk, two for each term, and the chunks that are being written or sent.

use std::collections::{BTreeMap, VecDeque};

use base::log::{Entry, SpillJob};

/// Size of an entry in addition to its data, in bytes.
pub(crate) const ENTRY_BYTES: u64 = 32;

/// Consecutive entries: first those in chunks on disk, then those that are not written yet.
pub(crate) struct Spill {
    /// The first index of each term, with that term. It begins with the entry before the spill.
    terms: Vec<(u64, u64)>,
    /// The last index of each chunk.
    ends: Vec<u64>,
    /// The chunks that members need next, by number.
    loaded: BTreeMap<usize, Vec<Entry>>,
    unwritten: VecDeque<Entry>,
    pub(crate) unwritten_bytes: u64,
    /// Size of all entries.
    pub(crate) bytes: u64,
    pending: Option<Pending>,
}

/// The job in progress.
enum Pending {
    Append { count: usize },
    Read { chunk: usize },
}

impl Spill {
    /// Returns an empty spill after the entry with this index and term.
    pub(crate) fn after(base: (u64, u64)) -> Spill {
        Spill {
            terms: vec![base],
            ends: Vec::new(),
            loaded: BTreeMap::new(),
            unwritten: VecDeque::new(),
            unwritten_bytes: 0,
            bytes: 0,
            pending: None,
        }
    }

    /// Returns the index before the first entry.
    pub(crate) fn base(&self) -> u64 {
        self.terms[0].0
    }

    fn last_written(&self) -> u64 {
        self.ends.last().copied().unwrap_or(self.base())
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        assert_eq!(entry.index.0, self.last_written() + self.unwritten.len() as u64 + 1, "entries continue the spill");
        if self.term(entry.index.0) != Some(entry.term.0) {
            self.terms.push((entry.index.0, entry.term.0));
        }
        self.bytes += size(&entry);
        self.unwritten_bytes += size(&entry);
        self.unwritten.push_back(entry);
    }

    /// Returns the term of an entry, or `None` before the base.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        self.terms.iter().rfind(|(first, _)| *first <= index).map(|(_, term)| *term)
    }

    /// Returns the number of the chunk that contains an entry.
    pub(crate) fn chunk_of(&self, index: u64) -> Option<usize> {
        (index > self.base() && index <= self.last_written()).then(|| self.ends.partition_point(|end| *end < index))
    }

    /// Returns an entry if it is in memory.
    pub(crate) fn get(&self, index: u64) -> Option<&Entry> {
        let Some(chunk) = self.chunk_of(index) else {
            return self.unwritten.get(index.checked_sub(self.last_written() + 1)? as usize);
        };
        self.loaded.get(&chunk)?.iter().nth_back((self.ends[chunk] - index) as usize)
    }

    /// Forgets the loaded chunks that are not `wanted`, and begins the next job. Writes go first: they free memory.
    pub(crate) fn next_job(&mut self, chunk_bytes: u64, wanted: &[usize]) -> Option<SpillJob> {
        self.loaded.retain(|chunk, _| wanted.contains(chunk));
        if self.unwritten_bytes > chunk_bytes {
            let mut bytes = 0;
            let fills = |entry: &Entry| {
                bytes += size(entry);
                bytes > chunk_bytes
            };
            let count = self.unwritten.iter().position(fills)? + 1;
            self.pending = Some(Pending::Append { count });
            return Some(SpillJob::Append(self.unwritten.range(..count).cloned().collect()));
        }
        let chunk = *wanted.iter().find(|chunk| !self.loaded.contains_key(*chunk))?;
        self.pending = Some(Pending::Read { chunk });
        Some(SpillJob::Read(chunk))
    }

    /// Ends a job. Returns the number of the chunk that it has read. Ignores a job of an earlier spill.
    pub(crate) fn on_done(&mut self, entries: Vec<Entry>) -> Option<usize> {
        match self.pending.take()? {
            Pending::Append { count } => {
                self.ends.push(self.last_written() + count as u64);
                self.unwritten_bytes -= self.unwritten.drain(..count).map(|entry| size(&entry)).sum::<u64>();
                None
            }
            Pending::Read { chunk } => {
                assert_eq!(entries.last().map(|entry| entry.index.0), Some(self.ends[chunk]), "it is this chunk");
                self.loaded.insert(chunk, entries);
                Some(chunk)
            }
        }
    }
}

fn size(entry: &Entry) -> u64 {
    entry.data.len() as u64 + ENTRY_BYTES
}

/// What a group knows beyond its current spill.
#[derive(Default)]
pub(crate) struct Spilling {
    /// Maximum size of a spill. 0 allows none.
    pub(crate) bytes_max: u64,
    /// Size of the saved entries that memory keeps for an absent member.
    pub(crate) trailing_bytes: u64,
    /// The members for which the spill exists, each with the tick at which it was last present.
    pub(crate) recipients: BTreeMap<u64, u64>,
    /// No spill begins before this tick.
    pub(crate) paused_until: u64,
    /// A job is in progress, perhaps for an earlier spill.
    pub(crate) is_busy: bool,
    /// The disk may have chunks of an earlier spill.
    pub(crate) must_clear: bool,
}
