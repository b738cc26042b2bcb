//! The rows of batches and results that are not in memory, as readers of the checkpoint see them.

use std::ops::Range;

use base::ScheduleTime;
use base::codec::{Malformed, Reader};
use base::rows::{Row, RowWriter, TableId, Value};

use crate::features::batches::batch::Batch;
use crate::features::batches::encoding::{put_closed_parts, read_parts};
use crate::features::batches::part::Part;
use crate::features::batches::view::views;
use crate::format::tables::{BATCH_PAGES, BATCH_RESULTS, CLOSED_BATCHES, DORMANT_BATCHES};
use crate::types::batches::{AddTasks, BatchId, BatchOf, BatchRow, BatchView, Located, PartView};
use crate::types::options::StoredResult;
use crate::types::rejection::Rejection;

/// The table of dormant batches, under the keys of [`key_of`].
pub(super) const DORMANT_TABLE: TableId = DORMANT_BATCHES;

/// The table of closed batches, in slices, under the keys of [`key_of`].
pub(super) const CLOSED_TABLE: TableId = CLOSED_BATCHES;

/// Returns the key of a batch's row: the last 8 bytes of its id, which are random or part of a digest.
pub fn key_of(id: &BatchId) -> i64 {
    u128::from_be_bytes(*id) as i64
}

impl BatchRow {
    /// Returns the table and the key of the row.
    pub fn place(self) -> (TableId, i64) {
        match self {
            BatchRow::Result(key) => (BATCH_RESULTS, key as i64),
            BatchRow::Page(id, page) => (BATCH_PAGES, key_of(&id) ^ base::rng::mix(page.into()) as i64),
        }
    }
}

impl Located {
    /// Returns the table in which the caller must look for the row of [`key_of`]. `None`: the answer has the batch.
    pub fn table(&self) -> Option<TableId> {
        match self {
            Located::Dormant { row: None, .. } => Some(DORMANT_TABLE),
            Located::Closed { row: None, .. } => Some(CLOSED_TABLE),
            _ => None,
        }
    }

    /// Returns whether the batch is dormant. If it is not found then, it has woken since the answer.
    pub fn is_dormant(&self) -> bool {
        matches!(self, Located::Dormant { .. })
    }

    /// Returns the batch `id`. `stored`: the slice and the row that the caller has found in [`Located::table`].
    ///
    /// # Errors
    /// The row cannot be decoded.
    pub fn resolve(self, id: &BatchId, stored: Option<(u32, &[u8])>) -> Result<Option<Found>, Malformed> {
        let read = |unsaved: Option<&[u8]>, first_slice: u32| {
            let row = unsaved.or(stored.filter(|(slice, _)| *slice >= first_slice).map(|(_, row)| row));
            Ok(row.map(StoredBatch::read).transpose()?.filter(|stored| stored.summary.id == *id).map(Box::new))
        };
        Ok(match self {
            Located::Resident(view) => Some(Found::Resident(view)),
            Located::Dormant { updated_at, row } => {
                read(row.as_deref(), 0)?.filter(|stored| stored.updated_at() == updated_at).map(Found::Dormant)
            }
            Located::Closed { row, first_slice } => read(row.as_deref(), first_slice)?.map(Found::Closed),
        })
    }
}

/// A batch, wherever it is stored.
pub enum Found {
    /// It is in memory.
    Resident(Box<BatchView>),
    /// It is dormant.
    Dormant(Box<StoredBatch>),
    /// It is closed.
    Closed(Box<StoredBatch>),
}

impl Found {
    /// Returns the batch with the tasks that `of` selects, except those in [`StoredBatch::pages`]. `of` is the value
    /// with which it was found.
    pub fn view(&self, of: &BatchOf) -> BatchView {
        match self {
            Found::Resident(view) => view.as_ref().clone(),
            Found::Dormant(stored) | Found::Closed(stored) => {
                BatchView { tasks: stored.batch.views(0, stored.batch.parts(), of), ..stored.summary.clone() }
            }
        }
    }
}

/// Appends the columns by which lists and operators find a batch.
pub(super) fn put_summary(batch: &Batch, row: &mut RowWriter<'_>) {
    let summary = batch.summary();
    row.added_text(&summary.description.name);
    row.added_text(summary.state.name());
    row.added(Value::Blob(&summary.encode()));
}

/// A dormant or closed batch.
pub struct StoredBatch {
    /// The batch with the first page of its parts. A dormant batch has only one.
    batch: Batch,
    summary: BatchView,
    record: Vec<u8>,
}

