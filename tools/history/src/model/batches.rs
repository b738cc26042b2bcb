//! The operations on batches, and those that the shards send to each other for them.

use std::collections::BTreeMap;

use super::state::Model;
use super::state::batch::{Batch, Edition, Residence};
use super::state::exchange::{cancellation, home_of, last, reported};
use super::state::part::PartState;
use crate::record::{
    AddTasks, Answer, BatchCall, BatchState, Call, Held, IfFailed, Name, NewPart, OptionValues, Rejection, Report,
    State,
};

impl Model {
    /// Returns the state of a batch.
    pub fn batch(&self, id: u64) -> Option<BatchState> {
        let batch = self.batches.get(&id)?;
        let count = |is_it: fn(PartState) -> bool| batch.counted().filter(|part| is_it(part.at)).count() as u64;
        let counts = [
            count(|at| matches!(at, PartState::Waiting | PartState::Held(_))),
            count(|at| matches!(at, PartState::Started | PartState::Live)),
            count(|at| at == PartState::Ended(State::Completed)),
            count(|at| at == PartState::Ended(State::Failed)),
            count(|at| at == PartState::Ended(State::Dead)),
            count(|at| at == PartState::Ended(State::Cancelled)),
        ];
        let called = batch.parts.iter().filter(|part| part.is_callback() && !part.waits()).count() as u64;
        Some(BatchState { id, sealed: batch.sealed, cancelled: batch.cancelled, called, counts })
    }

    /// Returns a batch that must change without a further request, under the rules of version 0.5.
    pub fn busy_batch(&self) -> Option<u64> {
        self.batches.values().find(|batch| batch.edition == Edition::V0_5 && !batch.is_idle()).map(|batch| batch.id)
    }

    /// Returns the sent operations that are not confirmed, by receiver and number.
    pub fn unconfirmed(&self) -> impl Iterator<Item = ((u16, u64), &Call)> {
        let confirmed = |shard: u16| self.exchange.confirmed.get(&shard).copied().unwrap_or_default();
        let sent = self.exchange.sent.iter().map(|(place, call)| (*place, call));
        sent.filter(move |((shard, number), _)| *number > confirmed(*shard))
    }

    /// Checks that this shard has received what another one has sent, and nothing else. `all`: nothing is under way any
    /// more.
    pub fn misses(&self, sender: &Model, all: bool) -> Option<String> {
        let of = |exchange: &BTreeMap<(u16, u64), Call>, shard: u16| -> Vec<Call> {
            exchange.range((shard, 0)..=(shard, u64::MAX)).map(|(_, call)| call.clone()).collect()
        };
        let sent = of(&sender.exchange.sent, self.shard);
        let received = of(&self.exchange.received, sender.shard);
        let differs =
            (0..received.len().max(if all { sent.len() } else { 0 })).find(|n| sent.get(*n) != received.get(*n))?;
        let from = sender.shard;
        let to = self.shard;
        let number = differs + 1;
        let sent = sent.get(differs);
        let received = received.get(differs);
        Some(format!("operation {number} from shard {from} to shard {to} is {received:?}, expected {sent:?}"))
    }

    pub(super) fn batch_call(&mut self, call: &BatchCall) -> Result<Answer, Rejection> {
        match call {
            BatchCall::Add(AddTasks { recognition: Some(_), .. })
            | BatchCall::Held(_)
            | BatchCall::Rerun(_)
            | BatchCall::Skip { .. }
                if self.edition < Edition::V0_5 =>
            {
                return Err(Rejection::RecordChanged);
            }
            BatchCall::Add(request) => return self.add_tasks(request),
            BatchCall::Cancel { tenant, id } => {
                if !self.resident(*tenant, *id)?.ok_or(Rejection::NoBatch)?.cancelled || self.edition > Edition::V0_3 {
                    self.change_batch(*id, Batch::cancel);
                }
            }
            BatchCall::Report(report) => self.hear(report),
            BatchCall::Adopt => self.adopt(),
            BatchCall::Wake { id, updated_at } => self.wake_batch(*id, *updated_at)?,
            BatchCall::Expire { id, updated_at, has_record } => self.expire_batch(*id, *updated_at, *has_record)?,
            BatchCall::AdoptReruns => {
                self.adopt();
                self.edition = Edition::V0_5;
            }
            BatchCall::Held(held) => self.hear_held(held),
            BatchCall::Withdraw { id, number } => self.withdraw(*id, *number),
            BatchCall::Rerun(rerun) => self.rerun(rerun)?,
            BatchCall::Skip { tenant, id, number } => self.skip(*tenant, *id, *number as usize)?,
        }
        Ok(Answer::Done)
    }

