//! Leaves a value in its place when it moves into the row of a slice, so that it is written once.
//!
//! A schema asks for this with a table `orphaned_NAME` without columns. It applies to the first column of the table
//! `NAME`, the *source*, and to the columns of sliced tables with the same name. The state machine promises:
//!
//! - The transaction that takes a [`Value::Stored`] from the source also deletes its row there.
//! - It deletes the new row before it replaces it, or uses the key in the source again.
//! - It never uses the keys of a dropped slice again, and writes no null into the column.
//!
//! The new row then has null in the column, and *owns* the row of the source, whose deletion waits for that of the
//! owner. Readers get it with the value filled in. A slice can own more rows than one transaction may delete on a
//! full disk, so dropping it lists them as *orphans*, which are deleted in steps.

use std::collections::BTreeSet;

use base::rows::{Row, RowWriter, Schema, TableId, Value};
use rusqlite::Connection;

use crate::checkpoint::sqlite::names::name;

/// The tables of a schema whose values stay in place.
#[derive(Clone, Copy)]
pub(super) struct InPlace {
    schema: Schema,
    pub(super) source: TableId,
    pub(super) orphans: TableId,
}

impl InPlace {
    pub(super) fn of(schema: &Schema) -> Option<InPlace> {
        let tables = || (0..).zip(schema.tables);
        let mut empty = tables().filter(|(_, table)| table.columns.is_empty());
        let (orphans, source) = empty.find_map(|(id, table)| Some((id, table.name.strip_prefix("orphaned_")?)))?;
        let (source, _) = tables().find(|(_, table)| table.name == source)?;
        Some(InPlace { schema: *schema, source, orphans })
    }

    /// Returns these tables, and the position of the column, if rows of `table` can be owners.
    pub(super) fn of_owner(schema: &Schema, table: TableId) -> Option<(InPlace, usize)> {
        let table = Some(&schema.tables[usize::from(table)]).filter(|table| table.sliced)?;
        let in_place = InPlace::of(schema)?;
        Some((in_place, table.columns.iter().position(|column| column.name == in_place.column())?))
    }

    fn column(&self) -> &'static str {
        self.schema.tables[usize::from(self.source)].columns[0].name
    }

    pub(super) fn name(&self, table: TableId) -> &'static str {
        self.schema.tables[usize::from(table)].name
    }

    /// Returns the SQL that evaluates `expression` for the value of a row of `slice`, wherever that value is.
    pub(super) fn either(&self, slice: &str, expression: &str) -> String {
        let source = self.name(self.source);
        format!("coalesce({expression}, (SELECT {expression} FROM {source} WHERE {source}.key = {slice}.key))")
    }

    /// Returns the SQL that selects the keys of the owners in `slice`.
    pub(super) fn owners(&self, slice: &str) -> String {
        format!("SELECT key FROM {slice} WHERE {} IS NULL", self.column())
    }

    /// Like [`InPlace::owners`], for those whose row in the source is missing.
    pub(super) fn owners_without_value(&self, slice: &str) -> String {
        format!("{} AND key NOT IN (SELECT key FROM {})", self.owners(slice), self.name(self.source))
    }

    /// Returns the SQL that deletes the row that the row with a given key in `slice` owns.
    pub(super) fn delete_owned(&self, slice: &str) -> String {
        format!("DELETE FROM {} WHERE key = ({} AND key = ?)", self.name(self.source), self.owners(slice))
    }

    /// Returns the keys of the rows of `table` that a file would not have if values were copied, in ascending order.
    pub(super) fn hidden_keys(
        &self,
        connection: &Connection,
        table: TableId,
        tables: &BTreeSet<(TableId, u32)>,
    ) -> rusqlite::Result<Vec<i64>> {
        let mut keys = Vec::new();
        if table != self.source && table != self.orphans {
            return Ok(keys);
        }
        for &(other, slice) in tables {
            let sql = match InPlace::of_owner(&self.schema, other) {
                Some(_) if table == self.source => self.owners(&name(&self.schema, other, slice)),
                None if other == self.orphans => format!("SELECT key FROM {}", self.name(other)),
                _ => continue,
            };
            for key in connection.prepare(&sql)?.query_map([], |row| row.get(0))? {
                keys.push(key?);
            }
        }
        keys.sort_unstable();
        Ok(keys)
    }
}

/// Returns the value at `place` in a row.
pub(super) fn value_at(row: Row<'_>, place: usize) -> Option<Value<'_>> {
    let mut values = row.reader();
    std::iter::from_fn(|| values.value().ok()).nth(place)
}

/// Returns a row with another value at `place`.
pub(super) fn with_value(row: Row<'_>, place: usize, value: Value<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(row.0.len());
    let (mut values, mut writer) = (row.reader(), RowWriter::new(&mut bytes));
    for (number, old) in std::iter::from_fn(|| values.value().ok()).enumerate() {
        writer.value(if number == place { value } else { old });
    }
    bytes
}
