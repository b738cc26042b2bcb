//! The SQLite file with the points of a node's charts. Nothing else depends on it, so it may be deleted while the node
//! is stopped. The caller defines what series, points and marks mean.
//!
//! Points are ordered by time before their series: a write touches few pages however many series there are, and old
//! points are one range of keys. A write is one synced transaction with a rollback journal.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use base::checksum::crc32c;
use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
use rusqlite::{Connection, OptionalExtension, params};

use crate::StorageError;
use crate::aside::discard;
use crate::connection::open_for_writing;

/// The name of the file in a data directory.
pub const FILE: &str = "charts.sqlite";

/// The name under which the latest damaged file remains.
pub const DAMAGED_FILE: &str = "damaged-charts.sqlite";

/// The format that this program reads and writes, stored as SQLite's `user_version`.
const FORMAT: i64 = 1;

/// Size of SQLite's page cache, in KiB.
const CACHE_KIB: i64 = 512;

const CREATE: &str = "
    CREATE TABLE marks (name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE series (
        id INTEGER PRIMARY KEY, tenant TEXT NOT NULL, command TEXT NOT NULL, since INTEGER NOT NULL,
        used_at INTEGER NOT NULL
    );
    CREATE TABLE points (
        tier INTEGER, at INTEGER, series INTEGER, figures BLOB NOT NULL, checksum INTEGER NOT NULL,
        PRIMARY KEY (tier, at, series)
    ) WITHOUT ROWID;";

/// Identifies a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointKey {
    /// The resolution.
    pub tier: u8,
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The id of the series.
    pub series: u64,
}

/// A row of the table of series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSeries {
    /// The number in the keys of its points.
    pub id: u64,
    /// The tenant.
    pub tenant: String,
    /// The queue.
    pub command: String,
    /// The time before which points can be missing.
    pub since: u64,
    /// The time of the last event.
    pub used_at: u64,
}

/// An open file of charts, or the same tables in memory.
pub struct ChartFile {
    connection: Connection,
    /// `None`: the tables are in memory.
    path: Option<PathBuf>,
}

impl ChartFile {
    /// Opens the file of a data directory, or creates it.
    ///
    /// # Errors
    /// The disk failed, the file is damaged, or a newer release wrote it ([`StorageError::Foreign`]).
    pub fn open(directory: &Path) -> Result<ChartFile, StorageError> {
        let path = directory.join(FILE);
        // SQLite would let other users read a new file.
        let created = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
        drop(created.map_err(|cause| StorageError::failed("open", &path.display().to_string(), cause))?);
        let connection = open_for_writing(&path).map_err(|cause| error(Some(&path), "open", cause))?;
        ChartFile { connection, path: Some(path) }.prepared()
    }

    /// Creates empty tables in memory.
    pub fn in_memory() -> ChartFile {
        let connection = Connection::open_in_memory().expect("there is memory");
        ChartFile { connection, path: None }.prepared().expect("tables in memory need no disk")
    }

