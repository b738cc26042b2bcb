//! Bulk operations. The server finds the next tasks in a checkpoint. The model only knows which tasks are allowed:
//! those that existed when the operation began and have matched its filter since, each once. An operation must process
//! all tasks that have matched the whole time.

use std::collections::BTreeSet;

use super::state::bulk::{Operation, Violation};
use super::state::{Model, Stage};
use crate::record::{
    Answer, BulkAction, BulkStart, BulkState, BulkStep, Call, Delete, Edit, Name, Progress, ReadyAt, Redrive,
    Rejection, State, Task,
};

/// Maximum number of sample tasks of a dry run.
const SAMPLES_MAX: usize = 20;

impl Model {
    /// Returns the operations of a tenant in the order in which they began.
    pub(super) fn operations_of(&self, tenant: Name) -> Box<[Progress]> {
        self.operations().filter(|progress| progress.tenant == tenant).collect()
    }

    /// Returns all operations in the order in which they began.
    pub fn operations(&self) -> impl Iterator<Item = Progress> {
        self.operations.iter().map(|operation| operation.progress.clone())
    }

    /// Returns the effects of the last step on individual tasks.
    pub fn items(&self) -> &[(Call, Answer)] {
        &self.items
    }

    /// Returns the violation by the last step, if there was one.
    pub fn wrong(&self) -> Option<&Violation> {
        self.wrong.as_ref()
    }

    fn place_of(&self, tenant: Name, operation: u64) -> Result<usize, Rejection> {
        let is_it = |known: &Operation| (known.begin.tenant, known.begin.operation) == (tenant, operation);
        self.operations.iter().position(is_it).ok_or(Rejection::NoOperation)
    }

    fn refuse_conflict(&self, begin: &BulkStart) -> Result<(), Rejection> {
        match self.operations.iter().find(|operation| operation.overlaps(begin)) {
            Some(operation) => Err(Rejection::OperationConflict { with: operation.begin.operation }),
            None => Ok(()),
        }
    }

