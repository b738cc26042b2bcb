//! Checkpoints in SQLite files.
//!
//! Each table has a column `key` (the primary key), the columns of its schema, and `checksum`: the CRC-32C of the key
//! and the values in the format of [`base::rows`], with the number of the row's [run](runs). A sliced table is a family
//! `name_1`, `name_2`, …, which the schema's views combine. The table `checkpoint` has one row with the index of the
//! checkpoint.
//!
//! A new row can take a value from a stored one. If that row is damaged, the new row gets an empty text instead, and
//! the complement of its checksum. The damage thus stays detectable, and checkpoints can still be written and restored.
//! A schema can also leave such values [in place](in_place).
//!
//! A schema can grow: a later version adds columns and tables. Added columns follow `checksum`, where SQLite can add
//! them without rewriting the table. Opening a file adds what is missing in one transaction. Snapshots and backups of
//! an earlier version are read as they are.
//!
//! The file uses SQLite's write-ahead mode, in which readers and the writer do not block each other. Only a second
//! writer can block. Every transaction takes the write lock when it begins, so a transaction that has begun never waits
//! for a lock.
//!
//! A transaction ends in SQLite's log without a sync, which is sufficient for readers. `commit` then syncs the log. The
//! log of an earlier process may not be durable: it was never synced, or its sync failed, after which no later sync
//! writes the same pages. So the first transaction of a process rewrites the log. Until then, SQLite does not copy the
//! log into the main file: a power failure could tear the copy, and the log would not be there to repair it.

mod caches;
mod edits;
mod held_log;
mod image;
mod in_place;
mod indexes;
mod install;
mod look;
mod lookup;
mod names;
mod pages;
mod pin;
mod reclaim;
mod row_counts;
mod runs;
mod salvage;
mod scan;
mod scrub;
mod snapshot;
mod terms;
mod verify;
mod views;
mod write;
mod yielding;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use base::checksum::crc32c;
use base::codec::Malformed;
use base::rows::{
    Change, Changes, IndexRange, Row, RowSource, RowVisitor, RowWriter, Schema, TableId, Unreadable, Value,
};
use base::{Index, Millis, Mono, Term};
use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OpenFlags, Statement, TransactionBehavior, params};

use crate::StorageError;
use crate::checkpoint::snapshot::Content;
use crate::checkpoint::{BUSY_MAX, Checkpoint, Meta, Reclaimed, RowReader, Snapshots, Staged, StoredRow};
use crate::connection::{keep_plans, open_for_writing};
use crate::space::space;

pub use caches::{PAGE_CACHE_BYTES_MAX, limit_filters, limit_page_caches};
use held_log::HeldLog;
use in_place::{InPlace, value_at, with_value};
use indexes::{index_name, make_indexes};
pub use look::{CheckpointFile, Counted};
use lookup::FileRows;
use names::{existing, name};
use pin::Pins;
use reclaim::Usage;
use row_counts::{RowCounts, Via};
use runs::{Filters, LastRuns};
pub use salvage::{DroppedRow, drop_damaged_rows};
pub(super) use snapshot::StagedFile;
use snapshot::{SqliteSnapshots, Temporary};
pub use verify::{miscounted_tables, verify_file};
use views::make_views;
use yielding::Yielding;

/// The highest format that this program reads.
const FORMAT_MAX: i64 = 5;

/// Returns the format of files with this schema: [`FORMAT_MAX`] if the schema has grown, otherwise 1.
fn format_of(schema: &Schema) -> i64 {
    let has_grown = schema.tables.iter().any(|table| table.original_columns() < table.columns.len());
    if has_grown { FORMAT_MAX } else { 1 }
}

/// Definitions of the tables that every checkpoint has.
const CREATE_FORMAT: &str = "CREATE TABLE format (value INTEGER NOT NULL)";
const CREATE_CHECKPOINT: &str = "CREATE TABLE checkpoint (
                key INTEGER PRIMARY KEY, applied_index INTEGER, applied_term INTEGER, configuration BLOB, \
                checksum INTEGER
             )";

/// One shard's checkpoint file.
pub struct SqliteCheckpoint {
    path: PathBuf,
    connection: Connection,
    /// The main file. Closing it releases all locks that SQLite holds on it in this process, so it outlives
    /// `connection`.
    file: File,
    schema: Schema,
    /// The existing tables with their slices. The slice is 0 for a table that is not sliced.
    tables: BTreeSet<(TableId, u32)>,
    row_counts: RowCounts,
    last_runs: LastRuns,
    in_transaction: bool,
    /// This transaction has added or dropped a slice.
    views_are_stale: bool,
    /// The keys of the rows that have got an [owner](in_place) in this transaction.
    owned: RefCell<BTreeSet<i64>>,
    /// SQLite's log may hold records of an earlier process that were not rewritten yet.
    log_is_found: bool,
    /// Locked while the file is replaced, or opened by another thread.
    replacing: Arc<Mutex<()>>,
    /// See [`Checkpoint::take_damage`].
    damage: Cell<Option<StorageError>>,
    pins: Arc<Pins>,
    usage: Usage,
    held_log: Option<HeldLog>,
    yielding: Yielding,
}

