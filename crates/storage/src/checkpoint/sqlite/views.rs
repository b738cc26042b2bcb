//! The views of a checkpoint file, which combine the slices of its tables for operators.
//!
//! The server only defines the views. It reads one table at a time, so that SQLite's limits on the size of a query
//! cannot fail a checkpoint, a backup or a recovery.

use std::collections::BTreeSet;

use base::rows::{Schema, TableId, View};
use rusqlite::Connection;

use crate::checkpoint::sqlite::names::name;

/// SQLite's default limit for the terms of a compound `SELECT`. Raising it in this program would not help: an
/// operator's `sqlite3` refuses the whole file if one view exceeds its own limit.
const TERMS_MAX: usize = 500;

/// Creates the views of the schema over the existing tables, and replaces views that differ.
pub(super) fn make_views(
    connection: &Connection,
    schema: &Schema,
    tables: &BTreeSet<(TableId, u32)>,
) -> rusqlite::Result<()> {
    for view in schema.views {
        let sql = definition(view, schema, tables).map(|select| format!("CREATE VIEW {} AS {select}", view.name));
        let mut current = connection.prepare("SELECT 1 FROM sqlite_master WHERE name = ? AND sql = ?")?;
        if !current.exists((view.name, &sql))? {
            connection.execute_batch(&format!("DROP VIEW IF EXISTS {}; {}", view.name, sql.unwrap_or_default()))?;
        }
    }
    Ok(())
}

/// Returns the `SELECT` of a whole view, unless it has no table: SQL has no empty union.
fn definition(view: &View, schema: &Schema, tables: &BTreeSet<(TableId, u32)>) -> Option<String> {
    let names = Some(names(view, schema, tables)).filter(|names| !names.is_empty())?;
    Some(match split(view) {
        Some((before, columns, after)) => {
            let union = union_all(names.iter().map(|table| format!("SELECT {columns} FROM {table}")).collect());
            format!("{before}({union}){after}")
        }
        None => union_all(selects(view, schema, tables)),
    })
}

/// Returns the `SELECT` of a view for each of its existing tables.
pub(super) fn selects(view: &View, schema: &Schema, tables: &BTreeSet<(TableId, u32)>) -> Vec<String> {
    let select = |table: &String| match split(view) {
        Some((before, _, after)) => format!("{before}{table}{after}"),
        None => view.select.replace("{table}", table),
    };
    names(view, schema, tables).iter().map(select).collect()
}

fn names(view: &View, schema: &Schema, tables: &BTreeSet<(TableId, u32)>) -> Vec<String> {
    let slices = view.over.iter().flat_map(|table| tables.range((*table, 0)..=(*table, u32::MAX)));
    slices.map(|(table, slice)| name(schema, *table, *slice)).collect()
}

/// Returns the text before `{tables: COLUMNS}`, these columns, and the text after them.
fn split(view: &View) -> Option<(&str, &str, &str)> {
    let (before, rest) = view.select.split_once("{tables: ")?;
    rest.split_once('}').map(|(columns, after)| (before, columns, after))
}

/// Combines any number of `SELECT` statements, in nested groups of at most [`TERMS_MAX`].
fn union_all(mut selects: Vec<String>) -> String {
    // `LIMIT -1` limits nothing, but keeps SQLite from merging the groups into one list, which it compiles recursively.
    let subquery = |group: &[String]| format!("SELECT * FROM ({} LIMIT -1)", group.join(" UNION ALL "));
    while selects.len() > TERMS_MAX {
        selects = selects.chunks(TERMS_MAX).map(subquery).collect();
    }
    selects.join(" UNION ALL ")
}
