//! The transitions of a live task.
//!
//! ```text
//!            create                     claim                     complete, fail
//!   (none) ─────────▶ Ready ◀─────────────────────▶ Leased ─────────────────────▶ Completed, Failed
//!      │                ▲        release              │ │ nack, expiry: attempts used up
//!      │ due later      │ due                         │ └──────────────────────────▶ Dead
//!      └───────────▶ Delayed ◀────────────────────────┘ nack, expiry: attempts left
//!
//!   Delayed, Ready ── cancel, expiry ──▶ Cancelled       Dead, Failed, Cancelled ── redrive ──▶ Ready, Delayed
//! ```

use std::borrow::Cow;
use std::sync::Arc;

use base::{LeaseTime, Millis, ScheduleTime};

use crate::format::artifacts::encode_contents;
use crate::state::extras::Extras;
use crate::state::packed::Field;
use crate::state::paging::weight;
use crate::state::task::{Due, Lease, LeaseDetails, Slot, Stage, Task};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::selection::Selection;
use crate::task::store::TaskStore;
use crate::types::admission::RESERVED_ERROR_BYTES;
use crate::types::artifacts::Upload;
use crate::types::backoff::RetryDelay;
use crate::types::failure::{ErrorDetails, Failure, STACK_BYTES_MAX, live_stack_bytes_max};
use crate::types::history::{Actor, HistoryKind};
use crate::types::op::Originator;
use crate::types::options::{EXPIRED, TaskMetadata};
use crate::types::signal::{Signal, Transition};
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// The properties of a live task on which no index depends.
pub(crate) struct TaskDetails<'a> {
    pub(crate) max_attempts: &'a mut u32,
    pub(crate) cancel_requested: &'a mut bool,
    /// Only that of a leased task may change.
    pub(crate) priority: &'a mut u8,
}

