//! Creates the indexes of a checkpoint file. They are not part of its format, so a file may lack some.

use std::collections::BTreeSet;
use std::sync::Mutex;

use base::rows::{Schema, TableId};
use rusqlite::Connection;

use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::open::NEVER_POISONED;
use crate::checkpoint::sqlite::state::SqliteCheckpoint;
use crate::checkpoint::sqlite::{install, terms};

/// Guards SQLite's folder for temporary files, which is one setting for the whole process.
static TEMPORARY_FOLDER: Mutex<()> = Mutex::new(());

impl SqliteCheckpoint {
    /// Builds the missing indexes. SQLite sorts entries that exceed its cache in unnamed files beside the checkpoint.
    pub(super) fn add_indexes(&self) -> rusqlite::Result<()> {
        let SqliteCheckpoint { connection, schema, tables, path, .. } = self;
        drop_undivided(connection, schema, tables)?;
        if unindexed(connection, schema, tables)?.is_empty() {
            return Ok(());
        }
        let _alone = TEMPORARY_FOLDER.lock().expect(NEVER_POISONED);
        let folder = install::folder(path);
        connection.pragma_update(None, "temp_store", "file")?;
        connection.pragma_update(None, "temp_store_directory", folder.to_str().unwrap_or_default())?;
        let made = tables.iter().try_for_each(|(table, slice)| make_indexes(connection, schema, *table, *slice));
        made.and(connection.execute_batch("PRAGMA temp_store_directory = ''; PRAGMA temp_store = memory"))
    }
}

/// Drops the indexes that an earlier release has made without [runs](super::runs), if they need some now.
fn drop_undivided(connection: &Connection, schema: &Schema, tables: &BTreeSet<(TableId, u32)>) -> rusqlite::Result<()> {
    let mut statement =
        connection.prepare("SELECT name FROM sqlite_master WHERE type = 'index' AND NOT instr(sql, ?)")?;
    let found: BTreeSet<String> = statement.query_map([terms::RUN], |row| row.get(0))?.collect::<Result<_, _>>()?;
    for &(table, slice) in tables {
        let random = schema.tables[usize::from(table)].indexes.iter().filter(|index| index.is_random());
        let names = random.map(|index| index_name(&name(schema, table, slice), index));
        for index in names.filter(|index| found.contains(index)) {
            connection.execute_batch(&format!("DROP INDEX {index}"))?;
        }
    }
    Ok(())
}

/// Returns those of the tables that lack an index.
pub(super) fn unindexed(
    connection: &Connection,
    schema: &Schema,
    tables: &BTreeSet<(TableId, u32)>,
) -> rusqlite::Result<BTreeSet<TableId>> {
    let mut statement = connection.prepare("SELECT name FROM sqlite_master WHERE type = 'index'")?;
    let found: BTreeSet<String> = statement.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let lacks_index = |&&(table, slice): &&(TableId, u32)| {
        let table_name = name(schema, table, slice);
        schema.tables[usize::from(table)].indexes.iter().any(|index| !found.contains(&index_name(&table_name, index)))
    };
    Ok(tables.iter().filter(lacks_index).map(|(table, _)| *table).collect())
}

/// Creates the missing indexes of a table.
pub(super) fn make_indexes(
    connection: &Connection,
    schema: &Schema,
    table: TableId,
    slice: u32,
) -> rusqlite::Result<()> {
    let table_name = name(schema, table, slice);
    schema.tables[usize::from(table)].indexes.iter().try_for_each(|index| {
        let columns = terms::values(index, "").join(", ");
        let only = terms::presence(index, "").map(|condition| format!(" WHERE {condition}")).unwrap_or_default();
        let index = index_name(&table_name, index);
        connection.execute_batch(&format!("CREATE INDEX IF NOT EXISTS {index} ON {table_name} ({columns}){only}"))
    })
}