    /// Returns a batch that a request can change. `None`: it is closed or does not exist.
    pub(super) fn resident(&self, tenant: Name, id: u64) -> Result<Option<&Batch>, Rejection> {
        match self.batches.get(&id) {
            Some(batch) if batch.residence == Residence::Dormant => Err(Rejection::BatchDormant),
            Some(batch) if batch.residence == Residence::Resident && batch.tenant != tenant => Err(Rejection::NoBatch),
            found => Ok(found.filter(|batch| batch.residence == Residence::Resident)),
        }
    }

    fn add_tasks(&mut self, request: &AddTasks) -> Result<Answer, Rejection> {
        let is_extended =
            |new: &NewPart| new.after_all.is_some() || new.depends_on.iter().any(|(_, how)| *how != IfFailed::Wait);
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
            Some(batch) if batch.knows(request)? || request.is_new => return Ok(Answer::Done),
            Some(batch) if batch.sealed && request.is_sealed && request.tasks.is_empty() => return Ok(Answer::Done),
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
        Ok(Answer::Done)
    }

    /// At the start of an entry, the batch that has been behind longest takes a step, unless the outbox is long.
    pub(super) fn take_step(&mut self) {
        let behind = self.batches.iter().filter(|(_, batch)| batch.behind);
        let first = behind.min_by_key(|(id, batch)| (batch.updated_at, id.swap_bytes())).map(|(id, _)| *id);
        if let Some(id) = first.filter(|_| (self.unconfirmed().count() as u64) < self.batch_limits.step) {
            self.change_batch(id, |batch| {
                batch.behind = false;
                batch.proceed();
            });
        }
    }

    /// Changes a batch, sends what follows, and closes it if it can.
    pub(super) fn change_batch(&mut self, id: u64, change: impl FnOnce(&mut Batch)) {
        let batch = self.batches.get_mut(&id).expect("the batch exists");
        (batch.edition, batch.updated_at) = (self.edition, self.schedule);
        batch.step = if self.edition == Edition::V0_3 { u64::MAX } else { self.batch_limits.step };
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
            Some(batch) if batch.residence == Residence::Dormant => return batch.parked.push(*report),
            _ => return self.cancel_stray(report.tenant, report),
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
    fn cancel_stray(&mut self, tenant: Option<Name>, report: &Report) {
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
        let options = self.tasks[&key].options.values();
        let tenant = (options.waits_for_room && state.is_none()).then_some(self.tasks[&key].tenant);
        let report = Report { task: Some(self.task(key)), state, tenant, ..Report::default() };
        self.report_part(&options, report);
    }

    /// Passes a report to the batch of the task with these options, if it has one.
    pub(super) fn report_part(&mut self, options: &OptionValues, report: Report) {
        let Some((id, number)) = options.part else { return };
        let report = Report { id, number, run: options.run, revision: options.revision, ..report };
        if home_of(id) == self.shard {
            self.hear(&report);
        } else {
            self.exchange.send(reported(report));
        }
    }

    /// Applies operations from another shard, except those that have arrived before.
    pub(super) fn deliver(
        &mut self,
        from: u16,
        first: u64,
        items: &[Call],
        sizes: &[u64],
    ) -> Result<Answer, Rejection> {
        let last = last(&self.exchange.received, from);
        if first > last + 1 {
            return Err(Rejection::RecordChanged);
        }
        for (place, item) in items.iter().enumerate().skip((last + 1 - first) as usize) {
            self.exchange.received.insert((from, first + place as u64), item.clone());
            match item {
                Call::Create(create) => self.receive(create, sizes.get(place).copied().unwrap_or_default()),
                // The sender does not learn about a rejection.
                _ => drop(self.apply_one(item)),
            }
        }
        Ok(Answer::Done)
    }
}
