//! The file of a received snapshot, until it is installed.
//!
//! Received files lie beside `shard-0.sqlite` and have unique names, such as `shard-0.snapshot-in-2`. Each file is
//! removed with the value that owns it, or at the next start.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use base::codec::Malformed;
use base::rows::{Row, RowLookup, RowSource, TableId, Unreadable};
use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::sqlite::install;
use crate::checkpoint::sqlite::install::Step;
use crate::checkpoint::sqlite::lookup::FileRows;

/// A complete snapshot in a file.
pub(crate) struct StagedFile {
    pub(super) rows: Box<FileRows<Connection>>,
    pub(super) path: Temporary,
}

impl StagedFile {
    /// Makes this file the checkpoint at `path`. Call [`install::complete`] next.
    pub(super) fn decide(self, path: &Path) -> Result<(), StorageError> {
        let StagedFile { rows, path: snapshot } = self;
        drop(rows);
        install::decide(&snapshot.0, path).perform()
    }
}

impl RowSource for StagedFile {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        self.rows.for_each(table, visit)
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        self.rows.lookup()
    }

    fn lookup_for(&mut self, tables: &[TableId]) -> Option<&mut dyn RowLookup> {
        self.rows.lookup_for(tables)
    }

    fn first_format(&mut self) -> Option<u32> {
        self.rows.first_format()
    }
}

/// A file that is removed when this value is dropped, unless it is marked as kept.
pub(super) struct Temporary(pub(super) PathBuf, Removal);

#[derive(PartialEq, Eq)]
enum Removal {
    WithValue,
    Never,
}

/// Makes the names of this process's files unique.
static NUMBER: AtomicU64 = AtomicU64::new(1);

impl Temporary {
    pub(super) fn new(path: &Path) -> Temporary {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        Temporary(path.with_extension(format!("{TEMPORARY}in-{number}")), Removal::WithValue)
    }

    /// Returns an existing file that is not removed.
    pub(super) fn kept(path: &Path) -> Temporary {
        Temporary(path.into(), Removal::Never)
    }

    /// Creates the file so that only its owner can read it.
    pub(super) fn make(&self) -> Result<File, StorageError> {
        let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.0);
        made.map_err(|cause| StorageError::failed("create", &self.0.display().to_string(), cause))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if self.1 == Removal::WithValue {
            // The next start removes a file that cannot be removed now.
            let _ = std::fs::remove_file(&self.0);
        }
    }
}

const TEMPORARY: &str = "snapshot-";

/// Removes the snapshot files of an earlier process.
pub(super) fn remove_leftovers(path: &Path) -> Result<(), StorageError> {
    let Some(stem) = path.file_stem() else { return Ok(()) };
    let begin = format!("{}.{TEMPORARY}", stem.to_string_lossy());
    let folder = install::folder(path);
    let failed = |cause| StorageError::failed("list", &folder.display().to_string(), cause);
    for entry in std::fs::read_dir(&folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name().to_string_lossy().starts_with(&begin) {
            Step::Remove(entry.path()).perform()?;
        }
    }
    Ok(())
}
