//! Reads rows of a checkpoint file in the order of an index or of their keys.

use std::ops::ControlFlow;

use base::rows::{Projection, Row, RowView, RowWriter, Scan, TableId, Value};

use crate::StorageError;
use crate::checkpoint::sqlite::checksums::value;
use crate::checkpoint::sqlite::in_place::InPlace;
use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::reader::SqliteReader;
use crate::checkpoint::sqlite::rows::read_row;
use crate::checkpoint::sqlite::seeks::{Range, seeks};
use crate::checkpoint::sqlite::terms;
use crate::checkpoint::sqlite::terms::bind;

impl RowView for SqliteReader {
    type Error = StorageError;

    fn slices(&mut self, table: TableId) -> Result<Vec<u32>, StorageError> {
        if !self.schema.tables[usize::from(table)].sliced {
            return Ok(vec![0]);
        }
        Ok(self.tables.range((table, 0)..=(table, u32::MAX)).map(|(_, slice)| *slice).collect())
    }

    fn row(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Vec<u8>>, StorageError> {
        read_row(&self.connection, &self.path, &self.schema, table, slice, key)
    }

    fn groups(
        &mut self,
        table: TableId,
        slice: u32,
        index: usize,
        beginning: Row<'_>,
        max: usize,
    ) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
        let failed = error(&self.path, "read");
        let definition = &self.schema.tables[usize::from(table)];
        let index = &definition.indexes[index];
        let table_name = name(&self.schema, table, slice);
        let fixed = values(beginning).len();
        let columns = index.group.join(", ");
        let by = index_name(&table_name, index);
        // `statement` finds the first group that has the same first `same` values as a given group and, if `later` is
        // set, a higher next value. Each statement is one index lookup. A single comparison of all values,
        // `(a, b) > (?, ?)`, would make SQLite scan the whole current group.
        let statement = |same: usize, later: bool| {
            let equal = index.group[..same].iter().map(|column| format!("{column} = ?"));
            let above = later.then(|| format!("{} > ?", index.group[same]));
            let conditions: Vec<String> = equal.chain(above).collect();
            let conditions = if conditions.is_empty() { "1".into() } else { conditions.join(" AND ") };
            format!("SELECT {columns} FROM {table_name} INDEXED BY {by} WHERE {conditions} ORDER BY {columns} LIMIT 1")
        };
        let first = statement(fixed, false);
        let next: Vec<String> = (fixed..index.group.len()).rev().map(|same| statement(same, true)).collect();
        let find = |sql: &str, given: &[Value<'_>]| {
            let mut statement = self.connection.prepare_cached(sql).map_err(&failed)?;
            bind(&mut statement, given).map_err(&failed)?;
            let mut rows = statement.raw_query();
            let Some(row) = rows.next().map_err(&failed)? else { return Ok(None) };
            let mut group = Vec::new();
            let mut writer = RowWriter::new(&mut group);
            for place in 0..index.group.len() {
                writer.value(value(row, place).map_err(&failed)?);
            }
            Ok(Some(group))
        };
        let mut groups: Vec<Vec<u8>> = Vec::new();
        let mut found = find(&first, &values(beginning))?;
        while let Some(group) = found {
            if groups.len() == max {
                return Ok(None);
            }
            let last = values(Row(&group));
            found = None;
            for (place, sql) in next.iter().enumerate() {
                found = find(sql, &last[..last.len() - place])?;
                if found.is_some() {
                    break;
                }
            }
            groups.push(group);
        }
        Ok(Some(groups))
    }

    fn scan(
        &mut self,
        scan: &Scan<'_>,
        visit: &mut dyn FnMut(i64, i64, Row<'_>) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let failed = error(&self.path, "read");
        let definition = &self.schema.tables[usize::from(scan.table)];
        let table_name = name(&self.schema, scan.table, scan.slice);
        let index = scan.index.map(|(index, _)| &definition.indexes[index]);
        let order = index.and_then(terms::order).unwrap_or_else(|| "0".into());
        let owner = InPlace::of_owner(&self.schema, scan.table);
        let wanted = scan.wanted.iter().map(|wanted| {
            let (place, expression) = match *wanted {
                Projection::Value(place) => (place, definition.columns[place].name.into()),
                Projection::Bytes(place) => (place, format!("octet_length({})", definition.columns[place].name)),
            };
            match owner.filter(|(_, column)| *column == place) {
                Some((in_place, _)) => format!(", {}", in_place.either(&table_name, &expression)),
                None => format!(", {expression}"),
            }
        });
        let select = format!("SELECT key, {order}{} FROM {table_name}", wanted.collect::<String>());
        let group = scan.index.map(|(_, group)| values(group)).unwrap_or_default();
        let mut bytes = Vec::new();
        let range = Range { table: &table_name, index, group: &group, after: scan.after, descending: scan.descending };
        for seek in seeks(&self.connection, range, |runs| runs.after(None)).map_err(&failed)? {
            let seek = seek.map_err(&failed)?;
            let sql = format!("{select} {}", seek.clauses);
            let mut statement = self.connection.prepare_cached(&sql).map_err(&failed)?;
            bind(&mut statement, &seek.parameters).map_err(&failed)?;
            let mut rows = statement.raw_query();
            while let Some(row) = rows.next().map_err(&failed)? {
                let key = row.get(0).map_err(&failed)?;
                let order = row.get(1).map_err(&failed)?;
                if self.verifies_scans {
                    read_row(&self.connection, &self.path, &self.schema, scan.table, scan.slice, key)?;
                }
                bytes.clear();
                let mut writer = RowWriter::new(&mut bytes);
                for place in 2..scan.wanted.len() + 2 {
                    writer.value(value(row, place).map_err(&failed)?);
                }
                if visit(order, key, Row(&bytes)).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

fn values(row: Row<'_>) -> Vec<Value<'_>> {
    let mut reader = row.reader();
    let mut values = Vec::new();
    while !reader.is_empty() {
        values.push(reader.value().expect("rows are written by RowWriter"));
    }
    values
}
