//! A connection through which another thread reads the checkpoint.

use std::collections::BTreeSet;
use std::path::PathBuf;

use base::rows::{IndexRange, RowVisitor, Schema, TableId};
use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::interface::{RowReader, StoredRow};
use crate::checkpoint::meta::Meta;
use crate::checkpoint::sqlite::format::read_meta;
use crate::checkpoint::sqlite::names::{existing, name};
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::row_counts::Via;
use crate::checkpoint::sqlite::rows::{Rows, read_row};
use crate::checkpoint::sqlite::runs::Filters;
use crate::checkpoint::sqlite::{caches, row_counts, verify};

pub(super) struct SqliteReader {
    pub(super) path: PathBuf,
    pub(super) connection: Connection,
    pub(super) schema: Schema,
    /// SQLite's schema version at which `tables` was read.
    pub(super) version: i64,
    pub(super) tables: BTreeSet<(TableId, u32)>,
    /// See [`RowReader::verify_scans`].
    pub(super) verifies_scans: bool,
    pub(super) filters: Filters,
}

impl SqliteReader {
    fn rows(&self) -> Rows<'_> {
        Rows { path: &self.path, connection: &self.connection, schema: &self.schema, tables: &self.tables }
    }

    pub(super) fn refresh(&mut self) -> rusqlite::Result<()> {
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

    fn release_scarce_memory(&mut self) {
        if caches::is_memory_scarce() {
            caches::release(&self.connection);
        }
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
