//! Notices that another program has changed the table `live`.
//!
//! SQLite moves the index entries of a changed row, so a lookup would miss the row and never see its checksum. Triggers
//! therefore mark the file: they repeat the row of `format`, a table that every checkpoint and image has. This program
//! writes with triggers disabled.

use std::path::Path;

use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::sqlite::error;

/// Creates the missing triggers.
pub(super) fn watch(connection: &Connection) -> rusqlite::Result<()> {
    if !connection.table_exists(None, "live")? {
        return Ok(());
    }
    ["insert", "update", "delete"].into_iter().try_for_each(|event| {
        connection.execute_batch(&format!(
            "CREATE TRIGGER IF NOT EXISTS mark_{event} AFTER {event} ON live \
             WHEN (SELECT count(*) FROM format) = 1 BEGIN INSERT INTO format SELECT value FROM format; END"
        ))
    })
}

/// Reports a mark as damage.
pub(super) fn verify(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    let failed = error(path, "read");
    let mut mark = connection.prepare_cached("SELECT 1 FROM format WHERE rowid > 1").map_err(&failed)?;
    if mark.exists([]).map_err(&failed)? {
        return Err(StorageError::damaged(&path.display().to_string(), None, "another program has changed table live"));
    }
    Ok(())
}

/// Removes the mark.
pub(super) fn clear(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch("DELETE FROM format WHERE rowid > 1")
}
