//! The image of a pinned version: a SQLite file that holds its rows and nothing else, and exists only as a stream.
//!
//! An image needs no disk space and contains no deleted data. It is computed anew for each pass, always with the same
//! bytes: once for its layout, once for its SHA-256, and once for each reader. Every pass verifies every row.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use base::rows::{Change, Changes, Index as RowIndex, TableId};
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use crate::StorageError;
use crate::checkpoint::meta::Counted;
use crate::checkpoint::snapshot::Source;
use crate::checkpoint::sqlite::checksums::{Condition, encode, wrong_checksum};
use crate::checkpoint::sqlite::look::counts;
use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::open::{NEVER_POISONED, error};
use crate::checkpoint::sqlite::pages::{Kind, PAGE, Pages, Record, Sink, Tree, first_page};
use crate::checkpoint::sqlite::pin::Pin;
use crate::checkpoint::sqlite::terms;
use crate::checkpoint::sqlite::verify::verify_structure;

/// Bytes that the thread of a pass hands to the reader at once.
const CHUNK: usize = 32 * PAGE;

/// Number of chunks that wait for the reader.
const CHUNKS_AHEAD: usize = 2;

/// Interval at which a pass that waits for its reader checks whether its pin is revoked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An image. Reading it in order takes one pass; each step back begins another.
pub(super) struct Image {
    content: Arc<Content>,
    first_page: Vec<u8>,
    length: u64,
    pass: Mutex<Option<Pass>>,
}

impl Image {
    /// Verifies the pinned version, and returns its image without the rows that `deletions` deletes.
    pub(super) fn new(pin: Arc<Pin>, deletions: &Changes) -> Result<Image, StorageError> {
        let omitted = deletions.iter().map(|change| match change {
            Change::Delete { table, slice, key } => Ok((table, slice, key)),
            Change::Put { .. } | Change::DropSlice { .. } => {
                let cause = io::Error::new(io::ErrorKind::Unsupported, "a copy can only omit single rows");
                Err(StorageError::failed("copy", &pin.path.display().to_string(), cause))
            }
        });
        let content = Content { omitted: omitted.collect::<Result<_, _>>()?, pin };
        content.pin.read(|connection| verify_structure(connection, &content.pin.path))?;
        let (count, catalog) = content.write(&mut |_| content.pin.check())?;
        Ok(Image {
            content: Arc::new(content),
            first_page: first_page(count, catalog),
            length: u64::from(count) * PAGE as u64,
            pass: Mutex::default(),
        })
    }
}

impl Source for Image {
    fn length(&self) -> u64 {
        self.length
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), StorageError> {
        let mut current = self.pass.lock().expect(NEVER_POISONED);
        let mut pass = match current.take().filter(|pass| pass.offset <= offset) {
            Some(pass) => pass,
            None => Pass::start(self.content.clone(), self.first_page.clone())?,
        };
        pass.read_at(offset, buffer)?;
        *current = Some(pass);
        Ok(())
    }

    fn counts(&self) -> Result<Vec<Counted>, StorageError> {
        let pin = &self.content.pin;
        pin.read(|connection| counts(connection, &pin.schema, &pin.tables).map_err(error(&pin.path, "read")))
    }
}

/// Computes an image on a thread, which keeps its place in SQLite's tables between two reads.
struct Pass {
    /// The current chunk, and its offset in the image.
    chunk: Vec<u8>,
    offset: u64,
    chunks: Receiver<Result<Vec<u8>, StorageError>>,
    /// Dropped after `chunks`, whose end stops the thread.
    thread: Joined,
}

/// Waits for a thread when it is dropped.
struct Joined(Option<JoinHandle<()>>);

impl Joined {
    fn wake(&self) {
        self.0.iter().for_each(|thread| thread.thread().unpark());
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.wake();
        // A panic has been logged where it happened.
        let _ = self.0.take().map(JoinHandle::join);
    }
}

