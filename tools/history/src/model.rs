//! The reference model. It applies the operations of one shard's log according to the documented rules and returns the
//! expected answers.
//!
//! Its rules for tasks are written from the documents (docs/use/tasks.md, docs/guarantees.md,
//! docs/internals/entries.md). It uses plain maps, processes one task after the other and stores nothing on disk. Two
//! indexes, of ready and of due tasks, make it fast enough for a log of a million operations.
//!
//! Its rules for batches are not independent. The order in which batches act, the rules of reruns and the recognition
//! of children follow the server's code. There, the model finds errors of indexes, steps and restarts, but not a rule
//! that is wrong in both.
//!
//! The model knows only the attempt and the entry of a token. It learns the secret part from the first answer that
//! contains it ([`Model::learn`]).

mod batch_homes;
mod batch_rules;
mod batch_runs;
mod batches;
mod callbacks;
mod children;
mod due;
mod held;
mod keys;
mod operations;
mod options;
mod prefetch;
mod queues;
mod quotas;
mod rules;
mod schedules;
mod sessions;
mod slices;
mod spread;
mod state;
mod suspects;
mod time;

use std::sync::Arc;

use base::rng::{mix_all, scale};
use base::{Incarnation, Index, Millis, ScheduleTime};
use queue::idempotency::scope_digest;
use queue::op::{Amend, Claim, ClaimOrder, Create, Credential, Edit, End, LeaseRef, ReadyAt, Redrive, RetryDelay};
use queue::options::Progress;
use queue::outbox::OutboxOp;
use queue::outcome::{Depth, Grant, QueueStats};
use queue::policy::LeaseBounds;
use queue::webhooks::CallbackOp;
use queue::{
    Backoff, BackoffPolicy, LeaseToken, Op, Outcome, Payload, Query, Rejection, State, TaskId, TaskKey, TaskView,
};

pub use self::batches::BatchStatus;
pub(crate) use self::operations::StepItems;
use self::options::{KeyMatch, content, idempotency_key};
pub use self::schedules::Slots;
pub use self::state::Model;
pub use self::state::bulk::Violation;
use self::state::{Binding, Queue, QueueState, Slice, Stage, StoredTask};
use crate::modelled::{NO_TIME, blank_task, created, last_log, modelled_options, paused};
use crate::record::{Answer, KeyBinding};

/// A lease that expired before the operations of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The task.
    pub task: TaskId,
    /// The delay until the next attempt in ms, or `None` if the task has ended.
    pub delay: Option<u64>,
}

/// The consequence of a failed attempt.
enum AfterFailure {
    Retried(u64),
    Dead,
    Cancelled,
}

impl<'a> Model<'a> {
    /// Starts an entry: advances the clocks and applies everything that is due. The clocks never go back.
    pub fn begin(&mut self, index: u64, lease: u64, schedule: u64) -> Vec<Expired> {
        self.index = index;
        self.created = 0;
        self.expired = 0;
        self.delayed_suspects = 0;
        self.lease = self.lease.max(lease);
        self.schedule = self.schedule.max(schedule);
        self.stamped = schedule;
        let mut expired = Vec::new();
        let turns = self.has_adopted.then(|| self.turns_of_due());
        self.ended_pauses = self.end_pauses();
        let opened = self.open_rates(self.due_per_entry - self.ended_pauses);
        let over = self.end_expired(self.due_per_entry - self.ended_pauses - opened);
        for key in turns.unwrap_or_else(|| self.first_due(self.due_per_entry - self.ended_pauses - opened - over)) {
            if matches!(self.tasks[&key].stage, Stage::Leased { .. }) {
                self.numbers(key).totals.expired += 1;
                if self.return_prefetched(key) {
                    expired.push(Expired { task: self.task(key), delay: Some(0) });
                    continue;
                }
                let delay = match self.attempt_failed(key, None, "LEASE_EXPIRED") {
                    AfterFailure::Retried(delay) => Some(delay),
                    AfterFailure::Dead | AfterFailure::Cancelled => None,
                };
                expired.push(Expired { task: self.task(key), delay });
            } else if !matches!(self.tasks[&key].stage, Stage::Ended { .. }) {
                self.leave(key);
                self.become_ready(key);
            }
        }
        self.free_keys();
        self.drop_slices();
        self.expire_callbacks();
        self.tidy_batches();
        self.take_step();
        self.release_held();
        expired
    }

    /// Whether a task is delayed.
    pub fn has_delayed(&self) -> bool {
        self.queues.values().any(|numbers| numbers.delayed > 0)
    }

    /// Whether more is due than one entry processes.
    pub fn is_overdue(&self) -> bool {
        let has_pause = self.pauses.first().is_some_and(|(end, ..)| *end <= self.lease);
        let has_expired = self.expiries.first().is_some_and(|(time, _)| *time <= self.schedule);
        !self.first_due(1).is_empty() || has_pause || has_expired || !self.due_openings().is_empty()
    }

    /// Applies an operation of the current entry. Tokens in the outcome have no secret part.
    pub fn apply(&mut self, op: &Op<'a>) -> Outcome {
        self.items.clear();
        self.wrong = None;
        self.apply_one(op).inspect(|_| self.mirror_change(op)).unwrap_or_else(Outcome::Rejected)
    }

