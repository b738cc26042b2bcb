//! Which tasks of a batch run again, and which no longer count.
//!
//! A redrive or a rerun *revokes* the end of a task. Each task that has started on the basis of that end is then
//! *outdated*: it waits again, which revokes its own end, and the children that it has added are *superseded*. Its next
//! run is a new task. For this a task keeps its definition if it starts after a failure, or after a task that has kept
//! its own. Without a definition it is *lost*, and counts as a failure rather than with a wrong result.
//!
//! In a batch that *keeps its runs* (`onRedrive: keep`), a redrive revokes nothing. Only a rerun and the extension of a
//! child batch do.
//!
//! A task that receives another payload reports a higher *revision*, which also supersedes its children.
//!
//! Whether a part is outdated or superseded follows from its [counters](super::counters). The steps of
//! [`super::rules`] therefore find the same parts in the same order after a restart, when every part is a candidate.

use std::sync::Arc;

use crate::features::batches::batch::{Batch, Source};
use crate::features::batches::counters::{Basis, Horizon, Revision};
use crate::features::batches::part::{HeldResult, Part, Stage};
use crate::types::batches::{IfFailed, PartRun, Standing, When};
use crate::types::task_state::State;

impl Part {
    /// Whether it has started, and a change of its inputs makes it outdated.
    fn relies_on_inputs(&self) -> bool {
        !self.is_waiting() && matches!(self.tracking.standing, Standing::Counted | Standing::Lost)
    }

    /// Whether it is a task that has started and can run again.
    pub(super) fn takes_definition(&self) -> bool {
        let is_task = self.when.is_none() && self.child().is_none();
        is_task && !self.is_waiting() && self.tracking.standing != Standing::Superseded
    }

    /// Whether it is a task that waits for others, and then runs.
    pub(super) fn may_start(&self) -> bool {
        self.is_waiting() && self.when.is_none() && self.tracking.standing == Standing::Counted
    }

    pub(super) fn can_be_skipped(&self) -> bool {
        let is_stuck = matches!(self.stage, Stage::Waiting(_) | Stage::Held(..) | Stage::Ended { .. });
        is_stuck && self.when.is_none() && !self.has_completed() && !self.tracking.standing.is_left_out()
    }
}

impl Batch {
    fn keeps_runs(&self) -> bool {
        self.header.details.keeps_runs
    }

    /// Returns the current basis of a part. That of a callback task says whether all tasks have completed, or how often
    /// a batch that keeps its runs was extended.
    fn basis_of(&self, part: &Part) -> Basis {
        match part.when {
            None => Basis::of(part.depends_on.iter().map(|(on, _)| self.part(*on).tracking.revocations)),
            Some(_) if self.keeps_runs() => Basis(self.header.details.run.0),
            Some(_) => Basis(self.sums().counts.has_completed().into()),
        }
    }

    /// Whether a part that starts now can become outdated without a request that brings its definition.
    fn is_provisional(&self, part: &Part) -> bool {
        // A later attempt of its parent task can extend a child batch.
        let can_continue = !self.header.details.ancestors.is_empty();
        if let Some(when) = part.when {
            return when != When::Died && (can_continue || !(self.is_settled() || self.keeps_runs()));
        }
        let can_change = |on: &Part| on.definition().is_some() || !(on.has_completed() || on.is_skipped());
        let any_can_change = can_continue || self.sums().provisional > 0 || !self.sums().awaited.has_completed();
        (part.after_all.is_some() && any_can_change) || part.depends_on.iter().any(|(on, _)| can_change(self.part(*on)))
    }

    /// Records on what a waiting part is about to start.
    pub(super) fn note_basis(&mut self, number: u32) {
        let part = self.part(number);
        let (basis, definition) =
            (self.basis_of(part), part.definition().filter(|_| self.is_provisional(part)).cloned());
        let horizon = Horizon(if part.after_all.is_some() { self.parts().len() as u32 } else { 0 });
        self.change(number, |part| {
            (part.tracking.basis, part.tracking.horizon, part.tracking.definition) = (basis, horizon, definition);
        });
    }

