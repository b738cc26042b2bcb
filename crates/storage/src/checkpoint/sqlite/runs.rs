//! Divides an index of [random values](base::rows::Index::is_random) into *runs*.
//!
//! In one large index, each new entry would change a page of its own. So the entries begin with the number of a run,
//! and new rows join the last one, whose few pages take all changes. The number is in the upper half of the row's
//! checksum. It belongs to the file: members differ in it, and rows of earlier releases are in run 0.
//!
//! A run is *closed* once a later one has an entry, and never gains an entry again. A search must visit every run, so
//! a reader that searches often keeps a filter for each closed one. When no more filters fit into memory, the last run
//! keeps growing.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use base::rows::{Index as RowIndex, Schema, TableId, Value};
use rusqlite::Connection;
use rusqlite::types::ValueRef;
use xorf::{BinaryFuse16, Filter};

use crate::checkpoint::sqlite::names::{index_name, name};
use crate::checkpoint::sqlite::terms::{RUN, Seek, bind};
use crate::checkpoint::sqlite::{caches, terms};

/// The number of entries at which the next run begins.
const RUN_ENTRIES: u64 = 1 << 17;

/// The size of the filter of such a run, in bytes.
const FILTER_BYTES: u64 = 320 << 10;

/// Maximum number of runs in an index. Each search asks the filters of all.
const RUNS_MAX: u64 = 1_024;

/// The number of searches in a run after which reading all of it for a filter is worthwhile.
const SEARCHES_PER_FILTER: u32 = 256;

/// An index of one table or slice that is divided into runs.
pub(super) struct Runs<'a> {
    connection: &'a Connection,
    index: &'a RowIndex,
    /// The clause `FROM`, and a clause `WHERE` that further conditions can follow.
    source: String,
}

impl<'a> Runs<'a> {
    pub(super) fn new(connection: &'a Connection, table: &str, index: &'a RowIndex) -> Runs<'a> {
        let only = terms::presence(index, "").unwrap_or_else(|| "1".into());
        Runs { connection, index, source: format!("FROM {table} INDEXED BY {} WHERE {only}", index_name(table, index)) }
    }

    /// Returns the runs with entries that follow `after`, ascending.
    pub(super) fn after(&self, mut after: Option<i64>) -> rusqlite::Result<Vec<i64>> {
        let sql = format!("SELECT {RUN} {} AND {RUN} > ? ORDER BY {RUN} LIMIT 1", self.source);
        let (mut statement, mut runs) = (self.connection.prepare_cached(&sql)?, Vec::new());
        // A damaged index can return a lower number.
        while let Some(run) = first(statement.query([after.unwrap_or(-1)])?)?.filter(|run| Some(*run) > after) {
            runs.push(run);
            after = Some(run);
        }
        Ok(runs)
    }

    /// Returns the number of entries of a run, or `max` if that is lower.
    fn entries(&self, run: i64, max: u64) -> rusqlite::Result<u64> {
        let sql = format!("SELECT count(*) FROM (SELECT 1 {} AND {RUN} = ? LIMIT {max})", self.source);
        self.connection.query_row(&sql, [run], |row| row.get(0)).map(i64::cast_unsigned)
    }

    /// Returns the filter of a run, unless it is too large for one.
    fn filter(&self, run: i64) -> rusqlite::Result<Option<BinaryFuse16>> {
        let max = 2 * RUN_ENTRIES as usize;
        let columns = terms::values(self.index, "")[1..].join(", ");
        let mut statement = self.connection.prepare(&format!("SELECT {columns} {} AND {RUN} = ?", self.source))?;
        let hashes = statement.query_map([run], |row| {
            Ok(hash((0..self.index.group.len()).map(|place| match row.get_ref_unwrap(place) {
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => bytes,
                _ => &[],
            })))
        })?;
        let mut hashes: Vec<u64> = hashes.take(max).collect::<Result<_, _>>()?;
        if hashes.len() == max {
            return Ok(None);
        }
        hashes.sort_unstable();
        hashes.dedup();
        Ok(BinaryFuse16::try_from(&hashes).ok())
    }

    /// Like [`terms::seeks`], with a seek for each row of a whole group. Searches only `among` these runs.
    pub(super) fn seeks(
        &self,
        among: Vec<i64>,
        group: &'a [Value<'a>],
        after: Option<(i64, i64)>,
        descending: bool,
    ) -> rusqlite::Result<impl Iterator<Item = rusqlite::Result<Seek<'a>>> + use<'a>> {
        let (than, direction, start) = if descending { ("<", "DESC", i64::MAX) } else { (">", "ASC", i64::MIN) };
        let same: String = terms::values(self.index, "").iter().map(|term| format!(" AND {term} = ?")).collect();
        let sql = format!("SELECT key {}{same} AND key {than} ? ORDER BY key {direction} LIMIT 1", self.source);
        let mut statement = self.connection.prepare_cached(&sql)?;
        let mut next_of = move |run: i64, key: i64| {
            bind(&mut statement, &[&[Value::Int(run)], group, &[Value::Int(key)]].concat())?;
            Ok::<_, rusqlite::Error>(first(statement.raw_query())?.map(|key| (key, run)))
        };
        // The next key of each run. A row that is written again moves to the last run, so keys have to be merged.
        let mut heads = BTreeSet::new();
        for run in among {
            heads.extend(next_of(run, after.map_or(start, |(_, key)| key))?);
        }
        let mut taken = None;
        Ok(std::iter::from_fn(move || {
            match taken.take().map(|(key, run)| next_of(run, key)) {
                Some(Err(cause)) => return Some(Err(cause)),
                next => heads.extend(next.and_then(Result::ok).flatten()),
            }
            taken = if descending { heads.pop_last() } else { heads.pop_first() };
            taken.map(|(key, _)| Ok(Seek { clauses: "WHERE key = ?".into(), parameters: vec![Value::Int(key)] }))
        }))
    }
}