    fn apply_one(&mut self, op: &Op<'a>) -> Result<Outcome, Rejection> {
        match op {
            Op::Create(create) => self.create(create),
            Op::Claim(claim) => Ok(self.claim(claim)),
            Op::Extend { lease, length } => self.extend(lease, *length, None),
            Op::Progress { lease, length, percent, .. } => self.extend(lease, *length, Some(*percent)),
            Op::Start(lease) | Op::Defer(lease) => self.start(lease, matches!(op, Op::Start(_))),
            Op::Save { lease, values } => self.save(lease, values),
            Op::Log { lease, offset, text } => self.log(lease, *offset, text.len() as u64),
            Op::EndAttempt { lease, end } => match *end {
                End::Release { delay } => self.release(lease, delay.0),
                End::Retry { delay, failure } => self.nack(lease, delay, failure.message),
                End::Resubmit { delay, failure, payload, priority } => {
                    self.gain_attempt(lease, payload, priority)?;
                    self.nack(lease, RetryDelay::Exact(delay), failure.message)
                }
                End::Complete { result, remark, .. } => self.finish(lease, State::Completed, Some(result), remark),
                End::Fail { result, failure, .. } => self.finish(lease, State::Failed, result, failure.message),
            },
            Op::Cancel { tenant, task, reason, force } => self.cancel(tenant, *task, reason, *force),
            Op::Redrive(redrive) | Op::Readmit(redrive) => self.redrive(redrive, matches!(op, Op::Readmit(_))),
            Op::Edit(edit) | Op::Rewrite(edit) => self.edit(edit, matches!(op, Op::Rewrite(_))),
            Op::Amend(amend) => self.amend(amend),
            Op::Pause { tenant, command, length, reason, .. } => Ok(self.pause((tenant, command), *length, reason)),
            Op::Resume { tenant, command } => {
                self.end_pause((tenant, command));
                Ok(Outcome::Done)
            }
            Op::SetPolicy(set) => self.rule((set.tenant, set.command), set.policy.as_deref(), set.version),
            Op::SpreadIfNew { tenant, command, shards } => Ok(self.spread_if_new((tenant, command), *shards)),
            Op::Mirror(mirror) => self.adopt_mirror(mirror),
            Op::LimitTenant { tenant, limits } => Ok(self.limit(tenant, *limits)),
            Op::SetQuota { tenant, quota } => Ok(self.set_quota(tenant, *quota)),
            Op::DeleteQueue { tenant, command, .. } => self.delete_queue((tenant, command)),
            Op::Configure(policy) => {
                self.policy = *policy;
                self.fit_slices();
                Ok(Outcome::Configured)
            }
            Op::PostponeDeletion(by) => Ok(self.postpone_deletion(by.0)),
            Op::Adopt(_) => {
                (self.has_adopted, self.separates_suspects) = (true, true);
                self.adopt_reruns();
                self.callback(&CallbackOp::Adopt)
            }
            Op::AdoptRules { .. } => {
                self.has_adopted = true;
                Ok(Outcome::Done)
            }
            Op::CountOutage(length) => Ok(self.count_outage(length.0)),
            // Only leaders read it.
            Op::DoubtTime(_) | Op::OfferSigningKey(_) => Ok(Outcome::Done),
            Op::ResetTime => Ok(self.reset_time()),
            Op::Conserve(begins) => {
                self.is_conserving = *begins;
                Ok(Outcome::Done)
            }
            // These change no task and no schedule. A quota of stored bytes refuses operations only before the log.
            Op::SetStorageQuota { .. }
            | Op::Declare(_)
            | Op::PutValue(_)
            | Op::DeleteValues(_)
            | Op::Publish { .. } => Ok(Outcome::Done),
            Op::AllowPaging { .. } => {
                // Source: docs/internals/entries.md, operation 60.
                self.due_per_entry = self.due_per_entry.min(512);
                Ok(Outcome::Done)
            }
            Op::ForgetSessions { idle_since, keep } => Ok(self.forget_sessions(idle_since.0, *keep)),
            Op::BulkStart(begin) => self.begin_operation(begin),
            Op::BulkSetState { tenant, id, to, .. } => self.turn(tenant, *id, *to),
            Op::BulkStep(step) => self.step(step),
            Op::Delete(delete) => self.delete(delete),
            Op::Discard(discard) => self.discard(discard),
            Op::Callback(callback) => self.callback(callback),
            Op::Schedule(op) => self.apply_schedule_op(op),
            Op::Batch(op) => self.apply_batch_op(op),
            Op::SetOwned(owned) => Ok(self.set_owned(owned)),
            Op::Outbox(OutboxOp::Deliver(delivery)) => self.deliver(delivery),
            Op::Outbox(OutboxOp::Confirm { by, last }) => Ok(self.exchange.confirm(*by, *last)),
            Op::Subscription(_) => panic!("the model has no subscriptions"),
        }
    }

    /// Answers a read.
    pub fn read(&self, query: &Query) -> Answer {
        match query {
            Query::Task { tenant, id, .. } => {
                let found = self.view(id.key).filter(|view| view.id == *id && view.tenant == *tenant);
                found.map_or(Answer::Missing, |view| Answer::Found(Box::new(view)))
            }
            Query::Queue { tenant, command } => Answer::Stats(Box::new(self.stats(tenant, command))),
            Query::Operations { tenant: Some(tenant), running: false } => {
                Answer::Operations(self.operations().filter(|operation| operation.tenant == *tenant).collect())
            }
            _ => panic!("the model does not answer {query:?}"),
        }
    }

    /// Stores the secret part of a token from an answer.
    pub fn learn(&mut self, task: TaskId, token: &LeaseToken) {
        if let Some(StoredTask { stage: Stage::Leased { attempt, index, suffix, .. }, .. }) =
            self.tasks.get_mut(&task.key.0)
            && (*attempt, *index) == (token.attempt, token.index.0)
        {
            suffix.get_or_insert(token.suffix);
        }
    }

    /// Returns the lease clock and the schedule clock.
    pub fn clocks(&self) -> (u64, u64) {
        (self.lease, self.schedule)
    }

    /// Whether a claim would find a task.
    pub fn has_work(&self, claim: &Claim<'a>) -> bool {
        self.next(claim).is_some()
    }

