//! The batches whose home is this shard, in memory and in the checkpoint.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use base::codec::{Malformed, Reader};
use base::machine::{NextDue, WaitKey};
use base::rows::{Changes, RowSource, RowWriter, Unreadable};
use base::{Index, Millis, ScheduleTime, Stamps};

use crate::features::batches::archive::Archive;
use crate::features::batches::batch::Batch;
use crate::features::batches::header::Paging;
use crate::features::batches::part::Part;
use crate::features::batches::record::{CLOSED_TABLE, DORMANT_TABLE, Page, key_of};
use crate::features::batches::replay::rules::Rules;
use crate::features::batches::replay::{self, Adopted};
use crate::features::batches::resident::Resident;
use crate::features::batches::usage::Usage;
use crate::features::feature::Feature;
use crate::format::shard_row::ShardRow;
use crate::format::tables::{BATCH_REPORTS, DORMANT_BATCHES};
use crate::state::ids::TaskIds;
use crate::task::context::Context;
use crate::types::batch_limits::{BatchLimit, BatchLimits};
use crate::types::batches::{AddTasks, BatchDuties, BatchId, BatchOf, BatchRow, Hold, IdlePage, Located, Report};
use crate::types::rejection::Rejection;
use crate::types::task_state::State;

/// Maximum number of batches that become dormant at the start of an entry.
const DORMANT_PER_ENTRY: usize = 100;

/// Maximum number of batches in [`BatchDuties::to_wake`].
const TO_WAKE_MAX: usize = 100;

/// Number of dormant batches, and of batches in memory, that an [`IdlePage`] examines.
const IDLE_SCANNED_MAX: usize = 1_000;

/// Time between two pages of closed batches that leave memory, so that saves keep up.
const PAGE_INTERVAL: Millis = Millis(10);

/// Number and size of the changed rows from which a save is due. A save lists them all in one turn of the node.
const SAVE_ROWS_MIN: usize = 16_384;
const SAVE_BYTES_MIN: usize = 8 << 20;

/// The batches whose home is this shard.
#[derive(Default)]
pub(crate) struct Batches {
    pub(super) resident: Resident,
    pub(super) archive: Archive,
    pub(crate) limits: BatchLimits,
    /// The idempotency window. Only the batch itself shows that a creation is a repeat, so it must last this long.
    pub(crate) key_window: Millis,
    /// The batches that were created before this entry come from version 0.4 or earlier, and so keep their runs.
    pub(crate) from_0_4_before: Index,
    pub(super) adopted: Adopted,
    /// Child batches that must learn that their parent has closed. Empty between operations.
    pub(super) orphaned: Vec<BatchId>,
    /// A report has begun to wait for a dormant batch.
    pub(super) has_news: bool,
    /// Batches whose last start or cancellation has reached its queue.
    pub(super) delivered: Vec<BatchId>,
    /// Large batches that have left memory. The end of the next save drops their indexes on another thread.
    garbage: Vec<Batch>,
}

/// Returns the key for requests that wait until a batch has no task in transit.
fn delivery_of(id: &BatchId) -> WaitKey {
    WaitKey(base::rng::mix(key_of(id) as u64 ^ 0x0062_6174_6368))
}

impl Batches {
    /// Returns whether the leader must wake a batch since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the keys of the requests that can continue since the last call.
    pub(crate) fn take_woken(&mut self) -> impl Iterator<Item = WaitKey> {
        self.delivered.drain(..).map(|id| delivery_of(&id))
    }

    /// Returns whether so many rows have changed that a later save would delay other requests.
    pub(crate) fn is_worth_saving(&self) -> bool {
        let (rows, bytes) = self.archive.backlog();
        self.resident.backlog() + rows >= SAVE_ROWS_MIN || bytes >= SAVE_BYTES_MIN
    }

    pub(super) fn rules(&self) -> Rules {
        Rules { step: self.limits.step, old: self.old_version() }
    }

