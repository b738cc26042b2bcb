//! The traits that both kinds of checkpoints implement.

use std::sync::Arc;

use base::rows::{Changes, IndexRange, RowSource, RowView, RowVisitor, TableId};
use base::{Millis, Mono};

use crate::StorageError;
use crate::checkpoint::meta::Meta;
use crate::checkpoint::snapshot::{Snapshots, Staged};

/// Writes the checkpoints of one shard, and reads them at start.
///
/// A new process may find a checkpoint that an earlier process has shown but not committed. That checkpoint is durable
/// only after a [`Checkpoint::commit`] of the new process.
pub trait Checkpoint: Send {
    /// Returns the position of the last checkpoint that was committed or shown. Returns `None` if there is none.
    ///
    /// # Errors
    /// The checkpoint cannot be read.
    fn meta(&self) -> Result<Option<Meta>, StorageError>;

    /// Returns the rows of that checkpoint.
    fn rows(&mut self) -> Box<dyn RowSource + '_>;

    /// Applies changes, which take effect with the next [`Checkpoint::commit`] or [`Checkpoint::show`].
    ///
    /// # Errors
    /// The disk failed, or the checkpoint is damaged; or [`StorageError::Busy`].
    fn write(&mut self, changes: &Changes) -> Result<(), StorageError>;

    /// Returns damage that [`Checkpoint::write`] has found since the last call and that did not prevent the write: a
    /// stored value was unreadable, so the row that refers to it is damaged too.
    fn take_damage(&mut self) -> Option<StorageError> {
        None
    }

    /// Makes all changes since the last commit durable in one step, including those that an earlier process has shown.
    ///
    /// # Errors
    /// The disk failed. [`StorageError::Busy`] is possible only if nothing was written since the last commit.
    fn commit(&mut self, meta: &Meta) -> Result<(), StorageError>;

    /// Makes all changes since the last commit visible to readers in one step, but not durable. After a crash the
    /// checkpoint is either the committed one or the shown one.
    ///
    /// # Errors
    /// The disk failed. [`StorageError::Busy`] is possible only if nothing was written since the last commit.
    fn show(&mut self, meta: &Meta) -> Result<(), StorageError>;

    /// Discards the changes since the last commit or show. Call it after a call has failed because the disk
    /// [is full](StorageError::is_full). The changes can then be written again.
    ///
    /// # Errors
    /// The disk failed.
    fn roll_back(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns disk space that was unused for a whole `period` to the file system, in a step of some milliseconds. Does
    /// nothing between a write and its commit, or while a reader uses an older version. Call it regularly.
    ///
    /// # Errors
    /// The disk failed, or the checkpoint is damaged; or [`StorageError::Busy`].
    fn reclaim(&mut self, _now: Mono, _period: Millis) -> Result<Reclaimed, StorageError> {
        Ok(Reclaimed::All)
    }

    /// Returns the size of the free pages that the file system has not taken back, in bytes. New rows use them.
    fn kept_bytes(&self) -> u64 {
        0
    }

    /// Returns a reader of committed and shown rows, which another thread can use.
    ///
    /// # Errors
    /// The checkpoint cannot be opened.
    fn reader(&self) -> Result<Box<dyn RowReader>, StorageError>;

    /// Returns the interface that sends and receives snapshots of this checkpoint. It stays valid after an
    /// installation.
    fn snapshots(&self) -> Arc<dyn Snapshots>;

    /// Replaces this checkpoint with a received snapshot, durably. After a crash the checkpoint is either the old or
    /// the new one. Discards changes since the last commit. Existing readers continue to read the old checkpoint, so
    /// open new ones.
    ///
    /// # Errors
    /// The disk failed. The next start determines which checkpoint is valid. If the disk only
    /// [is full](StorageError::is_full), the new one is, and [`Checkpoint::reopen`] completes the call.
    fn install(&mut self, staged: Staged) -> Result<(), StorageError>;

    /// Opens the checkpoint that [`Checkpoint::install`] has put in place.
    ///
    /// # Errors
    /// The disk failed, or is still full.
    fn reopen(&mut self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// How much unused space a call of [`Checkpoint::reclaim`] has returned.
#[derive(Debug)]
pub enum Reclaimed {
    /// All that can be returned now.
    All,
    /// A part. The next call continues.
    Part,
    /// The file system takes no pages back. The checkpoint is intact and reuses them.
    Refused(StorageError),
    /// None, because a long read transaction of another program keeps SQLite's log from being reused. This is returned
    /// again when the log has doubled.
    Held {
        /// The path of the checkpoint.
        file: String,
        /// The size of SQLite's log.
        log_bytes: u64,
    },
}

/// Reads rows of the last checkpoint that was committed or shown. The methods of [`RowView`] work between
/// [`RowReader::begin`] and [`RowReader::end`].
pub trait RowReader: RowView<Error = StorageError> + Send {
    /// Begins a consistent read, and returns the position of the checkpoint. Returns `None` if there is no checkpoint
    /// yet.
    ///
    /// # Errors
    /// The disk failed, or the checkpoint is damaged.
    fn begin(&mut self) -> Result<Option<Meta>, StorageError>;

    /// Ends the read. Until then, old versions of changed rows use disk space.
    ///
    /// # Errors
    /// The disk failed.
    fn end(&mut self) -> Result<(), StorageError>;

    /// Like [`base::rows::RowLookup::get`], during a read.
    ///
    /// # Errors
    /// The disk failed, or the checkpoint is damaged.
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Vec<u8>>, StorageError> {
        self.row(table, slice, key)
    }

    /// Like [`base::rows::RowLookup::walk`], during a read.
    ///
    /// # Errors
    /// The disk failed, the checkpoint is damaged, or the reader does not implement this method.
    fn walk(&mut self, _range: &IndexRange<'_>, _visit: &mut RowVisitor<'_>) -> Result<(), StorageError> {
        Err(StorageError::failed("walk an index of", "the checkpoint", std::io::ErrorKind::Unsupported.into()))
    }

    /// Verifies that no row of these tables has vanished, during a read. Returns false if that would mean counting
    /// more than `rows_max` rows.
    ///
    /// # Errors
    /// The disk failed, or the checkpoint is damaged.
    fn verify_row_counts(&mut self, _tables: &[TableId], _rows_max: u64) -> Result<bool, StorageError> {
        Ok(true)
    }

    /// Sets whether [`RowView::scan`] verifies each row that it visits. That reads whole rows, so it is off by default.
    fn verify_scans(&mut self, _verifies: bool) {}

    /// Frees the reader's caches, between two reads. Otherwise they keep deleted tables until the next read.
    fn release_memory(&mut self) {}

    /// Frees the caches that are quick to fill again, if [memory is scarce](crate::checkpoint::set_memory_is_scarce).
    fn release_scarce_memory(&mut self) {}

    /// Returns the row with this key, and its slice. In a sliced table, the search begins with the newest slice.
    ///
    /// # Errors
    /// The disk failed, or the row is damaged.
    fn find(&mut self, table: TableId, key: i64) -> Result<Option<StoredRow>, StorageError>;
}

/// A row of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    /// The row's slice. 0 if the table is not sliced.
    pub slice: u32,
    /// The row's values, in the format of [`base::rows::Row`].
    pub bytes: Vec<u8>,
}
