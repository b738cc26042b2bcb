//! The operations on batches, and those that the shards send to each other for them.

use std::collections::BTreeMap;

use base::ShardId;
use queue::batches::{AddTasks, BatchId, BatchOp, Counts, Held, IfFailed, NewPart, Report};
use queue::options::BatchPart;
use queue::outbox::Delivery;
use queue::{Op, Outcome, Rejection, State};

use super::state::Model;
use super::state::batch::{Batch, Edition, Residence};
use super::state::exchange::{batch_of, cancellation, home_of, last, reported};
use super::state::part::PartState;
use crate::modelled::Modelled;
use crate::record::{Encoded, decode};

/// The state of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchStatus {
    /// Whether tasks can no longer be added.
    pub sealed: bool,
    /// Whether it was cancelled.
    pub cancelled: bool,
    /// Number of callback tasks that have started.
    pub called: u64,
    /// Number of tasks in each state.
    pub counts: Counts,
}

impl<'a> Model<'a> {
    /// Returns the state of a batch.
    pub fn batch(&self, id: BatchId) -> Option<BatchStatus> {
        let batch = self.batches.get(&id)?;
        let count = |is_it: fn(PartState) -> bool| batch.counted().filter(|part| is_it(part.at)).count() as u64;
        let counts = Counts {
            waiting: count(|at| matches!(at, PartState::Waiting | PartState::Held(_))),
            active: count(|at| matches!(at, PartState::Started | PartState::Live)),
            completed: count(|at| at == PartState::Ended(State::Completed)),
            failed: count(|at| at == PartState::Ended(State::Failed)),
            dead: count(|at| at == PartState::Ended(State::Dead)),
            cancelled: count(|at| at == PartState::Ended(State::Cancelled)),
        };
        let called = batch.parts.iter().filter(|part| part.is_callback() && !part.waits()).count() as u64;
        Some(BatchStatus { sealed: batch.sealed, cancelled: batch.cancelled, called, counts })
    }

    /// Returns a batch that must change without a further request, under the rules of version 0.5.
    pub fn busy_batch(&self) -> Option<BatchId> {
        self.batches.values().find(|batch| batch.edition == Edition::V0_5 && !batch.is_idle()).map(|batch| batch.id)
    }

    /// Returns the sent operations that are not confirmed, by receiver and number.
    pub fn unconfirmed(&self) -> impl Iterator<Item = ((ShardId, u64), &Encoded)> {
        let confirmed = |shard: ShardId| self.exchange.confirmed.get(&shard).copied().unwrap_or_default();
        let sent = self.exchange.sent.iter().map(|(place, op)| (*place, op));
        sent.filter(move |((shard, number), _)| *number > confirmed(*shard))
    }

    /// Checks that this shard has received what another one has sent, and nothing else. `all`: nothing is under way any
    /// more.
    pub fn misses(&self, sender: &Model<'a>, all: bool) -> Option<String> {
        let of = |exchange: &BTreeMap<(ShardId, u64), Encoded>, shard: ShardId| -> Vec<Encoded> {
            exchange.range((shard, 0)..=(shard, u64::MAX)).map(|(_, op)| op.clone()).collect()
        };
        let sent = of(&sender.exchange.sent, self.shard);
        let received = of(&self.exchange.received, sender.shard);
        let differs =
            (0..received.len().max(if all { sent.len() } else { 0 })).find(|n| sent.get(*n) != received.get(*n))?;
        let from = sender.shard.0;
        let to = self.shard.0;
        let number = differs + 1;
        let sent = sent.get(differs);
        let received = received.get(differs);
        Some(format!("operation {number} from shard {from} to shard {to} is {received:?}, expected {sent:?}"))
    }

