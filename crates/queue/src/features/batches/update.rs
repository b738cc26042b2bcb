//! The operations on the batches of a shard, and the reports about their tasks.

use base::{Index, ScheduleTime, ShardId};

use crate::features::batches::batch::Batch;
use crate::features::batches::edition::Rules;
use crate::features::batches::header::Header;
use crate::features::batches::legacy;
use crate::features::batches::part::{HeldResult, Part, Stage};
use crate::features::batches::store::Batches;
use crate::features::outbox::Outbox;
use crate::format::codec;
use crate::task::context::Context;
use crate::types::batch_limits::{BatchLimit, RESULTS_BYTES_MAX};
use crate::types::batches::{AddTasks, BatchId, BatchOp, Parent, Report, batch_id, home_of};
use crate::types::op::Op;
use crate::types::options::{BatchPart, TaskMetadata};
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// The batches of a shard while an entry changes them.
pub(crate) struct BatchUpdate<'a> {
    batches: &'a mut Batches,
    /// Receives the operations for the shards of queues and of other batches.
    outbox: &'a mut Outbox,
    shard: ShardId,
    /// The index of the entry.
    index: Index,
    now: ScheduleTime,
}

impl<'a> BatchUpdate<'a> {
    pub(crate) fn new(batches: &'a mut Batches, outbox: &'a mut Outbox, ctx: &Context<'_>) -> BatchUpdate<'a> {
        BatchUpdate { batches, outbox, shard: ctx.ids.shard, index: ctx.index, now: ctx.clocks.schedule }
    }

    pub(crate) fn apply(&mut self, op: &BatchOp<'_>) -> Result<Outcome, Rejection> {
        match op {
            BatchOp::Add(request) if request.is_extended() && !self.batches.rules().accepts_extended => {
                return Err(Rejection::RecordChanged);
            }
            BatchOp::Add(request @ AddTasks { parent: Some(parent), .. }) => self.add_children(request, *parent)?,
            BatchOp::Add(request) => self.add_tasks(request)?,
            BatchOp::Cancel { tenant, id } => {
                let row = self.batches.find(tenant, id)?.ok_or(Rejection::NoBatch)?;
                // A repetition reaches the tasks that were redriven since.
                if self.batches.rules().cancels_redriven || !self.batches.resident.get(row).header.is_cancelled {
                    self.change_batch(row, Batch::cancel);
                }
            }
            BatchOp::Report(report) => self.apply_report(report),
            BatchOp::Adopt => self.batches.adopt(self.index, self.now),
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
        let mut new = Batch::new(Header::new(id, tenant, self.now));
        let parts = known.map_or(&new, |row| batches.resident.get(row)).parts_of(tasks)?;
        if !batches.rules().archives {
            let bytes: usize = tasks.iter().map(|new| new.task.payload.len()).sum();
            legacy::make_room(&mut batches.resident, tenant, known, parts.len(), bytes + self.outbox.bytes)?;
        } else {
            batches.check_limits(tenant, known, &parts)?;
            new.header.created_in = self.index;
            new.header.details.description = request.description.clone();
        }
        let row = known.unwrap_or_else(|| batches.resident.insert(new));
        self.change_batch(row, |batch, rules| batch.add(request, parts, rules));
        Ok(())
    }

    /// Adds the tasks of a running task to its batch, or to a new child batch.
    fn add_children(&mut self, request: &AddTasks<'_>, parent: Parent) -> Result<(), Rejection> {
        let row = self.batches.find(request.tenant, &parent.batch)?.ok_or(Rejection::NoBatch)?;
        let batch = self.batches.resident.get(row);
        if batch.knows(request)? {
            return Ok(());
        }
        batch.check_parent(parent.number)?;
        if request.is_new {
            return self.add_child_batch(request, row);
        }
        let parts = batch.parts_of(&request.tasks)?;
        self.batches.check_limits(request.tenant, Some(row), &parts)?;
        self.change_batch(row, |batch, rules| batch.add(request, parts, rules));
        Ok(())
    }

    fn add_child_batch(&mut self, request: &AddTasks<'_>, parent_row: u64) -> Result<(), Rejection> {
        let batches = &mut self.batches;
        if batches.find(request.tenant, &request.id) != Ok(None) {
            return Err(Rejection::BatchConflict);
        }
        let parent = batches.resident.get(parent_row);
        let mut header = Header { created_in: self.index, ..Header::new(request.id, request.tenant, self.now) };
        header.details.description = request.description.clone();
        header.details.ancestors = [&parent.header.details.ancestors[..], &[parent.header.id]].concat();
        header.details.number = parent.parts().len() as u32;
        if header.details.ancestors.len() > batches.limits.depth {
            return Err(Rejection::BatchLimit(BatchLimit::Depth));
        }
        let child = Batch::new(header);
        let parts = child.parts_of(&request.tasks)?;
        batches.check_limits(request.tenant, Some(parent_row), &[Part::new(self.shard, Stage::ChildRuns)])?;
        batches.check_limits(request.tenant, None, &parts)?;
        let row = batches.resident.insert(child);
        self.change_batch(parent_row, |parent, _| parent.add_child(request));
        self.change_batch(row, |child, rules| child.add(request, parts, rules));
        Ok(())
    }

    /// Takes the next step of one batch that is behind.
    pub(crate) fn take_step(&mut self) {
        if let Some(row) = next_step(self.batches, self.outbox) {
            self.change_batch(row, Batch::step);
        }
    }

    /// Changes a batch, sends the resulting operations to its queues and to its parent, and closes it if it can.
    fn change_batch(&mut self, row: u64, act: impl FnOnce(&mut Batch, Rules)) {
        let batches = &mut self.batches;
        let (now, rules) = (self.now, batches.rules());
        let can_close = batches.resident.change(row, |batch| {
            let (was_in_transit, ending) = (batch.in_transit() > 0, batch.ending());
            act(batch, rules);
            batch.header.updated_at = now;
            if batch.ending() != ending {
                batch.report_to_parent();
            }
            batch.take_operations().into_iter().for_each(|(shard, operation)| self.outbox.send(shard, operation));
            if was_in_transit && batch.in_transit() == 0 {
                batches.delivered.push(batch.header.id);
            }
            batch.can_close()
        });
        if can_close && rules.archives {
            batches.close(row, now);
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
        if !is_old || !self.batches.rules().archives || self.batches.archive.has_reports(id) {
            return Err(Rejection::RecordChanged);
        }
        let is_expected = |batch: &Batch| batch.header.updated_at == updated_at && batch.is_idle();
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
        if batch.header.is_sealed && batch.sums().counts.waiting == 0 {
            self.batches.close(row, now);
        } else {
            self.change_batch(row, Batch::cancel);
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
            }
            return;
        };
        let (batch, rules) = (batches.resident.get(row), batches.rules());
        if rules.checks_reports && !batch.expects(report) {
            return;
        }
        let result = if rules.stores_results {
            let result = report.result.as_ref().filter(|_| batch.needs_result(report.number));
            result.map(|result| HeldResult::Stored(batches.archive.put_result(&report.id, report.number, result)))
        } else {
            let result = report.result.clone();
            result.filter(|result| legacy::has_room_for(&batches.resident, result.len())).map(HeldResult::Inline)
        };
        self.change_batch(row, |batch, rules| batch.apply_report(report, result, rules));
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
    pub(crate) fn report_creation(&mut self, id: BatchId, number: u32, outcome: &Result<Outcome, Rejection>) {
        let (task, state) = match outcome {
            Ok(Outcome::Created(created)) => (Some(created.id), None),
            // The shard has too many queues, or version 0.3 finds the payload too large.
            _ => (None, Some(State::Failed)),
        };
        self.send_report(Report { id, number, task, state, result: None });
    }

    /// Reports a change of a task to its batch, if it has one. `state`: the state in which the task has ended.
    pub(crate) fn report_task(&mut self, view: &TaskView, state: Option<State>) {
        let Some((id, part)) = batch_of(view.options.as_deref()) else {
            return;
        };
        let is_wanted = |bytes: usize| match part.reports_result {
            true => bytes <= RESULTS_BYTES_MAX,
            false => part.has_name && bytes <= Rules::LEGACY.results_bytes_max && self.outbox.bytes < legacy::BYTES_MAX,
        };
        let result = view.result.clone().filter(|result| state == Some(State::Completed) && is_wanted(result.len()));
        self.send_report(Report { id, number: part.number, task: Some(view.id), state, result });
    }
}

/// Returns the row of the batch that takes a step in the next entry. Steps wait while the outbox is long, so that a
/// large batch does not delay the operations of others.
pub(crate) fn next_step(batches: &Batches, outbox: &Outbox) -> Option<u64> {
    batches.resident.most_behind().filter(|_| outbox.len() < batches.limits.step)
}

/// Returns the batch of a task with these options, and its place there.
pub(crate) fn batch_of(options: Option<&TaskMetadata>) -> Option<(BatchId, &BatchPart)> {
    let part = options?.batch.as_deref()?;
    Some((batch_id(&part.id)?, part))
}
