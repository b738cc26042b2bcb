//! Which tasks of a batch start, which are cancelled, and which callback tasks are due. A task starts when its stage
//! changes from [`Stage::Waiting`] to [`Stage::Started`], which happens once in each of its [runs](super::runs).
//!
//! After each change, the batch takes a *step*: it decides on waiting tasks in the order of their numbers, and last on
//! those that depend on all. A step that reaches its limit leaves the batch *behind*. Changes then take no step, and
//! the start of an entry takes the next one. The argument `step` is that limit, as a number of tasks.

use std::ops::Range;

use crate::features::batches::batch::Batch;
use crate::features::batches::counters::Revision;
use crate::features::batches::part::{HeldResult, Origin, Part, Stage, Tracking};
use crate::format::codec::encoded;
use crate::format::create::{decode_creation, encoded_creation};
use crate::types::batch_limits::RESULTS_BYTES_MAX;
use crate::types::batches::{
    AddTasks, BatchOp, BatchState, CANCELLED, Held, IfFailed, Report, Standing, When, batch_text, home_of,
};
use crate::types::create::Create;
use crate::types::op::Op;
use crate::types::options::{BatchPart, Dependency, TaskMetadata};
use crate::types::task_state::State;

/// What a dependency means for its task. The greatest verdict of all dependencies applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Start,
    Wait,
    Cancel,
}

impl Verdict {
    fn after_failure(if_failed: IfFailed) -> Verdict {
        match if_failed {
            IfFailed::Wait => Verdict::Wait,
            IfFailed::Cancel => Verdict::Cancel,
            IfFailed::Run => Verdict::Start,
        }
    }
}

impl Batch {
    /// Adds the parts of a request, and decides on them. The size of a request is limited, so this needs no steps.
    pub(super) fn add(&mut self, request: &AddTasks<'_>, mut parts: Vec<Part>, step: usize) {
        self.remember(request, parts.first_mut());
        for number in self.append_all(request, parts) {
            if self.part(number).after_all.is_none() {
                self.decide(number);
            }
        }
        self.follow_change(step);
    }

    /// Appends the parts of a request, and returns their numbers.
    pub(super) fn append_all(&mut self, request: &AddTasks<'_>, parts: Vec<Part>) -> Range<u32> {
        self.header.is_sealed |= request.is_sealed;
        let first = self.parts().len() as u32;
        parts.into_iter().for_each(|part| self.append(part));
        first..self.parts().len() as u32
    }

    /// Records a request, so that its repetition has no effect. The limit on tasks also bounds these records.
    pub(super) fn remember(&mut self, request: &AddTasks<'_>, first: Option<&mut Part>) {
        let record = (request.key, request.body);
        if request.is_new {
            self.header.requests.push_front(record);
        } else if let Some(first) = first {
            first.origin = Some(Box::new(Origin { request: record, child: None }));
        }
    }

    /// Adds the part that stands for the child batch that `request` creates.
    pub(super) fn add_child(&mut self, request: &AddTasks<'_>, tracking: Tracking) {
        let origin = Origin { request: (request.key, request.body), child: Some(request.id) };
        let part = Part::new(home_of(&request.id), Stage::ChildRuns);
        self.append(Part { origin: Some(Box::new(origin)), tracking, ..part });
    }

    /// Cancels the batch. Tasks that have started are cancelled in their queues, the others do not start.
    pub(super) fn cancel(&mut self, step: usize) {
        self.header.details.waives_callbacks = true;
        if self.state() != BatchState::Succeeded {
            self.begin_cancellation();
            self.follow_change(step);
        }
    }

    pub(super) fn begin_cancellation(&mut self) {
        (self.header.is_sealed, self.header.is_cancelled) = (true, true);
        self.forget_candidates();
        // A repetition must not send a cancellation that is under way back to its start.
        if self.header.details.cancelling.is_none() && !self.parts().is_empty() {
            self.header.details.cancelling = Some(0);
        }
    }

    /// Returns the next part that a cancellation has not reached, and moves past it.
    pub(super) fn next_to_cancel(&mut self) -> Option<u32> {
        let number = self.header.details.cancelling?;
        self.header.details.cancelling = Some(number + 1).filter(|next| (*next as usize) < self.parts().len());
        Some(number)
    }

