//! Read transactions that last for a whole snapshot or backup.
//!
//! While one is open, SQLite keeps all later changes in its log. The writer revokes it before that log fills the disk.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use base::rows::{Schema, TableId};
use rusqlite::{Connection, InterruptHandle};

use crate::StorageError;
use crate::checkpoint::sqlite::open::NEVER_POISONED;
use crate::space::space;

/// A pin is revoked when the free space has fallen to 1/`FREE_PART` of the free space at its start.
const FREE_PART: u64 = 4;

/// One version of a checkpoint file.
pub(super) struct Pin {
    pub(super) path: PathBuf,
    pub(super) schema: Schema,
    pub(super) tables: BTreeSet<(TableId, u32)>,
    /// Has an open transaction. `None` after the revocation.
    connection: Mutex<Option<Connection>>,
    interrupt: InterruptHandle,
    is_revoked: AtomicBool,
    /// Free space below which the pin is revoked, in bytes.
    free_min: u64,
}

impl Pin {
    /// Pins the version that the open transaction of `connection` sees.
    pub(super) fn new(connection: Connection, path: &Path, schema: Schema, tables: BTreeSet<(TableId, u32)>) -> Pin {
        Pin {
            path: path.into(),
            schema,
            tables,
            interrupt: connection.get_interrupt_handle(),
            connection: Mutex::new(Some(connection)),
            is_revoked: AtomicBool::new(false),
            free_min: space(path).map_or(0, |space| space.free / FREE_PART),
        }
    }

    /// Runs `read` in the transaction. A long `read` must call [`Pin::check`] regularly.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Connection) -> Result<T, StorageError>) -> Result<T, StorageError> {
        let mut connection = self.connection.lock().expect(NEVER_POISONED);
        let outcome = connection.as_ref().map(read);
        if let Err(revoked) = self.check() {
            *connection = None;
            return Err(revoked);
        }
        outcome.expect("only a revocation closes the connection")
    }

    /// Fails if the pin is revoked.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        if !self.is_revoked.load(Ordering::SeqCst) {
            return Ok(());
        }
        let text = "the changes since the start of the transfer have nearly filled the disk; free disk space, or \
                    reduce the load";
        let cause = io::Error::new(io::ErrorKind::StorageFull, text);
        Err(StorageError::failed("copy", &self.path.display().to_string(), cause))
    }

    /// Ends the transaction now, or makes its current reader end it.
    fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
        self.interrupt.interrupt();
        if let Ok(mut connection) = self.connection.try_lock() {
            *connection = None;
        }
    }
}

/// The revocable pins of a checkpoint file.
#[derive(Default)]
pub(super) struct Pins(Mutex<Vec<Weak<Pin>>>);

impl Pins {
    /// Whether a snapshot or a backup is in progress.
    pub(super) fn any(&self) -> bool {
        self.0.lock().expect(NEVER_POISONED).iter().any(|pin| pin.strong_count() > 0)
    }

    /// Makes a pin revocable.
    pub(super) fn add(&self, pin: &Arc<Pin>) {
        let mut pins = self.0.lock().expect(NEVER_POISONED);
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(pin));
    }

    /// Revokes the pins that need more than `free` bytes of free space.
    pub(super) fn revoke_below(&self, free: u64) {
        let pins = self.0.lock().expect(NEVER_POISONED);
        pins.iter().filter_map(Weak::upgrade).filter(|pin| free < pin.free_min).for_each(|pin| pin.revoke());
    }
}

#[cfg(test)]
mod tests {
    use base::rows::{Changes, Column, Table};

    use super::*;
    use crate::checkpoint::{Checkpoint, Meta, SqliteCheckpoint};

    const COLUMNS: &[Column] = &[Column { name: "name", kind: "TEXT" }];
    const SCHEMA: Schema =
        Schema { tables: &[Table { name: "things", sliced: false, columns: COLUMNS, indexes: &[] }], views: &[] };

    /// Goal: on a filling disk, a transfer whose receiver hangs fails, and no longer keeps changes in SQLite's log.
    #[test]
    fn a_stalled_transfer_ends_before_the_disk_is_full() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let mut checkpoint = SqliteCheckpoint::open(&folder.path().join("shard-0.sqlite"), SCHEMA).expect("it opens");
        let write = |checkpoint: &mut SqliteCheckpoint, text: &str| {
            let mut changes = Changes::default();
            (0..100).for_each(|key| changes.put(0, 0, key, |row| row.text(&text.repeat(10_000))));
            checkpoint.write(&changes).and_then(|()| checkpoint.commit(&Meta::default())).expect("it is written");
        };
        write(&mut checkpoint, "old");
        let outgoing = checkpoint.snapshots().take().expect("it is intact");
        write(&mut checkpoint, "new");
        outgoing.read_at(0, &mut [0; 10_000]).expect("there is room");
        assert!(!checkpoint.copy_log().expect("it runs").is_copied);
        let revoke = || {
            checkpoint.pins.revoke_below(0);
            anyhow::ensure!(checkpoint.copy_log()?.is_copied, "the transfer keeps changes in the log");
            Ok(())
        };
        harness::eventually(harness::PATIENCE, revoke).expect("the transfer ends");
        let error = outgoing.read_at(2_000_000, &mut [0; 100]).expect_err("it is revoked");
        assert!(error.to_string().contains("nearly filled the disk"), "{error}");
    }
}
