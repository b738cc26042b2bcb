//! The operations on the batches of a shard, and the reports about their tasks.

use std::ops::Bound;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::machine::{Effects, WaitKey};
use base::rows::Changes;
use base::{Index, ScheduleTime};

use crate::batches::archive::Archive;
use crate::batches::batch::{Batch, Edition, Held, Part};
use crate::batches::limits::Usage;
use crate::batches::record::{CLOSED_TABLE, DORMANT_TABLE, RESULTS_TABLE, key_of};
use crate::batches::resident::Resident;
use crate::batches::{
    AddTasks, BatchDuties, BatchId, BatchLimit, BatchLimits, BatchOf, BatchOp, IdlePage, Located, RESULTS_BYTES_MAX,
    Report, batch_id, home_of, legacy,
};
use crate::machine::QueueMachine;
use crate::op::{Create, Op};
use crate::options::BatchPart;
use crate::outcome::{Outcome, Rejection, State, TaskView};

/// Maximum number of batches that become dormant at the start of an entry.
const DORMANT_PER_ENTRY: usize = 100;

/// Maximum number of batches in [`BatchDuties::to_wake`].
const TO_WAKE_MAX: usize = 100;

/// Number of dormant batches, and of batches in memory, that an [`IdlePage`] examines.
const IDLE_LOOKED_MAX: usize = 1_000;

/// The batches whose home is this shard.
#[derive(Default)]
pub(crate) struct Batches {
    pub(crate) resident: Resident,
    pub(crate) archive: Archive,
    pub(crate) limits: BatchLimits,
    edition: Edition,
    /// A report has begun to wait for a dormant batch.
    has_news: bool,
    /// Batches that have learned the last id of their started tasks.
    settled: Vec<BatchId>,
}

/// Returns the key for requests that wait until a batch knows the ids of all tasks that it has started.
fn settling_of(id: &BatchId) -> WaitKey {
    WaitKey(base::rng::mix(key_of(id) as u64 ^ 0x0062_6174_6368))
}

impl Batches {
    pub(crate) fn is_empty(&self) -> bool {
        self.resident.usage().batches == 0 && self.archive.is_empty()
    }

    /// Returns whether the leader must wake a batch since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the keys of the requests that can continue since the last call.
    pub(crate) fn take_woken(&mut self) -> impl Iterator<Item = WaitKey> {
        self.settled.drain(..).map(|id| settling_of(&id))
    }

    /// Moves idle batches out of memory, and deletes closed ones whose time is over.
    pub(crate) fn tidy(&mut self, now: ScheduleTime) {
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

    /// Returns the row of a batch in memory. `None` if the batch is closed or does not exist.
    fn find(&self, tenant: &str, id: &BatchId) -> Result<Option<u64>, Rejection> {
        match self.resident.row_of(id) {
            Some(row) if *self.resident.get(row).tenant == *tenant => Ok(Some(row)),
            Some(_) => Err(Rejection::NoBatch),
            None if self.archive.dormant(id).is_some() => Err(Rejection::BatchDormant),
            None => Ok(None),
        }
    }

    /// Checks the limits for new parts of the batch in row `of`, or of a new batch.
    fn check_limits(&self, tenant: &str, of: Option<u64>, parts: &[Part]) -> Result<(), Rejection> {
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
    fn close(&mut self, row: u64, now: ScheduleTime) {
        self.archive.put_closed(&self.resident.remove(row), now, self.limits.kept_for);
    }

    /// Leaves the rules of version 0.3 in the entry `index`.
    fn adopt(&mut self, index: Index, now: ScheduleTime) {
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

    /// Writes the changed rows.
    pub(crate) fn save(&mut self, changes: &mut Changes) {
        self.resident.save(changes);
        self.archive.save(changes);
    }

    /// Returns the value for the shard's row: nothing under the rules of version 0.3.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self.edition == Edition::Current {
            bytes.put_u8(1);
            self.archive.encode(&mut bytes);
        }
        bytes
    }

    /// Restores the output of [`Batches::encode`].
    pub(crate) fn decode(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        let mut r = Reader::new(bytes);
        if r.u8()? != 1 {
            return Err(Malformed);
        }
        self.edition = Edition::Current;
        self.archive = Archive::decode(&mut r)?;
        Ok(())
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
        let mut looked: Vec<_> = resident.take(IDLE_LOOKED_MAX).chain(dormant.take(IDLE_LOOKED_MAX)).collect();
        looked.sort_unstable();
        looked.truncate(IDLE_LOOKED_MAX);
        let next = looked.last().map(|(id, _)| *id).filter(|_| looked.len() == IDLE_LOOKED_MAX);
        let found = looked.into_iter().filter(|(_, can_expire)| *can_expire && self.edition == Edition::Current);
        IdlePage { found: found.map(|(id, _)| id).collect(), next }
    }
}

/// Returns the batch of a task and its place there.
fn place_of(part: Option<&BatchPart>) -> Option<(BatchId, &BatchPart)> {
    part.and_then(|part| Some((batch_id(&part.id)?, part)))
}

impl QueueMachine {
    pub(crate) fn batch(&mut self, op: &BatchOp<'_>) -> Result<Outcome, Rejection> {
        match op {
            BatchOp::Add(request) => self.add_tasks(request)?,
            BatchOp::Cancel { tenant, id } => {
                let row = self.batches.find(tenant, id)?.ok_or(Rejection::NoBatch)?;
                // A repetition reaches the tasks that were redriven since.
                if self.batches.edition == Edition::Current || !self.batches.resident.get(row).is_cancelled {
                    self.change_batch(row, Batch::cancel);
                }
            }
            BatchOp::Report(report) => self.learn(report),
            BatchOp::Adopt => self.batches.adopt(self.entry.index, self.clocks.schedule),
            BatchOp::Wake { id, updated_at, record } => self.wake_batch(id, *updated_at, record)?,
            BatchOp::Expire { id, updated_at, record } => self.expire_batch(id, *updated_at, record)?,
        }
        Ok(Outcome::Done)
    }