    /// Returns the row of a batch in memory. `None` if the batch is closed or does not exist.
    pub(super) fn find(&self, tenant: &str, id: &BatchId) -> Result<Option<u64>, Rejection> {
        match self.resident.row_of(id) {
            Some(row) if *self.resident.get(row).header.tenant == *tenant => Ok(Some(row)),
            Some(_) => Err(Rejection::NoBatch),
            None if self.archive.dormant(id).is_some() => Err(Rejection::BatchDormant),
            None => Ok(None),
        }
    }

    /// Checks the limits for new parts of the batch in row `of`, or of a new batch.
    pub(super) fn check_limits(&self, tenant: &str, of: Option<u64>, parts: &[Part]) -> Result<(), Rejection> {
        let known = of.map(|row| self.resident.get(row));
        let (tasks, bytes) = known.map_or((0, 0), |known| (known.tasks(), known.sums().bytes));
        let after_all = known.map_or(0, |known| known.after_all().len());
        let more = Usage {
            batches: usize::from(of.is_none()),
            tasks: parts.len(),
            bytes: parts.iter().map(Part::bytes).sum(),
            ..Usage::default()
        };
        let limit = if tasks + parts.iter().filter(|part| part.when.is_none()).count() > self.limits.tasks {
            Some(BatchLimit::Tasks)
        } else if bytes + more.bytes > self.limits.bytes {
            Some(BatchLimit::Bytes)
        } else if after_all + parts.iter().filter(|part| part.after_all.is_some()).count() > self.limits.after_all {
            Some(BatchLimit::AfterAll)
        } else {
            self.resident.usage_of(tenant).exceeded_by(more, &self.limits)
        };
        limit.map_or(Ok(()), |limit| Err(Rejection::BatchLimit(limit)))
    }

    /// Checks the limits for a new batch with one live task.
    pub(crate) fn check_new(&self, tenant: &str) -> Result<(), Rejection> {
        let limit = self.usage_of(tenant).exceeded_by(Usage { batches: 1, tasks: 1, ..Usage::default() }, &self.limits);
        limit.map_or(Ok(()), |limit| Err(Rejection::BatchLimit(limit)))
    }

    /// Returns whether a sealed batch has not ended, or a redrive is about to wake it.
    pub(crate) fn is_running(&self, id: &BatchId) -> bool {
        self.resident.row_of(id).is_some_and(|row| !self.resident.get(row).has_ended()) || self.archive.has_reports(id)
    }

    /// Checks the limits for additional definitions of a batch.
    pub(super) fn check_bytes(&self, batch: &Batch, bytes: usize) -> Result<(), Rejection> {
        let of_batch = (batch.sums().bytes + bytes > self.limits.bytes).then_some(BatchLimit::Bytes);
        let of_tenant =
            self.usage_of(&batch.header.tenant).exceeded_by(Usage { bytes, ..Usage::default() }, &self.limits);
        of_batch.or(of_tenant).map_or(Ok(()), |limit| Err(Rejection::BatchLimit(limit)))
    }

    /// Whether the batch stores the result or the error in a report that it expects.
    pub(super) fn keeps_result(&self, batch: &Batch, report: &Report) -> bool {
        match report.state {
            Some(State::Completed) => {
                batch.needs_result(report.number) || batch.has_reader(report.number) || self.has_outer_reader(batch)
            }
            _ => !batch.header.is_cancelled,
        }
    }

    /// Whether a batch that contains `batch` may read its results.
    fn has_outer_reader(&self, batch: &Batch) -> bool {
        let Some(id) = batch.header.details.ancestors.last() else { return false };
        match self.resident.row_of(id).map(|row| self.resident.get(row)) {
            Some(parent) => parent.has_reader(batch.header.details.number) || self.has_outer_reader(parent),
            None => self.archive.dormant(id).is_some(),
        }
    }

    /// Whether `batch` has a parent that is not closed.
    pub(super) fn has_parent(&self, batch: &Batch) -> bool {
        let parent = batch.header.details.ancestors.last();
        parent.is_some_and(|id| self.resident.row_of(id).is_some() || self.archive.dormant(id).is_some())
    }