    /// Records that `ifFailed` is about to cancel a waiting part.
    pub(super) fn block(&mut self, number: u32) {
        if self.keeps_runs() {
            // It counts like a task that has run on the failure, and so keeps its definition for a rerun.
            return self.note_basis(number);
        }
        self.change(number, |part| {
            part.tracking.definition = part.definition().cloned();
            part.tracking.standing = Standing::Blocked;
        });
    }

    /// Ends a waiting task as cancelled. It keeps no definition, so that no change of its inputs starts it.
    pub(super) fn cancel_waiting(&mut self, number: u32, step: usize) {
        self.note_basis(number);
        self.change(number, |part| part.tracking.definition = None);
        self.end_unstarted(number);
        self.follow_change(step);
    }

    /// Whether the children of this run no longer count.
    pub(super) fn is_discarded(&self, of: PartRun) -> bool {
        let tracking = &self.part(of.number).tracking;
        tracking.generation() != of.run || matches!(tracking.standing, Standing::Outdated | Standing::Superseded)
    }

    /// Supersedes or outdates a part if that is due. Returns whether the part has changed.
    pub(super) fn review(&mut self, number: u32) -> bool {
        let part = self.part(number);
        if self.header.is_cancelled || part.when.is_some() || part.tracking.standing == Standing::Superseded {
            return false;
        }
        if part.tracking.parent.is_some_and(|parent| self.is_discarded(parent)) {
            self.leave_out(number, Standing::Superseded);
            self.reconsider(Source::Children(number));
            self.revoke(number);
            return true;
        }
        let is_outdated = part.relies_on_inputs() && part.tracking.basis != self.basis_of(part);
        if is_outdated {
            self.outdate(number);
        }
        is_outdated
    }

    /// Outdates a callback task if the end that it has announced is over.
    pub(super) fn review_callback(&mut self, number: u32) {
        let part = self.part(number);
        let is_over =
            (self.sums().counts.active > 0 && !self.keeps_runs()) || part.tracking.basis != self.basis_of(part);
        if is_over && part.relies_on_inputs() && part.definition().is_some() && !self.header.is_cancelled {
            self.outdate(number);
        }
    }

    /// Supersedes the children of a task that has received another payload.
    pub(super) fn revise(&mut self, number: u32, revision: Revision) {
        if revision > self.part(number).tracking.revision {
            self.change(number, |part| part.tracking.revision = revision);
            self.reconsider(Source::Children(number));
        }
    }

    /// Draws the consequences of a report. `before`: the state in which the part had ended before it.
    pub(super) fn follow_report(&mut self, number: u32, before: Option<State>) {
        let part = self.part(number);
        let (is_callback, standing, ending) = (part.when.is_some(), part.tracking.standing, part.ending());
        self.header.details.waives_callbacks &= !is_callback;
        match (standing, ending) {
            (Standing::Outdated, Some(_)) if is_callback || !self.header.is_cancelled => self.discard_run(number),
            (Standing::Outdated | Standing::Skipped | Standing::Superseded, Some(_)) => {
                self.end_without_result(number, State::Cancelled);
            }
            // A skip in a failed child batch can complete it at once.
            (_, None | Some(State::Completed)) if before.is_some() && !self.keeps_runs() => self.revoke(number),
            _ => {}
        }
    }

    /// Lets a child batch count as running, because it receives additional tasks. Its earlier reports no longer match.
    pub(super) fn reopen_child(&mut self, number: u32, step: usize) {
        self.change(number, |part| part.tracking.run.advance());
        self.enter(number, Stage::ChildRuns);
        self.revoke(number);
        self.follow_change(step);
    }

    /// Keeps definitions, and then discards the run of the ended task `from`.
    pub(super) fn rerun(&mut self, definitions: Vec<(u32, Arc<[u8]>)>, from: Option<u32>, step: usize) {
        for (number, definition) in definitions {
            self.change(number, |part| part.tracking.definition = Some(definition));
        }
        if let Some(number) = from {
            self.discard_run(number);
            self.follow_change(step);
        }
    }

