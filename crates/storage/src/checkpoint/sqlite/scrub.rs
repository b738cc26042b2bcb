//! Verifies a checkpoint file in short steps while it is written.
//!
//! SQLite's own integrity check needs one transaction for the whole file, during which SQLite's log grows. A step of
//! the scrub has a transaction of its own, and checks what reads depend on: the checksum of each row, and that the key
//! and every index lead to the row. The last step of a table also counts its rows, which needs one version of it.

use std::path::Path;

use base::rows::{Index as RowIndex, Schema, TableId};
use rusqlite::{Connection, OptionalExtension};

use crate::StorageError;
use crate::checkpoint::snapshot::{ScrubCursor, Scrubbed};
use crate::checkpoint::sqlite::checksums::{Condition, encode, wrong_checksum};
use crate::checkpoint::sqlite::format::{check_tables, read_meta};
use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::open::{error, open_read_only};
use crate::checkpoint::sqlite::row_counts::Via;
use crate::checkpoint::sqlite::terms;
use crate::checkpoint::sqlite::verify::{verify_count, verify_live_tasks};

/// A step ends after this number of bytes of rows, or after [`STEP_ROWS_MAX`] rows.
const STEP_BYTES_MAX: u64 = 1 << 20;
const STEP_ROWS_MAX: usize = 2_048;

/// Verifies the next rows from `cursor` on.
pub(super) fn step(path: &Path, schema: &Schema, cursor: ScrubCursor) -> Result<Scrubbed, StorageError> {
    let connection = open_read_only(path)?;
    connection.execute_batch("BEGIN").map_err(error(path, "read"))?;
    let tables = check_tables(&connection, path, schema).map_err(|error| match error {
        // This process has opened the file with the same schema, so its definitions have changed since.
        StorageError::Foreign { directory, what } => StorageError::damaged(&directory, None, what),
        other => other,
    })?;
    read_meta(&connection, path)?;
    let mut step = Step { connection: &connection, path, schema, bytes: 0, rows: 0 };
    for &(table, slice) in tables.tables.range((cursor.table, cursor.slice)..) {
        let first = if (table, slice) == (cursor.table, cursor.slice) { cursor.key } else { i64::MIN };
        if let Some(key) = step.verify_rows(table, slice, first)? {
            return Ok(Scrubbed { bytes: step.bytes, next: Some(ScrubCursor { table, slice, key }) });
        }
        verify_count(&connection, path, &name(schema, table, slice), Via::Table)?;
    }
    verify_live_tasks(&connection, path)?;
    Ok(Scrubbed { bytes: step.bytes, next: None })
}

/// A step, and how much it has verified.
struct Step<'a> {
    connection: &'a Connection,
    path: &'a Path,
    schema: &'a Schema,
    bytes: u64,
    rows: usize,
}

impl Step<'_> {
    /// Verifies the rows of a table from the key `first` on. If the step ends before the table, returns the next key.
    fn verify_rows(&mut self, table: TableId, slice: u32, first: i64) -> Result<Option<i64>, StorageError> {
        let failed = error(self.path, "read");
        let definition = &self.schema.tables[usize::from(table)];
        let table = name(self.schema, table, slice);
        let prepare = |sql: String| self.connection.prepare(&sql).map_err(&failed);
        let mut in_order = prepare(format!("SELECT * FROM {table} WHERE key >= ? ORDER BY key"))?;
        let mut by_key = prepare(format!("SELECT 1 FROM {table} WHERE key = ?"))?;
        let mut rows = in_order.query([first]).map_err(&failed)?;
        let mut last = None;
        let mut next = None;
        let mut bytes = Vec::new();
        while let Some(row) = rows.next().map_err(&failed)? {
            let key: i64 = row.get(0).map_err(&failed)?;
            if encode(row, definition.original_columns(), key, &mut bytes) != Condition::Intact {
                return Err(wrong_checksum(self.path, &table, key));
            }
            if key < first || Some(key) <= last || !by_key.exists([key]).map_err(&failed)? {
                return Err(self.damaged(format!("row {key} of table {table} is out of order")));
            }
            if self.bytes >= STEP_BYTES_MAX || self.rows >= STEP_ROWS_MAX {
                next = Some(key);
                break;
            }
            self.bytes += bytes.len() as u64;
            self.rows += 1;
            last = Some(key);
        }
        let Some(last) = last else { return Ok(next) };
        for index in definition.indexes {
            let mut missing = prepare(first_missing(&table, index))?;
            let found = missing.query_row([first, last], |row| row.get::<_, i64>(0)).optional();
            if let Some(key) = found.map_err(&failed)? {
                return Err(self.damaged(format!("row {key} is missing from index {}", index_name(&table, index))));
            }
        }
        Ok(next)
    }

    fn damaged(&self, what: String) -> StorageError {
        StorageError::damaged(&self.path.display().to_string(), None, what)
    }
}

/// Returns a query for the first row between two keys that `index` should contain and does not.
fn first_missing(table: &str, index: &RowIndex) -> String {
    let pairs = terms::values(index, "entry.").into_iter().zip(terms::values(index, "stored."));
    let same: String = pairs.map(|(entry, stored)| format!(" AND {entry} IS {stored}")).collect();
    let present = |of| terms::presence(index, of).map(|condition| format!(" AND {condition}")).unwrap_or_default();
    format!(
        "SELECT key FROM {table} AS stored NOT INDEXED WHERE key BETWEEN ? AND ?{} AND NOT EXISTS
         (SELECT 1 FROM {table} AS entry INDEXED BY {} WHERE entry.key = stored.key{same}{}) LIMIT 1",
        present("stored."),
        index_name(table, index),
        present("entry."),
    )
}
