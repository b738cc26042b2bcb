//! Gives the rows that stay [in place](super::in_place) their owners, and deletes those of a dropped slice in steps.

use std::time::{Duration, Instant};

use base::rows::{Row, TableId};

use crate::StorageError;
use crate::checkpoint::sqlite::checksums::checksum;
use crate::checkpoint::sqlite::in_place::InPlace;
use crate::checkpoint::sqlite::names::name;
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::state::SqliteCheckpoint;
use crate::space::space;

/// Number of orphans that are listed or deleted together.
const ORPHANS_PER_PART: usize = 64;

/// Time after which a step deletes no further orphans.
const STEP_MAX: Duration = Duration::from_millis(50);

/// A step deletes one orphan for each such amount of free space, in bytes. Each can add a page to SQLite's log.
const FREE_BYTES_PER_ORPHAN: u64 = 32 << 10;

impl SqliteCheckpoint {
    /// Gives a row of the source an owner. Returns false if the row is missing, which the new row must then record.
    pub(super) fn own(&self, in_place: &InPlace, key: i64) -> rusqlite::Result<bool> {
        let sql = format!("SELECT 1 FROM {} WHERE key = ?", in_place.name(in_place.source));
        let exists = self.connection.prepare_cached(&sql)?.exists([key])?;
        self.owned.borrow_mut().extend(exists.then_some(key));
        Ok(exists)
    }

    /// Lists the rows that a slice owns as orphans, before the slice is dropped.
    pub(super) fn list_orphans(&self, table: TableId, slice: u32) -> Result<(), StorageError> {
        let owner = InPlace::of_owner(&self.schema, table).filter(|_| self.tables.contains(&(table, slice)));
        let Some((in_place, _)) = owner else { return Ok(()) };
        let failed = error(&self.path, "write");
        let sql = in_place.owners(&name(&self.schema, table, slice));
        let mut statement = self.connection.prepare(&sql).map_err(&failed)?;
        let mut keys = statement.query_map([], |row| row.get(0)).map_err(&failed)?.fuse();
        loop {
            let part: Vec<i64> = keys.by_ref().take(ORPHANS_PER_PART).collect::<Result<_, _>>().map_err(&failed)?;
            if part.is_empty() {
                return Ok(());
            }
            self.put_run(in_place.orphans, 0, part.into_iter().map(|key| (key, Row(&[]))))?;
        }
    }

    /// Returns the keys of the next orphans.
    fn next_orphans(&self) -> rusqlite::Result<Vec<i64>> {
        let Some(in_place) = InPlace::of(&self.schema) else { return Ok(Vec::new()) };
        // A damaged key could name a row that is in use.
        let sql = format!("SELECT key, checksum FROM {} ORDER BY key", in_place.name(in_place.orphans));
        let mut statement = self.connection.prepare_cached(&sql)?;
        let keys = statement.query_map([], |row| {
            let key = row.get(0)?;
            Ok((row.get(1).ok() == Some(checksum(key, &[]))).then_some(key))
        })?;
        keys.filter_map(Result::transpose).take(ORPHANS_PER_PART).collect()
    }

    /// Deletes some orphans in the current transaction.
    pub(super) fn delete_orphans(&self) -> Result<(), StorageError> {
        let Some(InPlace { source, orphans, .. }) = InPlace::of(&self.schema) else { return Ok(()) };
        let free = space(&self.path).map_or(0, |space| space.free);
        let start = Instant::now();
        for _ in 0..=free / FREE_BYTES_PER_ORPHAN / ORPHANS_PER_PART as u64 {
            let keys = self.next_orphans().map_err(error(&self.path, "read"))?;
            for table in [source, orphans] {
                self.delete_run(table, 0, keys.iter().copied())?;
            }
            if keys.len() < ORPHANS_PER_PART || start.elapsed() >= STEP_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Deletes some orphans between two checkpoints. Returns whether it did.
    pub(super) fn sweep(&mut self) -> Result<bool, StorageError> {
        if self.in_transaction || self.next_orphans().map_err(error(&self.path, "read"))?.is_empty() {
            return Ok(false);
        }
        self.adopt_log()?;
        // While a reader uses an older version, each step would make SQLite's log longer.
        if !self.keep_log()?.is_copied {
            return Ok(false);
        }
        let failed = error(&self.path, "write");
        let behavior = rusqlite::TransactionBehavior::Immediate;
        let transaction = rusqlite::Transaction::new_unchecked(&self.connection, behavior).map_err(&failed)?;
        self.row_counts.on_begin();
        self.delete_orphans()?;
        self.row_counts.before_commit(&self.connection).map_err(&failed)?;
        transaction.commit().map_err(&failed)?;
        self.keep_log().map(|_| true)
    }
}
