//! The checkpoint file of a shard on a disk with a page cache. It replaces SQLite.
//!
//! Like the files in [`crate::disk`], a checkpoint has two images: the one that processes read, and the durable one. A
//! transaction that was only shown to readers is in the first one. A power failure can undo it and all later ones.

use std::mem::take;
use std::sync::Arc;

use base::Index;
use base::codec::Malformed;
use base::machine::{ShardInfo, StateMachine};
use base::rng::SplitMix;
use base::rows::{Changes, IndexRange, Row, RowLookup, RowSource, RowVisitor, TableId, Unreadable};
use queue::QueueMachine;
use replica::transfer::refused;
use storage::StorageError;
use storage::checkpoint::{Checkpoint, MemoryCheckpoint, Meta, RowReader, Snapshots, Staged};

use crate::disk::{SimDisk, Survival};

/// See the module's documentation.
pub(crate) struct SimCheckpoint {
    /// Its failures hit syncs of the log and of checkpoints.
    disk: SimDisk,
    cached: MemoryCheckpoint,
    durable: MemoryCheckpoint,
    /// Transactions that are not durable, oldest first.
    unsynced: Vec<(Vec<Changes>, Meta)>,
    /// Changes since the last transaction.
    waiting: Vec<Changes>,
    /// The last entry that the current process has found at its start.
    found: Index,
}

impl SimCheckpoint {
    pub(crate) fn new(disk: &SimDisk) -> SimCheckpoint {
        SimCheckpoint {
            disk: disk.clone(),
            cached: MemoryCheckpoint::new(queue::schema()),
            durable: MemoryCheckpoint::new(queue::schema()),
            unsynced: Vec::new(),
            waiting: Vec::new(),
            found: Index(0),
        }
    }

    /// A new process opens the file.
    pub(crate) fn reopen(&mut self) {
        self.waiting.clear();
        self.found = last(&self.cached);
    }

    /// The checkpoint that survives every power failure, and its last entry.
    pub(crate) fn durable(&self) -> (&MemoryCheckpoint, Index) {
        (&self.durable, last(&self.durable))
    }

    /// The power fails. The first unsynced transactions may survive, each as a whole. Returns whether that undoes one
    /// that the last process has found at its start.
    pub(crate) fn lose_power(&mut self, survival: Survival, rng: &mut SplitMix) -> bool {
        if !self.unsynced.is_empty() {
            self.sync(survival.of_changes(self.unsynced.len(), rng)).expect("rows in memory can be written");
            self.unsynced.clear();
            self.cached = copy_of(&self.durable).expect("rows in memory can be copied");
        }
        last(&self.durable) < self.found
    }

    /// Installs a snapshot or a backup, and returns its state. Unlike a staged file, staged rows in memory have no
    /// lookup, so the state is read from the checkpoint.
    pub(crate) fn replace(&mut self, info: ShardInfo, staged: Staged) -> Result<QueueMachine, StorageError> {
        let meta = staged.meta().clone();
        self.install(staged)?;
        QueueMachine::restore(info, &mut *self.rows()).map_err(|Unreadable(what)| refused(&meta, what))
    }

    /// Changes rows of a checkpoint that has no unsynced transaction, as a fault would.
    pub(crate) fn change_unnoticed(&mut self, changes: &Changes) {
        for image in [&mut self.cached, &mut self.durable] {
            let meta = image.meta().expect("it is in memory").unwrap_or_default();
            image.write(changes).and_then(|()| image.commit(&meta)).expect("rows in memory can be written");
        }
    }

    /// Makes the first `count` transactions durable.
    fn sync(&mut self, count: usize) -> Result<(), StorageError> {
        for (changes, meta) in self.unsynced.drain(..count) {
            changes.iter().try_for_each(|changes| self.durable.write(changes))?;
            self.durable.commit(&meta)?;
        }
        Ok(())
    }
}

impl Checkpoint for SimCheckpoint {
    fn meta(&self) -> Result<Option<Meta>, StorageError> {
        self.cached.meta()
    }

    fn rows(&mut self) -> Box<dyn RowSource + '_> {
        let reader = self.cached.reader().expect("rows in memory can be read");
        Box::new(IndexedRows { rows: self.cached.rows(), reader, found: None })
    }

    fn write(&mut self, changes: &Changes) -> Result<(), StorageError> {
        self.waiting.push(changes.clone());
        Ok(())
    }

    fn commit(&mut self, meta: &Meta) -> Result<(), StorageError> {
        self.show(meta)?;
        // After a failed sync, the transactions stay shown, and the next process writes them again.
        let failed = |cause| StorageError::Failed { doing: "sync", file: "a checkpoint".into(), cause };
        self.disk.sync_another_file().map_err(failed)?;
        self.sync(self.unsynced.len())
    }

    fn show(&mut self, meta: &Meta) -> Result<(), StorageError> {
        let changes = take(&mut self.waiting);
        changes.iter().try_for_each(|changes| self.cached.write(changes))?;
        self.cached.commit(meta)?;
        self.unsynced.push((changes, meta.clone()));
        Ok(())
    }

    fn reader(&self) -> Result<Box<dyn RowReader>, StorageError> {
        self.cached.reader()
    }

    fn snapshots(&self) -> Arc<dyn Snapshots> {
        self.cached.snapshots()
    }

    fn install(&mut self, staged: Staged) -> Result<(), StorageError> {
        self.waiting = Vec::new();
        self.unsynced = Vec::new();
        self.cached.install(staged)?;
        self.durable = copy_of(&self.cached)?;
        Ok(())
    }
}

/// Rows with a lookup, as SQLite has them, so that a restore leaves a backlog unread.
struct IndexedRows<'a> {
    rows: Box<dyn RowSource + 'a>,
    reader: Box<dyn RowReader>,
    /// The row that was last found by its key.
    found: Option<Vec<u8>>,
}

impl RowSource for IndexedRows<'_> {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        self.rows.for_each(table, visit)
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        Some(self)
    }
}

impl RowLookup for IndexedRows<'_> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        self.found = self.reader.fetch(|rows| rows.get(table, slice, key).map(|row| Some(row?.0.to_vec()))).0?;
        Ok(self.found.as_deref().map(Row))
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        self.reader.fetch(|rows| rows.walk(range, visit)).0
    }
}

/// The last entry that a checkpoint covers.
fn last(checkpoint: &MemoryCheckpoint) -> Index {
    checkpoint.meta().expect("it is in memory").unwrap_or_default().index
}

/// Copies a checkpoint as a received snapshot.
pub(crate) fn stage(checkpoint: &MemoryCheckpoint) -> Result<Staged, StorageError> {
    let snapshots = checkpoint.snapshots();
    let outgoing = snapshots.take()?;
    let mut incoming = snapshots.receive(outgoing.snapshot(), None)?;
    let mut bytes = vec![0; outgoing.snapshot().length as usize];
    outgoing.read_at(0, &mut bytes)?;
    incoming.write(0, &bytes)?;
    incoming.finish()
}

/// Returns another checkpoint with the same rows.
pub(crate) fn copy_of(checkpoint: &MemoryCheckpoint) -> Result<MemoryCheckpoint, StorageError> {
    let mut copy = MemoryCheckpoint::new(queue::schema());
    if checkpoint.meta()?.is_some() {
        copy.install(stage(checkpoint)?)?;
    }
    Ok(copy)
}
