//! Opens a checkpoint file for writing, and implements [`Checkpoint`] for it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use base::rows::{Change, Changes, RowSource, Schema, TableId};
use base::{Millis, Mono};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, TransactionBehavior};

use crate::StorageError;
use crate::checkpoint::interface::{Checkpoint, Reclaimed, RowReader};
use crate::checkpoint::meta::Meta;
use crate::checkpoint::snapshot::{Content, Snapshots, Staged};
use crate::checkpoint::sqlite::format::{
    CREATE_CHECKPOINT, CREATE_FORMAT, check_tables, create_table, format_of, read_meta,
};
use crate::checkpoint::sqlite::indexes::make_indexes;
use crate::checkpoint::sqlite::lookup::FileRows;
use crate::checkpoint::sqlite::names::{existing, name};
use crate::checkpoint::sqlite::open::{NEVER_POISONED, error, open_private, open_read_only};
use crate::checkpoint::sqlite::pin::{DiskUse, Pins};
use crate::checkpoint::sqlite::reader::SqliteReader;
use crate::checkpoint::sqlite::row_counts::RowCounts;
use crate::checkpoint::sqlite::runs::{Filters, LastRuns};
use crate::checkpoint::sqlite::snapshot::SqliteSnapshots;
use crate::checkpoint::sqlite::staged::{Temporary, remove_leftovers};
use crate::checkpoint::sqlite::state::SqliteCheckpoint;
use crate::checkpoint::sqlite::usage::Usage;
use crate::checkpoint::sqlite::views::make_views;
use crate::checkpoint::sqlite::yielding::Yielding;
use crate::checkpoint::sqlite::{caches, edits, install, reclaim, snapshot};
use crate::connection::{BUSY_MAX, open_for_writing};
use crate::space::space;

impl SqliteCheckpoint {
    /// Opens the file, or creates it. Removes leftover snapshot files, and completes an interrupted installation.
    ///
    /// # Errors
    /// The disk failed, the file is damaged, or another build made it; or [`StorageError::Busy`].
    pub fn open(path: &Path, schema: Schema) -> Result<SqliteCheckpoint, StorageError> {
        remove_leftovers(path)?;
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
            && self.pins.any()
            && let Some(disk) = DiskUse::of(&self.path)
        {
            self.pins.revoke_without_room(disk);
        }
        self.resume_pins()
    }

    fn roll_back(&mut self) -> Result<(), StorageError> {
        self.abandon_transaction()
    }

    fn reclaim(&mut self, now: Mono, period: Millis) -> Result<Reclaimed, StorageError> {
        self.resume_pins()?;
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
        self.reopen()
    }

    fn reopen(&mut self) -> Result<(), StorageError> {
        *self = SqliteCheckpoint::connect(&self.path, self.schema, self.replacing.clone(), self.pins.clone())?;
        Ok(())
    }
}
