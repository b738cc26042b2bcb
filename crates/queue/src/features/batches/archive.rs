//! What a shard keeps of batches in its checkpoint alone: results, dormant batches and closed batches.
//!
//! A row stays in memory until a save has written it. Memory also contains the id of each dormant batch, and nothing of
//! a closed batch or of a result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::rows::{Changes, Row, RowReader, RowWriter, TableId, Value};
use base::{Index, Millis, ScheduleTime};

use crate::features::batches::batch::Batch;
use crate::features::batches::header::{Header, Paging};
use crate::features::batches::part::Part;
use crate::features::batches::record::{CLOSED_TABLE, DORMANT_TABLE, Page, StoredBatch, key_of};
use crate::format::tables::{BATCH_PAGES, BATCH_REPORTS, BATCH_RESULTS};
use crate::types::batches::{BatchId, BatchRow, BatchState, Report};
use crate::types::options::StoredResult;

/// Number of slices of closed batches in the time for which they are kept.
const SLICES_PER_RETENTION: u64 = 7;

/// The tables whose slices are those of closed batches.
const SLICED: [TableId; 2] = [CLOSED_TABLE, BATCH_PAGES];

/// The rows of batches outside memory.
#[derive(Default)]
pub(super) struct Archive {
    dormant: BTreeMap<BatchId, Dormant>,
    /// The size of their waiting tasks, for each tenant that has any.
    pub(super) dormant_bytes: BTreeMap<Arc<str>, usize>,
    /// The same for their results and errors.
    pub(super) copied_bytes: BTreeMap<Arc<str>, usize>,
    /// The dormant batches that are open, by the time of their creation.
    open: BTreeSet<(ScheduleTime, BatchId)>,
    /// Reports about tasks of dormant batches. They take effect when their batch wakes.
    parked: BTreeMap<BatchId, Vec<Report>>,
    /// The slices of closed batches, oldest first: their numbers, and the times from which no batch enters them.
    slices: VecDeque<(u32, ScheduleTime)>,
    next_slice: u32,
    next_result: u64,
    /// By group of ids, the latest entry that created a batch that has closed since.
    creations: BTreeMap<u8, Index>,
    /// Rows that changed since the last freeze, and rows that are being saved. `None`: the row is deleted.
    recent: BTreeMap<(TableId, i64), Option<Unsaved>>,
    saving: BTreeMap<(TableId, i64), Option<Unsaved>>,
    /// The size of the rows that were added to `recent`.
    recent_bytes: usize,
    dropped: Vec<u32>,
    changed_reports: Vec<BatchId>,
}

/// What memory has of a dormant batch.
struct Dormant {
    /// Its last change, which identifies its record.
    updated_at: ScheduleTime,
    created_at: ScheduleTime,
    /// Its tenant, with its parts of [`Archive::dormant_bytes`] and [`Archive::copied_bytes`].
    sizes: Option<Box<(Arc<str>, [usize; 2])>>,
}

/// A row that the checkpoint may not contain yet.
struct Unsaved {
    slice: u32,
    row: Arc<[u8]>,
}

/// Returns one of 256 groups. The first two bytes of an id are the same in the whole shard.
fn group_of(id: &BatchId) -> u8 {
    id[2]
}

impl Archive {
    pub(super) fn is_empty(&self) -> bool {
        self.dormant.is_empty() && self.slices.is_empty()
    }

