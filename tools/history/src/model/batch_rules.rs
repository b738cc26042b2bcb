//! Which tasks of a batch start, which are cancelled, and which callback tasks are due. Each decision examines all
//! parts, as a server does only after a restart.

use queue::batches::{AddTasks, BatchOp, Held, IfFailed, Report, Standing, When, batch_text};
use queue::op::Create;
use queue::options::{BatchPart, TaskMetadata};
use queue::{Op, State};

use super::state::batch::{Batch, Edition};
use super::state::exchange::{cancellation, reported, to_home};
use super::state::part::{Part, PartState};
use crate::modelled::modelled_options;

impl<'a> Batch<'a> {
    /// Adds the new parts of a request, and decides on them.
    pub(super) fn grow(&mut self, request: &AddTasks<'a>, parts: Vec<Part<'a>>) {
        if self.edition == Edition::V0_3 || request.is_new || !parts.is_empty() {
            self.requests.insert(request.key, request.body);
        }
        self.sealed |= request.is_sealed;
        let first = self.parts.len();
        self.parts.extend(parts);
        for number in first..self.parts.len() {
            if self.parts[number].after_all().is_none() {
                self.decide(number);
            }
        }
        self.proceed();
    }

    pub(super) fn cancel(&mut self) {
        self.waives_callbacks = self.edition == Edition::V0_5;
        if self.edition == Edition::V0_5 && self.ending() == Some(State::Completed) {
            return;
        }
        (self.sealed, self.cancelled) = (true, true);
        self.cancelling = self.cancelling.or((!self.parts.is_empty()).then_some(0));
        self.proceed();
    }

    /// Whether a report is about a current run. It can also be about an expired batch that had the same id.
    pub(super) fn expects(&self, report: &Report) -> bool {
        self.parts.get(report.number as usize).is_some_and(|part| {
            let is_known = part.exists() && part.task == report.task && !part.has_completed();
            part.run == report.run && (part.counts() || part.is_callback()) && (part.is_expected() || is_known)
        })
    }

    pub(super) fn apply_report(&mut self, report: &Report) {
        let (number, reruns) = (report.number as usize, self.edition == Edition::V0_5);
        let Some(part) = self.parts.get_mut(number) else { return };
        let had_ended = part.has_ended();
        let is_failed_child = part.child.is_some() && part.at == PartState::Ended(State::Failed);
        let misses_cancellation = reruns || part.at == PartState::Started || is_failed_child;
        let counts = !part.is_callback() && part.standing == Standing::Counted;
        let has_died = counts && matches!(report.state, Some(State::Failed | State::Dead));
        part.task = report.task;
        part.revision = part.revision.max(report.revision);
        part.at = match report.state {
            None if part.exists() => PartState::Live,
            state => PartState::Ended(state.unwrap_or(State::Failed)),
        };
        if misses_cancellation && part.runs() && self.is_unwanted(number) {
            self.send_cancellation(number);
        }
        self.died |= has_died;
        if reruns {
            self.follow_report(number, had_ended);
            let callback = self.parts.iter().position(|part| part.when() == Some(When::Died) && part.waits());
            if let Some(callback) = callback.filter(|_| has_died) {
                self.start(callback);
            }
        }
        self.proceed();
    }

    /// Notes that a started task waits for room.
    pub(super) fn hold(&mut self, held: &Held) {
        let number = held.number as usize;
        if self.parts.get(number).is_some_and(Part::is_expected) {
            self.parts[number].at = PartState::Held(held.bytes as usize);
            if self.is_unwanted(number) {
                self.cancel_part(number);
            }
        }
    }

    pub(super) fn is_unwanted(&self, number: usize) -> bool {
        let part = &self.parts[number];
        let is_replaced = part.standing == Standing::Outdated && part.is_kept;
        !part.is_callback() && (self.cancelled || part.is_left_out() || is_replaced)
    }

    /// Takes a step unless the batch is behind, and starts the callback tasks that are due.
    pub(super) fn proceed(&mut self) {
        if !self.behind {
            self.behind = (0..self.step).all(|_| self.decide_next());
        }
        for number in 0..self.parts.len() {
            let Some(when) = self.parts[number].when() else { continue };
            self.review_callback(number);
            let is_due = match when {
                When::Ended => self.ending().is_some(),
                When::Succeeded if self.edition > Edition::V0_3 => self.ending() == Some(State::Completed),
                When::Succeeded => self.sealed && self.counted().all(Part::has_completed),
                When::Died => self.died,
            };
            if is_due && self.parts[number].waits() {
                self.start(number);
            }
        }
    }