    fn add_tasks(&mut self, request: &AddTasks<'_>) -> Result<(), Rejection> {
        let AddTasks { tenant, id, is_new, absent_at, ref tasks, .. } = *request;
        let batches = &mut self.batches;
        let known = batches.find(tenant, &id)?;
        match known {
            Some(row) if batches.resident.get(row).is_repeat(request)? => return Ok(()),
            Some(_) => {}
            None if !is_new => return Err(Rejection::NoBatch),
            None if batches.archive.may_have_closed(&id, absent_at) => return Err(Rejection::RecordChanged),
            None => {}
        }
        let mut new = Batch::new(id, tenant, self.clocks.schedule);
        let parts = known.map_or(&new, |row| batches.resident.get(row)).parts_of(tasks)?;
        if batches.edition == Edition::Legacy {
            let bytes: usize = tasks.iter().map(|new| new.task.payload.len()).sum();
            legacy::make_room(&mut batches.resident, tenant, known, parts.len(), bytes + self.outbox.bytes)?;
        } else {
            batches.check_limits(tenant, known, &parts)?;
            new.created_in = self.entry.index;
        }
        let row = known.unwrap_or_else(|| batches.resident.insert(new));
        self.change_batch(row, |batch, edition| batch.add(request, parts, edition));
        Ok(())
    }

    /// Changes a batch, sends the resulting operations to the shards of its queues, and closes it if it is final.
    fn change_batch(&mut self, row: u64, act: impl FnOnce(&mut Batch, Edition)) {
        let (batches, now) = (&mut self.batches, self.clocks.schedule);
        let is_final = batches.resident.change(row, |batch| {
            let was_starting = batch.sums.starting > 0;
            act(batch, batches.edition);
            batch.updated_at = now;
            batch.take_operations().into_iter().for_each(|(shard, operation)| self.outbox.send(shard, operation));
            if was_starting && batch.sums.starting == 0 {
                batches.settled.push(batch.id);
            }
            batch.is_final()
        });
        if is_final && batches.edition == Edition::Current {
            batches.close(row, now);
        }
    }

    /// Returns a dormant batch to memory, and applies the reports that have waited for it.
    fn wake_batch(&mut self, id: &BatchId, updated_at: ScheduleTime, record: &[u8]) -> Result<(), Rejection> {
        let mut batch = self.dormant_batch(id, updated_at, record)?;
        let reports = self.batches.archive.take_dormant(id);
        batch.updated_at = self.clocks.schedule;
        self.batches.resident.insert(batch);
        reports.iter().for_each(|report| self.learn(report));
        Ok(())
    }

