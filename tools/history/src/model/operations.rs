//! Bulk operations. The server finds the next tasks in a checkpoint. The model only knows which tasks are allowed:
//! those that existed when the operation began and have matched its filter since, each once. An operation must process
//! all tasks that have matched the whole time.

use std::collections::BTreeSet;

use base::{Index, ScheduleTime};
use queue::bulk::steps::Plan;
use queue::bulk::{BulkId, BulkKind, BulkStart, BulkState, BulkStep, Operation, operation_text};
use queue::idempotency::scope_digest;
use queue::op::{Delete, Discard, Edit, ReadyAt, Redrive};
use queue::{Op, Outcome, Rejection, State, TaskId, TaskKey, TaskView};

use super::state::bulk::{Bulk, Violation};
use super::state::{Model, Stage, lacks_saved};
use crate::modelled::new_operation;
use crate::record::decode;

/// Maximum number of sample tasks of a dry run.
const SAMPLES_MAX: usize = 20;

/// The items of a step, by kind.
pub(crate) struct StepItems<'a> {
    /// Redrives, edits, deletions or cancellations.
    pub(crate) actions: Vec<Op<'a>>,
    /// For each task whose batch does not allow its redrive, the number of `actions` before it.
    pub(crate) barred: Vec<usize>,
    /// Number of tasks that the step only counts.
    counted: u64,
}

impl<'a> StepItems<'a> {
    pub(crate) fn of(step: &BulkStep<'a>) -> Self {
        let mut items = StepItems { actions: Vec::new(), barred: Vec::new(), counted: step.counted };
        for (place, item) in step.items.iter().enumerate() {
            if step.notes.get(place).is_some_and(|note| note.is_barred) {
                items.barred.push(items.actions.len());
            } else if item.is_empty() {
                items.counted += 1;
            } else {
                items.actions.push(decode(item));
            }
        }
        items
    }
}

impl<'a> Model<'a> {
    /// Stores the plan of a bulk operation that the description of the run lacks.
    pub fn learn_plan(&mut self, id: BulkId, plan: Plan) {
        self.plans.insert(id, plan);
    }

    /// Returns all operations in the order in which they began.
    pub fn operations(&self) -> impl Iterator<Item = Operation> {
        self.operations.iter().map(|operation| operation.progress.clone())
    }

    /// Returns the effects of the last step on individual tasks.
    pub fn items(&self) -> &[(Op<'a>, Outcome)] {
        &self.items
    }

    /// Returns the violation by the last step, if there was one.
    pub fn wrong(&self) -> Option<&Violation> {
        self.wrong.as_ref()
    }

    fn place_of(&self, tenant: &'a str, operation: BulkId) -> Result<usize, Rejection> {
        let is_it = |known: &Bulk<'_>| (known.begin.tenant, known.begin.id) == (tenant, operation);
        self.operations.iter().position(is_it).ok_or(Rejection::NoOperation)
    }

    fn refuse_conflict(&self, begin: &BulkStart<'a>) -> Result<(), Rejection> {
        match self.operations.iter().find(|operation| operation.overlaps(begin)) {
            Some(operation) => Err(Rejection::OperationConflict { with: operation.begin.id }),
            None => Ok(()),
        }
    }

    pub(super) fn begin_operation(&mut self, begin: &BulkStart<'a>) -> Result<Outcome, Rejection> {
        if self.place_of(begin.tenant, begin.id).is_ok() {
            return Ok(Outcome::Done);
        }
        self.refuse_conflict(begin)?;
        let estimated_total = begin.takes_all.then(|| self.expected(begin));
        let progress = Operation { estimated_total, ..new_operation(begin.tenant, begin.id, begin.kind) };
        let mut operation = Bulk {
            begin: begin.clone(),
            begun: self.index,
            plan: self.plans[&begin.id].clone(),
            progress,
            fitting: BTreeSet::new(),
            steady: BTreeSet::new(),
            touched: BTreeSet::new(),
            barred: 0,
            held_by: None,
        };
        operation.fitting = self.tasks.keys().copied().filter(|key| self.fits(&operation, *key)).collect();
        operation.steady = operation.fitting.clone();
        self.operations.push(operation);
        Ok(Outcome::Done)
    }

    fn expected(&self, begin: &BulkStart<'a>) -> u64 {
        let is_meant = |queue: &(&str, &str)| {
            queue.0 == begin.tenant && (begin.commands.is_empty() || begin.commands.contains(&queue.1))
        };
        let count = |queue: &(&str, &str)| {
            let depth = self.depth(*queue);
            let waiting = depth.ready.iter().sum::<u64>() + depth.delayed;
            match begin.kind {
                BulkKind::DeadRedrive | BulkKind::DeadPurge => depth.dead,
                BulkKind::QueuePurge => waiting,
                BulkKind::Cancel => waiting + depth.leased,
            }
        };
        self.queues.keys().filter(|queue| is_meant(queue)).map(count).sum()
    }

    /// Whether a task existed in its current state when the operation began, and matches the filter.
    fn fits(&self, operation: &Bulk<'a>, key: u64) -> bool {
        let Some(item) = self.tasks.get(&key) else { return false };
        let (begin, filter) = (&operation.begin, &operation.plan.filter);
        let (state, since) = match item.stage {
            Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_) => (State::Delayed, key / 65_536),
            Stage::Ready { .. } | Stage::Held | Stage::Away => (State::Ready, key / 65_536),
            Stage::Leased { .. } => (State::Leased, key / 65_536),
            Stage::Ended { state, at, .. } => (state, at),
        };
        since < operation.begun
            && item.tenant == begin.tenant
            && (begin.commands.is_empty() || begin.commands.contains(&item.command))
            && filter.states.contains(&state)
            && filter.attempts.as_ref().is_none_or(|range| range.contains(&item.attempts.into()))
            && filter.priority.as_ref().is_none_or(|range| range.contains(&item.priority.into()))
    }