/// The state of SQLite's log.
struct LogState {
    pages: u64,
    /// The number of these pages that the main file has. It stays the same while one reader uses an older version.
    copied: i64,
    /// Whether the main file has all its pages, durably. No reader then uses an older version.
    is_copied: bool,
}

/// Converts errors of SQLite. Damage and a failing disk call for different actions of the operator.
fn error(path: &Path, doing: &'static str) -> impl Fn(rusqlite::Error) -> StorageError {
    move |cause| {
        use rusqlite::Error::{InvalidColumnType, Utf8Error};
        use rusqlite::ErrorCode::{DatabaseBusy, DatabaseCorrupt, NotADatabase};
        let file = path.display().to_string();
        match cause.sqlite_error_code() {
            Some(DatabaseCorrupt | NotADatabase) => StorageError::damaged(&file, None, cause.to_string()),
            Some(DatabaseBusy) => StorageError::Busy { file },
            // This program reads each value with the type that it has written.
            None if matches!(cause, InvalidColumnType(..) | Utf8Error(..)) => {
                StorageError::damaged(&file, None, cause.to_string())
            }
            _ => StorageError::failed(doing, &file, std::io::Error::other(cause)),
        }
    }
}

/// Opens the file, or creates it so that only its owner can read it. SQLite gives its other files the same mode.
fn open_private(path: &Path) -> Result<File, StorageError> {
    let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
    opened.map_err(|cause| StorageError::failed("open", &path.display().to_string(), cause))
}

impl SqliteCheckpoint {
    /// Opens the file, or creates it. Removes leftover snapshot files, and completes an interrupted installation.
    ///
    /// # Errors
    /// The disk failed, the file is damaged, or another build made it; or [`StorageError::Busy`].
    pub fn open(path: &Path, schema: Schema) -> Result<SqliteCheckpoint, StorageError> {
        snapshot::remove_leftovers(path)?;
        install::complete(path)?;
        SqliteCheckpoint::connect(path, schema, Arc::default(), Arc::default())
    }

    /// Closes the file and copies SQLite's log into it, so that the checkpoint is one file.
    ///
    /// # Errors
    /// The disk failed, or another connection is open.
    pub fn close(mut self) -> Result<(), StorageError> {
        self.adopt_log()?;
        let failed = error(&self.path, "close");
        self.connection.flush_prepared_statement_cache();
        self.connection.pragma_update(None, "journal_mode", "delete").map_err(&failed)?;
        self.connection.close().map_err(|(_, cause)| failed(cause))
    }

    /// Returns a closed file as a snapshot that can replace another checkpoint. The file is kept if it is not
    /// installed.
    ///
    /// # Errors
    /// The file cannot be read, or is not a checkpoint with this schema.
    pub fn staged(path: &Path, schema: Schema) -> Result<Staged, StorageError> {
        snapshot::read_staged(Temporary::kept(path), schema)
    }