    pub(super) fn apply_batch_op(&mut self, op: &BatchOp<'a>) -> Result<Outcome, Rejection> {
        match op {
            BatchOp::Add(AddTasks { recognition: Some(_), .. })
            | BatchOp::Held(_)
            | BatchOp::Rerun(_)
            | BatchOp::Skip { .. }
            | BatchOp::CancelWaiting { .. }
                if self.edition < Edition::V0_5 =>
            {
                return Err(Rejection::RecordChanged);
            }
            BatchOp::Add(request) => return self.add_tasks(request),
            BatchOp::Cancel { tenant, id } => {
                if !self.resident(tenant, *id)?.ok_or(Rejection::NoBatch)?.cancelled || self.edition > Edition::V0_3 {
                    self.change_batch(*id, Batch::cancel);
                }
            }
            BatchOp::Report(report) => self.hear(report),
            BatchOp::Adopt => self.adopt(),
            BatchOp::Wake { id, updated_at, .. } => self.wake_batch(*id, updated_at.0)?,
            BatchOp::Expire { id, updated_at, record } => self.expire_batch(*id, updated_at.0, !record.is_empty())?,
            BatchOp::AdoptReruns => self.adopt_reruns(),
            BatchOp::Held(held) => self.hear_held(held),
            BatchOp::Withdraw { id, number } => self.withdraw(*id, *number),
            BatchOp::CancelWaiting { tenant, id, number } => {
                let (batch, number) = (self.resident(tenant, *id)?.ok_or(Rejection::NoBatch)?, *number as usize);
                let part = batch.parts.get(number).filter(|part| !part.is_callback() && !part.is_left_out());
                if batch.is_settled() || !part.is_some_and(|part| part.waits()) {
                    return Err(Rejection::RecordChanged);
                }
                self.change_batch(*id, |batch| {
                    batch.note_start(number);
                    batch.parts[number].is_kept = false;
                    batch.cancel_part(number);
                    batch.proceed();
                });
            }
            BatchOp::Rerun(rerun) => self.rerun(rerun)?,
            BatchOp::Skip { tenant, id, number } => self.skip(tenant, *id, *number as usize)?,
        }
        Ok(Outcome::Done)
    }

    /// Returns a batch that a request can change. `None`: it is closed or does not exist.
    pub(super) fn resident(&self, tenant: &'a str, id: BatchId) -> Result<Option<&Batch<'a>>, Rejection> {
        match self.batches.get(&id) {
            Some(batch) if batch.residence == Residence::Dormant => Err(Rejection::BatchDormant),
            Some(batch) if batch.residence == Residence::Resident && batch.tenant != tenant => Err(Rejection::NoBatch),
            found => Ok(found.filter(|batch| batch.residence == Residence::Resident)),
        }
    }

    fn add_tasks(&mut self, request: &AddTasks<'a>) -> Result<Outcome, Rejection> {
        let is_extended = |new: &NewPart<'_>| {
            new.after_all.is_some() || new.depends_on.iter().any(|on| on.if_failed != IfFailed::Wait)
        };
        if self.edition == Edition::V0_3 && (request.parent.is_some() || request.tasks.iter().any(is_extended)) {
            return Err(Rejection::RecordChanged);
        }
        if let Some(parent) = request.parent {
            return self.add_children(request, parent);
        }
        let known = self.resident(request.tenant, request.id)?;
        match known {
            None if !request.is_new => return Err(Rejection::NoBatch),
            None => self.check_absent(request)?,
            Some(batch) if batch.knows(request)? || request.is_new => return Ok(Outcome::Done),
            Some(batch) if batch.sealed && request.is_sealed && request.tasks.is_empty() => return Ok(Outcome::Done),
            Some(batch) if batch.sealed => return Err(Rejection::BatchSealed),
            Some(_) => {}
        }
        let new = Batch::new(request, self.index);
        let batch = known.unwrap_or(&new);
        let parts = batch.new_parts(request, None)?;
        self.check_batch_limits(batch, &parts)?;
        if request.is_new {
            self.enter_memory(new);
        }
        self.change_batch(request.id, |batch| batch.grow(request, parts));
        Ok(Outcome::Done)
    }

    /// At the start of an entry, the batch that has been behind longest takes a step, unless the outbox is long.
    pub(super) fn take_step(&mut self) {
        let behind = self.batches.iter().filter(|(_, batch)| batch.behind);
        let first = behind.min_by_key(|(id, batch)| (batch.updated_at, **id)).map(|(id, _)| *id);
        if let Some(id) = first.filter(|_| self.unconfirmed().count() < self.batch_limits.step) {
            self.change_batch(id, |batch| {
                batch.behind = false;
                batch.proceed();
            });
        }
    }

