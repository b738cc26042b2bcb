//! Finds rows of a checkpoint file by key and by index, for a state machine that keeps only some in memory.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::codec::Malformed;
use base::rows::{IndexRange, Row, RowLookup, RowSource, RowVisitor, Schema, TableId, Unreadable};
use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::sqlite::checksums::{Condition, encode, wrong_checksum};
use crate::checkpoint::sqlite::edits;
use crate::checkpoint::sqlite::format::first_format;
use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::rows::{Rows, fill_in};
use crate::checkpoint::sqlite::runs::Filters;
use crate::checkpoint::sqlite::seeks::{Range, seeks};
use crate::checkpoint::sqlite::terms::bind;
use crate::error::unreadable;

impl Rows<'_> {
    /// Verifies a row, and encodes it into `bytes` for a state machine. Returns its key.
    ///
    /// A state machine refers to stored values because it does not keep them, so it does not miss a lost one.
    pub(super) fn load(
        &self,
        (table, slice): (TableId, u32),
        row: &rusqlite::Row<'_>,
        bytes: &mut Vec<u8>,
    ) -> Result<i64, StorageError> {
        let key = self.verify((table, slice), row, bytes)?;
        match fill_in(self.connection, self.path, self.schema, (table, key), bytes) {
            Ok(()) | Err(StorageError::Damaged { .. }) => Ok(key),
            Err(cause) => Err(cause),
        }
    }

    /// Like [`Rows::load`], without a value that the row has left in place.
    fn verify(
        &self,
        (table, slice): (TableId, u32),
        row: &rusqlite::Row<'_>,
        bytes: &mut Vec<u8>,
    ) -> Result<i64, StorageError> {
        let key = row.get(0).map_err(error(self.path, "read"))?;
        match encode(row, self.schema.tables[usize::from(table)].original_columns(), key, bytes) {
            Condition::Intact | Condition::ValueLost => Ok(key),
            Condition::Damaged => Err(wrong_checksum(self.path, &name(self.schema, table, slice), key)),
        }
    }

    /// See [`RowLookup::get`]. A row counts as absent only between two intact neighbours: a damaged key hides rows, and
    /// a replica that took them for deleted would diverge.
    pub(super) fn get(&self, table: TableId, slice: u32, key: i64) -> Result<Option<Vec<u8>>, StorageError> {
        if !self.tables.contains(&(table, slice)) {
            return Ok(None);
        }
        let failed = error(self.path, "read");
        let table_name = name(self.schema, table, slice);
        let mut bytes = Vec::new();
        for (clauses, is_above) in [(">= ? ORDER BY key", true), ("<= ? ORDER BY key DESC", false)] {
            let sql = format!("SELECT * FROM {table_name} WHERE key {clauses}");
            let mut statement = self.connection.prepare_cached(&sql).map_err(&failed)?;
            let mut rows = statement.query([key]).map_err(&failed)?;
            let Some(row) = rows.next().map_err(&failed)? else { continue };
            if row.get::<_, i64>(0).map_err(&failed)? == key {
                self.load((table, slice), row, &mut bytes)?;
                return Ok(Some(bytes));
            }
            let neighbour = self.verify((table, slice), row, &mut bytes)?;
            if (neighbour > key) != is_above {
                return Err(self.damaged(format!("row {neighbour} of table {table_name} is out of order")));
            }
        }
        edits::verify(self.connection, self.path)?;
        Ok(None)
    }

    /// See [`RowLookup::walk`]. Entries have no checksum, so group and order come from the verified row.
    pub(super) fn walk(
        &self,
        range: &IndexRange<'_>,
        filters: &mut Filters,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), StorageError> {
        let failed = error(self.path, "read");
        edits::verify(self.connection, self.path)?;
        let table = &self.schema.tables[usize::from(range.table)];
        let index = &table.indexes[range.index];
        let by = index_name(table.name, index);
        let order_term = index.order.map(|term| table.term(term));
        let group_terms: Vec<_> = index.group.iter().copied().map(|term| table.term(term)).collect();
        let is_one_group = range.group.len() == index.group.len();
        let (mut last, mut bytes) = (range.after, Vec::new());
        let IndexRange { group, after, .. } = *range;
        let entries = Range { table: table.name, index: Some(index), group, after, descending: false };
        for seek in seeks(self.connection, entries, |runs| filters.select(range.table, runs, group)).map_err(&failed)? {
            let seek = seek.map_err(&failed)?;
            let sql = format!("SELECT * FROM {} {}", table.name, seek.clauses);
            let mut statement = self.connection.prepare_cached(&sql).map_err(&failed)?;
            bind(&mut statement, &seek.parameters).map_err(&failed)?;
            let mut rows = statement.raw_query();
            while let Some(row) = rows.next().map_err(&failed)? {
                let key = self.load((range.table, 0), row, &mut bytes)?;
                let order = order_term.and_then(|term| term.number(Row(&bytes))).unwrap_or(0);
                let is_in_group =
                    group_terms.iter().zip(range.group).all(|(term, value)| term.of(Row(&bytes)) == *value);
                if !is_in_group || (is_one_group && Some((order, key)) <= last) {
                    return Err(self.damaged(format!("row {key} is out of order in index {by}")));
                }
                last = Some((order, key));
                let invalid = |Malformed| self.damaged(format!("row {key} of table {} is invalid", table.name));
                if visit(order, key, Row(&bytes)).map_err(invalid)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn damaged(&self, what: String) -> StorageError {
        StorageError::damaged(&self.path.display().to_string(), None, what)
    }
}

/// The rows of a file, from which a state machine is restored. `C` owns or borrows the connection.
pub(super) struct FileRows<C> {
    connection: C,
    path: PathBuf,
    schema: Schema,
    tables: BTreeSet<(TableId, u32)>,
    /// The tables that lack indexes. A snapshot of an earlier release gets them when it is installed.
    pub(super) unindexed: BTreeSet<TableId>,
    /// The result of the last [`RowLookup::get`].
    row: Option<Vec<u8>>,
}

impl<C: Borrow<Connection>> FileRows<C> {
    pub(super) fn new(connection: C, path: &Path, schema: Schema, tables: BTreeSet<(TableId, u32)>) -> FileRows<C> {
        FileRows { connection, path: path.into(), schema, tables, unindexed: BTreeSet::new(), row: None }
    }

    fn rows(&self) -> Rows<'_> {
        Rows { path: &self.path, connection: self.connection.borrow(), schema: &self.schema, tables: &self.tables }
    }
}

impl<C: Borrow<Connection>> RowSource for FileRows<C> {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        self.rows().for_each(table, visit)
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        if self.unindexed.is_empty() { Some(self) } else { None }
    }

    fn lookup_for(&mut self, tables: &[TableId]) -> Option<&mut dyn RowLookup> {
        if tables.iter().any(|table| self.unindexed.contains(table)) { None } else { Some(self) }
    }

    fn first_format(&mut self) -> Option<u32> {
        first_format(self.connection.borrow()).ok()
    }
}

impl<C: Borrow<Connection>> RowLookup for FileRows<C> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        self.row = self.rows().get(table, slice, key).map_err(|cause| unreadable(&cause))?;
        Ok(self.row.as_deref().map(Row))
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        self.rows().walk(range, &mut Filters::default(), visit).map_err(|cause| unreadable(&cause))
    }
}
