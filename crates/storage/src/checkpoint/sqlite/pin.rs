//! Read transactions that last for a whole snapshot or backup.
//!
//! While one is open, SQLite keeps all later changes in its log. The writer revokes it before that log fills the disk.
//! No new one can then begin until the log is empty: otherwise each retry of the transfer would lengthen it further.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use base::rows::{Schema, TableId};
use rusqlite::{Connection, InterruptHandle};

use crate::StorageError;
use crate::checkpoint::sqlite::install;
use crate::checkpoint::sqlite::open::NEVER_POISONED;
use crate::space::{space, sqlite_log_bytes};

/// A pin must leave 1/`FREE_PART` of the free space at its start, also after SQLite has copied its logs.
const FREE_PART: u64 = 4;

/// Number of commits that can still lengthen the log after a check has passed: the one whose check revokes the pin, and
/// the one that copies the log.
const COMMITS_AHEAD: u64 = 2;

/// The disk of a checkpoint at one moment, in bytes.
#[derive(Clone, Copy)]
pub(super) struct DiskUse {
    free: u64,
    /// The size of SQLite's logs of all shards, because a backup pins them all.
    logs: u64,
}

impl DiskUse {
    /// Measures the disk of the checkpoint at `path`, if the system reports its space.
    pub(super) fn of(path: &Path) -> Option<DiskUse> {
        Some(DiskUse { free: space(path).ok()?.free, logs: sqlite_log_bytes(&install::folder(path)) })
    }

    /// Returns the space that has been used since `start`, plus what copying the logs can need. All of their pages can
    /// be new ones, and a log keeps its space while the main file receives them.
    fn needed_since(self, start: DiskUse) -> u64 {
        (start.free + self.logs).saturating_sub(self.free)
    }
}

/// One version of a checkpoint file.
pub(super) struct Pin {
    pub(super) path: PathBuf,
    pub(super) schema: Schema,
    pub(super) tables: BTreeSet<(TableId, u32)>,
    /// Has an open transaction. `None` after the revocation.
    connection: Mutex<Option<Connection>>,
    interrupt: InterruptHandle,
    is_revoked: AtomicBool,
    start: Option<DiskUse>,
    /// [`DiskUse::logs`] at the last commit.
    logs: AtomicU64,
}

impl Pin {
    /// Pins the version that the open transaction of `connection` sees.
    pub(super) fn new(connection: Connection, path: &Path, schema: Schema, tables: BTreeSet<(TableId, u32)>) -> Pin {
        let start = DiskUse::of(path);
        Pin {
            path: path.into(),
            schema,
            tables,
            interrupt: connection.get_interrupt_handle(),
            connection: Mutex::new(Some(connection)),
            is_revoked: AtomicBool::new(false),
            start,
            logs: AtomicU64::new(start.map_or(0, |start| start.logs)),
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
        if self.is_revoked.load(Ordering::SeqCst) { Err(no_room(&self.path, FILLED)) } else { Ok(()) }
    }

    /// Notes the disk after a commit. Returns whether it has room for the pin if the next commits are as large.
    fn has_room(&self, now: DiskUse) -> bool {
        let Some(start) = self.start else { return true };
        // Only what a commit adds to the logs will repeat, not what other programs write, such as the backup itself.
        let last_commit = now.logs.saturating_sub(self.logs.swap(now.logs, Ordering::Relaxed));
        let ahead = COMMITS_AHEAD * last_commit;
        // These commits take their space twice: in the logs, and in the copy.
        now.needed_since(start) + 2 * ahead <= start.free - start.free / FREE_PART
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

/// Why a pin is revoked.
const FILLED: &str = "the disk has nearly filled during a transfer; free disk space, or reduce the load";

/// Why no pin can begin.
pub(super) const PAUSED: &str = "an earlier transfer has nearly filled the disk, and SQLite's log is not empty yet; \
                                 close any program that reads this file, and try again";

/// Returns the error of a transfer for which the disk has no room.
pub(super) fn no_room(path: &Path, text: &str) -> StorageError {
    StorageError::failed("copy", &path.display().to_string(), io::Error::new(io::ErrorKind::StorageFull, text))
}

/// The revocable pins of a checkpoint file.
#[derive(Default)]
pub(super) struct Pins {
    pins: Mutex<Vec<Weak<Pin>>>,
    is_paused: AtomicBool,
}

impl Pins {
    /// Whether a snapshot or a backup is in progress.
    pub(super) fn any(&self) -> bool {
        self.pins.lock().expect(NEVER_POISONED).iter().any(|pin| pin.strong_count() > 0)
    }

    /// Makes a pin revocable.
    pub(super) fn add(&self, pin: &Arc<Pin>) {
        let mut pins = self.pins.lock().expect(NEVER_POISONED);
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(pin));
    }

    /// Revokes the pins for which the disk has no room after a commit.
    pub(super) fn revoke_without_room(&self, now: DiskUse) {
        let pins = self.pins.lock().expect(NEVER_POISONED);
        for pin in pins.iter().filter_map(Weak::upgrade).filter(|pin| pin.check().is_ok() && !pin.has_room(now)) {
            self.is_paused.store(true, Ordering::SeqCst);
            pin.revoke();
        }
    }

    /// Whether no pin may begin, because SQLite's log has not been emptied since a revocation.
    pub(super) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::SeqCst)
    }