    /// Whether one entry can carry the batch, so that it can become dormant.
    fn is_small(&self, batch: &Batch) -> bool {
        batch.sums().bytes <= self.limits.dormant_bytes && batch.tasks() <= self.limits.dormant_tasks
    }

    /// A finished child batch waits for its parent, dormant. If it is too large for that, it waits only for a reader.
    pub(super) fn can_close(&self, row: u64) -> bool {
        let batch = self.resident.get(row);
        let is_needed = || if self.is_small(batch) { self.has_parent(batch) } else { self.has_outer_reader(batch) };
        match self.adopted {
            Adopted::Nothing => false,
            Adopted::Steps => batch.closes_in_0_4(),
            Adopted::Reruns => batch.is_finished() && !is_needed(),
        }
    }

    /// Closes a batch. If it has more than one page of parts, later entries move the others out of memory.
    pub(super) fn close(&mut self, row: u64, now: ScheduleTime) {
        let mut batch = self.resident.take(row);
        let page_len = self.limits.step;
        let slice = self.archive.put_closed(&batch, page_len, now, self.limits.kept_for);
        batch.header.details.paging = Some(Paging { slice, page_len });
        self.move_last_page(row, batch, now);
    }

    /// Moves the last page of a closed batch out of memory. Returns the batch if that was its only one.
    fn move_last_page(&mut self, row: u64, mut batch: Batch, now: ScheduleTime) -> Option<Batch> {
        let paging = batch.header.details.paging.expect("the batch is closed");
        let first = batch.parts().len().saturating_sub(1) / paging.page_len * paging.page_len;
        self.archive.put_page(&batch.header.id, paging, first, &batch.parts()[first..]);
        if self.adopted == Adopted::Reruns {
            // A failed child batch of an expired parent expires too, and a report would postpone that.
            let is_finished = |part: &&Part| batch.header.is_cancelled || part.ending() != Some(State::Failed);
            self.orphaned.extend(batch.parts()[first..].iter().filter(is_finished).filter_map(Part::child));
        }
        batch.header.updated_at = now;
        self.resident.shrink(row, batch, first)
    }

    fn next_page_at(&self) -> Option<ScheduleTime> {
        self.resident.closed().next().map(|(_, batch)| batch.header.updated_at + PAGE_INTERVAL)
    }

    pub(crate) fn locate(&self, of: &BatchOf) -> (Located, Option<WaitKey>) {
        let key = key_of(&of.id);
        if let Some(batch) = self.resident.row_of(&of.id).map(|row| self.resident.get(row)) {
            let view = batch.view(of);
            let wait = (view.in_transit > 0).then(|| delivery_of(&of.id));
            return (Located::Resident(Box::new(view)), wait);
        }
        let located = match self.archive.dormant(&of.id) {
            Some(updated_at) => Located::Dormant { updated_at, row: self.archive.unsaved(DORMANT_TABLE, key) },
            None => Located::Closed {
                row: self.archive.unsaved(CLOSED_TABLE, key),
                first_slice: self.archive.first_slice(),
            },
        };
        (located, None)
    }

    /// See [`Resident::held_below`].
    pub(crate) fn held_below(&self, id: &BatchId) -> Vec<Hold> {
        self.resident.held_below(id)
    }

    /// Returns whether a batch in memory has received tasks from the request with this key.
    pub(crate) fn has_request(&self, id: &BatchId, key: &[u8; 16]) -> bool {
        self.resident.row_of(id).is_some_and(|row| self.resident.get(row).request(key).is_some())
    }