    fn connect(
        path: &Path,
        schema: Schema,
        replacing: Arc<Mutex<()>>,
        pins: Arc<Pins>,
    ) -> Result<SqliteCheckpoint, StorageError> {
        let failed = error(path, "open");
        let file = open_private(path)?;
        let log = install::log_of(path);
        let log_is_found =
            log.try_exists().map_err(|cause| StorageError::failed("check for", &log.display().to_string(), cause))?;
        let connection = open_for_writing(path).map_err(&failed)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, log_is_found).map_err(&failed)?;
        connection.busy_timeout(BUSY_MAX).map_err(&failed)?;
        // A statement with several rows has a journal, which must not need a temporary file outside the data directory.
        connection.pragma_update(None, "temp_store", "memory").map_err(&failed)?;
        connection.pragma_update(None, "journal_mode", "wal").map_err(&failed)?;
        connection.pragma_update(None, "synchronous", "normal").map_err(&failed)?;
        caches::size_for_writer(&connection).map_err(&failed)?;
        connection.pragma_update(None, "wal_autocheckpoint", 0).map_err(&failed)?;
        let mut checkpoint = SqliteCheckpoint {
            path: path.into(),
            connection,
            file,
            schema,
            tables: BTreeSet::new(),
            row_counts: RowCounts::default(),
            last_runs: LastRuns::default(),
            in_transaction: false,
            views_are_stale: false,
            owned: RefCell::default(),
            log_is_found,
            replacing,
            damage: Cell::default(),
            pins,
            usage: Usage::default(),
            held_log: None,
            yielding: Yielding::default(),
        };
        checkpoint.make_tables().map_err(&failed)?;
        let found = check_tables(&checkpoint.connection, path, &schema)?;
        checkpoint.add_missing(&found.missing).map_err(&failed)?;
        checkpoint.tables = existing(&checkpoint.connection, &schema).map_err(&failed)?;
        // An earlier build may have made other views and fewer indexes.
        make_views(&checkpoint.connection, &schema, &checkpoint.tables).map_err(&failed)?;
        checkpoint.add_indexes().map_err(&failed)?;
        checkpoint.last_runs.find(&checkpoint.connection, &schema).map_err(&failed)?;
        edits::watch(&checkpoint.connection).map_err(&failed)?;
        // Earlier releases also write files of format 1, and would leave wrong counts.
        if format_of(&schema) > 1 {
            let counts = RowCounts::keep(&checkpoint.connection, &schema, &checkpoint.tables);
            checkpoint.row_counts = counts.map_err(&failed)?;
        }
        // The file's name must be durable before the write-ahead log frees entries that the checkpoint covers.
        install::sync_folder(&install::folder(path))?;
        Ok(checkpoint)
    }

    fn make_tables(&mut self) -> rusqlite::Result<()> {
        let exists: bool = self.connection.query_row(
            "SELECT count(*) > 0 FROM sqlite_master WHERE name = 'checkpoint'",
            [],
            |row| row.get(0),
        )?;
        if exists {
            return Ok(());
        }
        let transaction = self.connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        transaction.execute_batch(CREATE_FORMAT)?;
        transaction.execute_batch(CREATE_CHECKPOINT)?;
        transaction.execute("INSERT INTO format VALUES (?)", [format_of(&self.schema)])?;
        for (table, definition) in self.schema.tables.iter().enumerate() {
            if !definition.sliced {
                transaction.execute_batch(&create_table(&self.schema, table as TableId, 0))?;
                make_indexes(&transaction, &self.schema, table as TableId, 0)?;
            }
        }
        make_views(&transaction, &self.schema, &existing(&transaction, &self.schema)?)?;
        transaction.commit()
    }

    /// Adds tables and columns to a file of an earlier version. Changes only definitions, not rows.
    fn add_missing(&mut self, missing: &[String]) -> rusqlite::Result<()> {
        if missing.is_empty() {
            return Ok(());
        }
        let transaction = self.connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        missing.iter().try_for_each(|sql| transaction.execute_batch(sql))?;
        transaction.commit()
    }

    fn begin(&mut self) -> Result<(), StorageError> {
        if !self.in_transaction {
            self.connection.execute_batch("BEGIN IMMEDIATE").map_err(error(&self.path, "write"))?;
            self.in_transaction = true;
            self.row_counts.on_begin();
        }
        if self.log_is_found {
            // The transaction excludes all other writers of the log.
            install::write_log_again(&self.path)?;
            install::sync_log(&self.path)?;
            self.log_is_found = false;
            self.copy_log_on_close(true)?;
        }
        Ok(())
    }

    /// Ends the transaction without a sync.
    fn end_transaction(&mut self, meta: &Meta) -> Result<(), StorageError> {
        let path = self.path.clone();
        let failed = error(&path, "write");
        self.begin()?;
        if self.views_are_stale {
            make_views(&self.connection, &self.schema, &self.tables).map_err(&failed)?;
            self.views_are_stale = false;
        }
        let values =
            params![meta.index.0 as i64, meta.term.0 as i64, meta.configuration, i64::from(meta_checksum(meta))];
        self.connection.execute("INSERT OR REPLACE INTO checkpoint VALUES (0, ?, ?, ?, ?)", values).map_err(&failed)?;
        self.row_counts.before_commit(&self.connection).map_err(&failed)?;
        self.connection.execute_batch("COMMIT").map_err(&failed)?;
        self.owned.get_mut().clear();
        self.in_transaction = false;
        Ok(())
    }

    /// Rewrites the log of an earlier process, if that is still due.
    fn adopt_log(&mut self) -> Result<(), StorageError> {
        if self.log_is_found {
            self.begin()?;
            self.connection.execute_batch("COMMIT").map_err(error(&self.path, "write"))?;
            self.in_transaction = false;
        }
        Ok(())
    }

    /// Syncs SQLite's log and copies it into the main file.
    fn keep_log(&self) -> Result<LogState, StorageError> {
        let kept = install::sync_log(&self.path).and_then(|()| self.copy_log());
        if kept.is_err() {
            // The next process finds the log and rewrites it.
            self.copy_log_on_close(false)?;
        }
        kept
    }

    /// Copies the durable part of SQLite's log into the main file, up to the oldest version that a reader uses. A later
    /// call copies the rest.
    fn copy_log(&self) -> Result<LogState, StorageError> {
        let state = self.connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| {
            let (is_busy, pages, copied): (bool, i64, i64) = row.try_into()?;
            Ok(LogState { pages: pages.try_into().unwrap_or(0), copied, is_copied: !is_busy && copied == pages })
        });
        state.map_err(error(&self.path, "write"))
    }

    /// Notes whether a reader, other than a snapshot or a backup, has kept a part of the log from being copied.
    fn note_reader(&mut self, log: &LogState) -> Result<(), StorageError> {
        let before = self.held_log.take();
        if !log.is_copied && !self.pins.any() {
            let page_bytes = reclaim::number(&self.connection, "page_size").map_err(error(&self.path, "read"))?;
            self.held_log = Some(HeldLog::after_copy(before, log.copied, log.pages * page_bytes));
        }
        Ok(())
    }

    /// Returns the size of SQLite's log in bytes, if a report about its reader is due.
    fn report_reader(&mut self, now: Mono) -> Result<Option<u64>, StorageError> {
        if self.in_transaction || !self.held_log.as_mut().is_some_and(|held| held.is_due(now)) {
            return Ok(None);
        }
        // The reader may have ended since the last commit.
        let log = self.keep_log()?;
        self.note_reader(&log)?;
        Ok(self.held_log.as_mut().and_then(|held| held.take_report(now)))
    }

    /// Sets whether SQLite copies its log into the main file when the connection closes.
    fn copy_log_on_close(&self, copies: bool) -> Result<(), StorageError> {
        let set = self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, !copies);
        set.map(drop).map_err(error(&self.path, "close"))
    }

    /// Creates a slice if it does not exist.
    fn ensure_slice(&mut self, table: TableId, slice: u32) -> rusqlite::Result<()> {
        if self.tables.insert((table, slice)) {
            self.connection.execute_batch(&create_table(&self.schema, table, slice))?;
            make_indexes(&self.connection, &self.schema, table, slice)?;
            self.views_are_stale = true;
        }
        Ok(())
    }

    fn drop_slice(&mut self, table: TableId, slice: u32) -> rusqlite::Result<()> {
        if !self.tables.remove(&(table, slice)) {
            return Ok(());
        }
        // Cached statements would lock the table.
        self.connection.flush_prepared_statement_cache();
        self.views_are_stale = true;
        let name = name(&self.schema, table, slice);
        self.connection.execute_batch(&format!("DROP TABLE {name}"))?;
        self.last_runs.on_dropped(table, slice);
        self.row_counts.on_dropped(&self.connection, &name)
    }
}