/// How a task ends.
pub(crate) enum Ending<'a> {
    Completed { result: &'a [u8], error: &'a str, artifacts: &'a [Upload<'a>] },
    Failed { result: Option<&'a [u8]>, failure: Failure<'a>, artifacts: &'a [Upload<'a>] },
    Dead(Failure<'a>),
    Cancelled { reason: &'a str },
}

/// The error of an attempt whose lease expired.
pub(crate) const LEASE_EXPIRED: &str = "LEASE_EXPIRED";
/// The error of a dead task whose worker gave no reason.
pub(crate) const MAX_ATTEMPTS: &str = "MAX_ATTEMPTS";
/// The error of a task that was cancelled without a reason.
pub(crate) const CANCELLED: &str = "CANCELLED";

impl TaskStore {
    /// Adds a new task, ready or delayed.
    pub(crate) fn enter(&mut self, task: Task, due: Option<Due>) -> Slot {
        self.save_queue(task.queue);
        self.cache.enter(&task.payload);
        self.count_for_key(&task);
        let slot = self.tasks.slab.insert(task);
        self.tasks.add_usage(slot);
        self.wait(slot, due);
        slot
    }

    /// Moves a delayed or ready task to the end of the ready list of `priority`, or delays it until `due`.
    pub(crate) fn reschedule(&mut self, slot: Slot, priority: u8, due: Option<Due>) {
        self.leave_stage(slot);
        self.tasks.slab.get_mut(slot).priority = priority;
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let key = task.key;
        if let Some(name) = task.ordering_key().filter(|_| due.is_some() && task.attempts == 0) {
            // A task that has not started does not keep the others waiting until it is due.
            self.pass_turn(queue, key, &name);
        }
        self.wait(slot, due);
    }

    /// Makes a task that is in no index ready or delayed.
    fn wait(&mut self, slot: Slot, due: Option<Due>) {
        match due {
            None => self.become_ready(slot),
            Some(due) => self.become_delayed(slot, due),
        }
    }

    /// Makes a task that is in no index ready.
    pub(super) fn become_ready(&mut self, slot: Slot) {
        self.change(slot);
        self.watch_expiry(slot);
        let queue = self.tasks.get(slot).queue;
        if self.tasks.get(slot).has_keys() {
            self.arrive(slot);
        } else {
            self.join_list(slot);
        }
        self.wake_claims(queue);
    }

    /// Appends a ready task to the list of its priority.
    pub(super) fn join_list(&mut self, slot: Slot) {
        let place = self.tasks.next_place;
        self.tasks.next_place += 1;
        let task = self.tasks.get(slot);
        let queue = task.queue;
        let priority = usize::from(task.priority);
        self.join_round(queue, priority);
        self.push_ready(slot, place);
    }

    /// Delays a task that is in no index.
    pub(super) fn become_delayed(&mut self, slot: Slot, due: Due) {
        self.change(slot);
        self.watch_expiry(slot);
        let task = self.tasks.slab.get_mut(slot);
        task.stage = Stage::Delayed(due);
        let delayed = &mut self.tasks.queues[task.queue as usize].delayed;
        delayed.retrying += u64::from(task.attempts > 0);
        self.tasks.due.delay(delayed, task.queue, due, task.key);
        self.enter_window(slot);
    }

    /// Leases the ready task that a claim selected, which begins an attempt.
    pub(crate) fn become_leased(&mut self, selection: &Selection, lease: Lease) -> Slot {
        self.start_in_lane(self.first_of(selection));
        let slot = self.pop_ready(selection);
        if self.has_paged_keys() {
            self.expect_key(self.scope_of_task(self.tasks.get(slot)));
        }
        self.change(slot);
        let task = self.tasks.slab.get_mut(slot);
        task.attempts += 1;
        self.tasks.due.lease(lease.deadline, task.key);
        let queue = task.queue;
        self.tasks.queues[queue as usize].counters.totals.claimed += 1;
        self.add_holder(queue, &lease);
        self.tasks.slab.get_mut(slot).stage = Stage::Leased(Box::new(lease));
        self.add_suspect(slot);
        slot
    }

    /// Returns a leased task to its queue, as if the attempt had not begun.
    pub(crate) fn give_back(&mut self, slot: Slot, due: Option<Due>) {
        self.leave_stage(slot);
        self.tasks.slab.get_mut(slot).attempts -= 1;
        self.wait(slot, due);
    }

    /// Returns a prefetched task whose lease has expired. Its error keeps it from being prefetched again, because it
    /// may have started and killed its worker before that could report the start.
    pub(super) fn give_back_expired(&mut self, slot: Slot) {
        let task = self.tasks.get(slot);
        let worker = task.lease().map(|lease| lease.worker.clone()).unwrap_or_default();
        let note = HistoryNote {
            from: Some(State::Leased),
            to: Some(State::Ready),
            worker: &worker,
            instance: self.recorded_instance(slot),
            attempt: task.attempts,
            reason: LEASE_EXPIRED,
            ..HistoryNote::default()
        };
        self.note(slot, HistoryKind::Released, &note);
        self.set_last_error(slot, LEASE_EXPIRED, ErrorDetails::default());
        self.give_back(slot, None);
    }

    /// Changes the rare properties of a lease, except its instance.
    pub(crate) fn change_lease(&mut self, slot: Slot, change: impl FnOnce(&mut LeaseDetails)) {
        self.change(slot);
        let Stage::Leased(lease) = &mut self.tasks.slab.get_mut(slot).stage else { panic!("the task is leased") };
        let mut details = *lease.details.take().unwrap_or_default();
        change(&mut details);
        lease.details = details.stored();
    }

    /// Ends a waiting task that has expired.
    pub(crate) fn expire(&mut self, slot: Slot, observer: &mut impl TaskObserver) {
        let originator = std::mem::replace(&mut self.originator, Originator::SYSTEM);
        self.finish(slot, &Ending::Cancelled { reason: EXPIRED }, observer);
        self.originator = originator;
    }

    /// Changes the deadline of a leased task.
    pub(crate) fn move_deadline(&mut self, slot: Slot, deadline: LeaseTime, until: ScheduleTime) {
        self.change(slot);
        let task = self.tasks.slab.get_mut(slot);
        let Stage::Leased(lease) = &mut task.stage else { panic!("only a leased task has a deadline") };
        self.tasks.due.end_lease(lease.deadline, task.key);
        lease.deadline = deadline;
        lease.until = until;
        self.tasks.due.lease(deadline, task.key);
    }

    /// Removes a task from the index of its stage, before it enters another one. Its `stage` is invalid until then.
    pub(super) fn leave_stage(&mut self, slot: Slot) {
        self.change(slot);
        self.remove_suspect(slot);
        let is_stray = self.leave_window(slot);
        let task = self.tasks.slab.get(slot);
        let key = task.key;
        let queue = &mut self.tasks.queues[task.queue as usize];
        if let (Some(time), None) = (task.expires_at(), task.lease()) {
            self.tasks.due.end_expiry(time, key);
        }
        match &task.stage {
            Stage::Delayed(due) => {
                queue.delayed.retrying -= u64::from(task.attempts > 0);
                self.tasks.due.end_delay(&mut queue.delayed, task.queue, *due, key);
            }
            Stage::Ready { .. } if is_stray => self.offer(task.queue),
            Stage::Ready { .. } => self.unlink_ready(slot),
            Stage::Held => {}
            Stage::Leased(lease) => {
                self.tasks.due.end_lease(lease.deadline, key);
                let queue = task.queue;
                let holder = lease.holder();
                self.remove_holder(queue, holder);
            }
        }
        let task = self.tasks.get(slot);
        if task.has_keys() && !matches!(task.stage, Stage::Delayed(_)) {
            self.leave_keys(slot);
        }
    }

    /// Ends a failed attempt of a leased task. Retries the task after `delay`, or makes it a dead letter after the last
    /// attempt.
    pub(crate) fn end_attempt(
        &mut self,
        slot: Slot,
        delay: RetryDelay,
        Failure { message: error, details }: Failure<'_>,
        observer: &mut impl TaskObserver,
    ) -> AttemptEnd {
        let task = self.tasks.get(slot);
        let attempts = task.attempts;
        if task.cancel_requested {
            let reason = self.cancel_reason(slot);
            return AttemptEnd::Cancelled(self.finish(slot, &Ending::Cancelled { reason: &reason }, observer).into());
        }
        if attempts >= task.max_attempts || task.has_expired(self.clocks.schedule) {
            let error = if error.is_empty() { MAX_ATTEMPTS } else { error };
            self.finish(slot, &Ending::Dead(Failure { message: error, details }), observer);
            return AttemptEnd::Dead { attempts };
        }
        let random = self.random_for(task);
        let of_queue = self.queue_policy(task.queue).map(|own| &own.backoff);
        let options = task.extras.as_ref().and_then(|extras| extras.packed.options()).unwrap_or_default();
        let own = of_queue.into_iter().chain(&options.retry);
        let backoff = own.fold(self.policy.backoff, |general, own| own.over(general));
        let delay = match delay {
            RetryDelay::Backoff => backoff.delay(attempts.saturating_sub(options.gained_attempts).max(1), random),
            RetryDelay::Limited(delay) => delay.min(backoff.max),
            RetryDelay::Exact(delay) => delay,
        };
        self.leave_stage(slot);
        let worker = self.tasks.get(slot).lease().map(|lease| lease.worker.clone()).unwrap_or_default();
        let instance = self.recorded_instance(slot);
        self.tasks.slab.get_mut(slot).attempts = attempts;
        let error = self.truncate_error(error);
        self.set_last_error(slot, error, details.unwrap_or_default());
        if delay == Millis(0) {
            self.become_ready(slot);
        } else {
            self.become_delayed(slot, self.due_after(delay));
        }
        let what = if self.originator.actor == Actor::System { HistoryKind::Expired } else { HistoryKind::Retry };
        let (from, to) = (Some(State::Leased), Some(self.tasks.get(slot).state()));
        let note = HistoryNote {
            from,
            to,
            worker: &worker,
            instance,
            attempt: attempts,
            reason: error,
            details,
            delay: Some(delay),
            lease: None,
        };
        self.note(slot, what, &note);
        self.count_transition(self.tasks.get(slot).queue, Transition::Retried);
        AttemptEnd::Retried { delay, attempts }
    }

    /// Returns the random number for a delay of `task` that begins in this entry.
    pub(super) fn random_for(&self, task: &Task) -> u64 {
        base::rng::mix_all(&[self.ids.incarnation_of(task.key), task.key, u64::from(task.attempts), self.entry.index.0])
    }

    /// Replaces the error of a live task.
    pub(crate) fn set_last_error(&mut self, slot: Slot, message: &str, details: ErrorDetails<'_>) {
        let (message, details) = match self.is_conserving {
            true => (beginning(message), None),
            false => (message.into(), details.stored(live_stack_bytes_max(message, self.policy.error_bytes_max))),
        };
        self.change_extras(slot, |extras| {
            extras.packed.set_text(Field::LastError, &message);
            extras.change_reports(|reports| reports.error = details);
        });
    }

    /// Ends a task. The task leaves memory, and its record is kept until the retention time ends.
    pub(crate) fn finish(&mut self, slot: Slot, ending: &Ending<'_>, observer: &mut impl TaskObserver) -> TaskView {
        let (view, slice) = self.finish_unobserved(slot, ending);
        observer.on_ended(&view, slice, &mut self.context());
        view
    }

    /// Ends a task without a webhook or a report to a batch. Also returns the slice of its record.
    #[inline]
    pub(crate) fn finish_unobserved(&mut self, slot: Slot, ending: &Ending<'_>) -> (TaskView, u32) {
        let from = self.tasks.get(slot).state();
        let now = self.clocks.schedule;
        let ran = self.tasks.get(slot).lease().and_then(|lease| Some(now - lease.since?));
        self.leave_stage(slot);
        let mut view = self.view(self.tasks.get(slot));
        let (state, Failure { message: error, details }, result) = match *ending {
            Ending::Completed { result, error, .. } => (State::Completed, Failure::plain(error), Some(result)),
            Ending::Failed { result, failure, .. } => (State::Failed, failure, result),
            Ending::Dead(failure) => (State::Dead, failure, None),
            Ending::Cancelled { reason } => {
                (State::Cancelled, Failure::plain(if reason.is_empty() { CANCELLED } else { reason }), None)
            }
        };
        let what = match state {
            State::Completed => HistoryKind::Completed,
            State::Failed => HistoryKind::Failed,
            State::Dead => HistoryKind::Dead,
            _ => HistoryKind::Cancelled,
        };
        let worker = view.worker.as_deref().unwrap_or_default();
        let attempt = view.attempts;
        let (from, to) = (Some(from), Some(state));
        let instance = if state == State::Completed { None } else { self.recorded_instance(slot) };
        let note =
            HistoryNote { from, to, worker, instance, attempt, reason: error, details, ..HistoryNote::default() };
        self.note(slot, what, &note);
        let mut task = self.leave_memory(slot);
        view.history =
            task.extras.as_mut().map(|extras| std::mem::take(&mut extras.history).into_bytes()).unwrap_or_default();
        if let (State::Dead, Some(own)) = (state, self.queue_policy(task.queue))
            && !own.dead_letter_topic.is_empty()
        {
            let options = view.options.as_deref().cloned().unwrap_or_default();
            let label = Some(own.dead_letter_topic.clone());
            view.options = TaskMetadata { dead_letter_topic: label, ..options }.stored();
        }
        view.state = state;
        view.error = self.truncate_error(error).into();
        TaskMetadata::set_error(&mut view.options, details.and_then(|details| details.stored(STACK_BYTES_MAX)));
        if state == State::Completed {
            TaskMetadata::forget_saved(&mut view.options);
        }
        result.inspect(|result| self.tasks.note_result(task.queue, result.len()));
        view.result = result.map(Arc::from);
        view.worker = None;
        view.lease_until = None;
        view.run_at = None;
        view.cancel_requested = false;
        view.updated_at = now;
        view.finished_at = Some(now);
        view.ended_at = Some(self.entry.index);
        let totals = &mut self.tasks.queues[task.queue as usize].counters.totals;
        let total = match state {
            State::Completed => &mut totals.completed,
            State::Failed => &mut totals.failed,
            State::Dead => &mut totals.dead,
            _ => &mut totals.cancelled,
        };
        *total += 1;
        self.count_transition(task.queue, Transition::Ended { state, lived: now - task.created_at, ran });
        let contents = attach(&mut view, ending);
        if view.options.as_ref().is_some_and(|options| options.trace_parent.is_some() || options.is_of_slot()) {
            self.effects.signals.push(Signal::Traced(Arc::new(view.clone())));
        }
        let slice = self.retain(&task, &view, contents);
        (view, slice)
    }

    /// Deletes a task without a record.
    pub(crate) fn remove(&mut self, slot: Slot) -> Task {
        self.leave_stage(slot);
        self.leave_memory(slot)
    }

    /// Removes a task that is in no index from memory, and its rows from the next checkpoint.
    fn leave_memory(&mut self, slot: Slot) -> Task {
        self.tasks.remove_usage(slot);
        let task = self.tasks.slab.remove(slot);
        self.release_key(&task);
        self.end_for_keys(&task);
        self.cache.leave(&task.payload);
        self.saves.live_bytes = self.saves.live_bytes.saturating_sub(weight(&task));
        if task.saving.row || task.saving.payload {
            self.paging.removed.insert(task.key);
            self.tasks.changed.removed.push((task.key, task.saving));
        }
        task
    }

    /// Announces a change of a live task's details and returns them.
    pub(crate) fn change_details(&mut self, slot: Slot) -> TaskDetails<'_> {
        self.change(slot);
        let Task { max_attempts, cancel_requested, priority, .. } = self.tasks.slab.get_mut(slot);
        TaskDetails { max_attempts, cancel_requested, priority }
    }

    /// Changes the texts of a live task, or what its attempts have reported.
    pub(crate) fn change_extras(&mut self, slot: Slot, change: impl FnOnce(&mut Extras)) {
        self.change(slot);
        let before = self.tasks.get(slot).extra_bytes();
        self.tasks.change_extras(slot, change);
        let growth = self.tasks.get(slot).extra_bytes().saturating_sub(before);
        self.saves.count_insertion(growth);
        self.saves.live_bytes += growth as u64;
    }

    /// Announces a change of a live task, for the checkpoint and for requests that wait for the task or its queue.
    fn change(&mut self, slot: Slot) {
        self.save(slot);
        let now = self.clocks.schedule;
        let task = self.tasks.slab.get_mut(slot);
        task.updated_at = now;
        let queue = task.queue;
        let key = task.key;
        self.changes.note(self.entry.index, key);
        self.change_queue(queue);
    }

    /// Returns the reason why the worker of this task was asked to stop.
    pub(crate) fn cancel_reason(&self, slot: Slot) -> Arc<str> {
        self.tasks.get(slot).reports().map(|reports| reports.cancel_reason.clone()).unwrap_or_default()
    }
}

/// The result of a failed attempt.
pub(crate) enum AttemptEnd {
    Retried { delay: Millis, attempts: u32 },
    Dead { attempts: u32 },
    Cancelled(Box<TaskView>),
}

/// Shortens an error to what its task has reserved.
fn beginning(error: &str) -> Cow<'_, str> {
    const MARK: &str = "...";
    if error.len() <= RESERVED_ERROR_BYTES {
        return error.into();
    }
    [&error[..error.floor_char_boundary(RESERVED_ERROR_BYTES - MARK.len())], MARK].concat().into()
}

/// Lists the artifacts of a result in the task that it ends. Returns their contents.
fn attach(task: &mut TaskView, ending: &Ending<'_>) -> Option<Arc<[u8]>> {
    let uploads = match *ending {
        Ending::Completed { artifacts, .. } | Ending::Failed { artifacts, .. } if !artifacts.is_empty() => artifacts,
        _ => return None,
    };
    let options = task.options.as_deref().cloned().unwrap_or_default();
    let artifacts = uploads.iter().map(|(artifact, _)| artifact.clone()).collect();
    task.options = TaskMetadata { artifacts, ..options }.stored();
    encode_contents(uploads)
}
