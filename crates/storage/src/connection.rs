//! Opens and configures connections to SQLite files.

use std::path::Path;
use std::time::Duration;

use rusqlite::Connection;
use rusqlite::config::DbConfig;

/// Opens or creates a database whose syncs reach the medium.
///
/// On macOS, `fsync` leaves the data in the drive's cache. `fullfsync` makes SQLite flush that cache in every sync, and
/// `checkpoint_fullfsync` when it moves its log into the main file. Other systems ignore both.
pub(crate) fn open_for_writing(path: &Path) -> rusqlite::Result<Connection> {
    let connection = Connection::open(path)?;
    // The triggers of a checkpoint mark the writes of other programs.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
    keep_plans(&connection)?;
    connection.pragma_update(None, "fullfsync", true)?;
    connection.pragma_update(None, "checkpoint_fullfsync", true)?;
    Ok(connection)
}

/// Keeps SQLite from compiling a statement again for each value of a parameter, as it does for an index of expressions.
pub(crate) fn keep_plans(connection: &Connection) -> rusqlite::Result<()> {
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true).map(drop)
}

/// Maximum time to wait for a lock of another program.
pub const BUSY_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_are_full_syncs() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let connection = open_for_writing(&folder.path().join("a.sqlite")).expect("it opens");
        for pragma in ["fullfsync", "checkpoint_fullfsync"] {
            assert_eq!(connection.pragma_query_value(None, pragma, |row| row.get(0)), Ok(true), "{pragma}");
        }
    }
}
