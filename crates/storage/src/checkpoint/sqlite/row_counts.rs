//! Notices that rows have vanished, which no checksum reveals.
//!
//! The table `row_counts` says how many rows each other table should have. The writer changes these numbers by what it
//! inserts and deletes, in the same transaction. A difference therefore lasts as long as the table, also if the lost
//! row is written again.
//!
//! The numbers belong to one file. An image omits them, and a file without them is counted when it is opened.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use base::rows::{Schema, TableId};
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior};

use crate::checkpoint::sqlite::names::name;

const CREATE: &str = "CREATE TABLE row_counts (name TEXT PRIMARY KEY, rows INTEGER NOT NULL) WITHOUT ROWID";

const ADD: &str = "INSERT INTO row_counts VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET rows = rows + excluded.rows";

/// By how many rows the tables have grown in the current transaction. `None`: the file has no counts.
#[derive(Default)]
pub(super) struct RowCounts(Option<RefCell<BTreeMap<String, i64>>>);

impl RowCounts {
    /// Counts the rows of all tables, unless the file has their numbers.
    pub(super) fn keep(
        connection: &Connection,
        schema: &Schema,
        tables: &BTreeSet<(TableId, u32)>,
    ) -> rusqlite::Result<RowCounts> {
        if !are_kept(connection)? {
            let transaction = Transaction::new_unchecked(connection, TransactionBehavior::Immediate)?;
            transaction.execute_batch(CREATE)?;
            for table in tables.iter().map(|(table, slice)| name(schema, *table, *slice)) {
                transaction.execute(ADD, (&table, count(connection, &table, Via::Table)?))?;
            }
            transaction.commit()?;
        }
        Ok(RowCounts(Some(RefCell::default())))
    }

    /// Records that rows with these keys are about to be inserted or replaced.
    pub(super) fn before_put(&self, connection: &Connection, table: &str, mut keys: Vec<i64>) -> rusqlite::Result<()> {
        if self.0.is_none() {
            return Ok(());
        }
        keys.sort_unstable();
        keys.dedup();
        let mut first_from = connection.prepare_cached(&format!("SELECT min(key) FROM {table} WHERE key >= ?"))?;
        let (mut rest, mut replaced) = (&keys[..], 0);
        // One search passes all new keys before the next stored one. Most rows are appended, and need only one.
        while let Some(first) = rest.first()
            && let Some(stored) = first_from.query_row([first], |row| row.get::<_, Option<i64>>(0))?
        {
            // A damaged table can return a lower key.
            let passed = rest.partition_point(|key| *key <= stored).max(1);
            replaced += usize::from(rest[passed - 1] == stored);
            rest = &rest[passed..];
        }
        self.add(table, (keys.len() - replaced) as i64);
        Ok(())
    }

    pub(super) fn on_deleted(&self, table: &str, rows: usize) {
        self.add(table, -(rows as i64));
    }

    fn add(&self, table: &str, rows: i64) {
        if let Some(grown) = self.0.as_ref().filter(|_| rows != 0) {
            *grown.borrow_mut().entry(table.to_owned()).or_default() += rows;
        }
    }

    pub(super) fn on_dropped(&self, connection: &Connection, table: &str) -> rusqlite::Result<()> {
        let Some(grown) = &self.0 else { return Ok(()) };
        grown.borrow_mut().remove(table);
        connection.execute("DELETE FROM row_counts WHERE name = ?", [table]).map(drop)
    }

    /// Forgets the changes of a transaction that has failed.
    pub(super) fn on_begin(&self) {
        self.0.iter().for_each(|grown| grown.borrow_mut().clear());
    }

    pub(super) fn before_commit(&self, connection: &Connection) -> rusqlite::Result<()> {
        for (table, rows) in self.0.iter().flat_map(RefCell::take) {
            connection.prepare_cached(ADD)?.execute((table, rows))?;
        }
        Ok(())
    }
}

/// Where rows are counted.
#[derive(Clone, Copy)]
pub(super) enum Via {
    Table,
    /// The table's smallest complete index, if it has one. That reads far fewer pages.
    Index,
}

fn are_kept(connection: &Connection) -> rusqlite::Result<bool> {
    connection.table_exists(None, "row_counts")
}

fn count(connection: &Connection, table: &str, via: Via) -> rusqlite::Result<i64> {
    let how = match via {
        Via::Table => "NOT INDEXED",
        Via::Index => "",
    };
    connection
        .query_row(&format!("SELECT count(*) FROM \"{}\" {how}", table.replace('"', "\"\"")), [], |row| row.get(0))
}

/// Returns the number of rows that a table should have, if the file has counts.
pub(super) fn expected(connection: &Connection, table: &str) -> rusqlite::Result<Option<i64>> {
    if !are_kept(connection)? {
        return Ok(None);
    }
    let mut statement = connection.prepare_cached("SELECT rows FROM row_counts WHERE name = ?")?;
    Ok(Some(statement.query_row([table], |row| row.get(0)).optional()?.unwrap_or(0)))
}

/// Describes a wrong number of rows in a table.
pub(super) fn difference(connection: &Connection, table: &str, via: Via) -> rusqlite::Result<Option<String>> {
    let Some(expected) = expected(connection, table)? else { return Ok(None) };
    let found = if connection.table_exists(None, table)? { count(connection, table, via)? } else { 0 };
    Ok(describe(table, found, expected))
}

pub(super) fn describe(table: &str, found: i64, expected: i64) -> Option<String> {
    (found != expected).then(|| format!("table {table} holds {found} rows and should hold {expected}"))
}

/// Describes each table with a wrong number of rows, also one that has vanished as a whole.
pub(super) fn differences(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    if !are_kept(connection)? {
        return Ok(Vec::new());
    }
    let mut statement = connection.prepare("SELECT name FROM row_counts")?;
    let tables = statement.query_map([], |row| row.get::<_, String>(0))?;
    tables.filter_map(|table| table.and_then(|table| difference(connection, &table, Via::Table)).transpose()).collect()
}

/// Accepts the rows that a file has: its next writer counts them again.
pub(super) fn forget(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch("DROP TABLE IF EXISTS row_counts")
}
