//! Inserts and deletes the rows of a checkpoint file.

use base::rows::{Row, RowWriter, Schema, TableId, Value};
use rusqlite::Statement;

use crate::StorageError;
use crate::checkpoint::sqlite::checksums::{Condition, checksum, with_run};
use crate::checkpoint::sqlite::in_place::{InPlace, value_at, with_value};
use crate::checkpoint::sqlite::names::name;
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::rows::read_source;
use crate::checkpoint::sqlite::state::SqliteCheckpoint;

/// Number of rows in a statement, if there are that many. SQLite keeps its positions in the table and the indexes
/// between them.
const ROWS_PER_STATEMENT: usize = 64;

/// Number of consecutive keys from which one statement deletes their rows faster than a statement for each.
const RANGE_KEYS_MIN: usize = 8;

/// SQLite's limit for the parameters of a statement.
const PARAMETERS_MAX: usize = 32_766;

impl SqliteCheckpoint {
    /// Inserts or replaces consecutive rows of one table.
    pub(super) fn put_run<'a>(
        &self,
        table: TableId,
        slice: u32,
        rows: impl Iterator<Item = (i64, Row<'a>)>,
    ) -> Result<(), StorageError> {
        let failed = error(&self.path, "write");
        let definition = &self.schema.tables[usize::from(table)];
        let columns = (definition.original_columns(), definition.columns.len());
        // With the key and the checksum.
        let width = columns.1 + 2;
        let together = ROWS_PER_STATEMENT.min(PARAMETERS_MAX / width);
        let owner = InPlace::of_owner(&self.schema, table);
        let rows: Vec<_> = rows.collect();
        let keys = rows.iter().map(|(key, _)| *key).collect();
        self.row_counts.before_put(&self.connection, &name(&self.schema, table, slice), keys).map_err(&failed)?;
        let run = self.last_runs.take(&self.connection, &self.schema, (table, slice), rows.len() as u64);
        let run = run.map_err(&failed)?;
        let (many, rest) = rows.split_at(rows.len() - rows.len() % together);
        for (rows, count) in [(many, together), (rest, 1)].into_iter().filter(|(rows, _)| !rows.is_empty()) {
            let sql = insert(&self.schema, table, slice, count);
            let mut statement = self.connection.prepare_cached(&sql).map_err(&failed)?;
            for rows in rows.chunks(count) {
                for (offset, &(key, row)) in (0..).step_by(width).zip(rows) {
                    if !bind(&mut statement, offset, (key, row), columns, run).map_err(&failed)? {
                        let (resolved, condition) = match owner {
                            Some((in_place, place)) if self.own(&in_place, key).map_err(&failed)? => {
                                (with_value(row, place, Value::Null), Condition::Intact)
                            }
                            _ => self.resolve(key, row)?,
                        };
                        bind(&mut statement, offset, (key, Row(&resolved)), columns, run).map_err(&failed)?;
                        if condition == Condition::ValueLost {
                            let marked = with_run(!checksum(key, &resolved), run);
                            statement.raw_bind_parameter(offset + columns.0 + 2, marked).map_err(&failed)?;
                        }
                    }
                }
                statement.raw_execute().map_err(&failed)?;
                if count > 1 {
                    self.yielding.maybe_yield();
                }
            }
        }
        Ok(())
    }