impl Checkpoint for SqliteCheckpoint {
    fn meta(&self) -> Result<Option<Meta>, StorageError> {
        read_meta(&self.connection, &self.path)
    }

    fn rows(&mut self) -> Box<dyn RowSource + '_> {
        Box::new(FileRows::new(&self.connection, &self.path, self.schema, self.tables.clone()))
    }

    fn write(&mut self, changes: &Changes) -> Result<(), StorageError> {
        self.begin()?;
        let mut changes = changes.iter().peekable();
        // Consecutive changes of the same kind and table share a statement.
        while let Some(change) = changes.next() {
            match change {
                Change::Put { table, slice, key, row } => {
                    self.ensure_slice(table, slice).map_err(error(&self.path, "write"))?;
                    let more = std::iter::from_fn(|| match changes.peek() {
                        Some(Change::Put { table: t, slice: s, key, row }) if (*t, *s) == (table, slice) => {
                            let next = (*key, *row);
                            changes.next();
                            Some(next)
                        }
                        _ => None,
                    });
                    self.put_run(table, slice, std::iter::once((key, row)).chain(more))?;
                }
                Change::Delete { table, slice, key } => {
                    let more = std::iter::from_fn(|| match changes.peek() {
                        Some(Change::Delete { table: t, slice: s, key }) if (*t, *s) == (table, slice) => {
                            let next = *key;
                            changes.next();
                            Some(next)
                        }
                        _ => None,
                    });
                    self.delete_run(table, slice, std::iter::once(key).chain(more))?;
                }
                Change::DropSlice { table, slice } => {
                    self.list_orphans(table, slice)?;
                    self.drop_slice(table, slice).map_err(error(&self.path, "write"))?;
                }
            }
        }
        let free_pages = reclaim::number(&self.connection, "freelist_count").map_err(error(&self.path, "write"))?;
        self.usage.on_free_pages(free_pages);
        Ok(())
    }

    fn take_damage(&mut self) -> Option<StorageError> {
        self.damage.take()
    }

    fn commit(&mut self, meta: &Meta) -> Result<(), StorageError> {
        self.begin()?;
        self.delete_orphans()?;
        self.end_transaction(meta)?;
        let log = self.keep_log()?;
        self.usage.on_commit(log.pages);
        self.note_reader(&log)?;
        if !log.is_copied
            && let Ok(space) = space(&self.path)
        {
            self.pins.revoke_below(space.free);
        }
        Ok(())
    }

    fn reclaim(&mut self, now: Mono, period: Millis) -> Result<Reclaimed, StorageError> {
        match self.report_reader(now)? {
            Some(log_bytes) => Ok(Reclaimed::Held { file: self.path.display().to_string(), log_bytes }),
            None if self.sweep()? => Ok(Reclaimed::Part),
            None => self.reclaim_step(now, period),
        }
    }

    fn kept_bytes(&self) -> u64 {
        self.usage.kept_bytes()
    }

    fn show(&mut self, meta: &Meta) -> Result<(), StorageError> {
        // Only a commit lets SQLite use its log again, so many lists in a row could fill a small disk.
        let log_bytes = std::fs::metadata(install::log_of(&self.path)).map_or(0, |log| log.len());
        let is_log_large = space(&self.path).is_ok_and(|space| log_bytes > space.free / 8);
        if is_log_large { self.commit(meta) } else { self.end_transaction(meta) }
    }

    fn reader(&self) -> Result<Box<dyn RowReader>, StorageError> {
        let connection = open_read_only(&self.path)?;
        let mut reader = SqliteReader {
            path: self.path.clone(),
            connection,
            schema: self.schema,
            version: -1,
            tables: BTreeSet::new(),
            verifies_scans: false,
            filters: Filters::default(),
        };
        // SQLite opens its log at the first read. Reading now binds the connection to the log of this file, even if an
        // installation replaces the file later.
        reader.refresh().map_err(error(&self.path, "read"))?;
        Ok(Box::new(reader))
    }

    fn snapshots(&self) -> Arc<dyn Snapshots> {
        Arc::new(SqliteSnapshots {
            path: self.path.clone(),
            schema: self.schema,
            replacing: self.replacing.clone(),
            pins: self.pins.clone(),
        })
    }

    fn install(&mut self, staged: Staged) -> Result<(), StorageError> {
        let Content::File(staged) = staged.content else {
            panic!("a checkpoint installs only snapshots that it has received itself");
        };
        let replacing = self.replacing.clone();
        let _replacing = replacing.lock().expect(NEVER_POISONED);
        staged.decide(&self.path)?;
        // Closes the old file. SQLite may copy its log into it, which is harmless, because both are removed.
        self.connection = Connection::open_in_memory().map_err(error(&self.path, "close"))?;
        install::complete(&self.path)?;
        *self = SqliteCheckpoint::connect(&self.path, self.schema, replacing.clone(), self.pins.clone())?;
        Ok(())
    }
}

