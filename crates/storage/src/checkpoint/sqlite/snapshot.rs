//! Snapshots of SQLite checkpoints: the version that a node sends, and the file that receives another node's.
//!
//! Received files lie beside `shard-0.sqlite` and have unique names, such as `shard-0.snapshot-in-2`. Each file is
//! removed with the value that owns it, or at the next start.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use base::codec::Malformed;
use base::rows::{Changes, Row, RowLookup, RowSource, Schema, TableId, Unreadable};
use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::snapshot::{Content, Target};
use crate::checkpoint::sqlite::image::Image;
use crate::checkpoint::sqlite::indexes::unindexed;
use crate::checkpoint::sqlite::install::{self, Step};
use crate::checkpoint::sqlite::lookup::FileRows;
use crate::checkpoint::sqlite::pin::{Pin, Pins};
use crate::checkpoint::sqlite::verify::verify_file;
use crate::checkpoint::sqlite::{
    NEVER_POISONED, Rows, check_tables, error, existing, open_read_only, read_meta, scrub,
};
use crate::checkpoint::{Incoming, Meta, Outgoing, Pinned, ScrubCursor, Scrubbed, Snapshot, Snapshots, Staged};

/// Snapshots of one checkpoint file.
pub(super) struct SqliteSnapshots {
    pub(super) path: PathBuf,
    pub(super) schema: Schema,
    pub(super) replacing: Arc<Mutex<()>>,
    pub(super) pins: Arc<Pins>,
}

impl Snapshots for SqliteSnapshots {
    fn pin(&self) -> Result<Box<dyn Pinned>, StorageError> {
        // Once the transaction has read, the connection has opened all its files, and keeps them if they are replaced.
        let _not_replaced = self.replacing.lock().expect(NEVER_POISONED);
        let failed = error(&self.path, "copy");
        let connection = open_read_only(&self.path)?;
        connection.execute_batch("BEGIN").map_err(&failed)?;
        let nothing =
            || StorageError::damaged(&self.path.display().to_string(), None, "the file holds no checkpoint yet");
        let meta = read_meta(&connection, &self.path)?.ok_or_else(nothing)?;
        let tables = existing(&connection, &self.schema).map_err(&failed)?;
        let pin = Arc::new(Pin::new(connection, &self.path, self.schema, tables));
        Ok(Box::new(PinnedFile { pin, meta, pins: self.pins.clone() }))
    }

    fn begin(&self, snapshot: &Snapshot) -> Result<Incoming, StorageError> {
        let path = Temporary::new(&self.path);
        let file = path.make()?;
        Ok(Incoming::new(snapshot, Box::new(Arriving { file, path, schema: self.schema })))
    }

    fn scrub(&self, cursor: ScrubCursor) -> Result<Scrubbed, StorageError> {
        let _not_replaced = self.replacing.lock().expect(NEVER_POISONED);
        scrub::step(&self.path, &self.schema, cursor)
    }
}

/// A read transaction on a checkpoint file.
struct PinnedFile {
    pin: Arc<Pin>,
    meta: Meta,
    pins: Arc<Pins>,
}

impl RowSource for PinnedFile {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        let Pin { path, schema, tables, .. } = &*self.pin;
        let read = self.pin.read(|connection| Ok(Rows { path, connection, schema, tables }.for_each(table, visit)));
        read.map_err(|revoked| Unreadable(revoked.to_string()))?
    }
}

impl Pinned for PinnedFile {
    fn path(&self) -> &Path {
        &self.pin.path
    }

    fn meta(&self) -> &Meta {
        &self.meta
    }

    fn copy(self: Box<Self>, deletions: &Changes) -> Result<Outgoing, StorageError> {
        // Not earlier: a reader of rows would take a revocation for damage.
        self.pins.add(&self.pin);
        Outgoing::new(self.meta, Box::new(Image::new(self.pin, deletions)?))
    }
}

/// A file that is removed when this value is dropped, unless it is marked as kept.
pub(super) struct Temporary(PathBuf, Removal);

