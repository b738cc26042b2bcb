//! Which tasks of a batch run again, and which no longer count. Only the rules of version 0.5 have this.

use queue::batches::{BatchId, IfFailed, PartRun, Rerun, Standing, When};
use queue::{Op, Rejection, State};

use super::state::Model;
use super::state::batch::Batch;
use super::state::part::{Part, PartState};
use crate::record::Encoded;

impl<'a> Model<'a> {
    pub(super) fn rerun(&mut self, rerun: &Rerun<'a>) -> Result<(), Rejection> {
        let batch = self.resident(rerun.tenant, rerun.id)?.ok_or(Rejection::NoBatch)?;
        let started = |number: u32| {
            let task = batch.parts.get(number as usize).filter(|part| !part.is_callback() && part.child.is_none());
            task.filter(|part| !part.waits() && part.standing != Standing::Superseded)
        };
        let definitions: Vec<_> = rerun.definitions.iter().filter(|(number, ..)| started(*number).is_some()).collect();
        let can_run = |PartRun { number: from, run }| {
            let is_given = definitions.iter().any(|(number, ..)| *number == from);
            started(from).is_some_and(|part| part.run == run && part.has_ended() && (is_given || part.is_kept))
        };
        if batch.is_settled() || !rerun.from.is_none_or(can_run) {
            return Err(Rejection::RecordChanged);
        }
        let sizes = definitions.iter().map(|(_, task)| Encoded::of(&Op::Create(task.clone())).0.len());
        self.check_batch_bytes(batch, sizes.sum())?;
        self.change_batch(rerun.id, |batch| {
            for (number, task) in definitions {
                let part = &mut batch.parts[*number as usize];
                part.is_kept = true;
                part.new.as_mut().expect("it is a task").task = task.clone();
            }
            if let Some(PartRun { number, .. }) = rerun.from {
                batch.outdate(number as usize);
                batch.proceed();
            }
        });
        Ok(())
    }

    pub(super) fn skip(&mut self, tenant: &'a str, id: BatchId, number: usize) -> Result<(), Rejection> {
        let batch = self.resident(tenant, id)?.ok_or(Rejection::NoBatch)?;
        let is_stuck =
            |part: &Part<'_>| matches!(part.at, PartState::Waiting | PartState::Held(_)) || part.has_failed();
        let part = batch.parts.get(number).filter(|part| !part.is_callback() && !part.is_left_out());
        if batch.is_settled() || !part.is_some_and(is_stuck) {
            return Err(Rejection::RecordChanged);
        }
        self.change_batch(id, |batch| {
            if batch.parts[number].waits() && batch.parts.iter().any(|part| part.depends_on(number)) {
                batch.parts[number].standing = Standing::Skipped;
            } else {
                batch.end_skipped(number);
            }
            batch.proceed();
        });
        Ok(())
    }
}

impl<'a> Batch<'a> {
    /// Records on what a waiting part starts. The batch keeps its definition if that can change without a rerun.
    pub(super) fn note_start(&mut self, number: usize) {
        let part = &self.parts[number];
        // A later attempt of its parent task can extend a child batch.
        let is_child = self.parent.is_some();
        let can_change = |other: &Part<'_>| other.is_kept || other.has_failed();
        let any_can_change =
            is_child || self.counted().any(|other| other.is_kept) || !self.awaited().all(Part::has_completed);
        let is_kept = match part.when() {
            Some(When::Died) => false,
            Some(_) => is_child || !(self.is_settled() || self.keeps_runs),
            None if part.after_all().is_some() && any_can_change => true,
            None => part.on.iter().any(|(on, _)| can_change(&self.parts[*on])),
        };
        let seen = (self.counted().all(Part::has_completed), Some(self.parts.len()));
        let part = &mut self.parts[number];
        (part.is_kept, part.has_stale_input) = (is_kept, false);
        (part.saw_success, part.saw_parts) = seen;
        part.saw_run = self.run;
    }

