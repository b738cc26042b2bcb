//! The operations on the batches of a shard, and the reports about their tasks.

use std::sync::Arc;

use base::{Index, ScheduleTime, ShardId};

use crate::features::batches::batch::Batch;
use crate::features::batches::header::Header;
use crate::features::batches::part::{HeldResult, Part, Stage};
use crate::features::batches::replay::rules::Rules;
use crate::features::batches::replay::steps::OldSteps;
use crate::features::batches::replay::{self, Version};
use crate::features::batches::store::Batches;
use crate::features::outbox::Outbox;
use crate::format::codec;
use crate::format::create::encoded_creation;
use crate::task::context::Context;
use crate::types::batch_limits::RESULTS_BYTES_MAX;
use crate::types::batches::{
    AddTasks, BatchId, BatchOp, CANCELLED, Held, PartRun, Report, Rerun, batch_id, home_of, started_by,
};
use crate::types::create::Create;
use crate::types::id::TaskId;
use crate::types::op::Op;
use crate::types::options::{BatchPart, TaskMetadata};
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// The batches of a shard while an entry changes them.
pub(crate) struct BatchUpdate<'a> {
    pub(super) batches: &'a mut Batches,
    /// Receives the operations for the shards of queues and of other batches.
    outbox: &'a mut Outbox,
    pub(super) shard: ShardId,
    /// The index of the entry.
    pub(super) index: Index,
    pub(super) now: ScheduleTime,
}

