//! Writes the changes of a checkpoint, and keeps them until they are committed. A full disk ends a transaction, and the
//! state machine lists its changes only once.

use base::rows::Changes;
use storage::StorageError;
use storage::checkpoint::Checkpoint;

use crate::checkpoints::readers::retry_while_locked;
use crate::health::full_disk::FullDisk;

/// The changes of the checkpoint that a thread is writing.
#[derive(Default)]
pub(super) struct Transaction {
    changes: Vec<Changes>,
    /// The number of those that the checkpoint has.
    written: usize,
}

impl Transaction {
    /// Writes further changes.
    pub(super) fn write(
        &mut self,
        checkpoint: &mut dyn Checkpoint,
        changes: Changes,
        disk: &FullDisk,
    ) -> Result<(), StorageError> {
        self.changes.push(changes);
        self.write_and(checkpoint, disk, |_| Ok(()))
    }

    /// Commits or shows the changes with `end`.
    pub(super) fn end(
        mut self,
        checkpoint: &mut dyn Checkpoint,
        disk: &FullDisk,
        end: impl Fn(&mut dyn Checkpoint) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.write_and(checkpoint, disk, end)
    }

    fn write_and(
        &mut self,
        checkpoint: &mut dyn Checkpoint,
        disk: &FullDisk,
        end: impl Fn(&mut dyn Checkpoint) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut has_failed = false;
        disk.retry(|| {
            // SQLite's log can be copied by now, so that this transaction need not extend it.
            if has_failed {
                retry_while_locked(|| checkpoint.roll_back())?;
            }
            let mut rest = self.changes[self.written..].iter();
            let outcome = rest.try_for_each(|changes| retry_while_locked(|| checkpoint.write(changes)));
            let outcome = outcome.and_then(|()| retry_while_locked(|| end(checkpoint)));
            has_failed = outcome.as_ref().is_err_and(StorageError::is_full);
            self.written = if has_failed { 0 } else { self.changes.len() };
            // The log may need the space of this attempt meanwhile.
            if has_failed {
                retry_while_locked(|| checkpoint.roll_back())?;
            }
            outcome
        })
    }
}