    /// Supersedes or outdates a part if that is due. Returns whether the part has changed.
    pub(super) fn review(&mut self, number: usize) -> bool {
        let part = &self.parts[number];
        if self.cancelled || part.is_callback() || part.standing == Standing::Superseded {
            return false;
        }
        if self.is_discarded(part.scope) {
            self.leave_out(number, Standing::Superseded);
            self.revoke(number);
        } else if part.relies_on_inputs() && part.has_stale_input {
            self.outdate(number);
        } else {
            return false;
        }
        true
    }

    /// Outdates a callback task if the end that it has announced is over.
    pub(super) fn review_callback(&mut self, number: usize) {
        let part = &self.parts[number];
        let has_continued =
            self.counted().any(Part::runs) || part.saw_success != self.counted().all(Part::has_completed);
        let is_over = if self.keeps_runs { part.saw_run != self.run } else { has_continued };
        if is_over && part.relies_on_inputs() && part.is_kept && !self.cancelled {
            self.outdate(number);
        }
    }

    /// Draws the consequences of a report. `had_ended`: the part had ended before it.
    pub(super) fn follow_report(&mut self, number: usize, had_ended: bool) {
        let part = &mut self.parts[number];
        self.waives_callbacks &= !part.is_callback();
        let is_outdated = part.standing == Standing::Outdated;
        if part.has_ended() && is_outdated && (part.is_callback() || !self.cancelled) {
            self.outdate(number);
        } else if part.has_ended() && (is_outdated || part.is_left_out()) {
            part.at = PartState::Ended(State::Cancelled);
        } else if had_ended && !part.has_failed() && !self.keeps_runs {
            self.revoke(number);
        }
    }

    pub(super) fn end_skipped(&mut self, number: usize) {
        self.leave_out(number, Standing::Skipped);
        if self.parts.iter().any(|part| part.depends_on(number)) && self.awaited().any(Part::waits) {
            self.outdate_finals_after(number);
        }
    }

    fn leave_out(&mut self, number: usize, standing: Standing) {
        self.cancel_part(number);
        let part = &mut self.parts[number];
        (part.standing, part.is_kept) = (standing, false);
        if part.has_ended() {
            part.at = PartState::Ended(State::Cancelled);
        }
    }

    /// The end of a part has lost its validity.
    pub(super) fn revoke(&mut self, number: usize) {
        for part in self.parts.iter_mut().filter(|part| part.depends_on(number)) {
            part.has_stale_input = true;
        }
        self.outdate_finals_after(number);
    }

    /// Outdates the tasks that depend on all and have started after part `number` was added.
    fn outdate_finals_after(&mut self, number: usize) {
        let part = &self.parts[number];
        if self.follows_all(part) || part.is_callback() || self.cancelled {
            return;
        }
        let may_be_older = part.scope.is_none();
        self.outdate_finals(|last| match last.saw_parts {
            Some(count) => number < count,
            None => may_be_older && (last.after_all() == Some(IfFailed::Run) || last.is_kept),
        });
    }

    pub(super) fn outdate_finals(&mut self, is_affected: impl Fn(&Part<'a>) -> bool) {
        for number in 0..self.parts.len() {
            let part = &self.parts[number];
            if part.after_all().is_some() && part.relies_on_inputs() && is_affected(part) {
                self.outdate(number);
            }
        }
    }

    /// Discards the run of a part, as soon as it has ended.
    fn outdate(&mut self, number: usize) {
        let part = &mut self.parts[number];
        if part.has_ended() {
            part.run += 1;
            self.wait_again(number);
        } else {
            part.standing = Standing::Outdated;
            if self.is_unwanted(number) {
                self.cancel_part(number);
            }
        }
    }

    /// Lets an ended part wait again. Without its definition, it counts as a failure.
    pub(super) fn wait_again(&mut self, number: usize) {
        let part = &mut self.parts[number];
        part.has_stale_input = false;
        if std::mem::take(&mut part.is_kept) {
            (part.at, part.task, part.standing) = (PartState::Waiting, None, Standing::Counted);
        } else {
            part.standing = Standing::Lost;
            if part.has_completed() {
                part.at = PartState::Ended(State::Failed);
            }
        }
        self.revoke(number);
    }
}
