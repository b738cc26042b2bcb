//! Reads a checkpoint file without changing it, for an operator or before a restore. The file's server may run
//! meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use base::codec::Malformed;
use base::rows::{Row, RowSource, Schema, TableId, Unreadable, Value};
use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::ffi::{Error as Failure, SQLITE_BUSY};
use rusqlite::types::ValueRef;

use crate::StorageError;
use crate::checkpoint::meta::{Counted, Meta};
use crate::checkpoint::sqlite::checksums::{checksum, without_run};
use crate::checkpoint::sqlite::format::{check_tables, read_meta};
use crate::checkpoint::sqlite::in_place::{InPlace, value_at};
use crate::checkpoint::sqlite::names::name;
use crate::checkpoint::sqlite::open::{error, open_read_only};
use crate::checkpoint::sqlite::rows::{Rows, read_row};
use crate::checkpoint::sqlite::verify::verify;
use crate::checkpoint::sqlite::views::selects;
use crate::connection::open_for_writing;

/// Maximum number of rows that [`CheckpointFile::counts`] returns.
const COUNTED_MAX: usize = 2_000;

/// A checkpoint file of one shard, open for reading only.
pub struct CheckpointFile {
    path: PathBuf,
    connection: Connection,
    schema: Schema,
    tables: BTreeSet<(TableId, u32)>,
    meta: Meta,
}

impl CheckpointFile {
    /// Opens the file. All reads see the same version of it.
    ///
    /// # Errors
    /// The file does not exist, cannot be read, or was not made by this program with this schema.
    pub fn open(path: &Path, schema: Schema) -> Result<CheckpointFile, StorageError> {
        let connection = open_read_only(path)?;
        connection.execute_batch("BEGIN").map_err(error(path, "read"))?;
        let tables = check_tables(&connection, path, &schema)?.tables;
        let nothing = || StorageError::damaged(&path.display().to_string(), None, "the file holds no checkpoint");
        let meta = read_meta(&connection, path)?.ok_or_else(nothing)?;
        Ok(CheckpointFile { path: path.into(), connection, schema, tables, meta })
    }

    /// Returns the position and members of the checkpoint.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns the names of all tables and their numbers of rows.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn tables(&self) -> Result<Vec<(String, u64)>, StorageError> {
        let count = |(_, _, table): (TableId, u32, String)| {
            let sql = format!("SELECT count(*) FROM {table}");
            let rows: i64 = self.connection.query_row(&sql, [], |row| row.get(0)).map_err(error(&self.path, "read"))?;
            Ok((table, rows as u64))
        };
        self.each_table().into_iter().map(count).collect()
    }

    /// Returns the counts of the schema's view `counts`. Its last column is the count; the other columns describe the
    /// counted rows.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn counts(&self) -> Result<Vec<Counted>, StorageError> {
        counts(&self.connection, &self.schema, &self.tables).map_err(error(&self.path, "read"))
    }

    /// Runs SQLite's integrity check, and verifies the checksum of every row.
    ///
    /// # Errors
    /// The file is damaged or cannot be read.
    pub fn check(&mut self) -> Result<(), StorageError> {
        verify(&self.connection, &self.path)
    }

    /// Copies the checkpoint to a new file that any SQLite tool can open and only its owner can read.
    ///
    /// # Errors
    /// The file exists already, or a disk failed.
    pub fn copy_to(&self, to: &Path) -> Result<(), StorageError> {
        let made = OpenOptions::new().create_new(true).write(true).mode(0o600).open(to);
        made.map_err(|cause| StorageError::failed("create", &to.display().to_string(), cause))?;
        copy(&self.connection, to).map_err(error(&self.path, "copy"))
    }

    /// Writes all replicated rows as SQL statements, ordered by table and key. Two nodes with checkpoints at the same
    /// index produce the same lines, whatever their runs, and whichever values they have left in place.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn dump(&self, mut line: impl FnMut(&str)) -> Result<(), StorageError> {
        let failed = error(&self.path, "read");
        line(&format!("-- applied index {}, term {}", self.meta.index, self.meta.term));
        let mut text = String::new();
        for (id, slice, table) in self.each_table() {
            let hidden = match InPlace::of(&self.schema) {
                Some(in_place) => in_place.hidden_keys(&self.connection, id, &self.tables).map_err(&failed)?,
                None => Vec::new(),
            };
            let sql = format!("SELECT * FROM {table} ORDER BY key");
            let place = InPlace::of_owner(&self.schema, id).map(|(_, place)| place);
            let mut statement = self.connection.prepare(&sql).map_err(&failed)?;
            let columns = statement.column_count();
            let mut rows = statement.query([]).map_err(&failed)?;
            while let Some(row) = rows.next().map_err(&failed)? {
                let key = row.get(0).map_err(&failed)?;
                if hidden.binary_search(&key).is_ok() {
                    continue;
                }
                let values = (0..columns).map(|column| row.get_ref(column));
                let mut values: Vec<_> = values.collect::<Result<_, _>>().map_err(&failed)?;
                let original = self.schema.tables[usize::from(id)].original_columns();
                values[original + 1] = without_run(values[original + 1]);
                // A damaged row is written as it is.
                let whole = place.filter(|place| values[place + 1] == ValueRef::Null).and_then(|place| {
                    Some((place, read_row(&self.connection, &self.path, &self.schema, id, slice, key).ok()??))
                });
                if let Some((place, whole)) = &whole {
                    values[place + 1] = match value_at(Row(whole), *place) {
                        Some(Value::Text(text)) => ValueRef::Text(text.as_bytes()),
                        Some(Value::Blob(blob)) => ValueRef::Blob(blob),
                        Some(Value::Int(number)) => ValueRef::Integer(number),
                        _ => ValueRef::Null,
                    };
                    values[original + 1] = ValueRef::Integer(checksum(key, whole).into());
                }
                text.clear();
                text.push_str("INSERT INTO ");
                text.push_str(&table);
                text.push_str(" VALUES(");
                for (column, value) in values.into_iter().enumerate() {
                    if column > 0 {
                        text.push(',');
                    }
                    put_literal(value, &mut text);
                }
                text.push_str(");");
                line(&text);
            }
        }
        Ok(())
    }

    fn each_table(&self) -> Vec<(TableId, u32, String)> {
        self.tables.iter().map(|(table, slice)| (*table, *slice, name(&self.schema, *table, *slice))).collect()
    }
}

