//! The checksum of a row, and its comparison with the values that SQLite returns.

use std::path::Path;

use base::checksum::crc32c;
use base::rows::{RowWriter, Value};
use rusqlite::types::ValueRef;

use crate::StorageError;

/// What the checksum of a row says about it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Intact,
    /// The row was written without a stored value, because that value was damaged. Its other values are intact.
    ValueLost,
    Damaged,
}

/// Encodes the values of a row in the format of [`base::rows`], and compares them with its checksum, which follows the
/// `original` columns. A file of an earlier version may lack added columns.
pub(super) fn encode(row: &rusqlite::Row<'_>, original: usize, key: i64, bytes: &mut Vec<u8>) -> Condition {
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
pub(super) fn value<'a>(row: &'a rusqlite::Row<'_>, place: usize) -> rusqlite::Result<Value<'a>> {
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

pub(super) fn checksum(key: i64, row: &[u8]) -> u32 {
    crc32c(crc32c(0, &key.to_le_bytes()), row)
}

/// Returns the column `checksum` for a row of a [run](runs). The lower half also covers the number of the run.
pub(super) fn with_run(checksum: u32, run: u32) -> i64 {
    i64::from(run) << 32 | i64::from(checksum ^ run)
}

/// Returns the value that the column `checksum` would have in run 0.
pub(super) fn without_run(stored: ValueRef<'_>) -> ValueRef<'_> {
    match stored {
        ValueRef::Integer(stored) => ValueRef::Integer((stored as u32 ^ (stored >> 32) as u32).into()),
        damaged => damaged,
    }
}

pub(super) fn wrong_checksum(path: &Path, table: &str, key: i64) -> StorageError {
    StorageError::damaged(&path.display().to_string(), None, format!("row {key} of table {table} has a wrong checksum"))
}