    /// Continues without a part. Tasks that have already run without it keep their results.
    pub(super) fn skip(&mut self, number: u32, step: usize) {
        if self.part(number).is_waiting() && self.has_dependents(number) {
            // Its dependents must not overtake its dependencies.
            self.change(number, |part| part.tracking.standing = Standing::Skipped);
            self.reconsider(Source::One(number));
        } else {
            self.end_skipped(number);
        }
        self.follow_change(step);
    }

    pub(super) fn end_skipped(&mut self, number: u32) {
        self.leave_out(number, Standing::Skipped);
        if self.has_dependents(number) && self.sums().awaited.waiting > 0 {
            self.outdate_readers_of(number);
        }
    }

    fn leave_out(&mut self, number: u32, standing: Standing) {
        self.change(number, |part| (part.tracking.standing, part.tracking.definition) = (standing, None));
        self.cancel_part(number);
        if self.part(number).ending().is_some() {
            self.end_without_result(number, State::Cancelled);
        }
    }

    /// Replaces the state of an ended part. It keeps its error.
    fn end_without_result(&mut self, number: u32, state: State) {
        let part = self.part(number);
        let error = part.stored_result().filter(|_| !part.has_completed()).map(HeldResult::Stored);
        let stage = Stage::Ended { task: part.task(), state, result: error };
        self.enter(number, stage);
    }

    fn revoke(&mut self, number: u32) {
        self.change(number, |part| part.tracking.revocations.advance());
        self.reconsider(Source::Dependents(number));
        self.outdate_readers_of(number);
    }

    /// Outdates the tasks that depend on all and have started after part `number`.
    fn outdate_readers_of(&mut self, number: u32) {
        let part = self.part(number);
        if part.follows_all || part.when.is_some() || self.header.is_cancelled {
            return;
        }
        let has_parent = part.tracking.parent.is_some();
        self.outdate_after_all(|last| {
            // Without a horizon, it has started before every part that knows its parent.
            let can_have_read = !has_parent && (last.after_all == Some(IfFailed::Run) || last.definition().is_some());
            last.tracking.horizon.covers(number).unwrap_or(can_have_read)
        });
    }

    /// Outdates some of the started tasks that depend on all. They are few, so this needs no steps.
    pub(super) fn outdate_after_all(&mut self, is_affected: impl Fn(&Part) -> bool) {
        for place in 0..self.after_all().len() {
            let number = self.after_all()[place];
            if self.part(number).relies_on_inputs() && is_affected(self.part(number)) {
                self.outdate(number);
            }
        }
    }

    /// A task that has not ended is cancelled if it can run again. It waits again only after its end, so that its runs
    /// never overlap.
    fn outdate(&mut self, number: u32) {
        if self.part(number).ending().is_some() {
            return self.discard_run(number);
        }
        self.change(number, |part| part.tracking.standing = Standing::Outdated);
        self.stop_if_unwanted(number);
        self.reconsider(Source::Children(number));
    }

    fn discard_run(&mut self, number: u32) {
        self.change(number, |part| part.tracking.run.advance());
        self.reconsider(Source::Children(number));
        self.wait_again(number);
    }

    /// Lets an ended part wait again, or marks it as lost.
    pub(super) fn wait_again(&mut self, number: u32) {
        let part = self.part(number);
        let (basis, definition) = (self.basis_of(part), part.definition().cloned());
        let failure = part.ending().filter(|_| !part.has_completed()).unwrap_or(State::Failed);
        let standing = if definition.is_some() { Standing::Counted } else { Standing::Lost };
        self.change(number, |part| {
            (part.tracking.standing, part.tracking.basis, part.tracking.definition) = (standing, basis, None);
        });
        match definition {
            Some(task) => self.enter(number, Stage::Waiting(task)),
            None => self.end_without_result(number, failure),
        }
        self.reconsider(Source::One(number));
        self.revoke(number);
    }
}
