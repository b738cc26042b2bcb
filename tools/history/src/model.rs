//! The reference model. It applies the operations of one shard's log according to the documented rules and returns the
//! expected answers.
//!
//! It is written from the documents (docs/use/tasks.md, docs/guarantees.md, docs/internals/entries.md), not from the
//! server's code. It uses plain maps, processes one task after the other and stores nothing on disk. Two indexes, of
//! ready and of due tasks, make it fast enough for a log of a million operations.
//!
//! The keys of tasks depend on the order in which batches act, which the documents leave open. The model takes that
//! order from the server.
//!
//! The model knows only the attempt and the entry of a token. It learns the secret part from the first answer that
//! contains it ([`Model::learn`]).

mod batch_homes;
mod batch_rules;
mod batch_runs;
mod batches;
mod callbacks;
mod children;
mod held;
mod keys;
mod operations;
mod options;
mod queues;
mod quotas;
mod rules;
mod schedules;
mod sessions;
mod spread;
mod state;
mod time;

use std::collections::BTreeSet;

use base::rng::{mix_all, scale};

use self::options::KeyMatch;
pub use self::state::Model;
pub use self::state::bulk::Violation;
use self::state::{Binding, Queue, QueueState, Slice, Stage, StoredTask};
use crate::record::{
    Amend, Answer, Backoff, Call, Claim, Create, Credential, Digest, Edit, Grant, KeyBinding, Lease, Name,
    OptionValues, Options, Order, Policy, ReadyAt, Redrive, Rejection, State, Stats, Task, Token, View,
};

/// A lease that expired before the operations of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The task.
    pub task: Task,
    /// The delay until the next attempt in ms, or `None` if the task has ended.
    pub delay: Option<u64>,
}

/// The consequence of a failed attempt.
enum AfterFailure {
    Retried(u64),
    Dead,
    Cancelled,
}

