//! The batches whose home is this shard, in memory and in the checkpoint.

use std::ops::Bound;
use std::sync::Arc;

use base::codec::{Malformed, Reader};
use base::machine::WaitKey;
use base::rows::{Changes, RowSource, Unreadable};
use base::{Index, ScheduleTime};

use crate::features::batches::archive::Archive;
use crate::features::batches::batch::Part;
use crate::features::batches::edition::Edition;
use crate::features::batches::legacy;
use crate::features::batches::record::{CLOSED_TABLE, DORMANT_TABLE, RESULTS_TABLE, key_of};
use crate::features::batches::resident::Resident;
use crate::features::batches::usage::Usage;
use crate::features::feature::Feature;
use crate::format::codec;
use crate::format::shard_row::ShardRow;
use crate::format::tables::{BATCH_REPORTS, BATCH_TASKS, BATCHES, DORMANT_BATCHES};
use crate::rules::admission::Capacity;
use crate::state::ids::TaskIds;
use crate::task::context::Context;
use crate::types::batch_limits::{BatchLimit, BatchLimits};
use crate::types::batches::{BatchDuties, BatchId, BatchOf, BatchOp, IdlePage, Located};
use crate::types::rejection::Rejection;

/// Maximum number of batches that become dormant at the start of an entry.
const DORMANT_PER_ENTRY: usize = 100;

/// Maximum number of batches in [`BatchDuties::to_wake`].
const TO_WAKE_MAX: usize = 100;

/// Number of dormant batches, and of batches in memory, that an [`IdlePage`] examines.
const IDLE_SCANNED_MAX: usize = 1_000;

/// The batches whose home is this shard.
#[derive(Default)]
pub(crate) struct Batches {
    pub(super) resident: Resident,
    pub(super) archive: Archive,
    pub(crate) limits: BatchLimits,
    pub(super) edition: Edition,
    /// A report has begun to wait for a dormant batch.
    pub(super) has_news: bool,
    /// Batches that have learned the last id of their started tasks.
    pub(super) settled: Vec<BatchId>,
}

/// Returns the key for requests that wait until a batch knows the ids of all tasks that it has started.
fn settling_of(id: &BatchId) -> WaitKey {
    WaitKey(base::rng::mix(key_of(id) as u64 ^ 0x0062_6174_6368))
}

impl Batches {
    /// Returns whether the leader must wake a batch since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the keys of the requests that can continue since the last call.
    pub(crate) fn take_woken(&mut self) -> impl Iterator<Item = WaitKey> {
        self.settled.drain(..).map(|id| settling_of(&id))
    }

    /// Returns the row of a batch in memory. `None` if the batch is closed or does not exist.
    pub(super) fn find(&self, tenant: &str, id: &BatchId) -> Result<Option<u64>, Rejection> {
        match self.resident.row_of(id) {
            Some(row) if *self.resident.get(row).tenant == *tenant => Ok(Some(row)),
            Some(_) => Err(Rejection::NoBatch),
            None if self.archive.dormant(id).is_some() => Err(Rejection::BatchDormant),
            None => Ok(None),
        }
    }

    /// Checks the limits for new parts of the batch in row `of`, or of a new batch.
    pub(super) fn check_limits(&self, tenant: &str, of: Option<u64>, parts: &[Part]) -> Result<(), Rejection> {
        let (tasks, bytes) =
            of.map(|row| self.resident.get(row)).map_or((0, 0), |known| (known.tasks(), known.sums.bytes));
        let more = Usage {
            batches: usize::from(of.is_none()),
            running: 0,
            tasks: parts.len(),
            bytes: parts.iter().map(Part::bytes).sum(),
        };
        let limit = if tasks + parts.iter().filter(|part| part.when.is_none()).count() > self.limits.tasks {
            Some(BatchLimit::Tasks)
        } else if bytes + more.bytes > self.limits.bytes {
            Some(BatchLimit::Bytes)
        } else {
            self.resident.usage_of(tenant).exceeded_by(more, &self.limits)
        };
        limit.map_or(Ok(()), |limit| Err(Rejection::BatchLimit(limit)))
    }

    /// Moves a batch out of memory for good.
    pub(super) fn close(&mut self, row: u64, now: ScheduleTime) {
        self.archive.put_closed(&self.resident.remove(row), now, self.limits.kept_for);
    }

    /// Leaves the rules of version 0.3 in the entry `index`.
    pub(super) fn adopt(&mut self, index: Index, now: ScheduleTime) {
        if std::mem::replace(&mut self.edition, Edition::Current) == Edition::Current {
            return;
        }
        for row in self.resident.rows() {
            let is_final = self.resident.change(row, |batch| {
                let id = batch.id;
                batch.created_in = index;
                batch.store_results(|number, result| self.archive.put_result(&id, number, result));
                batch.is_final()
            });
            if is_final {
                self.close(row, now);
            }
        }
    }

