//! Batches: which of their tasks can start, and the operations that the shards send to each other for them. All tasks
//! of a batch are examined after each change.

use std::collections::BTreeMap;

use super::state::Model;
use super::state::batch::{Batch, Order, Part, PartState, Residence, last};
use crate::record::{
    AddTasks, Answer, BatchCall, BatchLimit, BatchState, Call, Create, Digest, IfFailed, Name, NewPart, OptionValues,
    Options, Rejection, Report, State,
};

impl Model {
    /// Returns the state of a batch.
    pub fn batch(&self, id: u64) -> Option<BatchState> {
        let batch = self.batches.get(&id)?;
        let (callbacks, tasks): (Vec<&Part>, Vec<&Part>) = batch.parts.iter().partition(|part| !part.counts());
        let count = |is_it: fn(PartState) -> bool| tasks.iter().filter(|part| is_it(part.at)).count() as u64;
        let counts = [
            count(|at| at == PartState::Waiting),
            count(|at| matches!(at, PartState::Started | PartState::Live)),
            count(|at| at == PartState::Ended(State::Completed)),
            count(|at| at == PartState::Ended(State::Failed)),
            count(|at| at == PartState::Ended(State::Dead)),
            count(|at| at == PartState::Ended(State::Cancelled)),
        ];
        let called = callbacks.iter().filter(|part| part.at != PartState::Waiting).count() as u64;
        Some(BatchState { id, sealed: batch.sealed, cancelled: batch.cancelled, called, counts })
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
            BatchCall::Add(request) => self.add_tasks(request)?,
            BatchCall::Cancel { tenant, id } => {
                if !self.resident(*tenant, *id)?.ok_or(Rejection::NoBatch)?.cancelled || self.has_adopted {
                    self.cancel_batch(*id);
                }
            }
            BatchCall::Report(report) => self.hear(report),
            BatchCall::Adopt => self.adopt(),
            BatchCall::Wake { id, updated_at } => self.wake_batch(*id, *updated_at)?,
            BatchCall::Expire { id, updated_at, has_record } => self.expire_batch(*id, *updated_at, *has_record)?,
        }
        Ok(Answer::Done)
    }

    /// Returns a batch that a request can change. `None`: it is closed or does not exist.
    fn resident(&self, tenant: Name, id: u64) -> Result<Option<&Batch>, Rejection> {
        match self.batches.get(&id) {
            Some(batch) if batch.residence == Residence::Dormant => Err(Rejection::BatchDormant),
            Some(batch) if batch.residence == Residence::Resident && batch.tenant != tenant => Err(Rejection::NoBatch),
            found => Ok(found.filter(|batch| batch.residence == Residence::Resident)),
        }
    }

    pub(super) fn cancel_batch(&mut self, id: u64) {
        self.change_batch(id, |batch, _| {
            batch.sealed = true;
            batch.cancelled = true;
            batch.cancelling = batch.cancelling.or((!batch.parts.is_empty()).then_some(0));
        });
    }

    fn add_tasks(&mut self, request: &AddTasks) -> Result<(), Rejection> {
        let is_extended =
            |new: &NewPart| new.after_all.is_some() || new.depends_on.iter().any(|(_, how)| *how != IfFailed::Wait);
        if !self.has_adopted && (request.parent.is_some() || request.tasks.iter().any(is_extended)) {
            return Err(Rejection::RecordChanged);
        }
        if let Some(parent) = request.parent {
            return self.add_children(request, parent);
        }
        let known = self.resident(request.tenant, request.id)?;
        match known {
            None if !request.is_new => return Err(Rejection::NoBatch),
            None => self.check_absent(request)?,
            Some(batch) if batch.requests.contains(&request.key) || request.is_new => return Ok(()),
            Some(batch) if batch.sealed && request.is_sealed && request.tasks.is_empty() => return Ok(()),
            Some(batch) if batch.sealed => return Err(Rejection::BatchSealed),
            Some(_) => {}
        }
        let batch = self.grown(known, request)?;
        self.keep_grown(batch, request);
        Ok(())
    }

    /// Returns the batch `known`, or a new one, with the tasks of a request.
    fn grown(&self, known: Option<&Batch>, request: &AddTasks) -> Result<Batch, Rejection> {
        let mut batch = known.cloned().unwrap_or_else(|| Batch::new(request.tenant, self.index));
        batch.add(&request.tasks)?;
        self.check_batch_limits(known, &batch)?;
        if !self.has_adopted || request.is_new || !request.tasks.is_empty() {
            batch.requests.push(request.key);
        }
        Ok(batch)
    }

    /// Stores a batch that a request has grown, and decides on its new tasks.
    fn keep_grown(&mut self, batch: Batch, request: &AddTasks) {
        self.batches.insert(request.id, batch);
        self.change_batch(request.id, |batch, orders| {
            batch.sealed |= request.is_sealed;
            for number in batch.parts.len() - request.tasks.len()..batch.parts.len() {
                if batch.parts[number].after_all().is_none() {
                    batch.decide(number, orders);
                }
            }
        });
    }

    /// Applies the request of the running task `number` of the batch `id`.
    fn add_children(&mut self, request: &AddTasks, (id, number): (u64, u32)) -> Result<(), Rejection> {
        let parent = self.resident(request.tenant, id)?.ok_or(Rejection::NoBatch)?;
        if parent.requests.contains(&request.key) {
            return Ok(());
        }
        let part = parent.parts.get(number as usize).ok_or(Rejection::NoBatch)?;
        if parent.cancelled || !part.counts() {
            return Err(Rejection::BatchSealed);
        }
        if !part.runs() || part.child.is_some() {
            return Err(Rejection::ParentEnded);
        }
        if request.is_new {
            return self.add_child_batch(request, id);
        }
        let batch = self.grown(Some(parent), request)?;
        self.keep_grown(batch, request);
        Ok(())
    }

    fn add_child_batch(&mut self, request: &AddTasks, id: u64) -> Result<(), Rejection> {
        if !matches!(self.resident(request.tenant, request.id), Ok(None)) {
            return Err(Rejection::BatchConflict);
        }
        let mut parent = self.batches[&id].clone();
        if parent.depth >= self.batch_limits.depth {
            return Err(Rejection::BatchLimit(BatchLimit::Depth));
        }
        Batch::new(request.tenant, self.index).add(&request.tasks)?;
        let place = (id, parent.parts.len() as u32);
        parent.parts.push(Part { new: None, child: Some(request.id), on: Vec::new(), at: PartState::Live, task: None });
        parent.requests.push(request.key);
        parent.updated_at = self.schedule;
        self.check_batch_limits(self.batches.get(&id), &parent)?;
        let child = Batch { parent: Some(place), depth: parent.depth + 1, ..self.grown(None, request)? };
        self.batches.insert(id, parent);
        self.keep_grown(child, request);
        Ok(())
    }

    /// At the start of an entry, the batch that has been behind longest takes a step, unless the outbox is long.
    pub(super) fn take_step(&mut self) {
        let behind = self.batches.iter().filter(|(_, batch)| batch.behind);
        let first = behind.min_by_key(|(id, batch)| (batch.updated_at, id.swap_bytes())).map(|(id, _)| *id);
        if let Some(id) = first.filter(|_| (self.unconfirmed().count() as u64) < self.batch_limits.step) {
            self.change_batch(id, |batch, _| batch.behind = false);
        }
    }

    /// Changes a batch, lets it take a step unless it is behind, sends what follows, and closes it if it can.
    fn change_batch(&mut self, id: u64, change: impl FnOnce(&mut Batch, &mut Vec<Order>)) {
        let batch = self.batches.get_mut(&id).expect("the batch exists");
        let (ending, mut orders) = (batch.ending(), Vec::new());
        change(batch, &mut orders);
        if !batch.behind {
            batch.step(if self.has_adopted { self.batch_limits.step } else { u64::MAX }, self.has_adopted, &mut orders);
        }
        batch.call_back(self.has_adopted, &mut orders);
        batch.updated_at = self.schedule;
        for (shard, call) in orders.into_iter().map(|order| call_for(id, batch, order)) {
            self.exchange.send(shard, call);
        }
        if let Some((id, number)) = batch.parent.filter(|_| batch.ending() != ending) {
            let report = Report { id, number, task: None, state: batch.ending() };
            self.exchange.send(self.shard, Call::Batch(Box::new(BatchCall::Report(report))));
        }
        self.close_if_final(id);
    }

    /// A batch learns about a change of one of its tasks or child batches.
    pub(super) fn hear(&mut self, report: &Report) {
        let Some(batch) = self.batches.get_mut(&report.id) else { return };
        match batch.residence {
            Residence::Resident => {}
            Residence::Dormant => return batch.parked.push(*report),
            Residence::Closed { .. } => return,
        }
        let number = report.number as usize;
        let Some(part) = batch.parts.get(number) else { return };
        let is_new = part.at == PartState::Started;
        let is_known = part.exists() && part.task == report.task && !part.has_completed();
        // The report is about an expired batch that had the same id.
        if self.has_adopted && !is_new && !is_known {
            return;
        }
        self.change_batch(report.id, |batch, orders| {
            let part = &mut batch.parts[number];
            let is_failed_child = part.child.is_some() && part.at == PartState::Ended(State::Failed);
            part.task = report.task;
            part.at = match report.state {
                None if part.exists() => PartState::Live,
                state => PartState::Ended(state.unwrap_or(State::Failed)),
            };
            batch.died |= part.counts() && matches!(report.state, Some(State::Failed | State::Dead));
            if batch.cancelled && part.counts() && part.runs() && (is_new || is_failed_child) {
                orders.push(Order::Cancel(number));
            }
        });
    }

    /// A task has changed: its batch must learn about it.
    pub(super) fn tell_batch(&mut self, key: u64, state: Option<State>) {
        let Some((id, number)) = self.tasks[&key].options.values().part else { return };
        let report = Report { id, number, task: Some(self.task(key)), state };
        let home = home_of(id);
        if home == self.shard {
            self.hear(&report);
        } else {
            self.exchange.send(home, Call::Batch(Box::new(BatchCall::Report(report))));
        }
    }

    /// Applies operations from another shard, except those that have arrived before.
    pub(super) fn deliver(&mut self, from: u16, first: u64, items: &[Call]) -> Result<Answer, Rejection> {
        let last = last(&self.exchange.received, from);
        if first > last + 1 {
            return Err(Rejection::RecordChanged);
        }
        for (number, item) in (first..).zip(items).filter(|(number, _)| *number > last) {
            self.exchange.received.insert((from, number), item.clone());
            if let (Call::Create(_), Ok(Answer::Created { task, .. })) = (item, self.apply_one(item)) {
                self.tell_batch(task.key, None);
            }
        }
        Ok(Answer::Done)
    }
}

fn home_of(id: u64) -> u16 {
    (id as u16).swap_bytes()
}

/// Returns the receiver and the operation of an order of the batch `id`.
fn call_for(id: u64, batch: &Batch, order: Order) -> (u16, Call) {
    let tenant = batch.tenant;
    match order {
        Order::Create(number) => {
            let new = batch.parts[number].new.as_ref().expect("only tasks start");
            let options = OptionValues { part: Some((id, number as u32)), ..new.task.options.values() };
            (new.shard, Call::Create(Create { options: Options::of(options), ..new.task.clone() }))
        }
        Order::Cancel(number) => match &batch.parts[number] {
            Part { child: Some(id), .. } => {
                (home_of(*id), Call::Batch(Box::new(BatchCall::Cancel { tenant, id: *id })))
            }
            part => {
                let task = part.task.expect("the task was created");
                (task.shard, Call::Cancel { tenant, task, reason: Digest::of(b"BATCH_CANCELLED"), force: false })
            }
        },
    }
}
