//! Begins and ends the writer's transactions, and makes SQLite's log durable.

use base::Mono;
use rusqlite::config::DbConfig;
use rusqlite::params;

use crate::StorageError;
use crate::checkpoint::meta::Meta;
use crate::checkpoint::sqlite::format::meta_checksum;
use crate::checkpoint::sqlite::held_log::HeldLog;
use crate::checkpoint::sqlite::names::existing;
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::state::SqliteCheckpoint;
use crate::checkpoint::sqlite::views::make_views;
use crate::checkpoint::sqlite::{install, reclaim};

/// The state of SQLite's log.
#[derive(Default)]
pub(super) struct LogState {
    pub(super) pages: u64,
    /// The number of these pages that the main file has. It stays the same while one reader uses an older version.
    pub(super) copied: i64,
    /// Whether the main file has all its pages, durably. No reader then uses an older version.
    pub(super) is_copied: bool,
    /// Whether the main file lacks the space for its pages. The numbers are then unknown.
    pub(super) is_full: bool,
}

impl SqliteCheckpoint {
    pub(super) fn begin(&mut self) -> Result<(), StorageError> {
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
    pub(super) fn end_transaction(&mut self, meta: &Meta) -> Result<(), StorageError> {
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

    /// Ends a transaction that has failed, and copies and truncates SQLite's log, which returns the space of its pages.
    pub(super) fn abandon_transaction(&mut self) -> Result<(), StorageError> {
        let path = self.path.clone();
        let failed = error(&path, "write");
        if !self.connection.is_autocommit() {
            self.connection.execute_batch("ROLLBACK").map_err(&failed)?;
        }
        (self.in_transaction, self.views_are_stale) = (false, false);
        self.owned.get_mut().clear();
        self.tables = existing(&self.connection, &self.schema).map_err(&failed)?;
        self.adopt_log()?;
        if self.keep_log()?.is_copied { self.truncate_log() } else { Ok(()) }
    }

    /// Rewrites the log of an earlier process, if that is still due.
    pub(super) fn adopt_log(&mut self) -> Result<(), StorageError> {
        if self.log_is_found {
            self.begin()?;
            self.connection.execute_batch("COMMIT").map_err(error(&self.path, "write"))?;
            self.in_transaction = false;
        }
        Ok(())
    }

    /// Syncs SQLite's log and copies it into the main file.
    pub(super) fn keep_log(&self) -> Result<LogState, StorageError> {
        let kept = install::sync_log(&self.path).and_then(|()| self.copy_log());
        if kept.is_err() {
            // The next process finds the log and rewrites it.
            self.copy_log_on_close(false)?;
        }
        kept
    }

    /// Copies the durable part of SQLite's log into the main file, up to the oldest version that a reader uses, and as
    /// far as the disk has space. A later call copies the rest.
    pub(super) fn copy_log(&self) -> Result<LogState, StorageError> {
        let state = self.connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| {
            let (is_busy, pages, copied): (bool, i64, i64) = row.try_into()?;
            let is_copied = !is_busy && copied == pages;
            Ok(LogState { pages: pages.try_into().unwrap_or(0), copied, is_copied, is_full: false })
        });
        match state.map_err(error(&self.path, "write")) {
            Err(error) if error.is_full() => Ok(LogState { is_full: true, ..LogState::default() }),
            state => state,
        }
    }

    /// Notes whether a reader, other than a snapshot or a backup, has kept a part of the log from being copied.
    pub(super) fn note_reader(&mut self, log: &LogState) -> Result<(), StorageError> {
        let before = self.held_log.take();
        if !log.is_copied && !log.is_full && !self.pins.any() {
            let page_bytes = reclaim::number(&self.connection, "page_size").map_err(error(&self.path, "read"))?;
            self.held_log = Some(HeldLog::after_copy(before, log.copied, log.pages * page_bytes));
        }
        Ok(())
    }

    /// Returns the size of SQLite's log in bytes, if a report about its reader is due.
    pub(super) fn report_reader(&mut self, now: Mono) -> Result<Option<u64>, StorageError> {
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
}
