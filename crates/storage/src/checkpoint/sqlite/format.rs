//! The tables of a checkpoint file in each format, and the row with the checkpoint's position.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base::checksum::crc32c;
use base::rows::{Schema, TableId};
use base::{Index, Term};
use rusqlite::{Connection, OptionalExtension};

use crate::StorageError;
use crate::checkpoint::meta::Meta;
use crate::checkpoint::sqlite::names::{existing, name};
use crate::checkpoint::sqlite::open::error;

/// The highest format that this program reads.
const FORMAT_MAX: i64 = 6;

/// Returns the format of files with this schema: [`FORMAT_MAX`] if the schema has grown, otherwise 1.
pub(super) fn format_of(schema: &Schema) -> i64 {
    let has_grown = schema.tables.iter().any(|table| table.original_columns() < table.columns.len());
    if has_grown { FORMAT_MAX } else { 1 }
}

/// Definitions of the tables that every checkpoint has.
pub(super) const CREATE_FORMAT: &str = "CREATE TABLE format (value INTEGER NOT NULL)";

pub(super) const CREATE_CHECKPOINT: &str = "CREATE TABLE checkpoint (
                key INTEGER PRIMARY KEY, applied_index INTEGER, applied_term INTEGER, configuration BLOB, \
                checksum INTEGER
             )";

/// The tables of a checkpoint file.
pub(super) struct FoundTables {
    /// As in [`SqliteCheckpoint::tables`].
    pub(super) tables: BTreeSet<(TableId, u32)>,
    /// The statements that add the tables and columns that an earlier version did not have, and raise its format.
    pub(super) missing: Vec<String>,
}

/// Verifies that SQLite's catalog lists each table of rows as its definition says. SQLite tolerates some differences,
/// with which a whole slice would go unnoticed.
pub(super) fn verify_catalog(connection: &Connection, path: &Path) -> Result<(), StorageError> {
    let sql = "SELECT rootpage FROM sqlite_master WHERE sql GLOB 'CREATE TABLE [a-z]* (key INTEGER PRIMARY KEY, *'
               AND NOT (type IS 'table' AND typeof(name) = 'text' AND instr(sql, 'CREATE TABLE ' || name || ' (') = 1)";
    match connection.query_row(sql, [], |row| row.get::<_, i64>(0)).optional().map_err(error(path, "read"))? {
        None => Ok(()),
        Some(page) => {
            let what = format!("the catalog has a wrong name or type for the table at page {page}");
            Err(StorageError::damaged(&path.display().to_string(), None, what))
        }
    }
}