    /// Allows pins again.
    pub(super) fn resume(&self) {
        self.is_paused.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use base::rows::{Changes, Column, Table};
    use base::{Millis, Mono};

    use super::*;
    use crate::checkpoint::{Checkpoint, Meta, SqliteCheckpoint};

    const COLUMNS: &[Column] = &[Column { name: "name", kind: "TEXT" }];
    const SCHEMA: Schema =
        Schema { tables: &[Table { name: "things", sliced: false, columns: COLUMNS, indexes: &[] }], views: &[] };

    /// Goal: on a filling disk, a transfer whose receiver hangs fails, and no longer keeps changes in SQLite's log.
    /// The next one begins with an empty log, also if nothing is written meanwhile.
    #[test]
    fn a_stalled_transfer_ends_before_the_disk_is_full() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = folder.path().join("shard-0.sqlite");
        let mut checkpoint = SqliteCheckpoint::open(&path, SCHEMA).expect("it opens");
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
            checkpoint.pins.revoke_without_room(DiskUse { free: 0, logs: 1 << 30 });
            anyhow::ensure!(checkpoint.copy_log()?.is_copied, "the transfer keeps changes in the log");
            Ok(())
        };
        harness::eventually(harness::PATIENCE, revoke).expect("the transfer ends");
        let error = outgoing.read_at(2_000_000, &mut [0; 100]).expect_err("it is revoked");
        assert!(error.to_string().contains(FILLED), "{error}");

        let refused = checkpoint.snapshots().pin().err().expect("a retry would keep the log from being reused");
        assert!(refused.to_string().contains(PAUSED), "{refused}");
        checkpoint.reclaim(Mono(0), Millis(10_000)).expect("it is intact");
        assert_eq!(std::fs::metadata(install::log_of(&path)).expect("it exists").len(), 0);
        checkpoint.snapshots().take().expect("there is room");
    }

    /// Goal: a transfer ends while the disk can still take one more commit and the copy of the whole log, but a small
    /// load does not end it early. Method: each commit adds only new pages, which is the worst case.
    #[test]
    fn a_transfer_leaves_room_to_copy_the_log() {
        let start = DiskUse { free: 1_000, logs: 50 };
        for commit in [1, 10, 70, 110] {
            let connection = Connection::open_in_memory().expect("it opens");
            let pin = Pin::new(connection, Path::new("."), SCHEMA, BTreeSet::new());
            let pin = Pin { start: Some(start), logs: start.logs.into(), ..pin };
            let after = |gained| DiskUse { free: start.free - gained, logs: start.logs + gained };
            let revoked_at = (1..).map(|count| count * commit).find(|gained| !pin.has_room(after(*gained)));
            let needed = start.logs + 2 * (revoked_at.expect("the disk fills") + commit);
            assert!((750 - 2 * commit..=750).contains(&needed), "commits of {commit} need {needed}");
        }
    }

    /// Goal: a backup that is written to the same disk counts once, however much of it arrives between two commits.
    #[test]
    fn the_files_of_other_programs_count_once() {
        let start = DiskUse { free: 1_000, logs: 0 };
        let pin = Pin::new(Connection::open_in_memory().expect("it opens"), Path::new("."), SCHEMA, BTreeSet::new());
        let pin = Pin { start: Some(start), logs: start.logs.into(), ..pin };
        assert!(pin.has_room(DiskUse { free: 300, logs: 5 }));
        assert!(!pin.has_room(DiskUse { free: 250, logs: 10 }));
    }
}