    pub(super) fn begin_operation(&mut self, begin: &BulkStart) -> Result<Answer, Rejection> {
        if self.place_of(begin.tenant, begin.operation).is_ok() {
            return Ok(Answer::Done);
        }
        self.refuse_conflict(begin)?;
        let progress = Progress {
            tenant: begin.tenant,
            operation: begin.operation,
            state: BulkState::Running,
            steps: 0,
            processed: 0,
            changed: 0,
            skipped: 0,
            expected: begin.all.then(|| self.expected(begin)),
            samples: Vec::new(),
        };
        let mut operation = Operation {
            begin: begin.clone(),
            begun: self.index,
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
        Ok(Answer::Done)
    }

    fn expected(&self, begin: &BulkStart) -> u64 {
        let is_meant = |queue: &(Name, Name)| {
            queue.0 == begin.tenant && (begin.commands.is_empty() || begin.commands.contains(&queue.1))
        };
        let count = |queue: &(Name, Name)| {
            let stats = self.stats(queue.0, queue.1);
            let waiting = stats.ready.iter().sum::<u64>() + stats.delayed;
            match begin.action {
                BulkAction::Redrive { .. } | BulkAction::PurgeDead => stats.dead,
                BulkAction::Purge => waiting,
                BulkAction::Cancel { .. } => waiting + stats.leased,
            }
        };
        self.queues.keys().filter(|queue| is_meant(queue)).map(count).sum()
    }

    /// Whether a task existed in its current state when the operation began, and matches the filter.
    fn fits(&self, operation: &Operation, key: u64) -> bool {
        let Some(item) = self.tasks.get(&key) else { return false };
        let begin = &operation.begin;
        let (state, since) = match item.stage {
            Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_) => (State::Delayed, key / 65_536),
            Stage::Ready { .. } | Stage::Held | Stage::Away => (State::Ready, key / 65_536),
            Stage::Leased { .. } => (State::Leased, key / 65_536),
            Stage::Ended { state, at, .. } => (state, at),
        };
        since < operation.begun
            && item.tenant == begin.tenant
            && (begin.commands.is_empty() || begin.commands.contains(&item.command))
            && begin.states.contains(&state)
            && begin.attempts.is_none_or(|(least, most)| (least..=most).contains(&item.attempts))
            && begin.priority.is_none_or(|(least, most)| (least..=most).contains(&item.priority))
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

    pub(super) fn turn(&mut self, tenant: Name, operation: u64, to: BulkState) -> Result<Answer, Rejection> {
        let place = self.place_of(tenant, operation)?;
        match (self.operations[place].progress.state, to) {
            (BulkState::Succeeded, BulkState::Succeeded) => {
                self.operations.remove(place);
                return Ok(Answer::Done);
            }
            (from, to) if from == to => return Ok(Answer::Done),
            (BulkState::Running, BulkState::Stopped) => {}
            (BulkState::Stopped, BulkState::Running) => self.refuse_conflict(&self.operations[place].begin)?,
            _ => return Err(Rejection::OperationState),
        }
        self.operations[place].progress.state = to;
        Ok(Answer::Done)
    }

    pub(super) fn step(&mut self, step: &BulkStep) -> Result<Answer, Rejection> {
        let place = self.place_of(step.tenant, step.operation)?;
        let progress = &self.operations[place].progress;
        if progress.state != BulkState::Running || progress.steps != step.after {
            return Err(Rejection::OperationState);
        }
        self.wrong = self.check_step(place, step);
        let mut changed = 0;
        let mut skipped = 0;
        let mut items = Vec::new();
        for item in &step.items {
            let Some(answer) = self.apply_item(item) else { break };
            *(if matches!(answer, Answer::Rejected(_)) { &mut skipped } else { &mut changed }) += 1;
            items.push((item.clone(), answer));
        }
        let applied = items.len();
        let barred = step.barred.iter().filter(|before| **before <= applied).count();
        skipped += barred as u64;
        self.items = items;
        let next = step.items.get(applied).and_then(target).map(|(_, task)| self.tasks[&task.key].command);
        let held_by = next.and_then(|command| Some((command, self.check_room((step.tenant, command)).err()?)));
        let operation = &mut self.operations[place];
        operation.barred += barred;
        operation.held_by = held_by;
        let touched = step.items[..applied].iter().filter_map(|item| target(item).map(|(_, task)| task.key));
        operation.touched.extend(touched);
        let progress = &mut operation.progress;
        progress.steps += 1;
        progress.changed += changed + step.counted;
        progress.skipped += skipped;
        progress.processed += changed + skipped + step.counted;
        let room = SAMPLES_MAX - progress.samples.len();
        progress.samples.extend(step.samples.iter().take(room));
        if step.last && applied == step.items.len() {
            progress.state = BulkState::Succeeded;
            let left = self.left(place);
            self.wrong = self.wrong.take().or(left);
            let operation = &mut self.operations[place];
            // The operation no longer applies to this task.
            for keys in [&mut operation.fitting, &mut operation.steady, &mut operation.touched] {
                keys.clear();
            }
        }
        Ok(Answer::Done)
    }

    /// Returns `None` if the step ends before this item, because there is no room for its task.
    fn apply_item(&mut self, item: &Call) -> Option<Answer> {
        if let Call::Edit(edit) = item
            && self.view(edit.task).is_none_or(|view| view.state != State::Delayed)
        {
            return Some(Answer::Rejected(Rejection::RecordChanged));
        }
        let waits = matches!(item, Call::Redrive(redrive) if redrive.readmits);
        match self.apply_one(item) {
            Err(Rejection::QueueFull | Rejection::TaskQuota | Rejection::ByteQuota) if waits => None,
            result => Some(result.unwrap_or_else(Answer::Rejected)),
        }
    }

    /// Checks that a step performs its operation's action, and only on matching tasks.
    fn check_step(&self, place: usize, step: &BulkStep) -> Option<Violation> {
        let operation = &self.operations[place];
        let number = operation.begin.operation;
        let mut touched = operation.touched.clone();
        for item in &step.items {
            let Some((ended_at, task)) = target(item) else {
                return Some(("S2", format!("a step of bulk operation {number:x} contains {item:?}"), None));
            };
            if !self.is_meant(operation, item) {
                return Some(("S2", format!("bulk operation {number:x} must not perform {item:?}"), Some(task)));
            }
            if !operation.fitting.contains(&task.key) || ended_at.is_some_and(|ended| ended >= operation.begun) {
                return Some((
                    "S2",
                    format!("the task of {item:?} does not match the filter of bulk operation {number:x}"),
                    Some(task),
                ));
            }
            if !touched.insert(task.key) {
                return Some((
                    "S8",
                    format!("bulk operation {number:x} has already processed the task of {item:?}"),
                    Some(task),
                ));
            }
        }
        let foreign = step.samples.iter().find(|task| !operation.fitting.contains(&task.key));
        foreign.map(|task| {
            ("S2", format!("a sample task of bulk operation {number:x} does not match its filter"), Some(*task))
        })
    }

    /// Whether the action is the one that the operation performs.
    fn is_meant(&self, operation: &Operation, item: &Call) -> bool {
        let tenant = operation.begin.tenant;
        match (operation.begin.action, item) {
            _ if operation.begin.dry_run => false,
            (
                BulkAction::Redrive { keep_attempts, delay, priority, clears_saved, readmits },
                Call::Redrive(redrive),
            ) => {
                let mut meant = Redrive { tenant, keep_attempts, delay, priority, readmits, ..*redrive };
                // If the task has changed since, the redrive has no effect.
                if let Some(own) = self.view(redrive.task).filter(|view| view.ended_at == Some(redrive.ended_at)) {
                    meant.payload = own.payload;
                    if !own.options.values().saved.is_empty() {
                        meant.clears_saved = clears_saved;
                    }
                }
                *redrive == meant
            }
            (BulkAction::Redrive { delay, priority, clears_saved, readmits: true, .. }, Call::Edit(edit)) => {
                let unchanged = Edit { payload: None, max_attempts: None, webhook: None, ..*edit };
                *edit == Edit { tenant, priority, schedule: Some(ReadyAt::After(delay)), clears_saved, ..unchanged }
            }
            (BulkAction::PurgeDead, Call::Delete(delete)) => delete.tenant == tenant && delete.ended_at.is_some(),
            (BulkAction::Purge, Call::Delete(delete)) => delete.tenant == tenant && delete.ended_at.is_none(),
            (BulkAction::Cancel { reason, force }, Call::Cancel { tenant: of, task, .. }) => {
                *of == tenant && *item == Call::Cancel { tenant, task: *task, reason, force }
            }
            _ => false,
        }
    }

    /// Checks an operation that has ended: it must have processed every task that matched the whole time.
    fn left(&self, place: usize) -> Option<Violation> {
        let operation = &self.operations[place];
        let number = operation.begin.operation;
        let asked_to_stop = |key: u64| match operation.begin.action {
            BulkAction::Cancel { force, .. } => !force && self.tasks[&key].cancel.is_some(),
            _ => false,
        };
        let steady = || operation.steady.iter().copied().filter(|key| self.tasks.contains_key(key));
        if operation.begin.dry_run {
            let least = steady().count() as u64;
            let most = operation.fitting.len() as u64;
            let counted = operation.progress.processed;
            let right = (least..=most).contains(&counted);
            let what = || format!("bulk operation {number:x} counted {counted} tasks, expected {least} to {most}");
            return (!right).then(|| ("I6", what(), None));
        }
        let untouched = steady().filter(|key| !operation.touched.contains(key) && !asked_to_stop(*key));
        let (in_batches, others): (Vec<u64>, Vec<u64>) =
            untouched.partition(|key| self.tasks[key].options.values().part.is_some());
        let missed = *others.first().or(in_batches.get(operation.barred))?;
        Some((
            "S13",
            format!("bulk operation {number:x} has ended without processing a matching task"),
            Some(self.task(missed)),
        ))
    }

    pub(super) fn delete(&mut self, delete: &Delete) -> Result<Answer, Rejection> {
        let key = delete.task.key;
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
                    Stage::Ended { at, .. } if at != ended_at => return Err(Rejection::RecordChanged),
                    _ => {}
                }
            }
        }
        self.forget(key, delete.key);
        Ok(Answer::Done)
    }

    pub(super) fn discard(&mut self, task: Task, finished_at: u64, name: Option<Name>) -> Result<Answer, Rejection> {
        match self.tasks.get(&task.key).map(|item| &item.stage) {
            None | Some(Stage::Ended { state: State::Completed, .. }) => {}
            Some(Stage::Ended { .. }) => return Err(Rejection::RecordChanged),
            Some(_) => return Err(Rejection::NotEnded),
        }
        if !self.slices.iter().any(|slice| slice.kind == State::Completed && finished_at < slice.closes) {
            return Err(Rejection::NotLive);
        }
        if self.tasks.contains_key(&task.key) {
            self.forget(task.key, name);
        }
        Ok(Answer::Done)
    }

    /// Removes a task and frees its idempotency key.
    fn forget(&mut self, key: u64, name: Option<Name>) {
        if !matches!(self.tasks[&key].stage, Stage::Ended { .. }) {
            self.tell_batch(key, Some(State::Cancelled));
        }
        self.leave(key);
        self.forget_callbacks(key);
        self.free_unique(key);
        self.join_keys(key, false);
        self.pass_turn(key);
        let item = self.tasks.remove(&key).expect("it was found");
        if let Some(name) = name {
            let bound = ((item.tenant, item.command), name);
            if self.bound.get(&bound).is_some_and(|binding| binding.task == key) {
                self.bound.remove(&bound);
            }
        }
    }
}

/// Returns the task of an action, and the entry that ended the task, if the action names one.
fn target(item: &Call) -> Option<(Option<u64>, Task)> {
    match item {
        Call::Redrive(redrive) => Some((Some(redrive.ended_at), redrive.task)),
        Call::Edit(edit) => Some((None, edit.task)),
        Call::Delete(delete) => Some((delete.ended_at, delete.task)),
        Call::Cancel { task, .. } => Some((None, *task)),
        _ => None,
    }
}