impl StoredBatch {
    /// `page_len` is that of a closed batch.
    pub(super) fn write(batch: &Batch, page_len: Option<usize>, row: &mut RowWriter<'_>) {
        row.value(Value::Blob(&batch.header.id));
        row.text(&batch.header.tenant);
        row.number(batch.header.updated_at.0);
        row.value(Value::Blob(&batch.encode(page_len)));
        row.number(batch.header.created_at.0);
        put_summary(batch, row);
    }

    fn read(row: &[u8]) -> Result<StoredBatch, Malformed> {
        let mut r = Row(row).reader();
        // The record and the summary repeat the other columns, which are for operators, indexes and the start.
        (0..3).try_for_each(|_| r.value().map(drop))?;
        let record = r.maybe_bytes()?.ok_or(Malformed)?.to_vec();
        let batch = Batch::decode(&record)?;
        if r.is_empty() {
            return Ok(StoredBatch { summary: batch.summary(), batch, record });
        }
        (0..3).try_for_each(|_| r.value().map(drop))?;
        Ok(StoredBatch { summary: BatchView::decode(r.maybe_bytes()?.ok_or(Malformed)?)?, batch, record })
    }

    /// Returns the time of the last change.
    pub fn updated_at(&self) -> ScheduleTime {
        self.summary.updated_at
    }

    /// Returns the bytes for [`BatchOp::Wake`](crate::batches::BatchOp::Wake).
    pub fn record(&self) -> &[u8] {
        &self.record
    }

    /// Returns the pages that have the tasks from number `from` on, apart from those in this row.
    pub fn pages(&self, from: u32) -> Range<u32> {
        let page_len = (self.batch.parts().len() as u32).max(1);
        (from / page_len).max(1)..self.summary.parts.div_ceil(page_len)
    }

    /// Returns whether the tasks in this row include some from the request with this key.
    pub fn has_request(&self, key: &[u8; 16]) -> bool {
        self.batch.request(key).is_some()
    }

    /// Answers a request to a closed batch, which can only repeat an earlier one.
    ///
    /// # Errors
    /// The request has the key of another one, or is not in this row. [`Page::knows`] may then find it.
    pub fn check_repeat(&self, request: &AddTasks<'_>) -> Result<(), Rejection> {
        if self.batch.is_repeat(request)? { Ok(()) } else { Err(Rejection::BatchSealed) }
    }
}

/// Consecutive tasks of a closed batch.
pub struct Page {
    first: u32,
    parts: Vec<Part>,
}

impl Page {
    pub(super) fn write(id: &BatchId, first: usize, parts: &[Part], row: &mut RowWriter<'_>) {
        let mut bytes = Vec::new();
        put_closed_parts(parts, &mut bytes);
        row.value(Value::Blob(id));
        row.number(first as u64);
        row.value(Value::Blob(&bytes));
    }

    /// Reads the row of a [`BatchRow::Page`]. `None` if it belongs to another batch.
    ///
    /// # Errors
    /// The bytes are not such a row.
    pub fn read(row: &[u8], id: &BatchId) -> Result<Option<Page>, Malformed> {
        let mut r = Row(row).reader();
        let is_ours = r.maybe_array()? == Some(*id);
        let first = r.narrow()?;
        let parts = read_parts(first, &mut Reader::new(r.maybe_bytes()?.ok_or(Malformed)?))?;
        Ok(is_ours.then_some(Page { first, parts }))
    }

    /// Returns the tasks that `of` selects.
    pub fn tasks(&self, of: &BatchOf) -> Vec<PartView> {
        views(self.first, &self.parts, of)
    }

    /// Returns whether this request has added some of the tasks.
    ///
    /// # Errors
    /// Another request has its key.
    pub fn knows(&self, request: &AddTasks<'_>) -> Result<bool, Rejection> {
        let mut known = self.parts.iter().filter_map(|part| Some(part.origin.as_ref()?.request));
        match known.find(|(key, _)| *key == request.key) {
            Some((_, body)) if body != request.body => Err(Rejection::BatchConflict),
            found => Ok(found.is_some()),
        }
    }
}

/// Returns the result in the row of a [`BatchRow::Result`]. `None` if the row belongs to another task, which can
/// happen after the restore of a backup.
///
/// # Errors
/// The bytes are not such a row.
pub fn read_result<'a>(row: &'a [u8], id: &BatchId, stored: StoredResult) -> Result<Option<&'a str>, Malformed> {
    let mut r = Row(row).reader();
    let is_ours = r.maybe_array()? == Some(*id);
    let is_ours = r.number()? == u64::from(stored.number) && is_ours;
    let result = r.maybe_bytes()?.ok_or(Malformed)?;
    Ok(str::from_utf8(result).ok().filter(|_| is_ours))
}