    /// Records a change of a task, which may now match running operations.
    pub(super) fn notice(&mut self, key: u64) {
        let mut operations = std::mem::take(&mut self.operations);
        for operation in operations.iter_mut().filter(|operation| !operation.has_ended()) {
            operation.steady.remove(&key);
            if self.fits(operation, key) {
                operation.fitting.insert(key);
            }
        }
        self.operations = operations;
    }

    pub(super) fn turn(&mut self, tenant: &'a str, operation: BulkId, to: BulkState) -> Result<Outcome, Rejection> {
        let place = self.place_of(tenant, operation)?;
        match (self.operations[place].progress.state, to) {
            (BulkState::Succeeded, BulkState::Succeeded) => {
                self.operations.remove(place);
                return Ok(Outcome::Done);
            }
            (from, to) if from == to => return Ok(Outcome::Done),
            (BulkState::Running, BulkState::Stopped) => {}
            (BulkState::Stopped, BulkState::Running) => self.refuse_conflict(&self.operations[place].begin)?,
            _ => return Err(Rejection::OperationState),
        }
        self.operations[place].progress.state = to;
        Ok(Outcome::Done)
    }

    pub(super) fn step(&mut self, step: &BulkStep<'a>) -> Result<Outcome, Rejection> {
        let place = self.place_of(step.tenant, step.id)?;
        let progress = &self.operations[place].progress;
        if progress.state != BulkState::Running || progress.steps != step.after {
            return Err(Rejection::OperationState);
        }
        let StepItems { actions, barred, counted } = StepItems::of(step);
        self.wrong = self.check_step(place, &actions, &step.samples);
        let Plan { is_checked, waits_for_room, .. } = self.operations[place].plan;
        let waits = is_checked && waits_for_room;
        let mut changed = 0;
        let mut skipped = 0;
        let mut items = Vec::new();
        for item in &actions {
            let Some(answer) = self.apply_item(item, waits) else { break };
            *(if matches!(answer, Outcome::Rejected(_)) { &mut skipped } else { &mut changed }) += 1;
            items.push((item.clone(), answer));
        }
        let applied = items.len();
        let barred = barred.iter().filter(|before| **before <= applied).count();
        skipped += barred as u64;
        self.items = items;
        let next = actions.get(applied).and_then(target).map(|(_, task)| self.tasks[&task.0].command);
        let held_by = next.and_then(|command| Some((command, self.check_room((step.tenant, command)).err()?)));
        let operation = &mut self.operations[place];
        operation.barred += barred;
        operation.held_by = held_by;
        let touched = actions[..applied].iter().filter_map(|item| target(item).map(|(_, task)| task.0));
        operation.touched.extend(touched);
        let progress = &mut operation.progress;
        progress.steps += 1;
        progress.changed += changed + counted;
        progress.skipped += skipped;
        progress.processed += changed + skipped + counted;
        let room = SAMPLES_MAX - progress.samples.len();
        progress.samples.extend(step.samples.iter().take(room));
        if step.is_last && applied == actions.len() {
            progress.state = BulkState::Succeeded;
            let left = self.left(place);
            self.wrong = self.wrong.take().or(left);
            let operation = &mut self.operations[place];
            // The operation no longer applies to this task.
            for keys in [&mut operation.fitting, &mut operation.steady, &mut operation.touched] {
                keys.clear();
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns `None` if the step ends before this item, because there is no room for its task.
    fn apply_item(&mut self, item: &Op<'a>, waits: bool) -> Option<Outcome> {
        if let Op::Edit(edit) | Op::Rewrite(edit) = item
            && self.view(edit.task).is_none_or(|view| view.state != State::Delayed)
        {
            return Some(Outcome::Rejected(Rejection::RecordChanged));
        }
        match self.apply_one(item) {
            Err(Rejection::QueueFull | Rejection::TaskQuota { .. } | Rejection::ByteQuota { .. }) if waits => None,
            result => Some(result.unwrap_or_else(Outcome::Rejected)),
        }
    }

    /// Checks that a step performs its operation's action, and only on matching tasks.
    fn check_step(&self, place: usize, actions: &[Op<'a>], samples: &[TaskId]) -> Option<Violation> {
        let operation = &self.operations[place];
        let id = operation_text(&operation.begin.id);
        let mut touched = operation.touched.clone();
        for item in actions {
            let Some((ended_at, task)) = target(item) else {
                return Some(("S2", format!("a step of bulk operation {id} contains {item:?}"), None));
            };
            let task = self.task(task.0);
            if !self.is_meant(operation, item) {
                return Some(("S2", format!("bulk operation {id} must not perform {item:?}"), Some(task)));
            }
            if !operation.fitting.contains(&task.key.0) || ended_at.is_some_and(|ended| ended.0 >= operation.begun) {
                return Some((
                    "S2",
                    format!("the task of {item:?} does not match the filter of bulk operation {id}"),
                    Some(task),
                ));
            }
            if !touched.insert(task.key.0) {
                return Some((
                    "S8",
                    format!("bulk operation {id} has already processed the task of {item:?}"),
                    Some(task),
                ));
            }
        }
        let foreign = samples.iter().find(|task| !operation.fitting.contains(&task.key.0));
        foreign
            .map(|task| ("S2", format!("a sample task of bulk operation {id} does not match its filter"), Some(*task)))
    }

    /// Whether the action is the one that the operation performs.
    fn is_meant(&self, operation: &Bulk<'a>, item: &Op<'a>) -> bool {
        let BulkStart { tenant, dry_run, is_checked: readmits, .. } = operation.begin;
        let Plan { kind, keep_attempts, delay, priority, clears_saved, ref reason, force, .. } = operation.plan;
        match (kind, item) {
            _ if dry_run => false,
            (BulkKind::DeadRedrive, Op::Redrive(redrive) | Op::Readmit(redrive)) => {
                let record = self.recorded(redrive.task, redrive.record);
                let is_of = |own: TaskView| {
                    own.payload == record.payload && (lacks_saved(&own) || lacks_saved(&record) == clears_saved)
                };
                // If the task has changed since, the redrive has no effect.
                self.view(redrive.task).filter(|view| view.ended_at == Some(redrive.ended_at)).is_none_or(is_of)
                    && matches!(item, Op::Readmit(_)) == (readmits && !force)
                    && *redrive == Redrive { tenant, keep_attempts, delay, priority, ..*redrive }
            }
            (BulkKind::DeadRedrive, Op::Edit(edit) | Op::Rewrite(edit)) if readmits => {
                let unchanged = Edit { payload: None, max_attempts: None, webhook: None, ..*edit };
                matches!(item, Op::Rewrite(_)) == clears_saved
                    && *edit == Edit { tenant, priority, schedule: Some(ReadyAt::After(delay)), ..unchanged }
            }
            (BulkKind::DeadPurge, Op::Delete(delete)) => delete.tenant == tenant && delete.ended_at.is_some(),
            (BulkKind::QueuePurge, Op::Delete(delete)) => delete.tenant == tenant && delete.ended_at.is_none(),
            (BulkKind::Cancel, Op::Cancel { task, .. }) => *item == Op::Cancel { tenant, task: *task, reason, force },
            _ => false,
        }
    }

    /// Checks an operation that has ended: it must have processed every task that matched the whole time.
    fn left(&self, place: usize) -> Option<Violation> {
        let operation = &self.operations[place];
        let id = operation_text(&operation.begin.id);
        let asked_to_stop = |key: u64| match operation.plan.kind {
            BulkKind::Cancel => !operation.plan.force && self.tasks[&key].cancel.is_some(),
            _ => false,
        };
        let steady = || operation.steady.iter().copied().filter(|key| self.tasks.contains_key(key));
        if operation.begin.dry_run {
            let least = steady().count() as u64;
            let most = operation.fitting.len() as u64;
            let counted = operation.progress.processed;
            let right = (least..=most).contains(&counted);
            let what = || format!("bulk operation {id} counted {counted} tasks, expected {least} to {most}");
            return (!right).then(|| ("I6", what(), None));
        }
        let untouched = steady().filter(|key| !operation.touched.contains(key) && !asked_to_stop(*key));
        let (in_batches, others): (Vec<u64>, Vec<u64>) =
            untouched.partition(|key| self.tasks[key].options.batch.is_some());
        let missed = *others.first().or(in_batches.get(operation.barred))?;
        Some((
            "S13",
            format!("bulk operation {id} has ended without processing a matching task"),
            Some(self.task(missed)),
        ))
    }

    pub(super) fn delete(&mut self, delete: &Delete<'a>) -> Result<Outcome, Rejection> {
        let key = delete.task.0;
        match (self.live(delete.tenant, delete.task), delete.ended_at) {
            (Some(_), None) if matches!(self.tasks[&key].stage, Stage::Leased { .. }) => {
                return Err(Rejection::IsLeased);
            }
            (Some(_), None) => {}
            (Some(_), Some(_)) => return Err(Rejection::NotEnded),
            (None, None) => return Err(Rejection::NotLive),
            (None, Some(ended_at)) => {
                let here = self.tasks.get(&key).filter(|item| item.tenant == delete.tenant);
                match here.ok_or(Rejection::NotLive)?.stage {
                    Stage::Ended { state: State::Completed, .. } => return Err(Rejection::NotLive),
                    Stage::Ended { at, .. } if at != ended_at.0 => return Err(Rejection::RecordChanged),
                    _ => {}
                }
            }
        }
        self.forget(key, delete.key);
        Ok(Outcome::Done)
    }

    pub(super) fn discard(&mut self, discard: &Discard<'a>) -> Result<Outcome, Rejection> {
        let Discard { task: TaskKey(key), finished_at: ScheduleTime(finished_at), .. } = *discard;
        match self.tasks.get(&key).map(|item| &item.stage) {
            None | Some(Stage::Ended { state: State::Completed, .. }) => {}
            Some(Stage::Ended { .. }) => return Err(Rejection::RecordChanged),
            Some(_) => return Err(Rejection::NotEnded),
        }
        let mut completed = self.slices.iter().filter(|slice| slice.kind == State::Completed);
        if !completed.any(|slice| (slice.opens.unwrap_or(0)..slice.closes).contains(&finished_at)) {
            return Err(Rejection::NotLive);
        }
        if self.tasks.contains_key(&key) {
            self.forget(key, discard.key);
        }
        Ok(Outcome::Done)
    }

    /// Removes a task and frees its idempotency key.
    fn forget(&mut self, key: u64, scope: Option<[u8; 16]>) {
        if !matches!(self.tasks[&key].stage, Stage::Ended { .. }) {
            self.tell_batch(key, Some(State::Cancelled));
        }
        self.leave(key);
        self.forget_callbacks(key);
        self.free_unique(key);
        self.join_keys(key, false);
        self.pass_turn(key);
        let item = self.tasks.remove(&key).expect("it was found");
        if let Some(name) = item.key.filter(|name| scope == Some(scope_digest(item.tenant, item.command, name))) {
            let bound = ((item.tenant, item.command), name);
            if self.bound.get(&bound).is_some_and(|binding| binding.task == key) {
                self.bound.remove(&bound);
            }
        }
    }
}

/// Returns the task of an action, and the entry that ended the task, if the action names one.
fn target(item: &Op<'_>) -> Option<(Option<Index>, TaskKey)> {
    match item {
        Op::Redrive(redrive) | Op::Readmit(redrive) => Some((Some(redrive.ended_at), redrive.task)),
        Op::Edit(edit) | Op::Rewrite(edit) => Some((None, edit.task)),
        Op::Delete(delete) => Some((delete.ended_at, delete.task)),
        Op::Cancel { task, .. } => Some((None, *task)),
        _ => None,
    }
}