    pub(super) fn cancel_part(&mut self, number: u32) {
        let part = self.part(number);
        match part.stage {
            _ if part.when.is_some() => {}
            Stage::Waiting(_) => self.end_unstarted(number),
            Stage::Live(_) | Stage::ChildRuns => self.send_cancellation(number),
            // The task may have been redriven, with its report still under way.
            Stage::Ended { .. } if !part.has_completed() => self.send_cancellation(number),
            Stage::Held(..) => self.withdraw(number),
            // A started task is cancelled when it is reported.
            Stage::Started | Stage::Ended { .. } => {}
        }
    }

    /// Takes back a task that waits for capacity. It is in transit until its shard reports it as dropped or as created.
    fn withdraw(&mut self, number: u32) {
        self.send(self.part(number).shard, encoded(&Op::Batch(BatchOp::Withdraw { id: self.header.id, number })));
        self.enter(number, Stage::Started);
    }

    /// Whether a part must not run.
    pub(super) fn is_unwanted(&self, number: u32) -> bool {
        let part = self.part(number);
        // Without its definition, a task that waits for capacity could never run after a withdrawal.
        let is_replaced = part.tracking.standing == Standing::Outdated && part.definition().is_some();
        part.when.is_none() && (self.header.is_cancelled || part.tracking.standing.is_left_out() || is_replaced)
    }

    /// Stops a part that has started, if it must not run.
    pub(super) fn stop_if_unwanted(&mut self, number: u32) {
        match self.part(number).stage {
            _ if !self.is_unwanted(number) => {}
            Stage::Held(..) => self.withdraw(number),
            _ => self.send_cancellation(number),
        }
    }

    /// Notes that a started task waits for capacity.
    pub(super) fn hold(&mut self, held: Held) {
        match self.parts().get(held.number as usize).map(|part| &part.stage) {
            Some(Stage::Started | Stage::Held(..)) if self.is_unwanted(held.number) => self.withdraw(held.number),
            Some(Stage::Started | Stage::Held(..)) => self.enter(held.number, Stage::Held(held.limit, held.bytes)),
            _ => {}
        }
    }

    pub(super) fn end_unstarted(&mut self, number: u32) {
        self.enter(number, Stage::Ended { task: None, state: State::Cancelled, result: None });
    }

    pub(super) fn send_cancellation(&mut self, number: u32) {
        let (part, tenant) = (self.part(number), &*self.header.tenant);
        let (shard, cancel) = match (part.task(), part.child()) {
            (Some(task), _) => (task.shard, Op::Cancel { tenant, task: task.key, reason: CANCELLED, force: false }),
            (None, Some(id)) if self.header.details.is_current => {
                let report =
                    Report { id, number: Report::OF_PARENT, state: Some(State::Cancelled), ..Report::default() };
                (home_of(&id), Op::Batch(BatchOp::Report(report)))
            }
            (None, Some(id)) => (home_of(&id), Op::Batch(BatchOp::Cancel { tenant, id })),
            (None, None) => return,
        };
        let operation = encoded(&cancel);
        self.send(shard, operation);
    }

    /// Applies a report about a change of a task or of a child batch.
    pub(super) fn apply_report(&mut self, report: &Report, result: Option<HeldResult>, step: usize) {
        let number = report.number;
        let before = self.part(number).ending();
        let has_died = self.record_report(report, result);
        if self.is_unwanted(number) && self.part(number).ending().is_none() {
            self.send_cancellation(number);
        }
        self.revise(number, Revision(report.revision));
        self.follow_report(number, before);
        let died = self.callbacks().iter().copied().find(|callback| self.part(*callback).when == Some(When::Died));
        if let Some(callback) = died.filter(|_| has_died) {
            self.start(callback, Some(number));
        }
        self.follow_change(step);
    }

