//! Counts rare events that a shard's log shows. A run without an event did not test the code behind it.

use std::collections::{BTreeMap, BTreeSet};

use queue::bulk::{BulkId, BulkState};
use queue::op::{Claim, CreationKey, Delete, End};
use queue::{Op, Outcome, Rejection, State, TaskId, TaskKey};

use crate::model::{Expired, Model, StepItems};

/// The events of one shard's log so far. docs/internals/simulation.md lists the names.
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) marks: BTreeMap<&'static str, usize>,
    /// The term in which the previous entry was proposed; 0 at the start.
    term: u64,
    /// For the previous and the current entry, whether a lease was extended and whether one expired.
    before: (bool, bool),
    now: (bool, bool),
    /// For each live task with an idempotency key, the term in which it was created.
    keyed: BTreeMap<TaskKey, u64>,
    /// Dead tasks that were redriven and are not completed yet.
    revived: BTreeSet<TaskKey>,
    /// Whether the current operation redrives a task with another payload, or edits its schedule or priority.
    with_another: bool,
    /// For each bulk operation, the term of its last step.
    bulk: BTreeMap<BulkId, u64>,
}

impl Reached {
    fn mark(&mut self, name: &'static str) {
        *self.marks.entry(name).or_default() += 1;
    }

    /// Records a new entry, whose timestamps expired the leases in `expired`.
    pub(crate) fn entry(&mut self, term: u64, model: &Model<'_>, expired: &[Expired]) {
        if self.term != 0 && self.term != term && !expired.is_empty() {
            self.mark("K02");
        }
        self.term = term;
        if model.ended_pauses() > 0 {
            self.mark("K22");
        }
        self.before = std::mem::replace(&mut self.now, (false, !expired.is_empty()));
        if self.before.0 && self.now.1 {
            self.mark("K04");
        }
        if model.is_overdue() {
            self.mark("K13");
        }
        let dead = |task: TaskId| model.view(task.key).is_some_and(|view| view.state == State::Dead);
        if expired.iter().any(|expired| expired.delay.is_none() && dead(expired.task)) {
            self.mark("K07-expiry");
        }
    }

    /// Records an operation before it is applied.
    pub(crate) fn asked(&mut self, op: &Op<'_>, model: &Model<'_>) {
        let before = match op {
            Op::Redrive(redrive) | Op::Readmit(redrive) => model.view(redrive.task),
            Op::Edit(edit) | Op::Rewrite(edit) => model.view(edit.task),
            _ => return,
        };
        self.with_another = before.is_some_and(|view| match op {
            Op::Redrive(redrive) | Op::Readmit(redrive) => {
                if view.state == State::Dead {
                    self.revived.insert(redrive.task);
                }
                view.payload != model.recorded(redrive.task, redrive.record).payload
            }
            Op::Edit(edit) | Op::Rewrite(edit) => {
                edit.schedule.is_some() || edit.priority.is_some_and(|other| other != view.priority)
            }
            _ => false,
        });
    }

    /// Records an operation after it was applied.
    pub(crate) fn answered(&mut self, op: &Op<'_>, answer: &Outcome) {
        match (op, answer) {
            (Op::Extend { .. } | Op::Progress { .. }, Outcome::Extended { .. }) => {
                self.now.0 = true;
                if self.before.1 {
                    self.mark("K04");
                }
            }
            (
                Op::EndAttempt { end: End::Complete { .. } | End::Fail { .. }, .. },
                Outcome::Rejected(Rejection::LeaseLost { .. }),
            ) => self.mark("K03"),
            (Op::EndAttempt { lease, end: End::Complete { .. } }, Outcome::Finished { .. })
                if self.revived.remove(&lease.task) =>
            {
                self.mark("K17");
            }
            (Op::EndAttempt { end: End::Retry { .. }, .. }, Outcome::DeadLettered { .. }) => self.mark("K07-nack"),
            (Op::Edit(_) | Op::Rewrite(_), Outcome::Edited(_)) if self.with_another => self.mark("K23-moved"),
            (Op::Edit(_) | Op::Rewrite(_), Outcome::Rejected(Rejection::IsLeased)) => self.mark("K23-held"),
            (Op::Amend(_), Outcome::Edited(_)) => self.mark("K23-dead"),
            (Op::Amend(_), Outcome::Rejected(Rejection::RecordChanged)) => self.mark("K23-changed"),
            (Op::Redrive(_) | Op::Readmit(_), Outcome::Redriven(_)) if self.with_another => self.mark("K24"),
            (Op::Redrive(_) | Op::Readmit(_), Outcome::Rejected(Rejection::KeyConflict { .. })) => self.mark("K30-key"),
            (Op::Create(create), Outcome::Created(new)) if matches!(create.key, Some(CreationKey::Ordinary(_))) => {
                self.keyed.insert(new.id.key, self.term);
            }
            (Op::Create(_), Outcome::Replayed(first))
                if self.keyed.get(&first.key).is_some_and(|of| *of != self.term) =>
            {
                self.mark("K08");
            }
            _ => {}
        }
    }

    /// Records a step of a bulk operation.
    pub(crate) fn stepped(&mut self, op: &Op<'_>, answer: &Outcome, model: &Model<'_>) {
        let name = match (op, answer) {
            (Op::BulkStart(begin), Outcome::Done) => begin.id,
            (Op::BulkSetState { to: BulkState::Running, .. }, Outcome::Done) => return self.mark("K26-resumed"),
            (Op::BulkStep(_), Outcome::Rejected(Rejection::OperationState)) => return self.mark("K26-again"),
            (Op::BulkStep(step), Outcome::Done) => {
                if model.items().iter().any(|(_, answer)| matches!(answer, Outcome::Rejected(_))) {
                    self.mark("K26-skipped");
                }
                let StepItems { actions, barred, .. } = StepItems::of(step);
                if !barred.is_empty() {
                    self.mark("K30-barred");
                }
                if model.items().len() < actions.len() {
                    self.mark("K30-room");
                }
                for (item, answer) in model.items() {
                    match (item, answer) {
                        (Op::Redrive(_) | Op::Readmit(_), Outcome::Redriven(_)) => self.mark("K25-redrive"),
                        (Op::Redrive(_) | Op::Readmit(_), Outcome::Rejected(Rejection::KeyConflict { .. })) => {
                            self.mark("K30-key")
                        }
                        (Op::Edit(_) | Op::Rewrite(_), Outcome::Edited(_)) => self.mark("K30-delayed"),
                        (Op::Delete(Delete { ended_at: Some(_), .. }), Outcome::Done) => self.mark("K25-purge-dead"),
                        (Op::Delete(_), Outcome::Done) => self.mark("K25-purge"),
                        (Op::Cancel { .. }, Outcome::Cancelled(_) | Outcome::CancelRequested(_)) => {
                            self.mark("K25-cancel")
                        }
                        _ => {}
                    }
                }
                step.id
            }
            _ => return,
        };
        let before = self.bulk.insert(name, self.term);
        if before.is_some_and(|before| before != self.term) {
            self.mark("K26-leader");
        }
    }

    /// Records a claim that found no task.
    pub(crate) fn nothing(&mut self, claim: &Claim<'_>, model: &Model<'_>) {
        if model.has_delayed() {
            self.mark("K14");
        }
        if model.has_paused_work(claim) {
            self.mark("K21");
        }
    }
}
