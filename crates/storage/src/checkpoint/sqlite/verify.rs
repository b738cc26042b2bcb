//! Verifies a whole checkpoint file: its pages, its indexes, the checksum of every row, and the numbers of rows.
//!
//! The definition of a table shows where its checksum is. So verification needs no schema, and works for the files of
//! every release.

use std::path::Path;

use rusqlite::{Connection, Error, ErrorCode};

use crate::StorageError;
use crate::checkpoint::sqlite::checksums::{Condition, encode, wrong_checksum};
use crate::checkpoint::sqlite::format::{read_meta, verify_catalog};
use crate::checkpoint::sqlite::open::{error, open_read_only};
use crate::checkpoint::sqlite::row_counts::Via;
use crate::checkpoint::sqlite::{edits, row_counts};

/// Verifies the checkpoint file at `path`. The time depends on the file's size.
///
/// # Errors
/// [`StorageError::Damaged`] with the first damage, or the file cannot be read.
pub fn verify_file(path: &Path) -> Result<(), StorageError> {
    let connection = open_read_only(path)?;
    connection.execute_batch("BEGIN").map_err(error(path, "read"))?;
    verify(&connection, path)
}

/// Verifies the version of a file that the transaction of `connection` sees. Errors name `path`.
pub(super) fn verify(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    verify_remaining(connection, path)?;
    verify_counts(connection, path)
}

/// Like [`verify`], but accepts that rows are missing.
pub(super) fn verify_remaining(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    verify_pages_and_catalog(connection, path).map_err(as_damage)?;
    verify_rows(connection, path).map_err(as_damage)
}

/// Like [`verify`], without the checksums of the rows.
pub(super) fn verify_structure(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    verify_pages_and_catalog(connection, path).map_err(as_damage)?;
    verify_counts(connection, path)
}

/// Verifies that no row has vanished. This reads the pages of all tables, but decodes no row.
fn verify_counts(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    verify_live_tasks(connection, path)?;
    let differences = row_counts::differences(connection).map_err(error(path, "read")).map_err(as_damage)?;
    as_result(path, differences.into_iter().next())
}

/// Like [`verify_counts`], for one table.
pub(super) fn verify_count(connection: &Connection, path: &Path, table: &str, via: Via) -> Result<(), StorageError> {
    as_result(path, row_counts::difference(connection, table, via).map_err(error(path, "read"))?)
}

/// Describes each table of the closed file at `path` that has a wrong number of rows.
///
/// # Errors
/// The file cannot be read.
pub fn miscounted_tables(path: &Path) -> Result<Vec<String>, StorageError> {
    row_counts::differences(&open_read_only(path)?).map_err(error(path, "read"))
}

fn as_result(path: &Path, damage: Option<String>) -> Result<(), StorageError> {
    damage.map_or(Ok(()), |what| Err(StorageError::damaged(&path.display().to_string(), None, what)))
}

/// Verifies that the table `live` has as many rows as the table `shard` says, if the file has both. This also works
/// for images and for the files of earlier releases, which have no [`row_counts`]. Also reports [`edits`] that have
/// kept the number.
pub(super) fn verify_live_tasks(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    let failed = |cause: Error| as_damage(error(path, "read")(cause));
    for table in ["live", "shard"] {
        if !connection.table_exists(None, table).map_err(failed)? {
            return Ok(());
        }
    }
    let number = |sql: &str| connection.query_row(sql, [], |row| row.get::<_, i64>(0)).map_err(failed);
    // The caller compares a recorded number with the table, so the rows need no second count.
    let recorded = row_counts::expected(connection, "live").map_err(failed)?;
    let found = recorded.map_or_else(|| number("SELECT count(*) FROM live NOT INDEXED"), Ok)?;
    let expected = number("SELECT coalesce((SELECT CAST(live_tasks AS INTEGER) FROM shard), 0)")?;
    as_result(path, row_counts::describe("live", found, expected))?;
    edits::verify(connection, path).map_err(as_damage)
}

fn as_damage(error: StorageError) -> StorageError {
    match error {
        StorageError::Failed { file, cause, .. } if is_rejected_statement(&cause) => {
            StorageError::damaged(&file, None, cause.to_string())
        }
        other => other,
    }
}

/// Whether SQLite has rejected a statement. The statements here are valid for every checkpoint, so the file's header or
/// its definitions have changed.
fn is_rejected_statement(cause: &std::io::Error) -> bool {
    match cause.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::SqliteFailure(error, _) | Error::SqlInputError { error, .. }) => error.code == ErrorCode::Unknown,
        _ => false,
    }
}

fn verify_pages_and_catalog(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    let failed = error(path, "read");
    let damaged = |what: &str| StorageError::damaged(&path.display().to_string(), None, what);
    let verdict: String = connection.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0)).map_err(&failed)?;
    if verdict != "ok" {
        return Err(damaged(&verdict.replace('\n', " ")));
    }
    verify_catalog(connection, path)?;
    if !connection.table_exists(None, "checkpoint").map_err(&failed)? || read_meta(connection, path)?.is_none() {
        return Err(damaged("the file holds no checkpoint"));
    }
    Ok(())
}

fn verify_rows(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    let failed = error(path, "read");
    for table in tables_of_rows(connection).map_err(&failed)? {
        if let Some(key) = damaged_keys(connection, &table, 1).map_err(&failed)?.first() {
            return Err(wrong_checksum(path, &table, *key));
        }
    }
    Ok(())
}

/// Returns the names of the tables that hold rows of a state machine.
fn tables_of_rows(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let mut statement = connection.prepare(
        "SELECT name FROM sqlite_master AS m WHERE type = 'table' AND name != 'checkpoint'
         AND EXISTS (SELECT 1 FROM pragma_table_info(m.name) WHERE name = 'checksum' AND cid > 0)",
    )?;
    statement.query_map([], |row| row.get(0))?.collect()
}

/// Returns the keys of the first `max` rows of `table` that are not intact.
pub(super) fn damaged_keys(connection: &Connection, table: &str, max: usize) -> rusqlite::Result<Vec<i64>> {
    let mut statement = connection.prepare(&format!("SELECT * FROM \"{}\"", table.replace('"', "\"\"")))?;
    let original_columns = statement.column_index("checksum")? - 1;
    let mut rows = statement.query([])?;
    let mut keys = Vec::new();
    let mut bytes = Vec::new();
    while keys.len() < max
        && let Some(row) = rows.next()?
    {
        let key = row.get(0)?;
        if encode(row, original_columns, key, &mut bytes) != Condition::Intact {
            keys.push(key);
        }
    }
    Ok(keys)
}