    /// Returns false if nothing is left to decide. The tasks that depend on all start last.
    fn decide_next(&mut self) -> bool {
        let count = self.parts.len();
        if let Some(number) = self.cancelling {
            self.cancel_part(number);
            self.cancelling = Some(number + 1).filter(|next| *next < count);
            return true;
        }
        for number in 0..count {
            if self.review(number) || (self.parts[number].after_all().is_none() && self.decide(number)) {
                return true;
            }
        }
        (0..count).any(|number| self.decide(number))
    }

    /// Returns the state that the dependencies of a task demand.
    fn verdict(&self, part: &Part<'a>) -> PartState {
        let mut on = part.on.clone();
        on.retain(|(on, _)| part.standing != Standing::Skipped || self.parts[*on].standing != Standing::Superseded);
        let named = || on.iter().map(|(on, if_failed)| (&self.parts[*on], *if_failed));
        let is_quiet = || !self.awaited().any(Part::runs);
        // A task can wait for one that is superseded, and so does not count as a failure itself.
        let has_failure = || self.awaited().any(|other| other.has_failed() || (other.waits() && is_quiet()));
        if named().any(|(other, if_failed)| other.has_failed() && if_failed == IfFailed::Cancel)
            || (part.after_all() == Some(IfFailed::Cancel) && has_failure())
        {
            return PartState::Ended(State::Cancelled);
        }
        let are_named_over =
            named().all(|(other, if_failed)| other.has_ended() && (!other.has_failed() || if_failed == IfFailed::Run));
        let are_all_over = match part.after_all() {
            None => true,
            Some(IfFailed::Run) => self.sealed && is_quiet(),
            Some(_) => self.sealed && self.awaited().all(Part::has_completed),
        };
        if are_named_over && are_all_over { PartState::Started } else { PartState::Waiting }
    }

    /// Starts or cancels a waiting task, or lets a blocked one wait again. Returns whether the task has changed.
    fn decide(&mut self, number: usize) -> bool {
        let part = &self.parts[number];
        let is_blocked = part.standing == Standing::Blocked && !self.cancelled;
        if part.is_callback() || !(part.waits() || is_blocked) {
            return false;
        }
        match (self.verdict(part), is_blocked) {
            (PartState::Waiting, false) | (PartState::Ended(_), true) => return false,
            (_, true) => self.wait_again(number),
            _ if part.standing == Standing::Skipped => self.end_skipped(number),
            (PartState::Started, false) => self.start(number),
            (cancelled, false) => {
                if self.keeps_runs {
                    self.note_start(number);
                }
                let part = &mut self.parts[number];
                part.at = cancelled;
                if self.edition == Edition::V0_5 && !self.keeps_runs {
                    (part.standing, part.is_kept) = (Standing::Blocked, true);
                }
            }
        }
        true
    }

    fn start(&mut self, number: usize) {
        let reruns = self.edition == Edition::V0_5;
        if reruns {
            self.note_start(number);
        }
        let part = &mut self.parts[number];
        part.at = PartState::Started;
        let new = part.new.as_ref().expect("only tasks start");
        let batch = BatchPart {
            id: batch_text(&self.id).into(),
            number: number as u32,
            run: part.run,
            revision: part.revision,
            waits_for_room: reruns && !part.is_callback(),
            ..BatchPart::default()
        };
        let options =
            TaskMetadata { batch: Some(batch.into()), ..modelled_options(new.task.options.as_deref()) }.stored();
        self.messages.push((new.shard, Op::Create(Create { options, ..new.task.clone() })));
    }

    pub(super) fn cancel_part(&mut self, number: usize) {
        let part = &mut self.parts[number];
        match part.at {
            _ if part.is_callback() => {}
            PartState::Waiting => part.at = PartState::Ended(State::Cancelled),
            PartState::Held(_) => {
                part.at = PartState::Started;
                let shard = part.new.as_ref().expect("only tasks are held").shard;
                let withdraw = BatchOp::Withdraw { id: self.id, number: number as u32 };
                self.messages.push((shard, Op::Batch(withdraw)));
            }
            PartState::Started | PartState::Ended(State::Completed) => {}
            PartState::Ended(_) if self.edition == Edition::V0_3 => {}
            PartState::Live | PartState::Ended(_) => self.send_cancellation(number),
        }
    }

    fn send_cancellation(&mut self, number: usize) {
        let (part, tenant) = (&self.parts[number], self.tenant);
        let message = match (part.task, part.child) {
            (Some(task), _) => cancellation(tenant, task),
            (None, Some(id)) if self.edition == Edition::V0_5 => {
                reported(Report { id, number: Report::OF_PARENT, state: Some(State::Cancelled), ..Report::default() })
            }
            (None, Some(id)) => to_home(id, BatchOp::Cancel { tenant, id }),
            (None, None) => return,
        };
        self.messages.push(message);
    }
}