impl RowSource for CheckpointFile {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        let CheckpointFile { path, connection, schema, tables, .. } = self;
        Rows { path, connection, schema, tables }.for_each(table, visit)
    }
}

/// See [`CheckpointFile::counts`].
pub(super) fn counts(
    connection: &Connection,
    schema: &Schema,
    tables: &BTreeSet<(TableId, u32)>,
) -> rusqlite::Result<Vec<Counted>> {
    let Some(view) = schema.views.iter().find(|view| view.name == "counts") else { return Ok(Vec::new()) };
    let mut sums: BTreeMap<Vec<(String, String)>, u64> = BTreeMap::new();
    for sql in selects(view, schema, tables) {
        let mut statement = connection.prepare(&sql)?;
        let mut names: Vec<String> = statement.column_names().map(str::to_owned).collect();
        names.pop();
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let value = |(place, name): (usize, &String)| Ok((name.clone(), row.get::<_, String>(place)?));
            let of = names.iter().enumerate().map(value).collect::<rusqlite::Result<_>>()?;
            *sums.entry(of).or_default() += row.get::<_, i64>(names.len())? as u64;
            if sums.len() > COUNTED_MAX {
                sums.pop_last();
            }
        }
    }
    Ok(sums.into_iter().map(|(of, number)| Counted { of, number }).collect())
}

/// Copies the view of the transaction of `source` to an empty file. The copy is not synced.
fn copy(source: &Connection, to: &Path) -> rusqlite::Result<()> {
    let mut copy = open_for_writing(to)?;
    copy.pragma_update(None, "locking_mode", "exclusive")?;
    copy.pragma_update(None, "journal_mode", "off")?;
    copy.pragma_update(None, "synchronous", "off")?;
    // One step copies all pages. Concurrent writes do not affect it, because `source` has an open read transaction.
    if Backup::new(source, &mut copy)?.step(-1)? != StepResult::Done {
        return Err(rusqlite::Error::SqliteFailure(Failure::new(SQLITE_BUSY), None));
    }
    // Without a log of its own, the copy is one file that any reader can open.
    copy.pragma_update(None, "journal_mode", "delete")?;
    copy.close().map_err(|(_, cause)| cause)
}

/// Appends a value as an SQL literal.
fn put_literal(value: ValueRef<'_>, text: &mut String) {
    let written = match value {
        ValueRef::Null => write!(text, "NULL"),
        ValueRef::Integer(number) => write!(text, "{number}"),
        ValueRef::Real(number) => write!(text, "{number:?}"),
        ValueRef::Text(bytes) => write!(text, "'{}'", String::from_utf8_lossy(bytes).replace('\'', "''")),
        ValueRef::Blob(bytes) => {
            text.push_str("X'");
            let digits = bytes.iter().try_for_each(|byte| write!(text, "{byte:02X}"));
            text.push('\'');
            digits
        }
    };
    written.expect("writing to a string cannot fail");
}