    /// Whether a claim would find a task in a paused queue.
    pub fn has_paused_work(&self, claim: &Claim<'a>) -> bool {
        let is_asked = |queue: &Queue<'_>| {
            queue.0 == claim.tenant && (claim.commands.is_empty() || claim.commands.contains(&queue.1))
        };
        let has_ready = |queue: Queue<'_>| {
            (0..10).any(|priority| self.ready.get(&(queue, priority)).is_some_and(|list| !list.is_empty()))
        };
        let paused = self.queues.iter().filter(|(queue, numbers)| numbers.pause.is_some() && is_asked(queue));
        paused.into_iter().any(|(queue, _)| has_ready(*queue))
    }

    /// Returns the number of pauses that the last entry's clocks have ended.
    pub fn ended_pauses(&self) -> u32 {
        self.ended_pauses
    }

    /// Returns the length of a lease of a queue in ms, given the requested length.
    fn length(&self, queue: Queue<'a>, asked: Option<Millis>) -> u64 {
        let LeaseBounds { default, min, max } = self.policy_of(queue).lease;
        asked.unwrap_or(default).clamp(min, max).0
    }

    /// Returns every task that a client can read.
    pub fn tasks(&self) -> impl Iterator<Item = TaskView> {
        self.tasks.keys().map(|key| self.view(TaskKey(*key)).expect("it is there"))
    }

    /// Returns a task as a client can read it.
    pub fn view(&self, task: TaskKey) -> Option<TaskView> {
        let item = self.tasks.get(&task.0)?;
        let (state, worker, ended_at, result) = match &item.stage {
            Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_) => (State::Delayed, None, None, None),
            Stage::Ready { .. } | Stage::Held | Stage::Away => (State::Ready, None, None, None),
            Stage::Leased { worker, .. } => (State::Leased, Some(*worker), None, None),
            Stage::Ended { state, at, result, .. } => (*state, None, Some(*at), *result),
        };
        Some(TaskView {
            tenant: item.tenant.into(),
            command: item.command.into(),
            payload: item.payload.clone(),
            priority: item.priority,
            state,
            worker: worker.map(Arc::from),
            attempts: item.attempts,
            max_attempts: item.max_attempts,
            error: item.error.into(),
            ended_at: ended_at.map(Index),
            result: result.map(Arc::from),
            webhook: item.webhook.into(),
            idempotency_key: item.key.unwrap_or_default().into(),
            cancel_requested: item.cancel.is_some(),
            options: item.options.clone().stored(),
            ..blank_task(self.task(task.0))
        })
    }

    /// Returns the idempotency keys that have not expired.
    pub fn bound(&self) -> impl Iterator<Item = KeyBinding> {
        self.bound.iter().map(|(&((tenant, command), key), binding)| KeyBinding {
            scope: scope_digest(tenant, command, key),
            task: self.task(binding.task),
        })
    }

    /// Returns the statistics of every known queue.
    pub fn queues(&self) -> impl Iterator<Item = QueueStats> {
        self.queues.keys().map(|(tenant, command)| self.stats(tenant, command))
    }

    /// Returns the statistics of a queue; all zeros if it is unknown.
    pub fn stats(&self, tenant: &str, command: &str) -> QueueStats {
        let queue = self.queues.get(&(tenant, command));
        QueueStats {
            tenant: tenant.into(),
            command: command.into(),
            depth: self.depth((tenant, command)),
            pause: queue.and_then(|queue| queue.pause).map(|(_, reason)| paused(reason)),
            totals: queue.map(|queue| queue.totals).unwrap_or_default(),
            ..QueueStats::default()
        }
    }

    fn depth(&self, queue: Queue<'a>) -> Depth {
        let Some(&QueueState { held, delayed, leased, dead, .. }) = self.queues.get(&queue) else {
            return Depth::default();
        };
        let listed = |priority: usize| self.ready.get(&(queue, priority as u8)).map_or(0, |list| list.len() as u64);
        let ready = std::array::from_fn(|priority| listed(priority) + held[priority]);
        Depth { ready, delayed, retrying: 0, leased, dead }
    }

    pub(crate) fn task(&self, key: u64) -> TaskId {
        TaskId::new(Incarnation(self.incarnation), self.shard, TaskKey(key))
    }

    /// Returns the task in the record that an operation carries.
    pub(crate) fn recorded(&self, task: TaskKey, record: &[u8]) -> TaskView {
        queue::record::decode(record, self.task(task.0)).expect("the records of a history are valid")
    }

    fn item(&mut self, key: u64) -> &mut StoredTask<'a> {
        self.tasks.get_mut(&key).expect("the task is there")
    }

    fn numbers(&mut self, key: u64) -> &mut QueueState<'a> {
        let item = &self.tasks[&key];
        self.queues.get_mut(&(item.tenant, item.command)).expect("a queue of a task is known")
    }

    /// Returns the key of a task of this tenant that has not ended.
    fn live(&self, tenant: &'a str, task: TaskKey) -> Option<u64> {
        let item = self.tasks.get(&task.0)?;
        (item.tenant == tenant && !matches!(item.stage, Stage::Ended { .. })).then_some(task.0)
    }

    // Pauses.

    fn pause(&mut self, queue: Queue<'a>, length: Option<Millis>, reason: &'a str) -> Outcome {
        let end = length.map(|length| self.lease.saturating_add(length.0));
        let numbers = self.open(queue);
        let rank = numbers.rank;
        let before = numbers.pause.replace((end, reason));
        if let Some((Some(end), _)) = before {
            self.pauses.remove(&(end, rank, queue));
        }
        self.pauses.extend(end.map(|end| (end, rank, queue)));
        self.follow(queue);
        Outcome::Done
    }

    fn end_pause(&mut self, queue: Queue<'a>) {
        let Some(numbers) = self.queues.get_mut(&queue) else { return };
        let Some((end, _)) = numbers.pause.take() else { return };
        let rank = numbers.rank;
        if let Some(end) = end {
            self.pauses.remove(&(end, rank, queue));
        }
        self.follow(queue);
    }

    /// Ends the pauses that are due, up to the limit per entry. Returns their number.
    fn end_pauses(&mut self) -> u32 {
        let mut ended = 0;
        while let Some((_, _, queue)) = self.pauses.first().copied().filter(|(end, ..)| *end <= self.lease)
            && ended < self.due_per_entry
        {
            self.end_pause(queue);
            ended += 1;
        }
        ended
    }

    // Changes of a task's state.

    fn leave(&mut self, key: u64) {
        self.leave_indexes(key);
        self.balance(key);
    }

    /// Removes a task from its lists. Those of its fairness key are not balanced yet.
    fn leave_indexes(&mut self, key: u64) {
        let item = &self.tasks[&key];
        let queue = (item.tenant, item.command);
        match item.stage {
            Stage::DelayedByLease(time) => {
                self.due_by_delay.remove(&(time, key));
                self.numbers(key).delayed -= 1;
            }
            Stage::DelayedBySchedule(time) => {
                self.due_by_schedule.remove(&(time, key));
                self.numbers(key).delayed -= 1;
            }
            Stage::Ready { place } => {
                let list = (queue, item.priority);
                self.ready.get_mut(&list).expect("its list is there").remove(&place);
            }
            Stage::Leased { deadline, .. } => {
                self.due_by_lease.remove(&(deadline, key));
                self.numbers(key).leased -= 1;
                self.follow(queue);
            }
            Stage::Held => self.count_held(key, false),
            Stage::Away => {}
            Stage::Ended { state: State::Dead, .. } => return self.numbers(key).dead -= 1,
            Stage::Ended { .. } => return,
        }
        self.item(key).stage = Stage::Away;
    }

    fn count_held(&mut self, key: u64, is_held: bool) {
        let priority = usize::from(self.tasks[&key].priority);
        let held = &mut self.numbers(key).held[priority];
        *held = if is_held { *held + 1 } else { *held - 1 };
    }

    /// Removes a ready task from its list, because its fairness key has reached its limit.
    fn unlist(&mut self, key: u64) {
        self.leave_indexes(key);
        self.item(key).stage = Stage::Held;
        self.count_held(key, true);
    }

    /// Makes a task ready. Its keys decide whether claims find it already.
    fn become_ready(&mut self, key: u64) {
        self.item(key).stage = Stage::Held;
        self.count_held(key, true);
        self.arrive(key);
        self.notice(key);
    }

    /// Moves a held task to the end of its ready list. A list that was empty joins the current round.
    fn list(&mut self, key: u64) {
        self.count_held(key, false);
        let place = self.next_place;
        self.next_place += 1;
        let item = self.item(key);
        item.stage = Stage::Ready { place };
        let queue = (item.tenant, item.command);
        let priority = item.priority;
        if self.ready.entry((queue, priority)).or_default().is_empty() {
            self.join_round(queue, priority);
        }
        self.ready.get_mut(&(queue, priority)).expect("it was just made").insert(place, key);
    }

    fn join_round(&mut self, queue: Queue<'a>, priority: u8) {
        let served = self.served.get(&(queue.0, priority)).copied().unwrap_or_default();
        let round = self.rounds.entry((queue, priority)).or_default();
        *round = served.max(*round);
    }

    fn become_delayed(&mut self, key: u64, stage: Stage<'a>) {
        match stage {
            Stage::DelayedByLease(time) => self.due_by_delay.insert((time, key)),
            Stage::DelayedBySchedule(time) => self.due_by_schedule.insert((time, key)),
            _ => panic!("a delayed task waits for one of the clocks"),
        };
        self.item(key).stage = stage;
        self.numbers(key).delayed += 1;
        self.notice(key);
    }

    fn become_ready_after(&mut self, key: u64, delay: u64) {
        if delay == 0 {
            self.become_ready(key);
        } else {
            let time = (self.lease + self.outages).saturating_add(delay);
            self.become_delayed(key, Stage::DelayedByLease(time));
        }
    }

    /// Lets a task wait again after an attempt.
    fn return_to_queue(&mut self, key: u64, delay: u64) {
        if self.is_conserving {
            self.item(key).options.progress = None;
        }
        self.become_ready_after(key, delay);
    }

    /// Ends a task and adds it to the slice of tasks that ended in the same way at about the same time.
    fn end(&mut self, key: u64, state: State, result: Option<&'a [u8]>, error: &'a str) {
        self.leave(key);
        let slice = self.add_to_slice(key, if state == State::Cancelled { State::Failed } else { state });
        let at = self.index;
        let item = self.item(key);
        item.stage = Stage::Ended { state, at, result, slice };
        if state == State::Completed {
            item.options.saved.clear();
        }
        item.error = error;
        item.cancel = None;
        self.free_unique(key);
        let numbers = self.numbers(key);
        match state {
            State::Completed => numbers.totals.completed += 1,
            State::Failed => numbers.totals.failed += 1,
            State::Dead => {
                numbers.totals.dead += 1;
                numbers.dead += 1;
            }
            _ => numbers.totals.cancelled += 1,
        }
        self.promise(key);
        self.tell_batch(key, Some(state));
        self.notice(key);
        self.join_keys(key, false);
        self.pass_turn(key);
    }

    fn free_keys(&mut self) {
        let now = self.lease;
        let window = self.policy.idempotency_window.0;
        while let Some((since, queue, key)) = self.bindings.front().copied()
            && since.saturating_add(window) <= now
        {
            self.bindings.pop_front();
            if self.bound.get(&(queue, key)).is_some_and(|binding| binding.since == since) {
                self.bound.remove(&(queue, key));
            }
        }
    }

    fn kept(&self, kind: State) -> u64 {
        match kind {
            State::Completed => self.policy.retention.completed.0,
            State::Dead => self.policy.retention.dead.0,
            _ => self.policy.retention.failed.0,
        }
    }

    /// Deletes a slice when the retention time of its last task has passed.
    fn drop_slices(&mut self) {
        let over = |model: &Model<'_>, slice: &Slice| model.remaining(slice) == 0 && !model.is_held(slice.number);
        if !self.slices.iter().any(|slice| over(self, slice)) {
            return;
        }
        let (gone, kept) = std::mem::take(&mut self.slices).into_iter().partition(|slice| over(self, slice));
        self.slices = kept;
        let gone: Vec<Slice> = gone;
        for slice in gone {
            for key in slice.members {
                // A task that was redriven and ended again belongs to another slice.
                let number = slice.number;
                let here = |item: &StoredTask<'_>| matches!(item.stage, Stage::Ended { slice, .. } if slice == number);
                if self.tasks.get(&key).is_some_and(here) {
                    self.leave(key);
                    self.outlive(key);
                    self.tasks.remove(&key);
                }
            }
        }
    }

    // Operations.

    fn create(&mut self, create: &Create<'a>) -> Result<Outcome, Rejection> {
        let queue = (create.tenant, create.command);
        self.open(queue);
        self.check_shard(create)?;
        if let Some(answer) = self.answer_of_session(create) {
            return answer;
        }
        let name = idempotency_key(create);
        let mut options = modelled_options(create.options.as_deref());
        match name.and_then(|key| self.bound.get(&(queue, key))) {
            // The task of a batch has waited for room, or needs none.
            None if options.batch.is_some() || create.last_attempt().is_some() => {}
            None => self.check_room_for(create)?,
            Some(binding) => {
                let first = self.task(binding.task);
                match self.match_key(create, binding) {
                    KeyMatch::Same => return Ok(Outcome::Replayed(first)),
                    KeyMatch::Other => return Err(Rejection::KeyConflict { first }),
                    KeyMatch::Over | KeyMatch::Followed if create.last_attempt().is_some() => {}
                    KeyMatch::Over | KeyMatch::Followed => self.check_room_for(create)?,
                    KeyMatch::Replaced => {
                        self.check_growth(first.key.0, create.payload.len())?;
                        if self.tasks[&first.key.0].options.fairness_key != options.fairness_key {
                            self.check_room_of_key(create)?;
                        }
                        self.end_cancelled(first.key.0, "REPLACED");
                    }
                }
            }
        }
        let priority = self.tier(queue, create.priority);
        let most = self.rules(queue).and_then(|rules| rules.max_attempts).unwrap_or(1_000_000);
        let max_attempts = create.max_attempts.unwrap_or(self.policy_of(queue).max_attempts).min(most);
        let key = self.index * 65_536 + self.created;
        self.created += 1;
        self.add_to_session(create, key);
        if let Some(name) = name {
            let since = if options.idempotency_mode.is_some() { u64::MAX } else { self.lease };
            self.bound.insert((queue, name), Binding { task: key, content: content(create), since });
            if options.idempotency_mode.is_none() {
                self.bindings.push_back((since, queue, name));
            }
        }
        let expires_in = options.expires_in.take().map(|length| self.schedule.saturating_add(length.0));
        options.expires_at = expires_in.map(ScheduleTime).or(options.expires_at);
        self.expiries.extend(options.expires_at.map(|time| (time.0, key)));
        let max_attempts = max_attempts.clamp(1, 1_000_000);
        self.open(queue).totals.created += 1;
        let item = StoredTask {
            tenant: create.tenant,
            command: create.command,
            payload: Payload::Resident(create.payload.into()),
            webhook: create.webhook,
            key: name,
            priority,
            attempts: 0,
            max_attempts,
            error: "",
            cancel: None,
            endings: 0,
            options,
            stage: Stage::Ready { place: 0 },
        };
        self.tasks.insert(key, item);
        self.join_keys(key, true);
        if let Some(last) = create.last_attempt() {
            // The model borrows its texts from the log, which has this one only as JSON.
            let error = Box::leak(last.error.clone());
            if last.is_dead {
                self.become_ready_after(key, 1);
                self.item(key).attempts = last.number.min(max_attempts);
                self.end(key, State::Dead, None, error);
                self.forget_callbacks(key);
                return Ok(created(self.task(key), max_attempts));
            }
            self.item(key).attempts = last.number.min(max_attempts - 1);
            self.item(key).error = error;
        }
        match create.schedule {
            ReadyAt::After(delay @ Millis(1..)) => self.become_ready_after(key, delay.0),
            ReadyAt::At(ScheduleTime(time)) if time > self.schedule => {
                self.become_delayed(key, Stage::DelayedBySchedule(time))
            }
            _ if self.must_follow_due(key) => {
                self.become_delayed(key, Stage::DelayedByLease(self.lease + self.outages))
            }
            _ => self.become_ready(key),
        }
        if create.last_attempt().is_some() {
            self.reserve_turn(key);
        }
        Ok(created(self.task(key), max_attempts))
    }

    fn claim(&mut self, claim: &Claim<'a>) -> Outcome {
        let (mut grants, mut has_kept_apart) = (Vec::new(), false);
        while grants.len() < usize::from(claim.count) {
            let Some((priority, queue, key)) = self.next(claim) else { break };
            if self.has_expired(key) {
                if self.expired >= self.due_per_entry || (self.has_adopted && self.has_keys(key)) {
                    break;
                }
                self.expired += 1;
                self.end_cancelled(key, "EXPIRED");
                continue;
            }
            let is_prefetched = claim.free_slots.is_some_and(|slots| grants.len() >= usize::from(slots));
            let is_kept_apart = self.is_kept_apart(key, claim);
            has_kept_apart |= is_kept_apart;
            let stops =
                if is_kept_apart { !self.can_delay_suspect(claim) } else { is_prefetched && self.needs_free_slot(key) };
            if stops {
                break;
            }
            if in_turn(claim) {
                let round = self.rounds[&(queue, priority)];
                let served = self.served.entry((queue.0, priority)).or_default();
                *served = round.max(*served);
                self.rounds.insert((queue, priority), round + 1);
            }
            if is_kept_apart {
                self.delay_suspect(queue, key);
                continue;
            }
            let most = self.time_limit(key);
            let length = self.length(queue, claim.lease).min(most);
            let deadline = self.lease.saturating_add(length);
            let latest = self.lease.saturating_add(most);
            let index = self.index;
            self.leave_indexes(key);
            let item = self.item(key);
            item.attempts += 1;
            let attempt = item.attempts;
            let worker = claim.worker;
            let instance = claim.instance;
            item.stage =
                Stage::Leased { worker, instance, attempt, index, suffix: None, deadline, latest, is_prefetched };
            self.due_by_lease.insert((deadline, key));
            let numbers = self.numbers(key);
            numbers.leased += 1;
            numbers.totals.claimed += 1;
            self.started(queue);
            self.count_start_of_key(key);
            self.balance(key);
            self.notice(key);
            let mut task = self.view(TaskKey(key)).expect("it is leased");
            if claim.free_slots.is_some() && most < u64::MAX {
                Arc::make_mut(task.options.get_or_insert_default()).attempt_timeout = Some(Millis(most));
            }
            let token = LeaseToken { attempt, index: Index(index), suffix: [0; 16] };
            grants.push(Grant { task, token, length: Millis(length) });
        }
        if grants.is_empty() && has_kept_apart { Outcome::KeptApart } else { Outcome::Claimed(grants) }
    }

    /// Returns the next task of a claim, with its priority and its queue.
    fn next(&self, claim: &Claim<'a>) -> Option<(u8, Queue<'a>, u64)> {
        if self.is_full_tenant(claim.tenant) {
            return None;
        }
        let commands: Vec<&'a str> = if claim.commands.is_empty() {
            self.queues.iter().filter(|(queue, _)| queue.0 == claim.tenant).map(|(queue, _)| queue.1).collect()
        } else {
            claim.commands.clone()
        };
        // Compare the first task of each queue.
        let is_open = |queue: &Queue<'_>| self.admits(*queue, claim);
        let mut heads = commands.iter().filter_map(|command| {
            let queue = Some((claim.tenant, *command)).filter(is_open)?;
            (0..10).rev().find_map(|priority| {
                let (place, key) = self.ready.get(&(queue, priority))?.first_key_value()?;
                Some((priority, queue, *place, *key))
            })
        });
        let round = |priority, queue| if in_turn(claim) { self.rounds[&(queue, priority)] } else { 0 };
        let (priority, queue, _, key) = match claim.order {
            ClaimOrder::Request if !in_turn(claim) => heads.next(),
            _ => heads.min_by_key(|(priority, queue, place, _)| (9 - priority, round(*priority, *queue), *place)),
        }?;
        Some((priority, queue, key))
    }

    /// Returns the task whose lease the caller holds: the token or worker is the current one, and the deadline has not
    /// passed.
    fn held(&self, lease: &LeaseRef<'a>) -> Result<u64, Rejection> {
        let key = self.live(lease.tenant, lease.task).ok_or(Rejection::NotLive)?;
        let current = match &self.tasks[&key].stage {
            Stage::Leased { worker, attempt, index, suffix, deadline, .. } if self.lease < *deadline => {
                Some((*worker, *attempt, *index, *suffix))
            }
            _ => None,
        };
        match (lease.credential, current) {
            (Credential::Token(token), Some((_, attempt, index, suffix)))
                if (attempt, index) == (token.attempt, token.index.0)
                    && suffix.is_none_or(|suffix| suffix == token.suffix) =>
            {
                Ok(key)
            }
            (Credential::Token(_) | Credential::Unknown, current) => {
                Err(Rejection::LeaseLost { held: current.is_some() })
            }
            (Credential::Worker(caller), Some((worker, ..))) if worker == caller => Ok(key),
            (Credential::Worker(_), Some(_)) => Err(Rejection::NotOwner),
            (Credential::Worker(_), None) => Err(Rejection::NotLeased),
        }
    }

    fn save(&mut self, lease: &LeaseRef<'a>, values: &[(&str, &str)]) -> Result<Outcome, Rejection> {
        let key = self.held(lease)?;
        self.item(key).options.saved.extend(values.iter().map(|&(name, value)| (name.into(), value.into())));
        if self.is_prefetched(key) { self.start(lease, true) } else { Ok(Outcome::Done) }
    }

    fn log(&mut self, lease: &LeaseRef<'a>, offset: Option<u64>, bytes: u64) -> Result<Outcome, Rejection> {
        let key = self.held(lease)?;
        let item = self.item(key);
        let Stage::Leased { index, .. } = item.stage else { panic!("it is held") };
        let last = item.options.logs.as_ref().and_then(|logs| logs.kept.last());
        let before = last.filter(|log| log.claim == index).map_or(0, |log| log.missing);
        item.options.logs = Some(last_log(index, before.max(offset.unwrap_or(before) + bytes)).into());
        Ok(Outcome::Done)
    }

    fn extend(
        &mut self,
        lease: &LeaseRef<'a>,
        length: Option<Millis>,
        progress: Option<u8>,
    ) -> Result<Outcome, Rejection> {
        let key = self.held(lease)?;
        if let Some(percent) = progress {
            self.item(key).options.progress = Some(Progress { percent, text: "".into() });
        }
        let queue = (self.tasks[&key].tenant, self.tasks[&key].command);
        let now = self.lease;
        let asked = self.length(queue, length);
        let from_now = self.is_prefetched(key).then(|| now.saturating_add(self.time_limit(key)));
        let item = self.item(key);
        let Stage::Leased { deadline, latest, .. } = &mut item.stage else { panic!("it is held") };
        let before = *deadline;
        *deadline = before.max(now.saturating_add(asked).min(from_now.unwrap_or(*latest)));
        let after = *deadline;
        let cancel_requested = item.cancel.is_some();
        self.due_by_lease.remove(&(before, key));
        self.due_by_lease.insert((after, key));
        Ok(Outcome::Extended { remaining: Millis(after - now), until: NO_TIME, cancel_requested })
    }

    fn release(&mut self, lease: &LeaseRef<'a>, delay: u64) -> Result<Outcome, Rejection> {
        let key = self.held(lease)?;
        let expired = self.has_expired(key).then_some("EXPIRED");
        if let Some(reason) = self.tasks[&key].cancel.or(expired) {
            self.end_cancelled(key, reason);
            return Ok(Outcome::Cancelled(blank_task(self.task(key)).into()));
        }
        self.leave(key);
        self.item(key).attempts -= 1;
        self.return_to_queue(key, delay);
        Ok(Outcome::Released)
    }

    fn nack(&mut self, lease: &LeaseRef<'a>, delay: RetryDelay, reason: &'a str) -> Result<Outcome, Rejection> {
        let key = self.held(lease)?;
        let attempts = self.tasks[&key].attempts;
        let delay = match delay {
            RetryDelay::Backoff => None,
            RetryDelay::Limited(delay) => Some(delay.min(self.backoff_of(key).max).0),
            RetryDelay::Exact(delay) => Some(delay.0),
        };
        Ok(match self.attempt_failed(key, delay, reason) {
            AfterFailure::Retried(delay) => Outcome::Retried { delay: Millis(delay), attempts },
            AfterFailure::Dead => Outcome::DeadLettered { attempts },
            AfterFailure::Cancelled => Outcome::Cancelled(blank_task(self.task(key)).into()),
        })
    }

    /// Prepares a resubmission.
    fn gain_attempt(&mut self, lease: &LeaseRef<'a>, payload: &[u8], priority: Option<u8>) -> Result<(), Rejection> {
        let key = self.held(lease)?;
        let queue = (self.tasks[&key].tenant, self.tasks[&key].command);
        let priority = priority.map(|asked| self.tier(queue, asked));
        let item = self.item(key);
        item.payload = Payload::Resident(payload.into());
        item.priority = priority.unwrap_or(item.priority);
        item.max_attempts += 1;
        item.options.gained_attempts += 1;
        item.options.saved.clear();
        Ok(())
    }

    /// Returns the priority that a task of a queue gets for the one that it has `asked` for.
    fn tier(&self, queue: Queue<'a>, asked: u8) -> u8 {
        let tiers = self.rules(queue).map(|rules| rules.priority_tiers.clone());
        let tiers: Vec<u8> = tiers.unwrap_or_default().into_iter().map(|tier| tier.min(9)).collect();
        let below = tiers.iter().copied().filter(|tier| *tier <= asked.min(9)).max();
        below.or(tiers.iter().copied().min()).unwrap_or(asked.min(9))
    }

    fn attempt_failed(&mut self, key: u64, delay: Option<u64>, error: &'a str) -> AfterFailure {
        let item = &self.tasks[&key];
        let (attempts, max_attempts) = (item.attempts, item.max_attempts);
        if let Some(reason) = item.cancel {
            self.end_cancelled(key, reason);
            return AfterFailure::Cancelled;
        }
        if attempts >= max_attempts || self.has_expired(key) {
            let error = if error.is_empty() { "MAX_ATTEMPTS" } else { error };
            self.end(key, State::Dead, None, error);
            return AfterFailure::Dead;
        }
        let most = self.backoff_of(key).max.0;
        let delay = delay.unwrap_or_else(|| self.backoff(key, attempts).min(most));
        self.leave(key);
        self.item(key).error = error;
        self.return_to_queue(key, delay);
        AfterFailure::Retried(delay)
    }

    /// Returns the backoff after delivery number `attempts`. The random part depends on the task, the attempt and the
    /// entry.
    fn backoff(&self, key: u64, attempts: u32) -> u64 {
        let Backoff { policy, base: Millis(base), max: Millis(max) } = self.backoff_of(key);
        let counted = attempts.saturating_sub(self.tasks[&key].options.gained_attempts).max(1);
        let doubled = (1..counted).try_fold(base, |delay, _| delay.checked_mul(2)).unwrap_or(max).min(max);
        let drawn = mix_all(&[self.incarnation, key, u64::from(attempts), self.index]);
        match policy {
            BackoffPolicy::Fixed => base.min(max),
            BackoffPolicy::Linear => base.saturating_mul(u64::from(counted)).min(max),
            BackoffPolicy::Exponential => doubled,
            BackoffPolicy::ExpEqualJitter => doubled / 2 + scale(drawn, doubled / 2 + 1),
            BackoffPolicy::ExpFullJitter => scale(drawn, doubled + 1),
        }
    }

    fn finish(
        &mut self,
        by: &LeaseRef<'a>,
        to: State,
        result: Option<&'a [u8]>,
        error: &'a str,
    ) -> Result<Outcome, Rejection> {
        let key = self.held(by)?;
        let attempt = self.tasks[&key].attempts;
        self.end(key, to, result, error);
        Ok(Outcome::Finished { at: NO_TIME, attempt })
    }

    fn cancel(&mut self, tenant: &'a str, task: TaskKey, reason: &'a str, force: bool) -> Result<Outcome, Rejection> {
        let key = self.live(tenant, task).ok_or(Rejection::NotLive)?;
        let item = self.item(key);
        if matches!(item.stage, Stage::Leased { .. }) && !force {
            item.cancel.get_or_insert(reason);
            return Ok(Outcome::CancelRequested(blank_task(self.task(key)).into()));
        }
        self.end_cancelled(key, reason);
        Ok(Outcome::Cancelled(blank_task(self.task(key)).into()))
    }

    fn end_cancelled(&mut self, key: u64, reason: &'a str) {
        let reason = if reason.is_empty() { "CANCELLED" } else { reason };
        self.end(key, State::Cancelled, None, reason);
    }

    /// `readmits`: the task takes its unique key again, and its place in its ordering key.
    fn redrive(&mut self, redrive: &Redrive<'a>, readmits: bool) -> Result<Outcome, Rejection> {
        if self.live(redrive.tenant, redrive.task).is_some() {
            return Err(Rejection::NotEnded);
        }
        let key = redrive.task.0;
        let here = |item: &&StoredTask<'_>| item.tenant == redrive.tenant;
        let item = self.tasks.get(&key).filter(here).ok_or(Rejection::NotLive)?;
        match item.stage {
            Stage::Ended { state: State::Completed, .. } => return Err(Rejection::NotLive),
            Stage::Ended { at, .. } if at != redrive.ended_at.0 => return Err(Rejection::RecordChanged),
            _ => {}
        }
        let queue = (item.tenant, item.command);
        let unique_key = item.key.filter(|_| readmits && item.options.idempotency_mode.is_some());
        self.open(queue);
        let record = self.recorded(redrive.task, redrive.record);
        match unique_key {
            Some(name) => self.bind_again(&record, queue, name)?,
            None => self.check_room(queue)?,
        }
        self.leave(key);
        self.count_ending(key);
        let item = self.item(key);
        item.take_record(&record);
        if !redrive.keep_attempts {
            item.attempts = 0;
            item.max_attempts = item.max_attempts.saturating_sub(std::mem::take(&mut item.options.gained_attempts));
        }
        // If the task keeps its attempts and has used all of them, its maximum increases by one.
        item.max_attempts = item.max_attempts.max(item.attempts.saturating_add(1));
        item.priority = redrive.priority.unwrap_or(item.priority).min(9);
        let expires_at = item.options.expires_at.filter(|time| time.0 > self.schedule);
        self.item(key).options.expires_at = expires_at;
        self.expiries.extend(expires_at.map(|time| (time.0, key)));
        self.join_keys(key, true);
        self.become_ready_after(key, redrive.delay.0);
        if readmits {
            self.reclaim_turn(key);
        }
        self.tell_batch(key, None);
        let view = self.view(redrive.task).expect("it is live");
        Ok(Outcome::Redriven(Box::new(view)))
    }

    fn edit(&mut self, edit: &Edit<'a>, clears_saved: bool) -> Result<Outcome, Rejection> {
        let key = self.live(edit.tenant, edit.task).ok_or(Rejection::NotLive)?;
        let lease = self.lease + self.outages;
        let schedule = self.schedule;
        if let Stage::Leased { .. } = self.tasks[&key].stage {
            return Err(Rejection::IsLeased);
        }
        if edit.version.is_some() && edit.version != self.view(edit.task).map(|view| view.version()) {
            return Err(Rejection::RecordChanged);
        }
        edit.payload.map_or(Ok(()), |payload| self.check_growth(key, payload.len()))?;
        let item = self.item(key);
        if let Some(most) = edit.max_attempts {
            item.max_attempts = most.clamp(1, 1_000_000).max(item.attempts.saturating_add(1));
        }
        item.webhook = edit.webhook.unwrap_or(item.webhook);
        if let Some(payload) = edit.payload {
            item.payload = Payload::Resident(payload.into());
        }
        if clears_saved {
            item.options.saved.clear();
        }
        let priority = edit.priority.unwrap_or(item.priority).min(9);
        if priority != item.priority || edit.schedule.is_some() {
            // Without a new time, a delayed task keeps its due time.
            let waits_for = match (edit.schedule, &item.stage) {
                (None, Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_)) => Some(item.stage.clone()),
                (None | Some(ReadyAt::Now), _) => None,
                (Some(ReadyAt::After(Millis(delay))), _) => {
                    (delay > 0).then(|| Stage::DelayedByLease(lease.saturating_add(delay)))
                }
                (Some(ReadyAt::At(ScheduleTime(time))), _) => {
                    (time > schedule).then_some(Stage::DelayedBySchedule(time))
                }
            };
            self.leave(key);
            self.item(key).priority = priority;
            match waits_for {
                Some(stage) => {
                    if self.tasks[&key].attempts == 0 {
                        self.pass_turn(key);
                    }
                    self.become_delayed(key, stage);
                }
                None => self.become_ready(key),
            }
        }
        let part = self.item(key).options.batch.as_mut();
        if let Some(part) = part.filter(|part| clears_saved && edit.payload.is_some() && part.waits_for_room) {
            part.revision += 1;
            self.tell_batch(key, None);
        }
        Ok(Outcome::Edited(Box::new(self.view(edit.task).expect("it is live"))))
    }

    fn amend(&mut self, amend: &Amend<'a>) -> Result<Outcome, Rejection> {
        if self.live(amend.tenant, amend.task).is_some() {
            return Err(Rejection::NotEnded);
        }
        let record = self.recorded(amend.task, amend.record);
        let index = self.index;
        let item = self.tasks.get_mut(&amend.task.0).ok_or(Rejection::NotLive)?;
        if item.tenant != amend.tenant {
            return Err(Rejection::NotLive);
        }
        let Stage::Ended { state: State::Dead, at, .. } = &mut item.stage else { return Err(Rejection::NotLive) };
        if *at != amend.ended_at.0 {
            return Err(Rejection::RecordChanged);
        }
        *at = index;
        item.take_record(&record);
        item.max_attempts = record.max_attempts.clamp(1, 1_000_000);
        self.notice(amend.task.0);
        Ok(Outcome::Edited(Box::new(self.view(amend.task).expect("it is dead"))))
    }
}

/// Whether the claim serves its queues in turn.
fn in_turn(claim: &Claim<'_>) -> bool {
    claim.commands.is_empty() || claim.order == ClaimOrder::Fair
}