    /// Decodes the record of a dormant batch, if it is the current one.
    fn dormant_batch(&self, id: &BatchId, updated_at: ScheduleTime, record: &[u8]) -> Result<Batch, Rejection> {
        if self.batches.archive.dormant(id) != Some(updated_at) {
            return Err(Rejection::RecordChanged);
        }
        let is_it = |batch: &Batch| batch.id == *id && batch.updated_at == updated_at;
        Batch::decode(record).ok().filter(is_it).ok_or(Rejection::RecordChanged)
    }

    /// Ends a batch that no redrive can continue: cancels it if it is open or has waiting tasks, and closes it
    /// otherwise.
    fn expire_batch(&mut self, id: &BatchId, updated_at: ScheduleTime, record: &[u8]) -> Result<(), Rejection> {
        let now = self.clocks.schedule;
        let is_old = updated_at + self.batches.limits.kept_for <= now;
        if !is_old || self.batches.edition == Edition::Legacy || self.batches.archive.has_reports(id) {
            return Err(Rejection::RecordChanged);
        }
        let is_expected = |batch: &Batch| batch.updated_at == updated_at && batch.is_quiet();
        let row = match self.batches.resident.row_of(id) {
            Some(row) if is_expected(self.batches.resident.get(row)) => row,
            Some(_) => return Err(Rejection::RecordChanged),
            None => {
                let batch = self.dormant_batch(id, updated_at, record)?;
                self.batches.archive.take_dormant(id);
                self.batches.resident.insert(batch)
            }
        };
        let batch = self.batches.resident.get(row);
        if batch.is_sealed && batch.sums.waiting == 0 {
            self.batches.close(row, now);
        } else {
            self.change_batch(row, Batch::cancel);
        }
        Ok(())
    }

    /// Applies a report to a batch of this shard. The batch may be dormant, closed or deleted.
    fn learn(&mut self, report: &Report) {
        let batches = &mut self.batches;
        let Some(row) = batches.resident.row_of(&report.id) else {
            if batches.archive.dormant(&report.id).is_some() {
                batches.archive.park(report);
                batches.has_news = true;
            }
            return;
        };
        let batch = batches.resident.get(row);
        let result = match batches.edition {
            Edition::Legacy => {
                let result = report.result.clone();
                result.filter(|result| legacy::has_room_for(&batches.resident, result.len())).map(Held::Inline)
            }
            Edition::Current if !batch.expects(report) => return,
            Edition::Current => {
                let result = report.result.as_ref().filter(|_| batch.needs_result(report.number));
                result.map(|result| Held::Stored(batches.archive.put_result(&report.id, report.number, result)))
            }
        };
        self.change_batch(row, |batch, edition| batch.learn(report, result, edition));
    }

    /// Passes a report to its batch.
    fn tell_batch(&mut self, report: Report) {
        let home = home_of(&report.id);
        if home == self.shard {
            return self.learn(&report);
        }
        let mut bytes = Vec::new();
        crate::codec::encode(&Op::Batch(BatchOp::Report(report)), &mut bytes);
        self.outbox.send(home, bytes.into());
    }

    /// Creates a task of a batch, and reports it. The batch does not wait for room in the queue: the limit was checked
    /// with the request.
    pub(crate) fn start(&mut self, create: &Create<'_>, effects: &mut Effects<Self>) {
        let Some((id, part)) = place_of(create.options.as_ref().and_then(|options| options.batch.as_deref())) else {
            return;
        };
        let (task, state) = match self.create(create, effects) {
            Ok(Outcome::Created(created)) => (Some(created.id), None),
            // The shard has too many queues, or the queue no longer accepts payloads of this size.
            _ => (None, Some(State::Failed)),
        };
        self.tell_batch(Report { id, number: part.number, task, state, result: None });
    }

    /// Reports a change of a task to its batch, if it has one. `state`: the state in which the task has ended.
    pub(crate) fn report_task(&mut self, view: &TaskView, state: Option<State>) {
        let Some((id, part)) = place_of(view.options.as_ref().and_then(|options| options.batch.as_deref())) else {
            return;
        };
        let is_wanted = |bytes: usize| match part.reports_result {
            true => bytes <= RESULTS_BYTES_MAX,
            false => part.has_name && bytes <= legacy::RESULTS_BYTES_MAX && self.outbox.bytes < legacy::BYTES_MAX,
        };
        let result = view.result.clone().filter(|result| state == Some(State::Completed) && is_wanted(result.len()));
        self.tell_batch(Report { id, number: part.number, task: Some(view.id), state, result });
    }
}
