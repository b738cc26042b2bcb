//! Maps the tables and slices of a schema to their names in a file, and back.

use std::collections::BTreeSet;

use base::rows::{Index, Schema, TableId};
use rusqlite::Connection;

/// Returns the table's name in the file, such as `live` or `completed_7`.
pub(super) fn name(schema: &Schema, table: TableId, slice: u32) -> String {
    let table = &schema.tables[usize::from(table)];
    if table.sliced { format!("{}_{slice}", table.name) } else { table.name.into() }
}

/// Returns the tables of the schema that exist, with their slices.
pub(super) fn existing(connection: &Connection, schema: &Schema) -> rusqlite::Result<BTreeSet<(TableId, u32)>> {
    let mut statement = connection.prepare_cached("SELECT name FROM sqlite_master WHERE type = 'table'")?;
    let names: Vec<String> = statement.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let find = |name: &str, sliced: bool| {
        let place = schema.tables.iter().position(|table| table.sliced == sliced && table.name == name);
        place.map(|place| place as TableId)
    };
    let table = |found: &String| match find(found, false) {
        Some(table) => Some((table, 0)),
        None => {
            let (base, slice) = found.rsplit_once('_')?;
            Some((find(base, true)?, slice.parse().ok()?))
        }
    };
    Ok(names.iter().filter_map(table).collect())
}

pub(super) fn index_name(table_name: &str, index: &Index) -> String {
    format!("{table_name}_by_{}", index.name)
}