impl Pass {
    fn start(content: Arc<Content>, first_page: Vec<u8>) -> Result<Pass, StorageError> {
        let file = content.pin.path.display().to_string();
        let (sender, chunks) = sync_channel(CHUNKS_AHEAD);
        let thread = std::thread::Builder::new().name("codeq-image".into()).spawn(move || {
            let mut chunk = Vec::with_capacity(CHUNK);
            let written = content.write(&mut |page| {
                chunk.extend_from_slice(page);
                if chunk.len() < CHUNK {
                    return Ok(());
                }
                hand_over(std::mem::replace(&mut chunk, Vec::with_capacity(CHUNK)), &sender, &content.pin)
            });
            // The reader may have left.
            let _ = sender.send(written.map(|_| chunk));
        });
        let thread = thread.map_err(|cause| StorageError::failed("start a thread to copy", &file, cause))?;
        Ok(Pass { chunk: first_page, offset: 0, chunks, thread: Joined(Some(thread)) })
    }

    /// Fills `buffer` with the bytes at `offset`, which is not before the current chunk.
    fn read_at(&mut self, mut offset: u64, mut buffer: &mut [u8]) -> Result<(), StorageError> {
        while !buffer.is_empty() {
            let end = self.offset + self.chunk.len() as u64;
            if offset >= end {
                self.chunk = self.chunks.recv().expect("every pass yields all bytes or an error")?;
                self.offset = end;
                self.thread.wake();
                continue;
            }
            let available = &self.chunk[(offset - self.offset) as usize..];
            let (filled, rest) = buffer.split_at_mut(available.len().min(buffer.len()));
            filled.copy_from_slice(&available[..filled.len()]);
            offset += filled.len() as u64;
            buffer = rest;
        }
        Ok(())
    }
}

/// Waits until the reader has room for a chunk. A blocking send would keep a revoked transaction open.
fn hand_over(
    chunk: Vec<u8>,
    sender: &SyncSender<Result<Vec<u8>, StorageError>>,
    pin: &Pin,
) -> Result<(), StorageError> {
    let mut chunk = Ok(chunk);
    loop {
        pin.check()?;
        chunk = match sender.try_send(chunk) {
            Ok(()) => return Ok(()),
            Err(TrySendError::Full(chunk)) => chunk,
            Err(TrySendError::Disconnected(_)) => {
                let file = pin.path.display().to_string();
                return Err(StorageError::failed("copy", &file, io::ErrorKind::BrokenPipe.into()));
            }
        };
        std::thread::park_timeout(CHECK_INTERVAL);
    }
}

/// What an image holds: the tables, indexes and views of the schema. It omits what other programs have added.
struct Content {
    pin: Arc<Pin>,
    /// Table, slice and key of the rows that are left out.
    omitted: BTreeSet<(TableId, u32, i64)>,
}

impl Content {
    /// Writes all pages after the first. Returns the number of pages and the root of the catalog.
    fn write<'a>(&self, sink: &'a mut Sink<'a>) -> Result<(u32, u32), StorageError> {
        let mut pages = Pages::new(sink);
        self.pin.read(|connection| {
            let mut writer = Writer { content: self, connection, pages: &mut pages, record: Record::default() };
            let roots = writer.write_trees()?;
            let catalog = writer.write_catalog(&roots)?;
            Ok((pages.count(), catalog))
        })
    }
}

/// One pass over the rows.
struct Writer<'a, 'p> {
    content: &'a Content,
    connection: &'a Connection,
    pages: &'a mut Pages<'p>,
    record: Record,
}

impl Writer<'_, '_> {
    /// Writes the tables and indexes. Returns their names with their roots, and the names of the views with 0.
    fn write_trees(&mut self) -> Result<Vec<(String, u32)>, StorageError> {
        let Pin { schema, tables, .. } = &*self.content.pin;
        let mut roots = vec![
            ("format".to_owned(), self.write_small_table("SELECT value FROM format", 1)?),
            ("checkpoint".to_owned(), self.write_small_table(CHECKPOINT_RECORD, 0)?),
        ];
        for &(table, slice) in tables {
            let table_name = name(schema, table, slice);
            roots.push((table_name.clone(), self.write_table(table, slice)?));
            for index in schema.tables[usize::from(table)].indexes {
                roots.push((index_name(&table_name, index), self.write_index(table, slice, index)?));
            }
        }
        roots.extend(schema.views.iter().map(|view| (view.name.to_owned(), 0)));
        Ok(roots)
    }

    /// Writes a table whose only row has the key `key` and the values that `sql` selects.
    fn write_small_table(&mut self, sql: &str, key: i64) -> Result<u32, StorageError> {
        let read = self.connection.query_row(sql, [], |row| {
            self.record.set(values(row));
            Ok(())
        });
        read.map_err(error(&self.content.pin.path, "copy"))?;
        let mut tree = Tree::new(Kind::Table);
        tree.push(key, &self.record, self.pages)?;
        tree.finish(self.pages)
    }