    /// Gives a part the stage that a report names. Returns whether a task that counts has failed.
    pub(super) fn record_report(&mut self, report: &Report, result: Option<HeldResult>) -> bool {
        let part = self.part(report.number);
        let counts = part.when.is_none() && part.tracking.standing == Standing::Counted;
        let has_died = counts && matches!(report.state, Some(State::Failed | State::Dead));
        let stage = match (report.task, report.state) {
            (Some(task), None) => Stage::Live(task),
            (None, None) if part.child().is_some() => Stage::ChildRuns,
            (task, state) => Stage::Ended { task, state: state.unwrap_or(State::Failed), result },
        };
        self.header.has_died |= has_died;
        self.enter(report.number, stage);
        has_died
    }

    /// Returns the state in which the batch has ended, as its parent counts it.
    pub(super) fn ending(&self) -> Option<State> {
        self.has_ended().then(|| match self.state() {
            BatchState::Succeeded => State::Completed,
            BatchState::Cancelled => State::Cancelled,
            BatchState::Open | BatchState::Running | BatchState::Failed => State::Failed,
        })
    }

    /// Tells the parent of a child batch that it has ended, or that a redrive has continued it.
    pub(super) fn report_to_parent(&mut self) {
        let details = &self.header.details;
        if let Some(&id) = details.ancestors.last() {
            let report =
                Report { id, number: details.number, state: self.ending(), run: details.run.0, ..Report::default() };
            self.send(home_of(&id), encoded(&Op::Batch(BatchOp::Report(report))));
        }
    }

    pub(super) fn follow_change(&mut self, step: usize) {
        if self.header.details.is_behind { self.call_back() } else { self.step(step) }
    }

    /// Continues a cancellation, decides on the tasks that no longer have to wait, and starts the due callback tasks.
    pub(super) fn step(&mut self, step: usize) {
        self.header.details.is_behind = (0..step).all(|_| self.decide_next());
        self.call_back();
    }

    /// Returns false if nothing is left to decide.
    fn decide_next(&mut self) -> bool {
        if let Some(number) = self.next_to_cancel() {
            self.cancel_part(number);
            return true;
        }
        while let Some(number) = self.next_candidate() {
            if self.review(number) || (self.part(number).after_all.is_none() && self.decide(number)) {
                return true;
            }
        }
        (0..self.after_all().len()).any(|place| self.decide(self.after_all()[place]))
    }

    /// Starts or cancels a waiting task, or lets a blocked one wait again, if its dependencies say so. Returns whether
    /// the task has changed.
    fn decide(&mut self, number: u32) -> bool {
        let part = self.part(number);
        let is_blocked = part.tracking.standing == Standing::Blocked && !self.header.is_cancelled;
        if !(part.is_waiting() || is_blocked) || part.when.is_some() {
            return false;
        }
        let is_skipped = part.is_skipped();
        match self.verdict(part) {
            Verdict::Start | Verdict::Cancel if is_skipped => self.end_skipped(number),
            Verdict::Cancel if is_blocked => return false,
            Verdict::Start | Verdict::Wait if is_blocked => self.wait_again(number),
            Verdict::Start => self.start(number, None),
            Verdict::Wait => return false,
            Verdict::Cancel => {
                self.block(number);
                self.end_unstarted(number);
            }
        }
        true
    }

    /// Returns what all its dependencies together mean for a task.
    pub(super) fn verdict(&self, part: &Part) -> Verdict {
        // A superseded task never completes, and a skip is the way past it.
        let counts = |on: u32| !part.is_skipped() || self.part(on).tracking.standing != Standing::Superseded;
        let named = part.depends_on.iter().filter(|(on, _)| counts(*on));
        let of_each = named.map(|(on, if_failed)| self.verdict_of(*on, *if_failed));
        let of_all = part.after_all.map(|if_failed| self.verdict_of_all(if_failed));
        of_each.chain(of_all).max().unwrap_or(Verdict::Start)
    }

    fn verdict_of(&self, on: u32, if_failed: IfFailed) -> Verdict {
        match self.part(on).ending() {
            None => Verdict::Wait,
            Some(State::Completed) => Verdict::Start,
            Some(_) if self.part(on).is_skipped() => Verdict::Start,
            Some(_) => Verdict::after_failure(if_failed),
        }
    }