impl Model {
    /// Starts an entry: advances the clocks and applies everything that is due. The clocks never go back.
    pub fn begin(&mut self, index: u64, lease: u64, schedule: u64) -> Vec<Expired> {
        self.index = index;
        self.created = 0;
        self.expired = 0;
        self.lease = self.lease.max(lease);
        self.schedule = self.schedule.max(schedule);
        self.stamped = schedule;
        let mut expired = Vec::new();
        self.ended_pauses = self.end_pauses();
        let opened = self.open_rates(self.due_per_entry - self.ended_pauses);
        let over = self.end_expired(self.due_per_entry - self.ended_pauses - opened);
        for _ in self.ended_pauses + opened + over..self.due_per_entry {
            let Some(key) = self.next_due() else { break };
            if matches!(self.tasks[&key].stage, Stage::Leased { .. }) {
                self.numbers(key).totals.expired += 1;
                let delay = match self.attempt_failed(key, None, Digest::of(b"LEASE_EXPIRED")) {
                    AfterFailure::Retried(delay) => Some(delay),
                    AfterFailure::Dead | AfterFailure::Cancelled => None,
                };
                expired.push(Expired { task: self.task(key), delay });
            } else {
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
        self.next_due().is_some() || has_pause || has_expired || !self.due_openings().is_empty()
    }

    /// Applies an operation of the current entry, or answers a read. Tokens in the answer have no secret part.
    pub fn apply(&mut self, call: &Call) -> Answer {
        self.items.clear();
        self.wrong = None;
        self.apply_one(call).inspect(|_| self.mirror_change(call)).unwrap_or_else(Answer::Rejected)
    }

    fn apply_one(&mut self, call: &Call) -> Result<Answer, Rejection> {
        match call {
            Call::Create(create) => self.create(create),
            Call::Claim(claim) => Ok(Answer::Claimed(self.claim(claim).into())),
            Call::Extend { lease, length, progress } => self.extend(lease, *length, *progress),
            Call::Save { lease, values } => self.save(lease, values),
            Call::Log { lease, offset, bytes } => self.log(lease, *offset, *bytes),
            Call::Release { lease, delay } => self.release(lease, *delay),
            Call::Nack { lease, delay, is_exact, reason } => self.nack(lease, *delay, *is_exact, *reason),
            Call::Complete { lease, result, error } => self.finish(lease, State::Completed, Some(*result), *error),
            Call::Fail { lease, result, error } => self.finish(lease, State::Failed, *result, *error),
            Call::Cancel { tenant, task, reason, force } => self.cancel(*tenant, *task, *reason, *force),
            Call::Redrive(redrive) => self.redrive(redrive),
            Call::Edit(edit) => self.edit(edit),
            Call::Amend(amend) => self.amend(amend),
            Call::Pause { tenant, command, length, reason } => Ok(self.pause((*tenant, *command), *length, *reason)),
            Call::Resume { tenant, command } => {
                self.end_pause((*tenant, *command));
                Ok(Answer::Done)
            }
            Call::SetPolicy { tenant, command, rules, version } => {
                self.rule((*tenant, *command), rules.as_deref(), *version)
            }
            Call::SpreadIfNew { tenant, command, shards } => Ok(self.spread_if_new((*tenant, *command), *shards)),
            Call::Mirror(mirror) => self.adopt_mirror(mirror),
            Call::LimitTenant { tenant, rules } => Ok(self.limit(*tenant, rules)),
            Call::SetQuota { tenant, tasks, bytes } => Ok(self.set_quota(*tenant, [*tasks, *bytes])),
            Call::DeleteQueue { tenant, command } => self.delete_queue((*tenant, *command)),
            Call::Configure(policy) => {
                self.policy = **policy;
                Ok(Answer::Configured)
            }
            Call::PostponeDeletion(by) => Ok(self.postpone_deletion(*by)),
            Call::ResetTime => Ok(self.reset_time()),
            Call::Conserve(begins) => {
                self.is_conserving = *begins;
                Ok(Answer::Done)
            }
            Call::SetStorageQuota | Call::Declare | Call::BesideTasks => Ok(Answer::Done),
            Call::AllowPaging => {
                // Source: docs/internals/entries.md, operation 60.
                self.due_per_entry = self.due_per_entry.min(512);
                Ok(Answer::Done)
            }
            Call::ForgetSessions { idle_since, keep } => Ok(self.forget_sessions(*idle_since, *keep)),
            Call::Read { tenant, task, .. } => Ok(match self.view(*task).filter(|view| view.tenant == *tenant) {
                Some(view) => Answer::Found(Box::new(view)),
                None => Answer::Missing,
            }),
            Call::Stats { tenant, command, .. } => Ok(Answer::Stats(Box::new(self.stats(*tenant, *command)))),
            Call::BulkStart(begin) => self.begin_operation(begin),
            Call::BulkSetState { tenant, operation, to } => self.turn(*tenant, *operation, *to),
            Call::BulkStep(step) => self.step(step),
            Call::Delete(delete) => self.delete(delete),
            Call::Discard { task, finished_at, key, .. } => self.discard(*task, *finished_at, *key),
            Call::Callback(callback) => self.callback(callback),
            Call::Schedule(call) => self.schedule_call(call),
            Call::Batch(call) => self.batch_call(call),
            Call::Deliver { from, first, items, sizes } => self.deliver(*from, *first, items, sizes),
            Call::Confirm { by, last } => Ok(self.exchange.confirm(*by, *last)),
            Call::Operations { tenant, .. } => Ok(Answer::Operations(self.operations_of(*tenant))),
        }
    }

    /// Stores the secret part of a token from an answer.
    pub fn learn(&mut self, task: Task, token: &Token) {
        if let Some(StoredTask { stage: Stage::Leased { attempt, index, suffix, .. }, .. }) =
            self.tasks.get_mut(&task.key)
            && (*attempt, *index) == (token.attempt, token.index)
        {
            suffix.get_or_insert(token.suffix);
        }
    }

    /// Returns the lease clock and the schedule clock.
    pub fn clocks(&self) -> (u64, u64) {
        (self.lease, self.schedule)
    }

    /// Whether a claim would find a task.
    pub fn has_work(&self, claim: &Claim) -> bool {
        self.next(claim).is_some()
    }

    /// Whether a claim would find a task in a paused queue.
    pub fn has_paused_work(&self, claim: &Claim) -> bool {
        let is_asked =
            |queue: &Queue| queue.0 == claim.tenant && (claim.commands.is_empty() || claim.commands.contains(&queue.1));
        let has_ready = |queue: Queue| {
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
    fn length(&self, queue: Queue, asked: Option<u64>) -> u64 {
        let Policy { lease_default, lease_min, lease_max, .. } = self.policy_of(queue);
        asked.unwrap_or(lease_default).clamp(lease_min, lease_max)
    }

    /// Returns every task that a client can read.
    pub fn tasks(&self) -> impl Iterator<Item = View> {
        self.tasks.keys().map(|key| self.view(self.task(*key)).expect("it is there"))
    }

    /// Returns a task as a client can read it.
    pub fn view(&self, task: Task) -> Option<View> {
        let item = self.tasks.get(&task.key).filter(|_| task.shard == self.shard)?;
        let (state, worker, ended_at, result) = match &item.stage {
            Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_) => (State::Delayed, None, None, None),
            Stage::Ready { .. } | Stage::Held | Stage::Away => (State::Ready, None, None, None),
            Stage::Leased { worker, .. } => (State::Leased, Some(*worker), None, None),
            Stage::Ended { state, at, result, .. } => (*state, None, Some(*at), *result),
        };
        Some(View {
            task,
            tenant: item.tenant,
            command: item.command,
            payload: item.payload,
            priority: item.priority,
            state,
            worker,
            attempts: item.attempts,
            max_attempts: item.max_attempts,
            error: item.error,
            ended_at,
            result,
            webhook: item.webhook,
            key: item.key,
            cancel_requested: item.cancel.is_some(),
            options: item.options.clone(),
        })
    }

    /// Returns the time on the schedule clock at which a delayed task becomes ready, if it waits for that clock.
    pub fn run_at(&self, task: Task) -> Option<u64> {
        match self.tasks.get(&task.key)?.stage {
            Stage::DelayedBySchedule(time) => Some(time),
            _ => None,
        }
    }

    /// Returns the idempotency keys that have not expired.
    pub fn bound(&self) -> impl Iterator<Item = KeyBinding> {
        self.bound.iter().map(|(&((tenant, command), key), binding)| KeyBinding {
            tenant,
            command,
            key,
            task: self.task(binding.task),
        })
    }

    /// Returns the statistics of every known queue.
    pub fn queues(&self) -> impl Iterator<Item = Stats> {
        self.queues.keys().map(|(tenant, command)| self.stats(*tenant, *command))
    }

    /// Returns the statistics of a queue; all zeros if it is unknown.
    pub fn stats(&self, tenant: Name, command: Name) -> Stats {
        let queue = (tenant, command);
        let numbers = self.queues.get(&queue).cloned().unwrap_or_default();
        let listed = |priority: u8| self.ready.get(&(queue, priority)).map_or(0, |list| list.len() as u64);
        let length = |priority: u8| listed(priority) + numbers.held[usize::from(priority)];
        Stats {
            tenant,
            command,
            ready: std::array::from_fn(|priority| length(priority as u8)),
            delayed: numbers.delayed,
            leased: numbers.leased,
            dead: numbers.dead,
            pause: numbers.pause.map(|(_, reason)| reason),
            totals: numbers.totals,
        }
    }

    fn task(&self, key: u64) -> Task {
        Task { shard: self.shard, key }
    }

    fn item(&mut self, key: u64) -> &mut StoredTask {
        self.tasks.get_mut(&key).expect("the task is there")
    }

    fn numbers(&mut self, key: u64) -> &mut QueueState {
        let item = &self.tasks[&key];
        self.queues.get_mut(&(item.tenant, item.command)).expect("a queue of a task is known")
    }

    /// Returns the key of a task of this tenant that has not ended.
    fn live(&self, tenant: Name, task: Task) -> Option<u64> {
        let item = self.tasks.get(&task.key).filter(|_| task.shard == self.shard)?;
        (item.tenant == tenant && !matches!(item.stage, Stage::Ended { .. })).then_some(task.key)
    }

    // Pauses.

    fn pause(&mut self, queue: Queue, length: Option<u64>, reason: Digest) -> Answer {
        let end = length.map(|length| self.lease.saturating_add(length));
        let numbers = self.open(queue);
        let rank = numbers.rank;
        let before = numbers.pause.replace((end, reason));
        if let Some((Some(end), _)) = before {
            self.pauses.remove(&(end, rank, queue));
        }
        self.pauses.extend(end.map(|end| (end, rank, queue)));
        self.follow(queue);
        Answer::Done
    }

    fn end_pause(&mut self, queue: Queue) {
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

    /// Returns the task that is due next: by the lease clock first, then by the schedule clock, each in order of time
    /// and key.
    fn next_due(&self) -> Option<u64> {
        let over = |index: &BTreeSet<(u64, u64)>, now: u64| index.first().filter(|due| due.0 <= now).map(|due| due.1);
        over(&self.due_by_lease, self.lease).or_else(|| over(&self.due_by_schedule, self.schedule))
    }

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
                self.due_by_lease.remove(&(time, key));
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

    fn join_round(&mut self, queue: Queue, priority: u8) {
        let served = self.served.get(&(queue.0, priority)).copied().unwrap_or_default();
        let round = self.rounds.entry((queue, priority)).or_default();
        *round = served.max(*round);
    }

    fn become_delayed(&mut self, key: u64, stage: Stage) {
        match stage {
            Stage::DelayedByLease(time) => self.due_by_lease.insert((time, key)),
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
            let time = self.lease.saturating_add(delay);
            self.become_delayed(key, Stage::DelayedByLease(time));
        }
    }

    /// Lets a task wait again after an attempt.
    fn return_to_queue(&mut self, key: u64, delay: u64) {
        if self.is_conserving {
            let item = self.item(key);
            item.options = Options::of(OptionValues { progress: None, ..item.options.values() });
        }
        self.become_ready_after(key, delay);
    }

    /// Ends a task and adds it to the slice of tasks that ended in the same way at about the same time.
    fn end(&mut self, key: u64, state: State, result: Option<Digest>, error: Digest) {
        self.leave(key);
        let lease = self.lease;
        let schedule = self.schedule;
        let kind = if state == State::Cancelled { State::Failed } else { state };
        let is_open = |slice: &Slice| slice.kind == kind && slice.drops.is_none() && schedule < slice.closes;
        let open = self.slices.iter().rposition(is_open);
        let place = open.unwrap_or_else(|| {
            let closes = schedule.saturating_add((self.kept(kind) / 16).max(1_000));
            self.slices.push(Slice {
                number: self.next_slice,
                kind,
                closes,
                drops: None,
                last_keyed: None,
                members: Vec::new(),
            });
            self.next_slice += 1;
            self.slices.len() - 1
        });
        let keyed = self.tasks[&key].key.is_some();
        let slice = &mut self.slices[place];
        slice.members.push(key);
        if keyed {
            slice.last_keyed = slice.last_keyed.max(Some(lease));
        }
        let slice = slice.number;
        let at = self.index;
        let item = self.item(key);
        item.stage = Stage::Ended { state, at, result, slice };
        if state == State::Completed {
            item.clear_saved();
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
        let window = self.policy.idempotency_window;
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
            State::Completed => self.policy.completed_kept,
            State::Dead => self.policy.dead_kept,
            _ => self.policy.failed_kept,
        }
    }

    /// Deletes a slice when the retention time of its last task has passed.
    fn drop_slices(&mut self) {
        let lease = self.lease;
        let schedule = self.schedule;
        let window = self.policy.idempotency_window;
        let over = |model: &Model, slice: &Slice| {
            model.end_of(slice) <= schedule
                && slice.last_keyed.is_none_or(|last| last.saturating_add(window) <= lease)
                && !model.is_held(slice.number)
        };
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
                let here = |item: &StoredTask| matches!(item.stage, Stage::Ended { slice, .. } if slice == number);
                if self.tasks.get(&key).is_some_and(here) {
                    self.leave(key);
                    self.outlive(key);
                    self.tasks.remove(&key);
                }
            }
        }
    }

    // Operations.

    fn create(&mut self, create: &Create) -> Result<Answer, Rejection> {
        let queue = (create.tenant, create.command);
        self.open(queue);
        self.check_shard(create)?;
        if let Some(answer) = self.answer_of_session(create) {
            return answer;
        }
        match create.key.and_then(|key| self.bound.get(&(queue, key))) {
            // The task of a batch has waited for room, or needs none.
            None if create.options.values().part.is_some() => {}
            None => self.check_room(queue)?,
            Some(binding) => {
                let first = self.task(binding.task);
                match self.match_key(create, binding) {
                    KeyMatch::Same => return Ok(Answer::Replayed(first)),
                    KeyMatch::Other => return Err(Rejection::KeyConflict { first }),
                    KeyMatch::Over => self.check_room(queue)?,
                    KeyMatch::Replaced => {
                        self.check_growth(first.key, create.payload)?;
                        self.end_cancelled(first.key, Digest::of(b"REPLACED"));
                    }
                }
            }
        }
        let tiers = self.rules(queue).map(|rules| rules.tiers.clone());
        let asked = create.priority.min(9);
        let tiers: Vec<u8> = tiers.unwrap_or_default().into_iter().map(|tier| tier.min(9)).collect();
        let below = tiers.iter().copied().filter(|tier| *tier <= asked).max();
        let priority = below.or(tiers.iter().copied().min()).unwrap_or(asked);
        let most = self.rules(queue).and_then(|rules| rules.max_attempts).unwrap_or(1_000_000);
        let max_attempts = create.max_attempts.unwrap_or(self.policy_of(queue).max_attempts).min(most);
        let key = self.index * 65_536 + self.created;
        self.created += 1;
        let mut options = create.options.values();
        self.add_to_session(create, key);
        if let Some(name) = create.key {
            let since = if options.unique.is_some() { u64::MAX } else { self.lease };
            self.bound.insert((queue, name), Binding { task: key, create: create.clone(), since });
            if options.unique.is_none() {
                self.bindings.push_back((since, queue, name));
            }
        }
        let expires_in = options.expires_in.take().map(|length| self.schedule.saturating_add(length));
        options.expires_at = expires_in.or(options.expires_at);
        self.expiries.extend(options.expires_at.map(|time| (time, key)));
        let max_attempts = max_attempts.clamp(1, 1_000_000);
        self.open(queue).totals.created += 1;
        let item = StoredTask {
            tenant: create.tenant,
            command: create.command,
            payload: create.payload,
            webhook: create.webhook,
            key: create.key,
            priority,
            attempts: 0,
            max_attempts,
            error: Digest::EMPTY,
            cancel: None,
            endings: 0,
            options: Options::of(options),
            stage: Stage::Ready { place: 0 },
        };
        self.tasks.insert(key, item);
        self.join_keys(key, true);
        match create.schedule {
            ReadyAt::Now => self.become_ready(key),
            ReadyAt::After(delay) => self.become_ready_after(key, delay),
            ReadyAt::At(time) if time > self.schedule => self.become_delayed(key, Stage::DelayedBySchedule(time)),
            ReadyAt::At(_) => self.become_ready(key),
        }
        Ok(Answer::Created { task: self.task(key), max_attempts })
    }

    fn claim(&mut self, claim: &Claim) -> Vec<Grant> {
        let mut grants = Vec::new();
        while grants.len() < usize::from(claim.count) {
            let Some((priority, queue, key)) = self.next(claim) else { break };
            if self.has_expired(key) {
                if self.expired >= self.due_per_entry {
                    break;
                }
                self.expired += 1;
                self.end_cancelled(key, Digest::of(b"EXPIRED"));
                continue;
            }
            if in_turn(claim) {
                let round = self.rounds[&(queue, priority)];
                let served = self.served.entry((queue.0, priority)).or_default();
                *served = round.max(*served);
                self.rounds.insert((queue, priority), round + 1);
            }
            let max_run = self.rules(queue).and_then(|rules| rules.max_run).unwrap_or(u64::MAX);
            let most = max_run.min(self.tasks[&key].options.values().attempt_timeout.unwrap_or(u64::MAX));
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
            item.stage = Stage::Leased { worker, instance, attempt, index, suffix: None, deadline, latest };
            self.due_by_lease.insert((deadline, key));
            let numbers = self.numbers(key);
            numbers.leased += 1;
            numbers.totals.claimed += 1;
            self.started(queue);
            self.count_start_of_key(key);
            self.balance(key);
            self.notice(key);
            let task = self.view(self.task(key)).expect("it is leased");
            grants.push(Grant { task, token: Token { attempt, index, suffix: 0 }, length });
        }
        grants
    }

    /// Returns the next task of a claim, with its priority and its queue.
    fn next(&self, claim: &Claim) -> Option<(u8, Queue, u64)> {
        if self.is_full_tenant(claim.tenant) {
            return None;
        }
        let commands: Vec<Name> = if claim.commands.is_empty() {
            let of_tenant = (claim.tenant, Name(0))..=(claim.tenant, Name(u32::MAX));
            self.queues.range(of_tenant).map(|(queue, _)| queue.1).collect()
        } else {
            claim.commands.clone()
        };
        // Compare the first task of each queue.
        let is_open = |queue: &Queue| self.admits(*queue, claim);
        let mut heads = commands.iter().filter_map(|command| {
            let queue = Some((claim.tenant, *command)).filter(is_open)?;
            (0..10).rev().find_map(|priority| {
                let (place, key) = self.ready.get(&(queue, priority))?.first_key_value()?;
                Some((priority, queue, *place, *key))
            })
        });
        let round = |priority, queue| if in_turn(claim) { self.rounds[&(queue, priority)] } else { 0 };
        let (priority, queue, _, key) = match claim.order {
            Order::Request if !in_turn(claim) => heads.next(),
            _ => heads.min_by_key(|(priority, queue, place, _)| (9 - priority, round(*priority, *queue), *place)),
        }?;
        Some((priority, queue, key))
    }

    /// Returns the task whose lease the caller holds: the token or worker is the current one, and the deadline has not
    /// passed.
    fn held(&self, lease: &Lease) -> Result<u64, Rejection> {
        let key = self.live(lease.tenant, lease.task).ok_or(Rejection::NotLive)?;
        let current = match &self.tasks[&key].stage {
            Stage::Leased { worker, attempt, index, suffix, deadline, .. } if self.lease < *deadline => {
                Some((*worker, *attempt, *index, *suffix))
            }
            _ => None,
        };
        match (lease.by, current) {
            (Credential::Token(token), Some((_, attempt, index, suffix)))
                if (attempt, index) == (token.attempt, token.index)
                    && suffix.is_none_or(|suffix| suffix == token.suffix) =>
            {
                Ok(key)
            }
            (Credential::Token(_) | Credential::Forged, current) => {
                Err(Rejection::LeaseLost { held: current.is_some() })
            }
            (Credential::Worker(caller), Some((worker, ..))) if worker == caller => Ok(key),
            (Credential::Worker(_), Some(_)) => Err(Rejection::NotOwner),
            (Credential::Worker(_), None) => Err(Rejection::NotLeased),
        }
    }

    fn save(&mut self, lease: &Lease, values: &[(Digest, Digest)]) -> Result<Answer, Rejection> {
        let key = self.held(lease)?;
        let item = self.item(key);
        let mut options = item.options.values();
        options.saved.retain(|(name, _)| values.iter().all(|(new, _)| new != name));
        options.saved.extend(values);
        options.saved.sort();
        item.options = Options::of(options);
        Ok(Answer::Done)
    }

    fn log(&mut self, lease: &Lease, offset: Option<u64>, bytes: u64) -> Result<Answer, Rejection> {
        let key = self.held(lease)?;
        let item = self.item(key);
        let Stage::Leased { index, .. } = item.stage else { panic!("it is held") };
        let options = item.options.values();
        let before = options.logged.filter(|(claim, _)| *claim == index).map_or(0, |(_, length)| length);
        let logged = Some((index, before.max(offset.unwrap_or(before) + bytes)));
        item.options = Options::of(OptionValues { logged, ..options });
        Ok(Answer::Done)
    }

    fn extend(&mut self, lease: &Lease, length: Option<u64>, progress: Option<u8>) -> Result<Answer, Rejection> {
        let key = self.held(lease)?;
        if progress.is_some() {
            let item = self.item(key);
            item.options = Options::of(OptionValues { progress, ..item.options.values() });
        }
        let queue = (self.tasks[&key].tenant, self.tasks[&key].command);
        let now = self.lease;
        let asked = self.length(queue, length);
        let item = self.item(key);
        let Stage::Leased { deadline, latest, .. } = &mut item.stage else { panic!("it is held") };
        let before = *deadline;
        *deadline = before.max(now.saturating_add(asked).min(*latest));
        let after = *deadline;
        let cancel_requested = item.cancel.is_some();
        self.due_by_lease.remove(&(before, key));
        self.due_by_lease.insert((after, key));
        Ok(Answer::Extended { remaining: after - now, cancel_requested })
    }

    fn release(&mut self, lease: &Lease, delay: u64) -> Result<Answer, Rejection> {
        let key = self.held(lease)?;
        let expired = self.has_expired(key).then(|| Digest::of(b"EXPIRED"));
        if let Some(reason) = self.tasks[&key].cancel.or(expired) {
            self.end_cancelled(key, reason);
            return Ok(Answer::Cancelled);
        }
        self.leave(key);
        self.item(key).attempts -= 1;
        self.return_to_queue(key, delay);
        Ok(Answer::Released)
    }

    fn nack(&mut self, lease: &Lease, delay: Option<u64>, is_exact: bool, reason: Digest) -> Result<Answer, Rejection> {
        let key = self.held(lease)?;
        let attempts = self.tasks[&key].attempts;
        let delay = delay.map(|delay| if is_exact { delay } else { delay.min(self.policy_for(key).backoff_max) });
        Ok(match self.attempt_failed(key, delay, reason) {
            AfterFailure::Retried(delay) => Answer::Retried { delay, attempts },
            AfterFailure::Dead => Answer::Deadlettered { attempts },
            AfterFailure::Cancelled => Answer::Cancelled,
        })
    }

    fn attempt_failed(&mut self, key: u64, delay: Option<u64>, error: Digest) -> AfterFailure {
        let item = &self.tasks[&key];
        let (attempts, max_attempts) = (item.attempts, item.max_attempts);
        if let Some(reason) = item.cancel {
            self.end_cancelled(key, reason);
            return AfterFailure::Cancelled;
        }
        if attempts >= max_attempts || self.has_expired(key) {
            let error = if error == Digest::EMPTY { Digest::of(b"MAX_ATTEMPTS") } else { error };
            self.end(key, State::Dead, None, error);
            return AfterFailure::Dead;
        }
        let most = self.policy_for(key).backoff_max;
        let delay = delay.unwrap_or_else(|| self.backoff(key, attempts).min(most));
        self.leave(key);
        self.item(key).error = error;
        self.return_to_queue(key, delay);
        AfterFailure::Retried(delay)
    }

    /// Returns the backoff after delivery number `attempts`. The random part depends on the task, the attempt and the
    /// entry.
    fn backoff(&self, key: u64, attempts: u32) -> u64 {
        let Policy { backoff, backoff_base: base, backoff_max: max, .. } = self.policy_for(key);
        let doubled = (1..attempts).try_fold(base, |delay, _| delay.checked_mul(2)).unwrap_or(max).min(max);
        let drawn = mix_all(&[self.incarnation, key, u64::from(attempts), self.index]);
        match backoff {
            Backoff::Fixed => base.min(max),
            Backoff::Linear => base.saturating_mul(u64::from(attempts)).min(max),
            Backoff::Exponential => doubled,
            Backoff::ExpEqualJitter => doubled / 2 + scale(drawn, doubled / 2 + 1),
            Backoff::ExpFullJitter => scale(drawn, doubled + 1),
        }
    }

    fn finish(&mut self, by: &Lease, to: State, result: Option<Digest>, error: Digest) -> Result<Answer, Rejection> {
        let key = self.held(by)?;
        let attempt = self.tasks[&key].attempts;
        self.end(key, to, result, error);
        Ok(Answer::Finished { attempt })
    }

    fn cancel(&mut self, tenant: Name, task: Task, reason: Digest, force: bool) -> Result<Answer, Rejection> {
        let key = self.live(tenant, task).ok_or(Rejection::NotLive)?;
        let item = self.item(key);
        if matches!(item.stage, Stage::Leased { .. }) && !force {
            item.cancel.get_or_insert(reason);
            return Ok(Answer::CancelRequested);
        }
        self.end_cancelled(key, reason);
        Ok(Answer::Cancelled)
    }

    fn end_cancelled(&mut self, key: u64, reason: Digest) {
        let reason = if reason == Digest::EMPTY { Digest::of(b"CANCELLED") } else { reason };
        self.end(key, State::Cancelled, None, reason);
    }

    fn redrive(&mut self, redrive: &Redrive) -> Result<Answer, Rejection> {
        if self.live(redrive.tenant, redrive.task).is_some() {
            return Err(Rejection::NotEnded);
        }
        let key = redrive.task.key;
        let here = |item: &&StoredTask| item.tenant == redrive.tenant && redrive.task.shard == self.shard;
        let item = self.tasks.get(&key).filter(here).ok_or(Rejection::NotLive)?;
        match item.stage {
            Stage::Ended { state: State::Completed, .. } => return Err(Rejection::NotLive),
            Stage::Ended { at, .. } if at != redrive.ended_at => return Err(Rejection::RecordChanged),
            _ => {}
        }
        let queue = (item.tenant, item.command);
        let unique_key = item.key.filter(|_| redrive.readmits && item.options.values().unique.is_some());
        self.open(queue);
        match unique_key {
            Some(name) => self.bind_again(redrive, queue, name)?,
            None => self.check_room(queue)?,
        }
        self.leave(key);
        self.count_ending(key);
        let item = self.item(key);
        if redrive.clears_saved {
            item.clear_saved();
        }
        if !redrive.keep_attempts {
            item.attempts = 0;
        }
        // If the task keeps its attempts and has used all of them, its maximum increases by one.
        item.max_attempts = item.max_attempts.max(item.attempts.saturating_add(1));
        item.priority = redrive.priority.unwrap_or(item.priority).min(9);
        item.payload = redrive.payload;
        let options = item.options.values();
        let expires_at = options.expires_at.filter(|time| *time > self.schedule);
        self.item(key).options = Options::of(OptionValues { expires_at, ..options });
        self.expiries.extend(expires_at.map(|time| (time, key)));
        self.join_keys(key, true);
        self.become_ready_after(key, redrive.delay);
        if redrive.readmits {
            self.reclaim_turn(key);
        }
        self.tell_batch(key, None);
        let view = self.view(redrive.task).expect("it is live");
        Ok(Answer::Redriven(Box::new(view)))
    }

    fn edit(&mut self, edit: &Edit) -> Result<Answer, Rejection> {
        let key = self.live(edit.tenant, edit.task).ok_or(Rejection::NotLive)?;
        let lease = self.lease;
        let schedule = self.schedule;
        if let Stage::Leased { .. } = self.tasks[&key].stage {
            return Err(Rejection::IsLeased);
        }
        edit.payload.map_or(Ok(()), |payload| self.check_growth(key, payload))?;
        let item = self.item(key);
        if let Some(most) = edit.max_attempts {
            item.max_attempts = most.clamp(1, 1_000_000).max(item.attempts.saturating_add(1));
        }
        item.webhook = edit.webhook.unwrap_or(item.webhook);
        item.payload = edit.payload.unwrap_or(item.payload);
        if edit.clears_saved {
            item.clear_saved();
        }
        let priority = edit.priority.unwrap_or(item.priority).min(9);
        if priority != item.priority || edit.schedule.is_some() {
            // Without a new time, a delayed task keeps its due time.
            let waits_for = match (edit.schedule, &item.stage) {
                (None, Stage::DelayedByLease(_) | Stage::DelayedBySchedule(_)) => Some(item.stage.clone()),
                (None | Some(ReadyAt::Now), _) => None,
                (Some(ReadyAt::After(delay)), _) => {
                    (delay > 0).then(|| Stage::DelayedByLease(lease.saturating_add(delay)))
                }
                (Some(ReadyAt::At(time)), _) => (time > schedule).then_some(Stage::DelayedBySchedule(time)),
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
        let options = self.tasks[&key].options.values();
        if edit.clears_saved && edit.payload.is_some() && options.waits_for_room {
            self.item(key).options = Options::of(OptionValues { revision: options.revision + 1, ..options });
            self.tell_batch(key, None);
        }
        Ok(Answer::Edited(Box::new(self.view(edit.task).expect("it is live"))))
    }

    fn amend(&mut self, amend: &Amend) -> Result<Answer, Rejection> {
        if self.live(amend.tenant, amend.task).is_some() {
            return Err(Rejection::NotEnded);
        }
        let shard = self.shard;
        let index = self.index;
        let item = self.tasks.get_mut(&amend.task.key).ok_or(Rejection::NotLive)?;
        if item.tenant != amend.tenant || amend.task.shard != shard {
            return Err(Rejection::NotLive);
        }
        let Stage::Ended { state: State::Dead, at, .. } = &mut item.stage else { return Err(Rejection::NotLive) };
        if *at != amend.ended_at {
            return Err(Rejection::RecordChanged);
        }
        *at = index;
        item.payload = amend.payload;
        if amend.clears_saved {
            item.clear_saved();
        }
        item.max_attempts = amend.max_attempts.clamp(1, 1_000_000);
        self.notice(amend.task.key);
        Ok(Answer::Edited(Box::new(self.view(amend.task).expect("it is dead"))))
    }
}

/// Whether the claim serves its queues in turn.
fn in_turn(claim: &Claim) -> bool {
    claim.commands.is_empty() || claim.order == Order::Fair
}