    pub(crate) fn locate(&self, of: &BatchOf) -> (Located, Option<WaitKey>) {
        let key = key_of(&of.id);
        if let Some(batch) = self.resident.row_of(&of.id).map(|row| self.resident.get(row)) {
            let view = batch.view(of);
            let wait = (view.starting > 0).then(|| settling_of(&of.id));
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

    /// Returns the row of a result if the checkpoint may not contain it yet.
    pub(crate) fn unsaved_result(&self, key: u64) -> Option<Arc<[u8]>> {
        self.archive.unsaved(RESULTS_TABLE, key as i64)
    }

    pub(crate) fn duties(&self, applied: Index, now: ScheduleTime) -> BatchDuties {
        BatchDuties {
            is_legacy: self.edition == Edition::Legacy,
            resident: self.resident.usage().batches,
            to_wake: self.archive.with_reports().take(TO_WAKE_MAX).collect(),
            applied,
            now,
        }
    }

    /// Returns the batches after the id `after` that can expire.
    pub(crate) fn idle_page(&self, after: Option<BatchId>, now: ScheduleTime) -> IdlePage {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let is_old = |updated_at: ScheduleTime| updated_at + self.limits.kept_for <= now;
        let resident = self.resident.by_id(from).map(|batch| (batch.id, batch.is_quiet() && is_old(batch.updated_at)));
        let dormant = self.archive.dormant_by_id(from).map(|(id, updated_at)| (id, is_old(updated_at)));
        let mut scanned: Vec<_> = resident.take(IDLE_SCANNED_MAX).chain(dormant.take(IDLE_SCANNED_MAX)).collect();
        scanned.sort_unstable();
        scanned.truncate(IDLE_SCANNED_MAX);
        let next = scanned.last().map(|(id, _)| *id).filter(|_| scanned.len() == IDLE_SCANNED_MAX);
        let found = scanned.into_iter().filter(|(_, can_expire)| *can_expire && self.edition == Edition::Current);
        IdlePage { found: found.map(|(id, _)| id).collect(), next }
    }
}

/// The first byte of [`ShardRow::batches`].
const COUNTERS_FORMAT: u8 = 1;

impl Feature for Batches {
    fn is_untouched(&self) -> bool {
        self.resident.usage().batches == 0 && self.archive.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, shard_row: &mut ShardRow) {
        self.resident.save(changes);
        self.archive.save(changes);
        if self.edition == Edition::Current {
            self.archive.encode(shard_row.batches.insert(vec![COUNTERS_FORMAT]));
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        ShardRow::read(rows, |row| {
            let Some(bytes) = row.batches else { return Ok(()) };
            let mut r = Reader::new(&bytes);
            if r.u8()? != COUNTERS_FORMAT {
                return Err(Malformed);
            }
            self.edition = Edition::Current;
            self.archive = Archive::decode(&mut r)?;
            Ok(())
        })?;
        rows.for_each(BATCHES, &mut |_, row, columns| self.resident.read(row as u64, &mut columns.reader()))?;
        rows.for_each(BATCH_TASKS, &mut |_, key, row| self.resident.read_task(key as u64, &mut row.reader()))?;
        rows.for_each(DORMANT_BATCHES, &mut |_, _, row| self.archive.read_dormant(&mut row.reader()))?;
        rows.for_each(BATCH_REPORTS, &mut |_, _, row| self.archive.read_reports(&mut row.reader()))
    }

    fn saved(&mut self) -> Option<Box<dyn Send>> {
        Some(Box::new(self.archive.saved()))
    }

    /// Refuses new tasks while many wait in memory. They can all start at once, and then exist three times.
    fn refusal(&self, operation: &[u8], capacity: &Capacity<'_>) -> Option<Rejection> {
        let bytes_max = capacity.limits.batch_bytes;
        if bytes_max == 0 || (self.resident.usage().bytes as u64) < bytes_max {
            return None;
        }
        let BatchOp::Add(added) = codec::decode_batch_op(operation)? else { return None };
        (!added.tasks.is_empty()).then_some(Rejection::TooManyTasks)
    }

    /// Moves idle batches out of memory, and deletes closed ones whose time is over.
    fn tidy(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.clocks.schedule;
        if self.edition == Edition::Legacy {
            return legacy::tidy(&mut self.resident, now);
        }
        self.archive.drop_slices(now, self.limits.kept_for);
        let idle = self.resident.quiet().take_while(|(changed, _)| *changed + self.limits.idle_for <= now);
        let small = idle.filter(|(_, row)| self.resident.get(*row).sums.bytes <= self.limits.dormant_bytes);
        let rows: Vec<u64> = small.map(|(_, row)| row).take(DORMANT_PER_ENTRY).collect();
        for row in rows {
            self.archive.put_dormant(&self.resident.remove(row));
        }
    }
}