const NEVER_POISONED: &str = "no thread panics while it holds this lock";

fn open_read_only(path: &Path) -> Result<Connection, StorageError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags).map_err(error(path, "open"))?;
    connection.busy_timeout(BUSY_MAX).map_err(error(path, "open"))?;
    keep_plans(&connection).map_err(error(path, "open"))?;
    caches::size_for_reader(&connection);
    Ok(connection)
}

/// The tables of a checkpoint file.
struct FoundTables {
    /// As in [`SqliteCheckpoint::tables`].
    tables: BTreeSet<(TableId, u32)>,
    /// The statements that add the tables and columns that an earlier version did not have, and raise its format.
    missing: Vec<String>,
}

/// Finds the tables of a file. Fails if they are not those of this program and schema, or of an earlier version of the
/// schema.
fn check_tables(connection: &Connection, path: &Path, schema: &Schema) -> Result<FoundTables, StorageError> {
    let failed = error(path, "read");
    verify::verify_catalog(connection, path)?;
    let foreign = |what: String| StorageError::Foreign { directory: path.display().to_string(), what };
    let mut statement =
        connection.prepare("SELECT name, sql FROM sqlite_master WHERE type = 'table'").map_err(&failed)?;
    let definitions = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).map_err(&failed)?;
    let definitions: BTreeMap<String, String> = definitions.collect::<Result<_, _>>().map_err(&failed)?;
    if definitions.get("format").is_none_or(|sql| sql != CREATE_FORMAT) {
        return Err(foreign("the file is a database of another program".into()));
    }
    let format: i64 = connection.query_row("SELECT value FROM format", [], |row| row.get(0)).map_err(&failed)?;
    if format > FORMAT_MAX {
        let what = format!(
            "the file has format {format}, but this program reads formats up to {FORMAT_MAX}; use a newer program"
        );
        return Err(foreign(what));
    }
    let absent = |name: &str| foreign(format!("the table {name} is missing; another build made this file"));
    let differs = |name: &str| foreign(format!("the table {name} has other columns; another build made this file"));
    if definitions.get("checkpoint").ok_or_else(|| absent("checkpoint"))? != CREATE_CHECKPOINT {
        return Err(differs("checkpoint"));
    }
    let tables = existing(connection, schema).map_err(&failed)?;
    let mut missing = Vec::new();
    for (table, definition) in (0..).zip(schema.tables).filter(|(table, _)| !tables.contains(&(*table, 0))) {
        match definition.original_columns() {
            _ if definition.sliced => {}
            0 => missing.push(create_table(schema, table, 0)),
            _ => return Err(absent(definition.name)),
        }
    }
    for (table, slice) in &tables {
        let name = name(schema, *table, *slice);
        let definition = &schema.tables[usize::from(*table)];
        // Each version of the table has one more column than the version before.
        let mut versions = definition.original_columns()..=definition.columns.len();
        let is_found = |columns: &usize| definitions[&name] == table_with(schema, *table, *slice, *columns);
        let columns = versions.find(is_found).ok_or_else(|| differs(&name))?;
        let added = definition.columns[columns..].iter();
        missing.extend(added.map(|column| format!("ALTER TABLE {name} ADD COLUMN {} {}", column.name, column.kind)));
    }
    // A version may differ from the one before only in sliced tables, which are created with their first row.
    if format < format_of(schema) {
        missing.push(format!("PRAGMA user_version = {}", first_format(connection).map_err(&failed)?));
        missing.push(format!("UPDATE format SET value = {}", format_of(schema)));
    }
    Ok(FoundTables { tables, missing })
}