fn first(mut rows: rusqlite::Rows<'_>) -> rusqlite::Result<Option<i64>> {
    rows.next()?.map(|row| row.get(0)).transpose()
}

fn hash<'a>(values: impl Iterator<Item = &'a [u8]>) -> u64 {
    let mut hasher = DefaultHasher::new();
    values.for_each(|bytes| bytes.hash(&mut hasher));
    hasher.finish()
}

/// The runs that the writer adds rows to, by table and slice.
pub(super) struct LastRuns {
    runs: RefCell<BTreeMap<(TableId, u32), LastRun>>,
    pub(super) entries_per_run: u64,
    pub(super) runs_max: u64,
}

struct LastRun {
    number: u32,
    /// The number of rows that can be written before its entries are counted.
    unchecked: u64,
}

impl Default for LastRuns {
    fn default() -> LastRuns {
        let runs_max = (caches::filter_bytes() / FILTER_BYTES).min(RUNS_MAX);
        LastRuns { runs: RefCell::default(), entries_per_run: RUN_ENTRIES, runs_max }
    }
}

impl LastRuns {
    /// Finds the last runs of the tables for which readers keep filters. This must precede any deletion, after which a
    /// closed run could be the last one.
    pub(super) fn find(&self, connection: &Connection, schema: &Schema) -> rusqlite::Result<()> {
        let mut tables = (0..).zip(schema.tables).filter(|(_, table)| !table.sliced);
        tables.try_for_each(|(table, _)| self.take(connection, schema, (table, 0), 0).map(drop))
    }

    /// Returns the run for the next `rows` rows of a table.
    pub(super) fn take(
        &self,
        connection: &Connection,
        schema: &Schema,
        (table, slice): (TableId, u32),
        rows: u64,
    ) -> rusqlite::Result<u32> {
        let Some(index) = random_index(schema, table) else { return Ok(0) };
        let mut all = self.runs.borrow_mut();
        let runs = || Runs::new(connection, &name(schema, table, slice), index);
        let last = match all.entry((table, slice)) {
            Entry::Occupied(last) => last.into_mut(),
            Entry::Vacant(unknown) => {
                let number = runs().after(None)?.last().and_then(|run| (*run).try_into().ok()).unwrap_or(0);
                unknown.insert(LastRun { number, unchecked: 0 })
            }
        };
        if last.unchecked == 0 && rows > 0 {
            let (runs, full) = (runs(), self.entries_per_run);
            let missing = full - runs.entries(last.number.into(), full)?;
            let has_next = missing == 0 && (runs.after(None)?.len() as u64) < self.runs_max;
            last.number = last.number.saturating_add(has_next.into()).min(i32::MAX as u32);
            last.unchecked = if missing == 0 { full } else { missing.max(full / 8) };
        }
        last.unchecked = last.unchecked.saturating_sub(rows);
        Ok(last.number)
    }

    pub(super) fn on_dropped(&mut self, table: TableId, slice: u32) {
        self.runs.get_mut().remove(&(table, slice));
    }
}

fn random_index(schema: &Schema, table: TableId) -> Option<&'static RowIndex> {
    schema.tables[usize::from(table)].indexes.iter().find(|index| index.is_random())
}

/// What a reader knows of the runs of the tables without slices.
#[derive(Default)]
pub(super) struct Filters(BTreeMap<TableId, KnownRuns>);

#[derive(Default)]
struct KnownRuns {
    /// Includes all that have entries.
    runs: BTreeMap<i64, KnownRun>,
    /// Whether the current transaction has looked for new runs.
    is_current: bool,
}

#[derive(Default)]
struct KnownRun {
    searches: u32,
    filter: Option<BinaryFuse16>,
}

impl Filters {
    pub(super) fn on_begin(&mut self) {
        self.0.values_mut().for_each(|known| known.is_current = false);
    }

    /// Returns the runs that can have entries of a group.
    pub(super) fn select(
        &mut self,
        table: TableId,
        runs: &Runs<'_>,
        group: &[Value<'_>],
    ) -> rusqlite::Result<Vec<i64>> {
        let known = self.0.entry(table).or_default();
        if !known.is_current && !runs.after(known.runs.keys().next_back().copied())?.is_empty() {
            // This also forgets the runs that have lost all their entries.
            let kept = runs.after(None)?.into_iter().map(|run| (run, known.runs.remove(&run).unwrap_or_default()));
            known.runs = kept.collect();
        }
        // Outside a transaction, each statement can see a newer version.
        known.is_current = !runs.connection.is_autocommit();
        let wanted = hash(group.iter().map(|value| match value {
            Value::Text(text) => text.as_bytes(),
            Value::Blob(bytes) => bytes,
            _ => &[],
        }));
        let mut all = known.runs.iter_mut();
        let mut selected = Vec::from_iter(all.next_back().map(|(last, _)| *last));
        for (number, run) in all.filter(|(_, run)| run.filter.as_ref().is_none_or(|filter| filter.contains(&wanted))) {
            selected.push(*number);
            run.searches = run.searches.saturating_add(1);
            if run.searches == SEARCHES_PER_FILTER {
                run.filter = runs.filter(*number)?;
            }
        }
        Ok(selected)
    }
}

#[cfg(test)]
mod tests;