    /// Returns whether a request would add no task: it is a repeat, or its batch is not resident.
    pub(crate) fn adds_nothing(&self, request: &AddTasks<'_>) -> bool {
        match self.find(request.tenant, &request.id) {
            Ok(Some(_)) => request.is_new || self.has_request(&request.id, &request.key),
            Ok(None) => !request.is_new,
            Err(_) => true,
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        self.resident.usage()
    }

    pub(crate) fn usage_of(&self, tenant: &str) -> Usage {
        self.resident.usage_of(tenant)
    }

    /// Returns the size of the waiting tasks of dormant batches, by tenant.
    pub(crate) fn dormant_bytes(&self) -> &BTreeMap<Arc<str>, usize> {
        &self.archive.dormant_bytes
    }

    pub(crate) fn usages(&self) -> impl Iterator<Item = (&Arc<str>, Usage)> {
        self.resident.usages()
    }

    /// Returns a limit at which the batches of some tenant can hardly grow.
    pub(crate) fn reached_limit(&self) -> Option<Rejection> {
        let more = Usage { batches: 1, tasks: self.limits.step, bytes: self.limits.dormant_bytes, ..Usage::default() };
        self.usages().find_map(|(_, usage)| usage.exceeded_by(more, &self.limits)).map(Rejection::BatchLimit)
    }

    /// Returns the sizes of the results and errors that resident and dormant batches keep in the checkpoint.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (&Arc<str>, u64)> {
        let resident = self.usages().map(|(tenant, usage)| (tenant, usage.copied_bytes as u64));
        resident.chain(self.archive.copied_bytes.iter().map(|(tenant, bytes)| (tenant, *bytes as u64)))
    }

    pub(crate) fn copied_bytes_of(&self, tenant: &str) -> u64 {
        (self.usage_of(tenant).copied_bytes + self.archive.copied_bytes.get(tenant).unwrap_or(&0)) as u64
    }

    /// Returns a row if the checkpoint may not contain it yet.
    pub(crate) fn unsaved(&self, row: BatchRow) -> Option<Arc<[u8]>> {
        let (table, key) = row.place();
        self.archive.unsaved(table, key).or_else(|| match row {
            BatchRow::Page(id, page) => self.page_in_memory(&id, page),
            BatchRow::Result(_) => None,
        })
    }

    fn page_in_memory(&self, id: &BatchId, page: u32) -> Option<Arc<[u8]>> {
        let (_, batch) = self.resident.closed().filter(|(_, batch)| batch.header.id == *id).last()?;
        let page_len = batch.header.details.paging?.page_len;
        let parts = batch.parts().chunks(page_len).nth(page as usize)?;
        let mut row = Vec::new();
        Page::write(id, page as usize * page_len, parts, &mut RowWriter::new(&mut row));
        Some(row.into())
    }

    pub(crate) fn duties(&self, applied: Index, now: ScheduleTime) -> BatchDuties {
        BatchDuties {
            resident: self.resident.usage().batches,
            not_ended: self.not_ended(),
            oldest_not_ended: self.resident.not_ended().take(1).chain(self.archive.not_ended().take(1)).min(),
            to_wake: self.archive.with_reports().take(TO_WAKE_MAX).collect(),
            applied,
            now,
        }
    }

    /// Returns the number of resident and dormant batches that have not ended.
    fn not_ended(&self) -> usize {
        self.resident.not_ended().len() + self.archive.not_ended().len()
    }

    /// Returns a hash of the numbers of batches and of their tasks. A replica that has lost a batch, or a task of one,
    /// differs in no transition of a task until that task should start.
    pub(crate) fn digest(&self) -> u64 {
        let usage = self.resident.usage();
        base::rng::mix_all(&[usage.batches, usage.tasks, self.not_ended()].map(|count| count as u64))
    }

    /// Returns whether closed batches are kept.
    pub(crate) fn has_closed(&self) -> bool {
        self.archive.has_slices()
    }

    /// Returns for how long closed batches are kept.
    fn lifetime(&self) -> Millis {
        self.limits.kept_for.max(self.key_window)
    }

    /// Lets each closed batch keep the rest of its time, up to the idempotency window, which pauses in an outage.
    pub(crate) fn on_outage(&mut self, began: ScheduleTime, length: Millis) {
        let (lifetime, window) = (self.lifetime(), self.key_window);
        for closes in self.archive.slice_times() {
            let window_begins = began + (*closes + lifetime - (began + window));
            *closes = *closes + (began + length - window_begins);
        }
    }

    /// Keeps the batches that have closed so far for `by` longer.
    pub(crate) fn postpone_deletion(&mut self, by: Millis) {
        self.archive.slice_times().for_each(|closes| *closes = *closes + by);
    }