impl<'a> BatchUpdate<'a> {
    pub(crate) fn new(batches: &'a mut Batches, outbox: &'a mut Outbox, ctx: &Context<'_>) -> BatchUpdate<'a> {
        BatchUpdate { batches, outbox, shard: ctx.ids.shard, index: ctx.index, now: ctx.clocks.schedule }
    }

    pub(crate) fn apply(&mut self, op: &BatchOp<'_>) -> Result<Outcome, Rejection> {
        if self.batches.old_version().is_some_and(|version| version.refuses(op)) {
            return Err(Rejection::RecordChanged);
        }
        match op {
            BatchOp::Add(request @ AddTasks { parent: Some(parent), .. }) => {
                let addition = self.add_children(request, *parent)?;
                return Ok(if request.recognition.is_some() { Outcome::Added(addition) } else { Outcome::Done });
            }
            BatchOp::Add(request) => self.add_tasks(request)?,
            BatchOp::Cancel { tenant, id } => {
                let row = self.batches.find(tenant, id)?.ok_or(Rejection::NoBatch)?;
                // A repetition reaches the tasks that were redriven since, except in version 0.3.
                if !self.is_0_3() || !self.batches.resident.get(row).header.is_cancelled {
                    self.change_batch(row, |batch, rules| rules.cancel(batch));
                }
            }
            BatchOp::Report(report) => self.apply_report(report),
            BatchOp::Adopt => self.batches.adopt(self.index, self.now),
            BatchOp::Wake { id, updated_at, record } => self.wake_batch(id, *updated_at, record)?,
            BatchOp::Expire { id, updated_at, record } => self.expire_batch(id, *updated_at, record)?,
            BatchOp::AdoptReruns => self.batches.adopt_reruns(self.index, self.now),
            BatchOp::Held(held) => self.apply_held(*held),
            // It concerns the held tasks of a shard, not its batches.
            BatchOp::Withdraw { .. } => {}
            BatchOp::CancelWaiting { tenant, id, number } => {
                let row = self.batches.find(tenant, id)?.ok_or(Rejection::NoBatch)?;
                let batch = self.batches.resident.get(row);
                if batch.is_settled() || !batch.parts().get(*number as usize).is_some_and(Part::may_start) {
                    return Err(Rejection::RecordChanged);
                }
                self.change_batch(row, |batch, rules| batch.cancel_waiting(*number, rules.step));
            }
            BatchOp::Rerun(rerun) => self.rerun(rerun)?,
            BatchOp::Skip { tenant, id, number } => self.skip(tenant, id, *number)?,
        }
        Ok(Outcome::Done)
    }

    fn is_0_3(&self) -> bool {
        self.batches.old_version() == Some(Version::V0_3)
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
        let mut new = Batch::new(Header::new(id, tenant, self.now));
        let parts = known.map_or(&new, |row| batches.resident.get(row)).parts_of(request, None)?;
        if batches.old_version() == Some(Version::V0_3) {
            let bytes: usize = tasks.iter().map(|new| new.task.payload.len()).sum();
            replay::limits::make_space(&mut batches.resident, tenant, known, parts.len(), bytes + self.outbox.bytes)?;
        } else {
            batches.check_limits(tenant, known, &parts)?;
            new.header.created_in = self.index;
            new.header.details.description = request.description.clone();
            new.header.details.keeps_runs = request.keeps_runs;
        }
        let row = known.unwrap_or_else(|| batches.resident.insert(new));
        self.change_batch(row, |batch, rules| rules.add(batch, request, parts));
        Ok(())
    }

    /// Creates a sealed batch whose only task is the live `task`. The batch has the name of the task's schedule.
    pub(crate) fn start_with(&mut self, task: TaskId, create: &Create<'_>) {
        // In an old log, this can be the first batch of the shard.
        self.batches.adopt_reruns(self.index, self.now);
        let (id, tenant) = (started_by(task), create.tenant);
        let mut header = Header { created_in: self.index, ..Header::new(id, tenant, self.now) };
        if let Some(scheduled) = create.options.as_ref().and_then(|options| options.scheduled.as_ref()) {
            header.details.description.name.clone_from(&scheduled.name);
        }
        let mut part = Part::new(self.shard, Stage::Live(task));
        (part.tracking.command, part.tracking.started_at) = (create.command.into(), self.now);
        let request = AddTasks { tenant, id, key: id, is_new: true, is_sealed: true, ..AddTasks::default() };
        let row = self.batches.resident.insert(Batch::new(header));
        self.change_batch(row, |batch, rules| batch.add(&request, vec![part], rules.step));
    }

    fn rerun(&mut self, rerun: &Rerun<'_>) -> Result<(), Rejection> {
        let row = self.batches.find(rerun.tenant, &rerun.id)?.ok_or(Rejection::NoBatch)?;
        let batch = self.batches.resident.get(row);
        let started = |number: u32| batch.parts().get(number as usize).filter(|part| part.takes_definition());
        let wanted = rerun.definitions.iter().filter(|(number, _)| started(*number).is_some());
        let definitions: Vec<(u32, Arc<[u8]>)> =
            wanted.map(|(number, task)| (*number, encoded_creation(task).into())).collect();
        let can_run = |from: PartRun| {
            let is_given = definitions.iter().any(|(number, _)| *number == from.number);
            let ended = started(from.number).filter(|part| part.tracking.run.0 == from.run && part.ending().is_some());
            ended.is_some_and(|part| is_given || part.definition().is_some())
        };
        if batch.is_settled() || !rerun.from.is_none_or(can_run) {
            return Err(Rejection::RecordChanged);
        }
        self.batches.check_bytes(batch, definitions.iter().map(|(_, task)| task.len()).sum())?;
        self.change_batch(row, |batch, rules| batch.rerun(definitions, rerun.from.map(|from| from.number), rules.step));
        Ok(())
    }

    fn skip(&mut self, tenant: &str, id: &BatchId, number: u32) -> Result<(), Rejection> {
        let row = self.batches.find(tenant, id)?.ok_or(Rejection::NoBatch)?;
        let batch = self.batches.resident.get(row);
        if batch.is_settled() || !batch.parts().get(number as usize).is_some_and(Part::can_be_skipped) {
            return Err(Rejection::RecordChanged);
        }
        self.change_batch(row, |batch, rules| batch.skip(number, rules.step));
        Ok(())
    }

    /// Tells child batches that their parent has closed.
    fn notify_orphans(&mut self) {
        while let Some(id) = self.batches.orphaned.pop() {
            let report = Report { id, number: Report::OF_PARENT, ..Report::default() };
            self.outbox.send(self.shard, codec::encoded(&Op::Batch(BatchOp::Report(report))).into());
        }
    }

    /// Notifies the child batches in a page that has just left memory, and takes the next step of a batch that is
    /// behind.
    pub(crate) fn take_step(&mut self) {
        self.notify_orphans();
        if let Some(row) = next_step(self.batches, self.outbox) {
            self.change_batch(row, |batch, rules| rules.take_step(batch));
        }
    }

    /// Changes a batch, sends the resulting operations to its queues and to its parent, and closes it if it can.
    pub(super) fn change_batch(&mut self, row: u64, act: impl FnOnce(&mut Batch, Rules)) {
        let batches = &mut self.batches;
        let (now, rules) = (self.now, batches.rules());
        let is_current = rules.old.is_none();
        batches.resident.change(row, |batch| {
            let (was_in_transit, before) = (batch.in_transit() > 0, (batch.ending(), batch.header.details.run));
            let Header { updated_at, created_in, details, .. } = &mut batch.header;
            details.keeps_runs |= is_current && !details.is_current && *created_in < batches.from_0_4_before;
            (*updated_at, details.is_current) = (now, is_current);
            act(batch, rules);
            if (batch.ending(), batch.header.details.run) != before {
                batch.header.details.ended_at = (is_current && batch.has_ended()).then_some(now);
                batch.report_to_parent();
            }
            batch.take_freed().into_iter().for_each(|result| batches.archive.delete_result(result));
            batch.take_operations().into_iter().for_each(|(shard, operation)| self.outbox.send(shard, operation));
            if was_in_transit && batch.in_transit() == 0 {
                batches.delivered.push(batch.header.id);
            }
        });
        if batches.can_close(row) {
            batches.close(row, now);
            self.notify_orphans();
        }
    }

    /// Returns a dormant batch to memory, and applies the reports that have waited for it.
    fn wake_batch(&mut self, id: &BatchId, updated_at: ScheduleTime, record: &[u8]) -> Result<(), Rejection> {
        let mut batch = self.dormant_batch(id, updated_at, record)?;
        let reports = self.batches.archive.take_dormant(id);
        batch.header.updated_at = self.now;
        self.batches.resident.insert(batch);
        reports.iter().for_each(|report| self.apply_report(report));
        Ok(())
    }

    /// Decodes the record of a dormant batch, if it is the current one.
    fn dormant_batch(&self, id: &BatchId, updated_at: ScheduleTime, record: &[u8]) -> Result<Batch, Rejection> {
        if self.batches.archive.dormant(id) != Some(updated_at) {
            return Err(Rejection::RecordChanged);
        }
        let is_it = |batch: &Batch| batch.header.id == *id && batch.header.updated_at == updated_at;
        Batch::decode(record).ok().filter(is_it).ok_or(Rejection::RecordChanged)
    }

    /// Ends a batch that no redrive can continue: cancels it if it is open or has waiting tasks, and closes it
    /// otherwise.
    fn expire_batch(&mut self, id: &BatchId, updated_at: ScheduleTime, record: &[u8]) -> Result<(), Rejection> {
        let now = self.now;
        let is_old = updated_at + self.batches.limits.kept_for <= now;
        if !is_old || self.is_0_3() || self.batches.archive.has_reports(id) {
            return Err(Rejection::RecordChanged);
        }
        let is_needed = |batch: &Batch| self.batches.old_version().is_none() && self.batches.has_parent(batch);
        let is_expected = |batch: &Batch| batch.header.updated_at == updated_at && batch.is_idle() && !is_needed(batch);
        let row = match self.batches.resident.row_of(id) {
            Some(row) if is_expected(self.batches.resident.get(row)) => row,
            Some(_) => return Err(Rejection::RecordChanged),
            None => {
                let batch = self.dormant_batch(id, updated_at, record)?;
                if is_needed(&batch) {
                    return Err(Rejection::RecordChanged);
                }
                self.batches.archive.take_dormant(id);
                self.batches.resident.insert(batch)
            }
        };
        let batch = self.batches.resident.get(row);
        if batch.header.is_sealed && batch.sums().counts.waiting == 0 {
            self.batches.close(row, now);
            self.notify_orphans();
        } else {
            self.change_batch(row, |batch, rules| rules.cancel(batch));
        }
        Ok(())
    }

    /// Applies a report to a batch of this shard. The batch may be dormant, closed or deleted.
    fn apply_report(&mut self, report: &Report) {
        let batches = &mut self.batches;
        let Some(row) = batches.resident.row_of(&report.id) else {
            if batches.archive.dormant(&report.id).is_some() {
                batches.archive.park(report);
                batches.has_news = true;
            } else if let Some(tenant) = &report.tenant {
                self.cancel_stray(tenant, report);
            }
            return;
        };
        if let Some(version) = batches.old_version() {
            return self.apply_old_report(row, report, version);
        }
        let batch = batches.resident.get(row);
        if report.number == Report::OF_PARENT {
            // A second cancellation would take steps again, which the parent would answer with a third.
            let cancels = report.state.is_some() && !batch.header.is_cancelled;
            let act = if cancels { Batch::cancel } else { Batch::follow_change };
            return self.change_batch(row, |batch, rules| act(batch, rules.step));
        }
        if !batch.expects(report) {
            let tenant = batch.header.tenant.clone();
            return self.cancel_stray(&tenant, report);
        }
        let result = report.result.as_ref().filter(|_| batches.keeps_result(batch, report));
        let result =
            result.map(|result| HeldResult::Stored(batches.archive.put_result(&report.id, report.number, result)));
        self.change_batch(row, |batch, rules| batch.apply_report(report, result, rules.step));
    }

    fn apply_old_report(&mut self, row: u64, report: &Report, version: Version) {
        let Batches { resident, archive, .. } = &mut *self.batches;
        let (batch, result) = (resident.get(row), report.result.as_ref());
        let result = match version {
            Version::V0_3 => result
                .filter(|result| replay::limits::has_space_for(resident, result.len()))
                .cloned()
                .map(HeldResult::Inline),
            Version::V0_4 if !batch.expects(report) => return,
            Version::V0_4 => {
                let result = result.filter(|_| batch.needs_result(report.number));
                result.map(|result| HeldResult::Stored(archive.put_result(&report.id, report.number, result)))
            }
        };
        self.change_batch(row, |batch, rules| OldSteps::new(batch, version, rules.step).apply_report(report, result));
    }

    /// Cancels a task that is live although its batch no longer counts it.
    fn cancel_stray(&mut self, tenant: &str, report: &Report) {
        if let Some(task) = report.task.filter(|_| report.state.is_none() && self.batches.old_version().is_none()) {
            let cancel = Op::Cancel { tenant, task: task.key, reason: CANCELLED, force: false };
            self.outbox.send(task.shard, codec::encoded(&cancel).into());
        }
    }

    /// A batch with a started task is resident.
    fn apply_held(&mut self, held: Held) {
        if let Some(row) = self.batches.resident.row_of(&held.id) {
            self.change_batch(row, |batch, _| batch.hold(held));
        }
    }

    /// Reports to its batch that a task waits for capacity.
    pub(crate) fn report_held(&mut self, held: Held) {
        let home = home_of(&held.id);
        if home == self.shard {
            return self.apply_held(held);
        }
        self.outbox.send(home, codec::encoded(&Op::Batch(BatchOp::Held(held))).into());
    }

    /// Reports to its batch that a task that waited for capacity will not be created.
    pub(crate) fn report_withdrawal(&mut self, id: BatchId, part: &BatchPart) {
        self.send_report(Report { state: Some(State::Cancelled), ..report_about(id, part) });
    }

    /// Passes a report to its batch.
    fn send_report(&mut self, report: Report) {
        let home = home_of(&report.id);
        if home == self.shard {
            return self.apply_report(&report);
        }
        self.outbox.send(home, codec::encoded(&Op::Batch(BatchOp::Report(report))).into());
    }

    /// Reports to its batch the outcome of a creation that the batch has sent.
    pub(crate) fn report_creation(&mut self, id: BatchId, part: &BatchPart, outcome: &Result<Outcome, Rejection>) {
        let (task, state) = match outcome {
            Ok(Outcome::Created(created)) => (Some(created.id), None),
            // The shard has too many queues, or version 0.3 finds the payload too large.
            _ => (None, Some(State::Failed)),
        };
        self.send_report(Report { task, state, ..report_about(id, part) });
    }

    /// Reports to its batch that a live task has disowned its children.
    pub(crate) fn report_revision(&mut self, view: &TaskView) {
        if batch_of(view.options.as_deref()).is_some_and(|(_, part)| part.waits_for_room) {
            self.report_task(view, None);
        }
    }

    /// Reports a change of a task to its batch, if it has one. `state`: the state in which the task has ended.
    pub(crate) fn report_task(&mut self, view: &TaskView, state: Option<State>) {
        let Some((id, part)) = batch_of(view.options.as_deref()) else {
            return;
        };
        let is_wanted = |bytes: usize| match part.reports_result {
            true => bytes <= RESULTS_BYTES_MAX,
            false => {
                part.has_name && bytes <= replay::RESULTS_BYTES_MAX && self.outbox.bytes < replay::limits::BYTES_MAX
            }
        };
        let has_error = part.waits_for_room && state == Some(view.state) && !view.error.is_empty();
        let result = match state {
            Some(State::Completed) => view.result.clone(),
            _ => has_error.then(|| view.error.as_bytes().into()),
        };
        let result = result.filter(|result| is_wanted(result.len()));
        let tenant = (part.waits_for_room && state.is_none()).then(|| view.tenant.clone());
        self.send_report(Report { task: Some(view.id), state, result, tenant, ..report_about(id, part) });
    }
}

fn report_about(id: BatchId, part: &BatchPart) -> Report {
    Report { id, number: part.number, run: part.run, revision: part.revision, ..Report::default() }
}

/// Returns the row of the batch that takes a step in the next entry. Steps wait while the outbox is long, so that a
/// large batch does not delay the operations of others.
pub(crate) fn next_step(batches: &Batches, outbox: &Outbox) -> Option<u64> {
    batches.resident.most_behind().filter(|_| outbox.len() < batches.limits.step)
}

/// Returns the batch that counts a task with these options, and its place there.
pub(crate) fn batch_of(options: Option<&TaskMetadata>) -> Option<(BatchId, &BatchPart)> {
    let part = options?.batch.as_deref().filter(|part| !part.is_detached)?;
    Some((batch_id(&part.id)?, part))
}
