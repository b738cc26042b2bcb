//! Performs the jobs of the log. All calls can block for as long as the disk does.

use std::collections::BTreeMap;

use base::{Index, ShardId};
use storage::StorageError;
use storage::disk::Disk;
use storage::wal::{Spare, Wal, WalStats};

use crate::event::Write;

/// Creates a spare file for the log.
pub type MakeSpare = Box<dyn FnOnce() -> Result<Spare, StorageError> + Send>;

/// Work for the log.
#[derive(Debug, Default)]
pub struct LogJob {
    /// The records to write, in order.
    pub writes: Vec<Write>,
    /// Whether the job ends with a sync.
    pub syncs: bool,
    /// Frees the segments before these entries.
    pub(super) kept_from: Option<BTreeMap<ShardId, Index>>,
    pub(super) spares: Vec<Spare>,
    /// Whether to check that the files of the log still exist.
    pub(super) checks_files: bool,
}

/// The result of a [`LogJob`].
#[derive(Default)]
pub struct Logged {
    /// The counters of the log.
    pub stats: WalStats,
    /// Number of entries that the job has written.
    pub entries: usize,
    /// Whether the job has ended with a sync.
    pub has_synced: bool,
    /// Another program has deleted or shortened files of the log. The node must stop.
    pub incomplete: Option<StorageError>,
    pub(crate) make_spare: Option<MakeSpare>,
}

/// The owner of a node's log.
pub struct LogWriter<D: Disk> {
    wal: Wal<D>,
    /// The result of the job in progress.
    logged: Logged,
    /// The job in progress has no records, so its sync must reach the disk in another way.
    probes: bool,
    is_incomplete: bool,
}

impl<D: Disk> LogWriter<D> {
    /// Returns the writer of this log.
    pub fn new(wal: Wal<D>) -> LogWriter<D> {
        LogWriter { wal, logged: Logged::default(), probes: false, is_incomplete: false }
    }

    /// Returns the counters of the log.
    pub fn stats(&self) -> WalStats {
        self.wal.stats()
    }

    /// See [`Wal::conserve`].
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    pub fn conserve(&mut self, is_conserving: bool) -> Result<(), StorageError> {
        self.wal.conserve(is_conserving)
    }

    /// Performs a job up to its sync. Call [`LogWriter::sync`] next, which also writes what a full disk has refused.
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    pub fn write(&mut self, job: LogJob) -> Result<(), StorageError> {
        let LogJob { writes, syncs, kept_from, spares, checks_files } = job;
        self.logged.has_synced = syncs;
        self.probes = checks_files && writes.is_empty();
        spares.into_iter().for_each(|spare| self.wal.add_spare(spare));
        if (checks_files || kept_from.is_some()) && !self.is_incomplete {
            // After another error, such as a lack of file descriptors, the next check follows soon.
            let is_lack = |error: &StorageError| matches!(error, StorageError::Damaged { .. });
            self.logged.incomplete = self.wal.check_files().err().filter(is_lack);
            self.is_incomplete = self.logged.incomplete.is_some();
        }
        // A node with an incomplete log only writes its last checkpoint.
        if let Some(kept_from) = kept_from.filter(|_| !self.is_incomplete) {
            self.wal.release(&kept_from)?;
        }
        for write in writes {
            match write {
                Write::Entry(shard, entry) => {
                    self.logged.entries += 1;
                    self.wal.append(shard, entry);
                }
                Write::HardState(shard, state) => self.wal.append_hard_state(shard, state),
                Write::Restart(shard, index, term) => self.wal.restart(shard, index, term),
            }
        }
        self.wal.flush(false).or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })
    }

    /// Completes the job, with a sync if it has one. Pass the result to the node.
    ///
    /// # Errors
    /// The disk is full, and the call can be repeated. Or it failed, and the node must stop.
    pub fn sync(&mut self) -> Result<Logged, StorageError> {
        match (self.logged.has_synced, self.probes) {
            (true, true) => self.wal.probe()?,
            (syncs, _) => self.wal.flush(syncs)?,
        }
        let spare_job = if self.is_incomplete { None } else { self.wal.spare_job() };
        let make_spare = spare_job.map(|job| Box::new(move || job.run()) as MakeSpare);
        Ok(Logged { stats: self.wal.stats(), make_spare, ..std::mem::take(&mut self.logged) })
    }

    /// Records in the log how far it is synced. Call it when no job follows at once.
    ///
    /// # Errors
    /// As for [`LogWriter::sync`].
    pub fn settle(&mut self) -> Result<(), StorageError> {
        self.wal.settle()
    }
}