    /// Keeps batches that seem to have closed after `now` as if they had closed now.
    pub(crate) fn on_time_reset(&mut self, now: ScheduleTime) {
        self.archive.slice_times().for_each(|closes| *closes = now.min(*closes));
    }

    /// Returns the batches after the id `after` that can expire.
    pub(crate) fn idle_page(&self, after: Option<BatchId>, now: ScheduleTime) -> IdlePage {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let is_old = |updated_at: ScheduleTime| updated_at + self.limits.kept_for <= now;
        let resident = self.resident.by_id(from);
        let resident = resident.map(|batch| (batch.header.id, batch.is_idle() && is_old(batch.header.updated_at)));
        let dormant = self.archive.dormant_by_id(from).map(|(id, updated_at)| (id, is_old(updated_at)));
        let mut scanned: Vec<_> = resident.take(IDLE_SCANNED_MAX).chain(dormant.take(IDLE_SCANNED_MAX)).collect();
        scanned.sort_unstable();
        scanned.truncate(IDLE_SCANNED_MAX);
        let next = scanned.last().map(|(id, _)| *id).filter(|_| scanned.len() == IDLE_SCANNED_MAX);
        let found = scanned.into_iter().filter(|(_, can_expire)| *can_expire);
        IdlePage { found: found.map(|(id, _)| id).collect(), next }
    }
}

impl Feature for Batches {
    fn is_untouched(&self) -> bool {
        self.resident.usage().batches == 0 && self.archive.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, shard_row: &mut ShardRow) {
        self.resident.save(changes);
        self.archive.save(changes);
        if self.adopted != Adopted::Nothing {
            self.archive.encode(shard_row.batches.insert(vec![self.adopted as u8]));
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        ShardRow::read(rows, |row| {
            let Some(bytes) = row.batches else { return Ok(()) };
            let mut r = Reader::new(&bytes);
            let number = r.u8()?;
            let adopted = [Adopted::Steps, Adopted::Reruns].into_iter().find(|adopted| *adopted as u8 == number);
            self.adopted = adopted.ok_or(Malformed)?;
            self.archive = Archive::decode(&mut r)?;
            Ok(())
        })?;
        self.resident.restore(rows)?;
        rows.for_each(DORMANT_BATCHES, &mut |_, _, row| self.archive.read_dormant(&mut row.reader()))?;
        rows.for_each(BATCH_REPORTS, &mut |_, _, row| self.archive.read_reports(&mut row.reader()))
    }

    fn saved(&mut self) -> Option<Box<dyn Send>> {
        Some(Box::new((self.archive.saved(), std::mem::take(&mut self.garbage))))
    }

    /// An entry moves one page, so another one can be due already. A past time would cost a pause after each page.
    fn next_due(&self, now: Stamps) -> NextDue {
        let page = self.next_page_at().map(|time| time.max(now.schedule + Millis(1)));
        let schedule = page.into_iter().chain(self.archive.next_drop(self.lifetime())).min();
        NextDue { schedule, ..NextDue::default() }
    }

    /// Moves idle batches and pages of closed ones out of memory, and deletes closed ones whose time is over.
    fn tidy(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.clocks.schedule;
        if self.adopted == Adopted::Nothing {
            return replay::limits::tidy(&mut self.resident, now);
        }
        self.archive.drop_slices(now, self.lifetime());
        let idle = self.resident.idle().take_while(|(changed, _)| *changed + self.limits.idle_for <= now);
        let small = idle.filter(|(_, row)| self.is_small(self.resident.get(*row)));
        let rows: Vec<u64> = small.map(|(_, row)| row).take(DORMANT_PER_ENTRY).collect();
        for row in rows {
            self.archive.put_dormant(&self.resident.remove(row));
        }
        if self.next_page_at().is_some_and(|time| time <= now)
            && let Some((row, batch)) = self.resident.take_closed()
        {
            let emptied = self.move_last_page(row, batch, now);
            self.garbage.extend(emptied);
        }
    }
}