    fn write_table(&mut self, table: TableId, slice: u32) -> Result<u32, StorageError> {
        let Pin { path, schema, .. } = &*self.content.pin;
        let failed = error(path, "copy");
        let table_name = name(schema, table, slice);
        let original_columns = schema.tables[usize::from(table)].original_columns();
        let sql = format!("SELECT * FROM {table_name} ORDER BY key");
        let mut statement = self.connection.prepare(&sql).map_err(&failed)?;
        let mut rows = statement.query([]).map_err(&failed)?;
        let mut tree = Tree::new(Kind::Table);
        let mut bytes = Vec::new();
        while let Some(row) = rows.next().map_err(&failed)? {
            let key = row.get(0).map_err(&failed)?;
            if encode(row, original_columns, key, &mut bytes) != Condition::Intact {
                return Err(wrong_checksum(path, &table_name, key));
            }
            if !self.content.omitted.contains(&(table, slice, key)) {
                // The cell holds the key, and the record has a null in its place.
                self.record.set([ValueRef::Null].into_iter().chain(values(row).skip(1)));
                tree.push(key, &self.record, self.pages)?;
            }
        }
        tree.finish(self.pages)
    }

    fn write_index(&mut self, table: TableId, slice: u32, index: &RowIndex) -> Result<u32, StorageError> {
        let Pin { path, schema, .. } = &*self.content.pin;
        let failed = error(path, "copy");
        let table_name = name(schema, table, slice);
        let mut columns = terms::values(index, "");
        columns.push("key".into());
        let only = terms::presence(index, "").map(|condition| format!(" WHERE {condition}")).unwrap_or_default();
        let (list, index) = (columns.join(", "), index_name(&table_name, index));
        let sql = format!("SELECT {list} FROM {table_name} INDEXED BY {index}{only} ORDER BY {list}");
        let mut statement = self.connection.prepare(&sql).map_err(&failed)?;
        let mut rows = statement.query([]).map_err(&failed)?;
        let mut tree = Tree::new(Kind::Index);
        while let Some(row) = rows.next().map_err(&failed)? {
            let key = row.get(columns.len() - 1).map_err(&failed)?;
            if !self.content.omitted.contains(&(table, slice, key)) {
                self.record.set(values(row));
                tree.push(key, &self.record, self.pages)?;
            }
        }
        tree.finish(self.pages)
    }

    /// Writes the definitions of these tables, indexes and views. Returns the root.
    fn write_catalog(&mut self, roots: &[(String, u32)]) -> Result<u32, StorageError> {
        let failed = error(&self.content.pin.path, "copy");
        // The catalog has no index of names, so a search for each name would take quadratic time.
        let sql = "SELECT name, rowid FROM sqlite_master WHERE type != 'trigger'";
        let mut names = self.connection.prepare(sql).map_err(&failed)?;
        let rows = names.query_map([], |row| row.try_into()).map_err(&failed)?;
        let row_ids: BTreeMap<String, i64> = rows.collect::<Result<_, _>>().map_err(&failed)?;
        let sql = "SELECT type, name, tbl_name, ?2, sql FROM sqlite_master WHERE rowid = ?1";
        let mut statement = self.connection.prepare(sql).map_err(&failed)?;
        let mut tree = Tree::new(Kind::Table);
        for (key, (name, root)) in (1..).zip(roots) {
            // Only a view can be missing. Opening the file creates it.
            let Some(row_id) = row_ids.get(name) else { continue };
            let read = statement.query_row((row_id, root), |row| {
                self.record.set(values(row));
                Ok(())
            });
            read.map_err(&failed)?;
            tree.push(key, &self.record, self.pages)?;
        }
        tree.finish(self.pages)
    }
}

/// Selects the record of the table `checkpoint`.
const CHECKPOINT_RECORD: &str = "SELECT NULL, applied_index, applied_term, configuration, checksum FROM checkpoint";

fn values<'a>(row: &'a rusqlite::Row<'_>) -> impl Iterator<Item = ValueRef<'a>> {
    (0..row.as_ref().column_count()).map(|place| row.get_ref_unwrap(place))
}