/// Finds the tables of a file. Fails if they are not those of this program and schema, or of an earlier version of the
/// schema.
pub(super) fn check_tables(connection: &Connection, path: &Path, schema: &Schema) -> Result<FoundTables, StorageError> {
    let failed = error(path, "read");
    verify_catalog(connection, path)?;
    let foreign = |what: String| StorageError::Foreign { directory: path.display().to_string(), what };
    let mut statement =
        connection.prepare("SELECT name, sql FROM sqlite_master WHERE type = 'table'").map_err(&failed)?;
    let definitions = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).map_err(&failed)?;
    let definitions: BTreeMap<String, String> = definitions.collect::<Result<_, _>>().map_err(&failed)?;
    if definitions.get("format").is_none_or(|sql| sql != CREATE_FORMAT) {
        return Err(foreign("the file is a database of another program".into()));
    }
    let format: i64 = connection.query_row("SELECT value FROM format", [], |row| row.get(0)).map_err(&failed)?;
    if format > FORMAT_MAX {
        let what = format!(
            "the file has format {format}, but this program reads formats up to {FORMAT_MAX}; use a newer program"
        );
        return Err(foreign(what));
    }
    let absent = |name: &str| foreign(format!("the table {name} is missing; another build made this file"));
    let differs = |name: &str| foreign(format!("the table {name} has other columns; another build made this file"));
    if definitions.get("checkpoint").ok_or_else(|| absent("checkpoint"))? != CREATE_CHECKPOINT {
        return Err(differs("checkpoint"));
    }
    let tables = existing(connection, schema).map_err(&failed)?;
    let mut missing = Vec::new();
    for (table, definition) in (0..).zip(schema.tables).filter(|(table, _)| !tables.contains(&(*table, 0))) {
        match definition.original_columns() {
            _ if definition.sliced => {}
            0 => missing.push(create_table(schema, table, 0)),
            _ => return Err(absent(definition.name)),
        }
    }
    for (table, slice) in &tables {
        let name = name(schema, *table, *slice);
        let definition = &schema.tables[usize::from(*table)];
        // Each version of the table has one more column than the version before.
        let mut versions = definition.original_columns()..=definition.columns.len();
        let is_found = |columns: &usize| definitions[&name] == table_with(schema, *table, *slice, *columns);
        let columns = versions.find(is_found).ok_or_else(|| differs(&name))?;
        let added = definition.columns[columns..].iter();
        missing.extend(added.map(|column| format!("ALTER TABLE {name} ADD COLUMN {} {}", column.name, column.kind)));
    }
    // A version may differ from the one before only in sliced tables, which are created with their first row.
    if format < format_of(schema) {
        missing.push(format!("PRAGMA user_version = {}", first_format(connection).map_err(&failed)?));
        missing.push(format!("UPDATE format SET value = {}", format_of(schema)));
    }
    Ok(FoundTables { tables, missing })
}

/// Returns the format that a file had before this program has converted it. SQLite's `user_version` keeps that.
pub(super) fn first_format(connection: &Connection) -> rusqlite::Result<u32> {
    let sql = "SELECT coalesce(nullif(user_version, 0), value) FROM pragma_user_version, format";
    connection.query_row(sql, [], |row| row.get(0))
}

pub(super) fn read_meta(connection: &Connection, path: &Path) -> Result<Option<Meta>, StorageError> {
    let failed = error(path, "read");
    let mut statement = connection
        .prepare("SELECT applied_index, applied_term, configuration, checksum FROM checkpoint")
        .map_err(&failed)?;
    let mut rows = statement.query([]).map_err(&failed)?;
    let Some(row) = rows.next().map_err(&failed)? else {
        return Ok(None);
    };
    let meta = Meta {
        index: Index(row.get::<_, i64>(0).map_err(&failed)? as u64),
        term: Term(row.get::<_, i64>(1).map_err(&failed)? as u64),
        configuration: row.get(2).map_err(&failed)?,
    };
    if row.get::<_, i64>(3).map_err(&failed)? != i64::from(meta_checksum(&meta)) {
        let file = path.display().to_string();
        return Err(StorageError::damaged(&file, None, "the row of table checkpoint has a wrong checksum"));
    }
    Ok(Some(meta))
}

pub(super) fn meta_checksum(meta: &Meta) -> u32 {
    crc32c(crc32c(crc32c(0, &meta.index.0.to_le_bytes()), &meta.term.0.to_le_bytes()), &meta.configuration)
}

pub(super) fn create_table(schema: &Schema, table: TableId, slice: u32) -> String {
    table_with(schema, table, slice, schema.tables[usize::from(table)].columns.len())
}

/// Returns the definition that a table had when it had this number of columns. Added columns follow the checksum, as
/// SQLite appends them.
fn table_with(schema: &Schema, table: TableId, slice: u32, columns: usize) -> String {
    let definition = &schema.tables[usize::from(table)];
    let (original, added) = definition.columns[..columns].split_at(definition.original_columns());
    let original: String = original.iter().map(|column| format!("{} {}, ", column.name, column.kind)).collect();
    let added: String = added.iter().map(|column| format!(", {} {}", column.name, column.kind)).collect();
    format!("CREATE TABLE {} (key INTEGER PRIMARY KEY, {original}checksum INTEGER{added})", name(schema, table, slice))
}
