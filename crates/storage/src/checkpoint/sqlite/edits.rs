//! Notices that another program has changed a table of which memory has only a part: `live` or `idempotency`.
//!
//! SQLite moves the index entries of a changed row, so a lookup would miss the row and never see its checksum. Triggers
//! therefore mark the file: they repeat the row of `format`, a table that every checkpoint and image has. This program
//! writes with triggers disabled.

use std::path::Path;

use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::sqlite::open::error;

/// Creates the missing triggers.
pub(super) fn watch(connection: &Connection) -> rusqlite::Result<()> {
    for (table, trigger) in [("live", "mark"), ("idempotency", "mark_key")] {
        if !connection.table_exists(None, table)? {
            continue;
        }
        for event in ["insert", "update", "delete"] {
            connection.execute_batch(&format!(
                "CREATE TRIGGER IF NOT EXISTS {trigger}_{event} AFTER {event} ON {table} \
                 WHEN (SELECT count(*) FROM format) = 1 BEGIN INSERT INTO format SELECT value FROM format; END"
            ))?;
        }
    }
    Ok(())
}

/// Reports a mark as damage.
pub(super) fn verify(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    let failed = error(path, "read");
    let mut mark = connection.prepare_cached("SELECT 1 FROM format WHERE rowid > 1").map_err(&failed)?;
    if mark.exists([]).map_err(&failed)? {
        let what = "another program has changed table live or idempotency";
        return Err(StorageError::damaged(&path.display().to_string(), None, what));
    }
    Ok(())
}

/// Removes the mark.
pub(super) fn clear(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch("DELETE FROM format WHERE rowid > 1")
}