    fn put(&mut self, table: TableId, slice: u32, key: i64, write: impl FnOnce(&mut RowWriter<'_>)) {
        let mut row = Vec::new();
        write(&mut RowWriter::new(&mut row));
        self.recent_bytes += row.len();
        self.recent.insert((table, key), Some(Unsaved { slice, row: row.into() }));
    }

    fn delete(&mut self, table: TableId, key: i64) {
        self.recent.insert((table, key), None);
    }

    /// Returns the number and the size of the rows that wait for a save.
    pub(super) fn backlog(&self) -> (usize, usize) {
        (self.recent.len(), self.recent_bytes)
    }

    /// Returns a row if the checkpoint may not contain it yet.
    pub(super) fn unsaved(&self, table: TableId, key: i64) -> Option<Arc<[u8]>> {
        let unsaved = self.recent.get(&(table, key)).or_else(|| self.saving.get(&(table, key)))?.as_ref()?;
        (!SLICED.contains(&table) || unsaved.slice >= self.first_slice()).then(|| unsaved.row.clone())
    }

    /// Stores the result of task `number` of a batch.
    pub(super) fn put_result(&mut self, id: &BatchId, number: u32, result: &[u8]) -> StoredResult {
        self.next_result += 1;
        self.put(BATCH_RESULTS, 0, self.next_result as i64, |row| {
            row.value(Value::Blob(id));
            row.number(u64::from(number));
            row.readable(result);
        });
        StoredResult { key: self.next_result, number, bytes: result.len() as u32 }
    }

    pub(super) fn delete_result(&mut self, result: StoredResult) {
        self.delete(BATCH_RESULTS, result.key as i64);
    }

    /// Stores a batch that can change again.
    pub(super) fn put_dormant(&mut self, batch: &Batch) {
        self.list_dormant(batch);
        self.put(DORMANT_TABLE, 0, key_of(&batch.header.id), |row| StoredBatch::write(batch, None, row));
    }

    fn list_dormant(&mut self, batch: &Batch) {
        let (header, sizes) = (&batch.header, [batch.sums().bytes, batch.sums().copied_bytes]);
        for (sums, bytes) in [&mut self.dormant_bytes, &mut self.copied_bytes].into_iter().zip(sizes) {
            if bytes > 0 {
                *sums.entry(header.tenant.clone()).or_default() += bytes;
            }
        }
        let sizes = (sizes != [0; 2]).then(|| Box::new((header.tenant.clone(), sizes)));
        let Header { id, updated_at, created_at, .. } = *header;
        self.dormant.insert(id, Dormant { updated_at, created_at, sizes });
        self.open.extend((batch.state() == BatchState::Open).then_some((created_at, id)));
    }

    /// Returns the creation times of the dormant batches that are open, ascending.
    pub(super) fn not_ended(&self) -> impl ExactSizeIterator<Item = ScheduleTime> {
        self.open.iter().map(|(created_at, _)| *created_at)
    }

    /// Returns the last change of a dormant batch.
    pub(super) fn dormant(&self, id: &BatchId) -> Option<ScheduleTime> {
        self.dormant.get(id).map(|dormant| dormant.updated_at)
    }

    /// Returns the dormant batches with their last changes, in the order of their ids.
    pub(super) fn dormant_by_id(&self, from: Bound<BatchId>) -> impl Iterator<Item = (BatchId, ScheduleTime)> {
        self.dormant.range((from, Bound::Unbounded)).map(|(id, dormant)| (*id, dormant.updated_at))
    }

    /// Removes a dormant batch that has returned to memory. Returns the reports that have waited for it.
    pub(super) fn take_dormant(&mut self, id: &BatchId) -> Vec<Report> {
        if let Some(dormant) = self.dormant.remove(id) {
            self.open.remove(&(dormant.created_at, *id));
            if let Some((tenant, sizes)) = dormant.sizes.map(|sizes| *sizes) {
                for (sums, bytes) in [&mut self.dormant_bytes, &mut self.copied_bytes].into_iter().zip(sizes) {
                    let rest = sums.remove(&tenant).unwrap_or(0) - bytes;
                    sums.extend((rest > 0).then(|| (tenant.clone(), rest)));
                }
            }
        }
        self.delete(DORMANT_TABLE, key_of(id));
        let reports = self.parked.remove(id);
        self.changed_reports.extend(reports.as_ref().map(|_| *id));
        reports.unwrap_or_default()
    }

    /// Keeps a report until its dormant batch wakes.
    pub(super) fn park(&mut self, report: &Report) {
        self.changed_reports.push(report.id);
        self.parked.entry(report.id).or_default().push(report.clone());
    }

    /// Returns the dormant batches for which reports wait.
    pub(super) fn with_reports(&self) -> impl Iterator<Item = BatchId> {
        self.parked.keys().copied()
    }

    pub(super) fn has_reports(&self, id: &BatchId) -> bool {
        self.parked.contains_key(id)
    }

    /// Stores a batch that cannot change any more, with its first `page_len` parts. Returns its slice.
    pub(super) fn put_closed(&mut self, batch: &Batch, page_len: usize, now: ScheduleTime, kept_for: Millis) -> u32 {
        if self.slices.back().is_none_or(|(_, closes)| *closes <= now) {
            self.slices.push_back((self.next_slice, now + Millis(kept_for.0 / SLICES_PER_RETENTION)));
            self.next_slice += 1;
        }
        let slice = self.next_slice - 1;
        self.put(CLOSED_TABLE, slice, key_of(&batch.header.id), |row| StoredBatch::write(batch, Some(page_len), row));
        let latest = self.creations.entry(group_of(&batch.header.id)).or_default();
        *latest = batch.header.created_in.max(*latest);
        slice
    }

    /// Stores a page of a closed batch, unless its row has it or its time is over, and deletes its results.
    pub(super) fn put_page(&mut self, id: &BatchId, paging: Paging, first: usize, parts: &[Part]) {
        if first > 0 && paging.slice >= self.first_slice() {
            let (table, key) = BatchRow::Page(*id, (first / paging.page_len) as u32).place();
            self.put(table, paging.slice, key, |row| Page::write(id, first, parts, row));
        }
        parts.iter().filter_map(Part::stored_result).for_each(|result| self.delete_result(result));
    }

    /// Returns false if no batch with this id was created after the entry `after` and has closed since.
    pub(super) fn may_have_closed(&self, id: &BatchId, after: Index) -> bool {
        self.creations.get(&group_of(id)).is_some_and(|created_in| *created_in > after)
    }

    /// Returns the oldest slice that is kept. The checkpoint has earlier ones until the next save.
    pub(super) fn first_slice(&self) -> u32 {
        self.slices.front().map_or(self.next_slice, |(number, _)| *number)
    }

    /// Returns when each slice of closed batches closes, oldest first.
    pub(super) fn slice_times(&mut self) -> impl Iterator<Item = &mut ScheduleTime> {
        self.slices.iter_mut().map(|(_, closes)| closes)
    }

    /// Returns whether closed batches are kept.
    pub(super) fn has_slices(&self) -> bool {
        !self.slices.is_empty()
    }

    /// Returns when [`Archive::drop_slices`] has work again.
    pub(super) fn next_drop(&self, kept_for: Millis) -> Option<ScheduleTime> {
        self.slices.front().map(|(_, closes)| *closes + kept_for)
    }

    /// Deletes the closed batches whose time is over.
    pub(super) fn drop_slices(&mut self, now: ScheduleTime, kept_for: Millis) {
        while let Some((number, _)) = self.slices.front().copied().filter(|(_, closes)| *closes + kept_for <= now) {
            self.slices.pop_front();
            self.dropped.push(number);
            let is_in_slice = |unsaved: &Option<Unsaved>| unsaved.as_ref().is_some_and(|row| row.slice == number);
            self.recent.retain(|(table, _), unsaved| !SLICED.contains(table) || !is_in_slice(unsaved));
        }
    }

    /// Writes the changed rows. They stay in memory until [`Archive::saved`].
    pub(super) fn save(&mut self, changes: &mut Changes) {
        for slice in self.dropped.drain(..) {
            SLICED.into_iter().for_each(|table| changes.drop_slice(table, slice));
        }
        self.recent_bytes = 0;
        self.saving = std::mem::take(&mut self.recent);
        for (&(table, key), unsaved) in &self.saving {
            match unsaved {
                Some(unsaved) => changes.put_row(table, unsaved.slice, key, Row(&unsaved.row)),
                None => changes.delete(table, 0, key),
            }
        }
        self.changed_reports.sort_unstable();
        self.changed_reports.dedup();
        for id in std::mem::take(&mut self.changed_reports) {
            let Some(reports) = self.parked.get(&id) else {
                changes.delete(BATCH_REPORTS, 0, key_of(&id));
                continue;
            };
            let mut bytes = Vec::new();
            reports.iter().for_each(|report| report.encode(&mut bytes));
            changes.put(BATCH_REPORTS, 0, key_of(&id), |row| row.value(Value::Blob(&bytes)));
        }
    }

    /// Ends a save. Returns its rows, so that the caller can drop them later.
    pub(super) fn saved(&mut self) -> impl Send + use<> {
        std::mem::take(&mut self.saving)
    }

    /// Appends the counters and the slices.
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.next_result);
        bytes.put_varint(u64::from(self.next_slice));
        bytes.put_varint(self.slices.len() as u64);
        for (number, closes) in &self.slices {
            bytes.put_varint(u64::from(*number));
            bytes.put_varint(closes.0);
        }
        for (group, created_in) in &self.creations {
            bytes.put_u8(*group);
            bytes.put_varint(created_in.0);
        }
    }

    /// Reads the output of [`Archive::encode`].
    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Archive, Malformed> {
        let mut archive = Archive { next_result: r.varint()?, next_slice: r.narrow()?, ..Archive::default() };
        for _ in 0..r.varint()? {
            archive.slices.push_back((r.narrow()?, ScheduleTime(r.varint()?)));
        }
        while !r.is_empty() {
            archive.creations.insert(r.u8()?, Index(r.varint()?));
        }
        Ok(archive)
    }

    /// Restores what memory has of a dormant batch from its row.
    pub(super) fn read_dormant(&mut self, r: &mut RowReader<'_>) -> Result<(), Malformed> {
        (0..3).try_for_each(|_| r.value().map(drop))?;
        self.list_dormant(&Batch::decode(r.maybe_bytes()?.ok_or(Malformed)?)?);
        Ok(())
    }

    /// Restores the reports for a dormant batch from their row.
    pub(super) fn read_reports(&mut self, r: &mut RowReader<'_>) -> Result<(), Malformed> {
        let mut bytes = Reader::new(r.maybe_bytes()?.ok_or(Malformed)?);
        while !bytes.is_empty() {
            let report = Report::decode(&mut bytes)?;
            self.parked.entry(report.id).or_default().push(report);
        }
        Ok(())
    }
}
