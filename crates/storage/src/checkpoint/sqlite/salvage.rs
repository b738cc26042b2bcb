//! Removes the damaged rows from a copy of a checkpoint, when no intact copy exists.

use std::collections::BTreeSet;
use std::path::Path;

use base::rows::{Schema, TableId};

use crate::StorageError;
use crate::checkpoint::sqlite::format::check_tables;
use crate::checkpoint::sqlite::in_place::InPlace;
use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::row_counts::Via;
use crate::checkpoint::sqlite::verify::{damaged_keys, verify_remaining};
use crate::checkpoint::sqlite::{edits, row_counts};
use crate::connection::open_for_writing;

/// A row that [`drop_damaged_rows`] has removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DroppedRow {
    /// The row's table.
    pub table: TableId,
    /// The row's key, or [`DroppedRow::VANISHED`].
    pub key: i64,
}

impl DroppedRow {
    /// Stands for the rows that have vanished from a table, whose keys are unknown.
    pub const VANISHED: i64 = i64::MIN;
}

/// Removes the damaged rows and all indexes from the closed file at `path`, and returns these rows and those that
/// have vanished. The next
/// [`super::SqliteCheckpoint::open`] builds new indexes, and counts the remaining rows.
///
/// # Errors
/// [`StorageError::Damaged`] if the pages of the file are damaged, not only the values in them; or the disk failed.
pub fn drop_damaged_rows(path: &Path, schema: Schema) -> Result<Vec<DroppedRow>, StorageError> {
    let failed = error(path, "write");
    let connection = open_for_writing(path).map_err(&failed)?;
    let mut dropped = Vec::new();
    let tables = check_tables(&connection, path, &schema)?.tables;
    for &(table, slice) in &tables {
        let table_name = name(&schema, table, slice);
        if row_counts::difference(&connection, &table_name, Via::Table).map_err(&failed)?.is_some() {
            dropped.push(DroppedRow { table, key: DroppedRow::VANISHED });
        }
        // SQLite refuses to delete a row whose values differ from those in an index.
        for index in schema.tables[usize::from(table)].indexes {
            let sql = format!("DROP INDEX IF EXISTS {}", index_name(&table_name, index));
            connection.execute_batch(&sql).map_err(&failed)?;
        }
        for key in damaged_keys(&connection, &table_name, usize::MAX).map_err(&failed)? {
            connection.execute(&format!("DELETE FROM {table_name} WHERE key = ?"), [key]).map_err(&failed)?;
            dropped.push(DroppedRow { table, key });
        }
    }
    let mut known: BTreeSet<(TableId, i64)> = dropped.iter().map(|row| (row.table, row.key)).collect();
    for (table, slice) in tables {
        let Some((in_place, _)) = InPlace::of_owner(&schema, table) else { continue };
        let sql = in_place.owners_without_value(&name(&schema, table, slice));
        for key in connection.prepare(&sql).map_err(&failed)?.query_map([], |row| row.get(0)).map_err(&failed)? {
            let row = DroppedRow { table: in_place.source, key: key.map_err(&failed)? };
            dropped.extend(known.insert((row.table, row.key)).then_some(row));
        }
    }
    edits::clear(&connection).map_err(&failed)?;
    row_counts::forget(&connection).map_err(&failed)?;
    verify_remaining(&connection, path)?;
    Ok(dropped)
}
