//! Opens checkpoint files, and converts the errors of SQLite.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rusqlite::ffi::SQLITE_IOERR_SHMSIZE;
use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::StorageError;
use crate::checkpoint::sqlite::caches;
use crate::connection::{BUSY_MAX, keep_plans};
use crate::space::space;

pub(super) const NEVER_POISONED: &str = "no thread panics while it holds this lock";

/// Converts errors of SQLite. Damage and a failing disk call for different actions of the operator.
pub(super) fn error(path: &Path, doing: &'static str) -> impl Fn(rusqlite::Error) -> StorageError {
    move |cause| {
        use rusqlite::Error::{InvalidColumnType, Utf8Error};
        use rusqlite::ErrorCode::{DatabaseBusy, DatabaseCorrupt, NotADatabase};
        let file = path.display().to_string();
        match cause.sqlite_error_code() {
            Some(DatabaseCorrupt | NotADatabase) => StorageError::damaged(&file, None, cause.to_string()),
            Some(DatabaseBusy) => StorageError::Busy { file },
            _ if lacks_space(&cause, path) => StorageError::failed(
                doing,
                &file,
                std::io::Error::new(std::io::ErrorKind::StorageFull, "the disk is full"),
            ),
            // This program reads each value with the type that it has written.
            None if matches!(cause, InvalidColumnType(..) | Utf8Error(..)) => {
                StorageError::damaged(&file, None, cause.to_string())
            }
            _ => StorageError::failed(doing, &file, std::io::Error::other(cause)),
        }
    }
}

/// SQLite has other codes if it cannot create its log, or extend the file with its shared memory.
fn lacks_space(cause: &rusqlite::Error, path: &Path) -> bool {
    match cause.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => true,
        Some(ErrorCode::CannotOpen) => space(path).is_ok_and(|space| space.free == 0),
        _ => cause.sqlite_extended_error_code() == Some(SQLITE_IOERR_SHMSIZE),
    }
}

/// Opens the file, or creates it so that only its owner can read it. SQLite gives its other files the same mode.
pub(super) fn open_private(path: &Path) -> Result<File, StorageError> {
    let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
    opened.map_err(|cause| StorageError::failed("open", &path.display().to_string(), cause))
}

pub(super) fn open_read_only(path: &Path) -> Result<Connection, StorageError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags).map_err(error(path, "open"))?;
    connection.busy_timeout(BUSY_MAX).map_err(error(path, "open"))?;
    keep_plans(&connection).map_err(error(path, "open"))?;
    caches::size_for_reader(&connection);
    Ok(connection)
}