    /// Renames the damaged file of a data directory, which must be closed, and creates an empty one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn replace_damaged(directory: &Path) -> Result<ChartFile, StorageError> {
        let path = directory.join(FILE);
        discard(&directory.join(format!("{FILE}-journal")))?;
        std::fs::rename(&path, directory.join(DAMAGED_FILE))
            .map_err(|cause| StorageError::failed("rename", &path.display().to_string(), cause))?;
        ChartFile::open(directory)
    }

    fn prepared(self) -> Result<ChartFile, StorageError> {
        let format: i64 = self.run("open", |connection| {
            connection.pragma_update(None, "cache_size", -CACHE_KIB)?;
            connection.pragma_query_value(None, "user_version", |row| row.get(0))
        })?;
        match format {
            0 => self.transaction(|file| {
                file.run("create", |connection| {
                    connection.execute_batch(CREATE)?;
                    connection.pragma_update(None, "user_version", FORMAT)
                })
            })?,
            FORMAT => {}
            _ => {
                let what = format!("it has the format {format}, and this release reads the format {FORMAT}");
                return Err(StorageError::Foreign { directory: shown(self.path.as_deref()), what });
            }
        }
        Ok(self)
    }

    /// Whether the tables are in a file.
    pub fn is_on_disk(&self) -> bool {
        self.path.is_some()
    }

    /// Runs `work` in one transaction. If it fails, nothing is changed.
    ///
    /// # Errors
    /// `work` or the commit failed.
    pub fn transaction<T>(&self, work: impl FnOnce(&Self) -> Result<T, StorageError>) -> Result<T, StorageError> {
        let transaction = self.run("read", Connection::unchecked_transaction)?;
        let result = work(self)?;
        self.run("write", |_| transaction.commit())?;
        Ok(result)
    }

    /// Returns the number with this name, or 0.
    ///
    /// # Errors
    /// This and all following methods fail if the disk failed or the file is damaged.
    pub fn mark(&self, name: &str) -> Result<u64, StorageError> {
        let sql = "SELECT value FROM marks WHERE name = ?";
        let value = self.run("read", |connection| connection.query_row(sql, [name], |row| number(row, 0)).optional());
        Ok(value?.unwrap_or_default())
    }

    /// Stores a number under a name.
    pub fn set_mark(&self, name: &str, value: u64) -> Result<(), StorageError> {
        self.execute("REPLACE INTO marks VALUES (?, ?)", params![name, value.cast_signed()])
    }

    /// Returns all series.
    pub fn series(&self) -> Result<Vec<StoredSeries>, StorageError> {
        self.run("read", |connection| {
            let mut select = connection.prepare("SELECT id, tenant, command, since, used_at FROM series")?;
            let rows = select.query_map([], |row| {
                let (id, since, used_at) = (number(row, 0)?, number(row, 3)?, number(row, 4)?);
                Ok(StoredSeries { id, tenant: row.get(1)?, command: row.get(2)?, since, used_at })
            });
            rows?.collect()
        })
    }

    /// Replaces all series. The points of the others remain.
    pub fn set_series(&self, all: impl IntoIterator<Item = StoredSeries>) -> Result<(), StorageError> {
        self.execute("DELETE FROM series", [])?;
        all.into_iter().try_for_each(|series| {
            let [id, since, used_at] = [series.id, series.since, series.used_at].map(u64::cast_signed);
            let row = params![id, series.tenant, series.command, since, used_at];
            self.execute("INSERT INTO series VALUES (?, ?, ?, ?, ?)", row)
        })
    }

    /// Returns what `decode` makes of the figures of a point. Figures that it refuses are damage.
    pub fn point<T>(&self, key: PointKey, decode: fn(&[u8]) -> Option<T>) -> Result<Option<T>, StorageError> {
        let sql = "SELECT figures, checksum FROM points WHERE tier = ? AND at = ? AND series = ?";
        let row: Option<(Vec<u8>, u32)> = self.run("read", |connection| {
            let key = params![key.tier, key.at.cast_signed(), key.series.cast_signed()];
            connection.prepare_cached(sql)?.query_row(key, |row| Ok((row.get(0)?, row.get(1)?))).optional()
        })?;
        let Some((figures, stored)) = row else { return Ok(None) };
        match (checksum(key, &figures) == stored).then(|| decode(&figures)).flatten() {
            Some(point) => Ok(Some(point)),
            None => Err(StorageError::damaged(&shown(self.path.as_deref()), None, "a point has changed on disk")),
        }
    }

    /// Adds or replaces a point.
    pub fn set_point(&self, key: PointKey, figures: &[u8]) -> Result<(), StorageError> {
        let row = params![key.tier, key.at.cast_signed(), key.series.cast_signed(), figures, checksum(key, figures)];
        self.execute("REPLACE INTO points VALUES (?, ?, ?, ?, ?)", row)
    }

    /// Returns the time of the oldest point of a tier.
    pub fn oldest(&self, tier: u8) -> Result<Option<u64>, StorageError> {
        let sql = "SELECT at FROM points WHERE tier = ? ORDER BY at LIMIT 1";
        self.run("read", |connection| connection.query_row(sql, [tier], |row| number(row, 0)).optional())
    }

    /// Removes the points of a tier up to and including the time `at`.
    pub fn remove_until(&self, tier: u8, at: u64) -> Result<(), StorageError> {
        self.execute("DELETE FROM points WHERE tier = ? AND at <= ?", params![tier, at.cast_signed()])
    }

    /// Removes the points of a tier after the time `at`.
    pub fn remove_after(&self, tier: u8, at: u64) -> Result<(), StorageError> {
        self.execute("DELETE FROM points WHERE tier = ? AND at > ?", params![tier, at.cast_signed()])
    }

    /// Returns the size of the pages in use, in bytes. Later writes reuse the other pages.
    pub fn used_bytes(&self) -> Result<u64, StorageError> {
        self.run("read", |connection| {
            let value = |name| connection.pragma_query_value(None, name, |row| number(row, 0));
            Ok(value("page_count")?.saturating_sub(value("freelist_count")?) * value("page_size")?)
        })
    }

    fn execute(&self, sql: &str, values: impl rusqlite::Params) -> Result<(), StorageError> {
        self.run("write", |connection| connection.prepare_cached(sql)?.execute(values).map(drop))
    }

    fn run<'a, T>(
        &'a self,
        doing: &'static str,
        work: impl FnOnce(&'a Connection) -> rusqlite::Result<T>,
    ) -> Result<T, StorageError> {
        work(&self.connection).map_err(|cause| error(self.path.as_deref(), doing, cause))
    }
}

