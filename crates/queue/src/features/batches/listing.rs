//! Reads a page of the list of batches from checkpoints, newest first.
//!
//! Each table of batches, in each shard, is a source that is ordered by the time of creation. A batch keeps this time
//! and its id when it moves to another table, so it is on exactly one page.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Projection, Row, RowView, RowWriter, Scan, TableId};
use base::{ScheduleTime, ShardId};

use crate::format::tables::{BATCHES, CLOSED_BATCHES, DORMANT_BATCHES, TABLES};
use crate::read::checkpoint::Unlisted;
use crate::types::batches::{BatchId, BatchState, BatchView};

/// Number of rows that a source reads between two looks at the time.
const CHUNK: usize = 256;

/// The place of a batch in the list, which descends.
pub type Place = (ScheduleTime, BatchId);

/// Conditions that a batch must meet. Absent and empty conditions match every batch.
#[derive(Clone, Debug, Default)]
pub struct BatchFilter {
    /// The states.
    pub states: BTreeSet<BatchState>,
    /// The name.
    pub name: Option<Box<str>>,
    /// A substring of the name, in lower case.
    pub name_part: Option<Box<str>>,
    /// Names and values of labels. The batch must have all of them.
    pub labels: BTreeSet<(Box<str>, Box<str>)>,
    /// The batch of which it is a child.
    pub parent: Option<BatchId>,
    /// Whether it has no parent.
    pub is_outermost: Option<bool>,
}

impl BatchFilter {
    fn matches(&self, batch: &BatchView) -> bool {
        let known = &batch.description;
        (self.states.is_empty() || self.states.contains(&batch.state))
            && self.name.as_ref().is_none_or(|name| *name == known.name)
            && self.name_part.as_ref().is_none_or(|part| known.name.to_lowercase().contains(&**part))
            && self.labels.iter().all(|(name, value)| known.labels.get(name) == Some(value))
            && self.parent.is_none_or(|parent| batch.parent == Some(parent))
            && self.is_outermost.is_none_or(|is_outermost| is_outermost == batch.parent.is_none())
    }

    /// Returns the tables that can have matching batches.
    fn tables(&self) -> &'static [TableId] {
        let has_ended = self.states.is_empty() || self.states.iter().any(|state| state.has_ended());
        if has_ended { &[BATCHES, DORMANT_BATCHES, CLOSED_BATCHES] } else { &[BATCHES, DORMANT_BATCHES] }
    }
}

/// A request for a page.
#[derive(Clone, Debug)]
pub struct BatchSearch {
    /// The tenant.
    pub tenant: Arc<str>,
    /// The conditions.
    pub filter: BatchFilter,
    /// The page has only batches below this place.
    pub after: Option<Place>,
    /// Maximum number of batches, at least 1.
    pub limit: usize,
}

/// A page of batches.
#[derive(Clone, Debug)]
pub struct BatchPage {
    /// The batches, without their tasks.
    pub found: Vec<BatchView>,
    /// The `after` of the next page.
    pub next: Option<Place>,
    /// Whether the time limit has ended the search before the page was full.
    pub is_partial: bool,
}

/// A search in progress.
struct Reading<'a> {
    search: &'a BatchSearch,
    has_time: &'a dyn Fn() -> bool,
    /// The newest matches: as many as the page takes, and one more.
    found: BTreeMap<Place, BatchView>,
    /// A source has run out of time, and has not read the batches that were created before this time.
    horizon: Option<ScheduleTime>,
}

impl BatchSearch {
    /// Reads the page from the checkpoints of all shards.
    ///
    /// # Errors
    /// A row cannot be read or is invalid.
    pub fn read<L: RowView + ?Sized>(
        &self,
        shards: Vec<(ShardId, &mut L)>,
        has_time: &dyn Fn() -> bool,
    ) -> Result<BatchPage, Unlisted<L::Error>> {
        let mut reading = Reading { search: self, has_time, found: BTreeMap::new(), horizon: None };
        for (shard, rows) in shards {
            for &table in self.filter.tables() {
                for slice in rows.slices(table)? {
                    if let Some(key) = reading.read_source(rows, table, slice)? {
                        return Err(Unlisted::Damaged { shard, table, key });
                    }
                }
            }
        }
        Ok(reading.into_page())
    }
}

impl Reading<'_> {
    /// Returns the key of an invalid row, if the source has one.
    fn read_source<L: RowView + ?Sized>(
        &mut self,
        rows: &mut L,
        table: TableId,
        slice: u32,
    ) -> Result<Option<i64>, L::Error> {
        let definition = &TABLES[usize::from(table)];
        let mut tenant = Vec::new();
        RowWriter::new(&mut tenant).text(&self.search.tenant);
        let scan = Scan {
            table,
            slice,
            index: Some((definition.index("tenant"), Row(&tenant))),
            after: self.search.after.map(|(created_at, _)| (created_at.0.saturating_add(1) as i64, i64::MIN)),
            descending: true,
            wanted: &[Projection::Value(definition.column("summary"))],
        };
        let (mut invalid, mut last, mut unchecked) = (None, None, 0);
        rows.scan(&scan, &mut |created_at, key, row| {
            let created_at = ScheduleTime(created_at as u64);
            if self.floor().is_some_and(|floor| created_at < floor) {
                return ControlFlow::Break(());
            }
            // The keys of a table do not order the batches of one millisecond, so a source ends only between two.
            if unchecked >= CHUNK && last != Some(created_at) {
                unchecked = 0;
                if !(self.has_time)() {
                    self.horizon = last;
                    return ControlFlow::Break(());
                }
            }
            last = Some(created_at);
            match self.consider(row) {
                Ok(is_new) => unchecked += usize::from(is_new),
                Err(Malformed) => invalid = Some(key),
            }
            if invalid.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(invalid)
    }

    /// Returns the time before which no batch can be on the page.
    fn floor(&self) -> Option<ScheduleTime> {
        let oldest = self.found.first_key_value().filter(|_| self.found.len() > self.search.limit);
        oldest.map(|((created_at, _), _)| *created_at).max(self.horizon)
    }

    /// Keeps a batch if it matches. Returns false if an earlier page has passed it.
    fn consider(&mut self, row: Row<'_>) -> Result<bool, Malformed> {
        let batch = BatchView::decode(row.reader().maybe_bytes()?.ok_or(Malformed)?)?;
        let place = (batch.created_at, batch.id);
        let is_new = self.search.after.is_none_or(|after| place < after);
        if is_new && self.search.filter.matches(&batch) {
            self.found.insert(place, batch);
            if self.found.len() > self.search.limit + 1 {
                self.found.pop_first();
            }
        }
        Ok(is_new)
    }

    fn into_page(self) -> BatchPage {
        let is_certain = |batch: &BatchView| self.horizon.is_none_or(|horizon| batch.created_at >= horizon);
        let mut found: Vec<BatchView> = self.found.into_values().rev().filter(is_certain).collect();
        if found.len() > self.search.limit {
            found.truncate(self.search.limit);
            return BatchPage { next: found.last().map(|last| (last.created_at, last.id)), found, is_partial: false };
        }
        BatchPage { found, next: self.horizon.map(|horizon| (horizon, [0; 16])), is_partial: self.horizon.is_some() }
    }
}