    /// The caller has decided on all other tasks, so those that still wait do so for a redrive.
    fn verdict_of_all(&self, if_failed: IfFailed) -> Verdict {
        let awaited = self.sums().awaited;
        // A task can also wait for one that is superseded, and so is in no count.
        let is_stuck = awaited.active == 0 && awaited.waiting > 0;
        let has_failure = awaited.failed + awaited.dead + awaited.cancelled > 0 || is_stuck;
        let so_far = if has_failure { Verdict::after_failure(if_failed) } else { Verdict::Start };
        let is_complete = self.header.is_sealed && awaited.active == 0;
        if is_complete { so_far } else { so_far.max(Verdict::Wait) }
    }

    fn call_back(&mut self) {
        for place in 0..self.callbacks().len() {
            let number = self.callbacks()[place];
            self.review_callback(number);
            if self.is_due(self.part(number).when) {
                self.start(number, None);
            }
        }
    }

    /// Returns whether the event of a callback task has happened.
    pub(super) fn is_due(&self, when: Option<When>) -> bool {
        match when {
            Some(When::Ended) => self.has_ended(),
            Some(When::Succeeded) => self.state() == BatchState::Succeeded,
            Some(When::Died) | None => self.header.has_died,
        }
    }

    /// Sends the creation of a part, unless it has started before. `cause`: the failed task of the callback `died`.
    fn start(&mut self, number: u32, cause: Option<u32>) {
        if self.part(number).is_waiting() {
            self.send_creation(self.place_of(number, cause, RESULTS_BYTES_MAX));
            self.note_basis(number);
            self.enter(number, Stage::Started);
        }
    }

    /// Sends the creation of a waiting part to the shard of its queue.
    pub(super) fn send_creation(&mut self, place: BatchPart) {
        let part = self.part(place.number);
        let create = decode_creation(part.definition().expect("it waits")).expect("it was encoded here");
        let options = create.options.as_deref().cloned().unwrap_or_default();
        let create = Create { options: TaskMetadata { batch: Some(Box::new(place)), ..options }.stored(), ..create };
        let (shard, creation) = (part.shard, encoded_creation(&create));
        self.send(shard, creation);
    }

    /// Returns what the task of a part knows of its batch: its place, and the outcomes of its dependencies.
    pub(super) fn place_of(&self, number: u32, cause: Option<u32>, results_bytes_max: usize) -> BatchPart {
        let part = self.part(number);
        let mut left = results_bytes_max;
        let dependency = |on: u32| {
            let on = self.part(on);
            let task_id = on.task().map(|task| task.to_string()).unwrap_or_default().into();
            let failure = on.ending().filter(|state| *state != State::Completed).map(|state| state.name().into());
            let mut dependency = Dependency { name: (*on.name).into(), task_id, failure, ..Dependency::default() };
            dependency.is_skipped = on.is_skipped();
            dependency.child = on.child().map(|id| batch_text(&id).into());
            match &on.stage {
                Stage::Ended { result: Some(HeldResult::Inline(result)), .. } if result.len() <= left => {
                    dependency.result = str::from_utf8(result).ok().map(Into::into);
                }
                Stage::Ended { result: Some(HeldResult::Stored(stored)), .. } if stored.bytes as usize <= left => {
                    dependency.stored = Some(*stored);
                }
                _ => {}
            }
            left -= dependency.result_bytes();
            dependency
        };
        let is_callback = part.when.is_some();
        let parent = part.tracking.parent.map_or(self.header.details.added_by, |by| self.part(by.number).task());
        BatchPart {
            id: batch_text(&self.header.id).into(),
            number,
            has_name: false,
            is_admitted: true,
            // The task itself can add one that reads its result.
            reports_result: !is_callback || self.needs_result(number),
            depends_on: part.depends_on.iter().map(|(on, _)| *on).chain(cause).map(dependency).collect(),
            waits_for_room: !is_callback,
            run: part.tracking.run.0,
            revision: part.tracking.revision.0,
            parent: parent.map(|task| task.to_string().into()),
            ancestors: self.header.details.ancestors.iter().map(|id| batch_text(id).into()).collect(),
            is_detached: false,
        }
    }
}