    /// Changes a batch, sends what follows, and closes it if it can.
    pub(super) fn change_batch(&mut self, id: BatchId, change: impl FnOnce(&mut Batch<'a>)) {
        let batch = self.batches.get_mut(&id).expect("the batch exists");
        (batch.edition, batch.updated_at) = (self.edition, self.schedule);
        batch.step = if self.edition == Edition::V0_3 { usize::MAX } else { self.batch_limits.step };
        let before = (batch.ending(), batch.run);
        change(batch);
        let (state, run) = (batch.ending(), batch.run);
        if let Some((id, number)) = batch.parent.filter(|_| (state, run) != before) {
            batch.messages.push(reported(Report { id, number, state, run, ..Report::default() }));
        }
        for message in batch.messages.drain(..) {
            self.exchange.send(message);
        }
        self.close_if_final(id);
    }

    /// A batch learns about a change of one of its tasks, of a child batch or of its parent.
    pub(super) fn hear(&mut self, report: &Report) {
        let batch = match self.batches.get_mut(&report.id) {
            Some(batch) if batch.residence == Residence::Resident => batch,
            Some(batch) if batch.residence == Residence::Dormant => return batch.parked.push(report.clone()),
            _ => return self.cancel_stray(report.tenant.as_deref(), report),
        };
        if self.edition == Edition::V0_5 && report.number == Report::OF_PARENT {
            let cancels = report.state.is_some() && !batch.cancelled;
            self.change_batch(report.id, |batch| if cancels { batch.cancel() } else { batch.proceed() });
        } else if self.edition == Edition::V0_3 || batch.expects(report) {
            self.change_batch(report.id, |batch| batch.apply_report(report));
        } else {
            let tenant = batch.tenant;
            self.cancel_stray(Some(tenant), report);
        }
    }

    /// Cancels a task that is live although its batch no longer counts it.
    fn cancel_stray(&mut self, tenant: Option<&str>, report: &Report) {
        if let (Edition::V0_5, Some(tenant), Some(task), None) = (self.edition, tenant, report.task, report.state) {
            self.exchange.send(cancellation(tenant, task));
        }
    }

    pub(super) fn hear_held(&mut self, held: &Held) {
        if self.batches.get(&held.id).is_some_and(|batch| batch.residence == Residence::Resident) {
            self.change_batch(held.id, |batch| batch.hold(held));
        }
    }

    /// A task has ended in `state`, or was redriven: its batch must learn about it.
    pub(super) fn tell_batch(&mut self, key: u64, state: Option<State>) {
        let Some(part) = self.tasks[&key].options.batch.clone().filter(|part| !part.is_detached) else { return };
        let tenant = (part.waits_for_room && state.is_none()).then(|| self.tasks[&key].tenant.into());
        let report = Report { task: Some(self.task(key)), state, tenant, ..Report::default() };
        self.report_part(&part, report);
    }

    /// Passes a report to the batch of a task.
    pub(super) fn report_part(&mut self, part: &BatchPart, report: Report) {
        let id = batch_of(part);
        let report = Report { id, number: part.number, run: part.run, revision: part.revision, ..report };
        if home_of(id) == self.shard {
            self.hear(&report);
        } else {
            self.exchange.send(reported(report));
        }
    }

    /// Applies operations from another shard, except those that have arrived before.
    pub(super) fn deliver(&mut self, delivery: &Delivery<'a>) -> Result<Outcome, Rejection> {
        let Delivery { from, first, .. } = *delivery;
        let last = last(&self.exchange.received, from);
        if first > last + 1 {
            return Err(Rejection::RecordChanged);
        }
        for (place, bytes) in delivery.operations.iter().enumerate().skip((last + 1 - first) as usize) {
            let item = &decode(bytes).modelled();
            self.exchange.received.insert((from, first + place as u64), Encoded::of(item));
            match item {
                Op::Create(create) => self.receive(create, bytes.len() as u32),
                // The sender does not learn about a rejection.
                _ => drop(self.apply_one(item)),
            }
        }
        Ok(Outcome::Done)
    }
}