/// Returns the format that a file had before this program has converted it. SQLite's `user_version` keeps that.
fn first_format(connection: &Connection) -> rusqlite::Result<u32> {
    let sql = "SELECT coalesce(nullif(user_version, 0), value) FROM pragma_user_version, format";
    connection.query_row(sql, [], |row| row.get(0))
}

fn read_meta(connection: &Connection, path: &Path) -> Result<Option<Meta>, StorageError> {
    let failed = error(path, "read");
    let mut statement = connection
        .prepare("SELECT applied_index, applied_term, configuration, checksum FROM checkpoint")
        .map_err(&failed)?;
    let mut rows = statement.query([]).map_err(&failed)?;
    let Some(row) = rows.next().map_err(&failed)? else {
        return Ok(None);
    };
    let meta = Meta {
        index: Index(row.get::<_, i64>(0).map_err(&failed)? as u64),
        term: Term(row.get::<_, i64>(1).map_err(&failed)? as u64),
        configuration: row.get(2).map_err(&failed)?,
    };
    if row.get::<_, i64>(3).map_err(&failed)? != i64::from(meta_checksum(&meta)) {
        let file = path.display().to_string();
        return Err(StorageError::damaged(&file, None, "the row of table checkpoint has a wrong checksum"));
    }
    Ok(Some(meta))
}

struct Rows<'a> {
    path: &'a Path,
    connection: &'a Connection,
    schema: &'a Schema,
    tables: &'a BTreeSet<(TableId, u32)>,
}

impl RowSource for Rows<'_> {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        let Rows { path, connection, schema, tables } = *self;
        for &(_, slice) in tables.range((table, 0)..=(table, u32::MAX)) {
            let unreadable = |what: String| Unreadable(format!("{}: {what}", path.display()));
            let table_name = name(schema, table, slice);
            let failed = |cause: rusqlite::Error| unreadable(format!("table {table_name}: {cause}"));
            let sql = format!("SELECT * FROM {table_name} ORDER BY key");
            let mut statement = connection.prepare(&sql).map_err(failed)?;
            let mut rows = statement.query([]).map_err(failed)?;
            let mut bytes = Vec::new();
            while let Some(row) = rows.next().map_err(failed)? {
                let damaged = |key: i64| unreadable(format!("row {key} of table {table_name} has a wrong checksum"));
                let key =
                    self.load((table, slice), row, &mut bytes).map_err(|cause| crate::error::unreadable(&cause))?;
                visit(slice, key, Row(&bytes)).map_err(|Malformed| damaged(key))?;
            }
        }
        Ok(())
    }
}

struct SqliteReader {
    path: PathBuf,
    connection: Connection,
    schema: Schema,
    /// SQLite's schema version at which `tables` was read.
    version: i64,
    tables: BTreeSet<(TableId, u32)>,
    /// See [`RowReader::verify_scans`].
    verifies_scans: bool,
    filters: Filters,
}

