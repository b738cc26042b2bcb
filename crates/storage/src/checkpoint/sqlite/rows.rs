//! Reads and verifies rows by their keys, through a connection that the caller owns.

use std::collections::BTreeSet;
use std::path::Path;

use base::codec::Malformed;
use base::rows::{Row, RowSource, Schema, TableId, Unreadable, Value};
use rusqlite::{Connection, Statement};

use crate::StorageError;
use crate::checkpoint::sqlite::checksums::{Condition, encode, wrong_checksum};
use crate::checkpoint::sqlite::in_place::{InPlace, value_at, with_value};
use crate::checkpoint::sqlite::names::name;
use crate::checkpoint::sqlite::open::error;

pub(super) struct Rows<'a> {
    pub(super) path: &'a Path,
    pub(super) connection: &'a Connection,
    pub(super) schema: &'a Schema,
    pub(super) tables: &'a BTreeSet<(TableId, u32)>,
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

pub(super) fn read_row(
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
pub(super) fn read_source(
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
pub(super) fn fill_in(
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