fn number(row: &rusqlite::Row<'_>, column: usize) -> rusqlite::Result<u64> {
    row.get(column).map(i64::cast_unsigned)
}

fn checksum(key: PointKey, figures: &[u8]) -> u32 {
    [&[key.tier][..], &key.at.to_le_bytes(), &key.series.to_le_bytes(), figures].into_iter().fold(0, crc32c)
}

fn shown(path: Option<&Path>) -> String {
    path.map_or_else(|| "the charts in memory".into(), |path| path.display().to_string())
}

fn error(path: Option<&Path>, doing: &'static str, cause: rusqlite::Error) -> StorageError {
    use rusqlite::Error::{IntegralValueOutOfRange, InvalidColumnType, Utf8Error};
    // The statements and types are fixed, so they fail only on tables that this program did not write.
    let is_damage = matches!(cause, IntegralValueOutOfRange(..) | InvalidColumnType(..) | Utf8Error(..))
        || matches!(cause.sqlite_error_code(), Some(DatabaseCorrupt | NotADatabase | rusqlite::ErrorCode::Unknown));
    match is_damage {
        true => StorageError::damaged(&shown(path), None, cause.to_string()),
        false => StorageError::failed(doing, &shown(path), std::io::Error::other(cause)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const KEY: PointKey = PointKey { tier: 1, at: 60_000, series: 7 };

    fn read(file: &ChartFile) -> Result<Option<Vec<u8>>, StorageError> {
        file.point(KEY, |figures| Some(figures.to_vec()))
    }

    /// Goal: only complete transactions remain, in a file that only its owner can read.
    #[test]
    fn a_failed_transaction_changes_nothing() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let file = ChartFile::open(folder.path()).expect("it is made");
        file.transaction(|file| file.set_point(KEY, b"first")).expect("it is written");
        let failed = file.transaction(|file| {
            file.set_point(KEY, b"second")?;
            Err::<(), _>(StorageError::Busy { file: FILE.into() })
        });
        assert!(failed.is_err());
        let file = ChartFile::open(folder.path()).expect("it is there");
        assert_eq!(read(&file).expect("it is intact"), Some(b"first".to_vec()));
        let mode = std::fs::metadata(folder.path().join(FILE)).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    /// Goal: changed figures and missing tables are damage.
    #[test]
    fn damage_is_found() {
        for change in ["UPDATE points SET figures = x'00'", "UPDATE points SET checksum = -1", "DROP TABLE points"] {
            let file = ChartFile::in_memory();
            file.set_point(KEY, b"first").expect("it is written");
            file.connection.execute_batch(change).expect("it is changed");
            assert!(matches!(read(&file), Err(StorageError::Damaged { .. })), "{change}");
        }
    }
}