impl SqliteReader {
    fn rows(&self) -> Rows<'_> {
        Rows { path: &self.path, connection: &self.connection, schema: &self.schema, tables: &self.tables }
    }

    fn refresh(&mut self) -> rusqlite::Result<()> {
        let version = self.connection.pragma_query_value(None, "schema_version", |row| row.get(0))?;
        if version != self.version {
            self.tables = existing(&self.connection, &self.schema)?;
            self.version = version;
        }
        Ok(())
    }

    fn find_in_transaction(&mut self, table: TableId, key: i64) -> Result<Option<StoredRow>, StorageError> {
        if !self.schema.tables[usize::from(table)].sliced {
            let bytes = read_row(&self.connection, &self.path, &self.schema, table, 0, key)?;
            return Ok(bytes.map(|bytes| StoredRow { slice: 0, bytes }));
        }
        self.refresh().map_err(error(&self.path, "read"))?;
        for (_, slice) in self.tables.range((table, 0)..=(table, u32::MAX)).rev() {
            if let Some(bytes) = read_row(&self.connection, &self.path, &self.schema, table, *slice, key)? {
                return Ok(Some(StoredRow { slice: *slice, bytes }));
            }
        }
        Ok(None)
    }
}

impl RowReader for SqliteReader {
    fn release_memory(&mut self) {
        caches::release(&self.connection);
        self.version = -1;
        self.filters = Filters::default();
    }

    fn begin(&mut self) -> Result<Option<Meta>, StorageError> {
        let path = self.path.clone();
        let failed = error(&path, "read");
        self.connection.execute_batch("BEGIN").map_err(&failed)?;
        self.filters.on_begin();
        let begun = self.refresh().map_err(&failed).and_then(|()| read_meta(&self.connection, &path));
        if begun.is_err() {
            // The first error is the more useful one.
            let _ = self.end();
        }
        begun
    }

    fn end(&mut self) -> Result<(), StorageError> {
        if self.connection.is_autocommit() {
            return Ok(());
        }
        // After SQLite has found damage, a commit fails and leaves the transaction open.
        self.connection.execute_batch("ROLLBACK").map_err(error(&self.path, "read"))
    }

    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Vec<u8>>, StorageError> {
        self.rows().get(table, slice, key)
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), StorageError> {
        let SqliteReader { path, connection, schema, tables, filters, .. } = self;
        Rows { path, connection, schema, tables }.walk(range, filters, visit)
    }

    fn verify_row_counts(&mut self, tables: &[TableId], rows_max: u64) -> Result<bool, StorageError> {
        let mut rows: u64 = 0;
        for (table, slice) in self.tables.iter().filter(|(table, _)| tables.contains(table)) {
            let table = name(&self.schema, *table, *slice);
            let expected = row_counts::expected(&self.connection, &table).map_err(error(&self.path, "read"))?;
            rows = rows.saturating_add_signed(expected.unwrap_or(0));
            if rows > rows_max {
                return Ok(false);
            }
            verify::verify_count(&self.connection, &self.path, &table, Via::Index)?;
        }
        Ok(true)
    }

    fn verify_scans(&mut self, verifies: bool) {
        self.verifies_scans = verifies;
    }

    fn find(&mut self, table: TableId, key: i64) -> Result<Option<StoredRow>, StorageError> {
        let path = self.path.clone();
        let failed = error(&path, "read");
        // One transaction, so that the list of slices and the row match.
        self.connection.execute_batch("BEGIN").map_err(&failed)?;
        let found = self.find_in_transaction(table, key);
        self.end()?;
        found
    }
}

fn read_row(
    connection: &Connection,
    path: &Path,
    schema: &Schema,
    table: TableId,
    slice: u32,
    key: i64,
) -> Result<Option<Vec<u8>>, StorageError> {
    let failed = error(path, "read");
    let table_name = name(schema, table, slice);
    let mut statement: rusqlite::CachedStatement<'_> =
        connection.prepare_cached(&format!("SELECT * FROM {table_name} WHERE key = ?")).map_err(&failed)?;
    let statement: &mut Statement<'_> = &mut statement;
    let mut rows = statement.query([key]).map_err(&failed)?;
    let Some(row) = rows.next().map_err(&failed)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    match encode(row, schema.tables[usize::from(table)].original_columns(), key, &mut bytes) {
        Condition::Intact => fill_in(connection, path, schema, (table, key), &mut bytes).map(|()| Some(bytes)),
        Condition::ValueLost | Condition::Damaged => Err(wrong_checksum(path, &table_name, key)),
    }
}