#[derive(PartialEq, Eq)]
enum Removal {
    WithValue,
    Never,
}

/// Makes the names of this process's files unique.
static NUMBER: AtomicU64 = AtomicU64::new(1);

impl Temporary {
    fn new(path: &Path) -> Temporary {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        Temporary(path.with_extension(format!("{TEMPORARY}in-{number}")), Removal::WithValue)
    }

    /// Returns an existing file that is not removed.
    pub(super) fn kept(path: &Path) -> Temporary {
        Temporary(path.into(), Removal::Never)
    }

    /// Creates the file so that only its owner can read it.
    fn make(&self) -> Result<File, StorageError> {
        let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.0);
        made.map_err(|cause| StorageError::failed("create", &self.0.display().to_string(), cause))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if self.1 == Removal::WithValue {
            // The next start removes a file that cannot be removed now.
            let _ = std::fs::remove_file(&self.0);
        }
    }
}

const TEMPORARY: &str = "snapshot-";

/// Removes the snapshot files of an earlier process.
pub(super) fn remove_leftovers(path: &Path) -> Result<(), StorageError> {
    let Some(stem) = path.file_stem() else { return Ok(()) };
    let begin = format!("{}.{TEMPORARY}", stem.to_string_lossy());
    let folder = install::folder(path);
    let failed = |cause| StorageError::failed("list", &folder.display().to_string(), cause);
    for entry in std::fs::read_dir(&folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name().to_string_lossy().starts_with(&begin) {
            Step::Remove(entry.path()).perform()?;
        }
    }
    Ok(())
}

/// A file that receives a snapshot.
struct Arriving {
    file: File,
    path: Temporary,
    schema: Schema,
}

impl Target for Arriving {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> Result<(), StorageError> {
        let written = self.file.write_all_at(bytes, offset);
        written.map_err(|cause| StorageError::failed("write", &self.path.0.display().to_string(), cause))
    }

    fn stage(self: Box<Self>) -> Result<Staged, StorageError> {
        let Arriving { file, path, schema } = *self;
        let name = path.0.display().to_string();
        file.sync_all().map_err(|cause| StorageError::failed("sync", &name, cause))?;
        drop(file);
        let staged = read_staged(path, schema)?;
        // Senders of earlier releases do not verify their snapshots.
        verify_file(Path::new(&name))?;
        Ok(staged)
    }
}

/// Opens a complete file that can be installed.
pub(super) fn read_staged(path: Temporary, schema: Schema) -> Result<Staged, StorageError> {
    let name = path.0.display().to_string();
    let connection = open_read_only(&path.0)?;
    let tables = check_tables(&connection, &path.0, &schema)?.tables;
    let meta = read_meta(&connection, &path.0)?;
    let meta = meta.ok_or_else(|| StorageError::damaged(&name, None, "the file holds no checkpoint"))?;
    let unindexed = unindexed(&connection, &schema, &tables).map_err(error(&path.0, "read"))?;
    let mut rows = Box::new(FileRows::new(connection, &path.0, schema, tables));
    rows.unindexed = unindexed;
    Ok(Staged { meta, content: Content::File(StagedFile { rows, path }) })
}

/// A complete snapshot in a file.
pub(in crate::checkpoint) struct StagedFile {
    rows: Box<FileRows<Connection>>,
    path: Temporary,
}

impl StagedFile {
    /// Makes this file the checkpoint at `path`. Call [`install::complete`] next.
    pub(super) fn decide(self, path: &Path) -> Result<(), StorageError> {
        let StagedFile { rows, path: snapshot } = self;
        drop(rows);
        install::decide(&snapshot.0, path).perform()
    }
}

impl RowSource for StagedFile {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        self.rows.for_each(table, visit)
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        self.rows.lookup()
    }

    fn lookup_for(&mut self, tables: &[TableId]) -> Option<&mut dyn RowLookup> {
        self.rows.lookup_for(tables)
    }

    fn first_format(&mut self) -> Option<u32> {
        self.rows.first_format()
    }
}
