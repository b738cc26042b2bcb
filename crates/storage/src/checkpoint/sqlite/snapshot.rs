//! Snapshots of SQLite checkpoints: the version that a node sends, and the file that receives another node's.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use base::codec::Malformed;
use base::rows::{Changes, Row, RowSource, Schema, TableId, Unreadable};

use crate::StorageError;
use crate::checkpoint::meta::Meta;
use crate::checkpoint::snapshot::{
    Content, Incoming, Outgoing, Pinned, ScrubCursor, Scrubbed, Snapshot, Snapshots, Staged, Target,
};
use crate::checkpoint::sqlite::format::{check_tables, read_meta};
use crate::checkpoint::sqlite::image::Image;
use crate::checkpoint::sqlite::indexes::unindexed;
use crate::checkpoint::sqlite::lookup::FileRows;
use crate::checkpoint::sqlite::names::existing;
use crate::checkpoint::sqlite::open::{NEVER_POISONED, error, open_read_only};
use crate::checkpoint::sqlite::pin::{PAUSED, Pin, Pins, no_room};
use crate::checkpoint::sqlite::rows::Rows;
use crate::checkpoint::sqlite::scrub;
use crate::checkpoint::sqlite::staged::{StagedFile, Temporary};
use crate::checkpoint::sqlite::verify::verify_file;

/// Snapshots of one checkpoint file.
pub(super) struct SqliteSnapshots {
    pub(super) path: PathBuf,
    pub(super) schema: Schema,
    pub(super) replacing: Arc<Mutex<()>>,
    pub(super) pins: Arc<Pins>,
}

impl Snapshots for SqliteSnapshots {
    fn pin(&self) -> Result<Box<dyn Pinned>, StorageError> {
        if self.pins.is_paused() {
            return Err(no_room(&self.path, PAUSED));
        }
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
        // A backup of an old release has rows that no sender has verified.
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