/// Reads a row whose value another row takes.
fn read_source(
    connection: &Connection,
    path: &Path,
    schema: &Schema,
    (table, key): (TableId, i64),
) -> Result<Vec<u8>, StorageError> {
    read_row(connection, path, schema, table, 0, key)?.ok_or_else(|| {
        let what = format!("{} has no row {key}", name(schema, table, 0));
        StorageError::damaged(&path.display().to_string(), None, what)
    })
}

/// Gives a row the value that it has left [in place](in_place), if it has. After an error, that value is an empty text.
fn fill_in(
    connection: &Connection,
    path: &Path,
    schema: &Schema,
    (table, key): (TableId, i64),
    row: &mut Vec<u8>,
) -> Result<(), StorageError> {
    let owner = InPlace::of_owner(schema, table).filter(|(_, place)| value_at(Row(row), *place) == Some(Value::Null));
    let Some((in_place, place)) = owner else { return Ok(()) };
    let source = read_source(connection, path, schema, (in_place.source, key));
    let value = source.as_ref().ok().and_then(|source| value_at(Row(source), 0));
    *row = with_value(Row(row), place, value.unwrap_or(Value::Text("")));
    source.map(drop)
}

fn wrong_checksum(path: &Path, table: &str, key: i64) -> StorageError {
    StorageError::damaged(&path.display().to_string(), None, format!("row {key} of table {table} has a wrong checksum"))
}

/// What the checksum of a row says about it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Intact,
    /// The row was written without a stored value, because that value was damaged. Its other values are intact.
    ValueLost,
    Damaged,
}

/// Encodes the values of a row in the format of [`base::rows`], and compares them with its checksum, which follows the
/// `original` columns. A file of an earlier version may lack added columns.
fn encode(row: &rusqlite::Row<'_>, original: usize, key: i64, bytes: &mut Vec<u8>) -> Condition {
    bytes.clear();
    let mut writer = RowWriter::new(bytes);
    for place in (1..row.as_ref().column_count()).filter(|place| *place != original + 1) {
        match value(row, place) {
            Ok(value) if place <= original => writer.value(value),
            Ok(value) => writer.added(value),
            Err(_) => return Condition::Damaged,
        }
    }
    let computed = checksum(key, bytes);
    match row.get_ref(original + 1).map(without_run) {
        Ok(ValueRef::Integer(stored)) if stored == i64::from(computed) => Condition::Intact,
        Ok(ValueRef::Integer(stored)) if stored == i64::from(!computed) => Condition::ValueLost,
        _ => Condition::Damaged,
    }
}

/// Returns one value of a row.
fn value<'a>(row: &'a rusqlite::Row<'_>, place: usize) -> rusqlite::Result<Value<'a>> {
    Ok(match row.get_ref(place)? {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => Value::Int(number),
        ValueRef::Text(text) => Value::Text(std::str::from_utf8(text)?),
        ValueRef::Blob(blob) => Value::Blob(blob),
        ValueRef::Real(_) => {
            return Err(rusqlite::Error::InvalidColumnType(place, "a value".into(), rusqlite::types::Type::Real));
        }
    })
}

fn checksum(key: i64, row: &[u8]) -> u32 {
    crc32c(crc32c(0, &key.to_le_bytes()), row)
}

/// Returns the column `checksum` for a row of a [run](runs). The lower half also covers the number of the run.
fn with_run(checksum: u32, run: u32) -> i64 {
    i64::from(run) << 32 | i64::from(checksum ^ run)
}

/// Returns the value that the column `checksum` would have in run 0.
fn without_run(stored: ValueRef<'_>) -> ValueRef<'_> {
    match stored {
        ValueRef::Integer(stored) => ValueRef::Integer((stored as u32 ^ (stored >> 32) as u32).into()),
        damaged => damaged,
    }
}

fn meta_checksum(meta: &Meta) -> u32 {
    crc32c(crc32c(crc32c(0, &meta.index.0.to_le_bytes()), &meta.term.0.to_le_bytes()), &meta.configuration)
}

fn create_table(schema: &Schema, table: TableId, slice: u32) -> String {
    table_with(schema, table, slice, schema.tables[usize::from(table)].columns.len())
}

/// Returns the definition that a table had when it had this number of columns. Added columns follow the checksum, as
/// SQLite appends them.
fn table_with(schema: &Schema, table: TableId, slice: u32, columns: usize) -> String {
    let definition = &schema.tables[usize::from(table)];
    let (original, added) = definition.columns[..columns].split_at(definition.original_columns());
    let original: String = original.iter().map(|column| format!("{} {}, ", column.name, column.kind)).collect();
    let added: String = added.iter().map(|column| format!(", {} {}", column.name, column.kind)).collect();
    format!("CREATE TABLE {} (key INTEGER PRIMARY KEY, {original}checksum INTEGER{added})", name(schema, table, slice))
}