    pub(super) fn delete_run(
        &self,
        table: TableId,
        slice: u32,
        keys: impl Iterator<Item = i64>,
    ) -> Result<(), StorageError> {
        let failed = error(&self.path, "write");
        if !self.tables.contains(&(table, slice)) {
            keys.for_each(drop);
            return Ok(());
        }
        let name = name(&self.schema, table, slice);
        let prepare = |sql: String| self.connection.prepare_cached(&sql).map_err(&failed);
        let owner = InPlace::of_owner(&self.schema, table).map(|(in_place, _)| in_place);
        let mut of_owned = owner.map(|in_place| prepare(in_place.delete_owned(&name))).transpose()?;
        let mut of_key = prepare(format!("DELETE FROM {name} WHERE key = ?"))?;
        let (mut deleted, mut deleted_owned) = (0, 0);
        let is_source = InPlace::of(&self.schema).is_some_and(|in_place| in_place.source == table);
        let mut keys: Vec<i64> = keys.filter(|key| !(is_source && self.owned.borrow().contains(key))).collect();
        keys.sort_unstable();
        let runs = keys.chunk_by(|key, next| key.checked_add(1) == Some(*next));
        // The journal of a statement is in memory.
        for run in runs.flat_map(|run| run.chunks(ROWS_PER_STATEMENT)) {
            if run.len() >= RANGE_KEYS_MIN && owner.is_none() {
                let mut statement = prepare(format!("DELETE FROM {name} WHERE key BETWEEN ? AND ?"))?;
                deleted += statement.execute([run[0], run[run.len() - 1]]).map_err(&failed)?;
                self.yielding.maybe_yield();
                continue;
            }
            for &key in run {
                if let Some(statement) = &mut of_owned {
                    deleted_owned += statement.execute([key]).map_err(&failed)?;
                }
                deleted += of_key.execute([key]).map_err(&failed)?;
            }
        }
        self.row_counts.on_deleted(&name, deleted);
        if let Some(in_place) = owner {
            self.row_counts.on_deleted(self.schema.tables[usize::from(in_place.source)].name, deleted_owned);
        }
        Ok(())
    }

    /// Returns the row with its stored values filled in. An empty text takes the place of a damaged one.
    fn resolve(&self, key: i64, row: Row<'_>) -> Result<(Vec<u8>, Condition), StorageError> {
        let mut resolved = Vec::new();
        let mut condition = Condition::Intact;
        let mut values = row.reader();
        while !values.is_empty() {
            let value = values.value().expect("rows are written by RowWriter");
            let Value::Stored(table) = value else {
                RowWriter::new(&mut resolved).value(value);
                continue;
            };
            match self.append_stored(table, key, &mut resolved) {
                Err(damage @ StorageError::Damaged { .. }) => {
                    self.damage.set(Some(damage));
                    RowWriter::new(&mut resolved).text("");
                    condition = Condition::ValueLost;
                }
                appended => appended?,
            }
        }
        Ok((resolved, condition))
    }

    /// Appends the first value of the row `key` of `table` to `row`.
    fn append_stored(&self, table: TableId, key: i64, row: &mut Vec<u8>) -> Result<(), StorageError> {
        let stored = read_source(&self.connection, &self.path, &self.schema, (table, key))?;
        RowWriter::new(row).value(value_at(Row(&stored), 0).unwrap_or(Value::Null));
        Ok(())
    }
}

/// Binds a row to the parameters after `offset`, for a table with these numbers of original and of all columns. Returns
/// false if the row has stored values, which the caller must fill in first.
fn bind(
    statement: &mut Statement<'_>,
    offset: usize,
    (key, row): (i64, Row<'_>),
    (original, columns): (usize, usize),
    run: u32,
) -> rusqlite::Result<bool> {
    statement.raw_bind_parameter(offset + 1, key)?;
    let mut values = row.reader();
    let mut ends_with_null = false;
    for column in 0..columns {
        let is_added = column >= original;
        // The checksum stands between the original columns and the added ones.
        let place = offset + column + 2 + usize::from(is_added);
        if is_added && values.is_empty() {
            statement.raw_bind_parameter(place, rusqlite::types::Null)?;
            continue;
        }
        let value = values.value().expect("rows are written by RowWriter");
        ends_with_null = is_added && value == Value::Null;
        match value {
            Value::Null => statement.raw_bind_parameter(place, rusqlite::types::Null)?,
            Value::Int(number) => statement.raw_bind_parameter(place, number)?,
            Value::Text(text) => statement.raw_bind_parameter(place, text)?,
            Value::Blob(blob) => statement.raw_bind_parameter(place, blob)?,
            Value::Stored(_) => return Ok(false),
        }
    }
    assert!(values.is_empty(), "a row has as many values as its table has columns");
    // The checksum would include nulls that a reader omits.
    assert!(!ends_with_null, "values of added columns are written by RowWriter::added");
    statement.raw_bind_parameter(offset + original + 2, with_run(checksum(key, row.0), run))?;
    Ok(true)
}

fn insert(schema: &Schema, table: TableId, slice: u32, rows: usize) -> String {
    let row = format!("(?{})", ", ?".repeat(schema.tables[usize::from(table)].columns.len() + 1));
    format!("INSERT OR REPLACE INTO {} VALUES {}", name(schema, table, slice), vec![&*row; rows].join(", "))
}
