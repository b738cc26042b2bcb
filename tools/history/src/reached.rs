//! Counts rare events that a shard's log shows. A run without an event did not test the code behind it.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Expired, Model};
use crate::record::{Answer, BulkState, Call, Claim, Delete, Rejection, State, Task};

/// The events of one shard's log so far. docs/internals/simulation.md lists the names.
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) marks: BTreeMap<&'static str, usize>,
    /// The term in which the previous entry was proposed; 0 at the start.
    term: u32,
    /// For the previous and the current entry, whether a lease was extended and whether one expired.
    before: (bool, bool),
    now: (bool, bool),
    /// For each live task with an idempotency key, the term in which it was created.
    keyed: BTreeMap<u64, u32>,
    /// Dead tasks that were redriven and are not completed yet.
    revived: BTreeSet<u64>,
    /// Whether the current operation redrives a task with another payload, or edits its schedule or priority.
    with_another: bool,
    /// For each bulk operation, the term of its last step.
    bulk: BTreeMap<u64, u32>,
}

impl Reached {
    fn mark(&mut self, name: &'static str) {
        *self.marks.entry(name).or_default() += 1;
    }

    /// Records a new entry, whose timestamps expired the leases in `expired`.
    pub(crate) fn entry(&mut self, term: u32, model: &Model, expired: &[Expired]) {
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
        let dead = |task: Task| model.view(task).is_some_and(|view| view.state == State::Dead);
        if expired.iter().any(|expired| expired.delay.is_none() && dead(expired.task)) {
            self.mark("K07-expiry");
        }
    }

    /// Records an operation before it is applied.
    pub(crate) fn asked(&mut self, call: &Call, model: &Model) {
        let before = match call {
            Call::Redrive(redrive) => model.view(redrive.task),
            Call::Edit(edit) => model.view(edit.task),
            _ => return,
        };
        self.with_another = before.is_some_and(|view| match call {
            Call::Redrive(redrive) => {
                if view.state == State::Dead {
                    self.revived.insert(redrive.task.key);
                }
                view.payload != redrive.payload
            }
            Call::Edit(edit) => edit.schedule.is_some() || edit.priority.is_some_and(|other| other != view.priority),
            _ => false,
        });
    }

    /// Records an operation after it was applied.
    pub(crate) fn answered(&mut self, call: &Call, answer: &Answer) {
        match (call, answer) {
            (Call::Extend { .. }, Answer::Extended { .. }) => {
                self.now.0 = true;
                if self.before.1 {
                    self.mark("K04");
                }
            }
            (Call::Complete { .. } | Call::Fail { .. }, Answer::Rejected(Rejection::LeaseLost { .. })) => {
                self.mark("K03")
            }
            (Call::Complete { lease, .. }, Answer::Finished { .. }) if self.revived.remove(&lease.task.key) => {
                self.mark("K17");
            }
            (Call::Nack { .. }, Answer::Deadlettered { .. }) => self.mark("K07-nack"),
            (Call::Edit(_), Answer::Edited(_)) if self.with_another => self.mark("K23-moved"),
            (Call::Edit(_), Answer::Rejected(Rejection::IsLeased)) => self.mark("K23-held"),
            (Call::Amend(_), Answer::Edited(_)) => self.mark("K23-dead"),
            (Call::Amend(_), Answer::Rejected(Rejection::RecordChanged)) => self.mark("K23-changed"),
            (Call::Redrive(_), Answer::Redriven(_)) if self.with_another => self.mark("K24"),
            (Call::Redrive(_), Answer::Rejected(Rejection::KeyConflict { .. })) => self.mark("K30-key"),
            (Call::Create(create), Answer::Created { task, .. }) if create.key.is_some() => {
                self.keyed.insert(task.key, self.term);
            }
            (Call::Create(_), Answer::Replayed(first))
                if self.keyed.get(&first.key).is_some_and(|of| *of != self.term) =>
            {
                self.mark("K08");
            }
            _ => {}
        }
    }

    /// Records a step of a bulk operation.
    pub(crate) fn stepped(&mut self, call: &Call, answer: &Answer, model: &Model) {
        let name = match (call, answer) {
            (Call::BulkStart(begin), Answer::Done) => begin.operation,
            (Call::BulkSetState { to: BulkState::Running, .. }, Answer::Done) => return self.mark("K26-resumed"),
            (Call::BulkStep(_), Answer::Rejected(Rejection::OperationState)) => return self.mark("K26-again"),
            (Call::BulkStep(step), Answer::Done) => {
                if model.items().iter().any(|(_, answer)| matches!(answer, Answer::Rejected(_))) {
                    self.mark("K26-skipped");
                }
                if !step.barred.is_empty() {
                    self.mark("K30-barred");
                }
                if model.items().len() < step.items.len() {
                    self.mark("K30-room");
                }
                for (item, answer) in model.items() {
                    match (item, answer) {
                        (Call::Redrive(_), Answer::Redriven(_)) => self.mark("K25-redrive"),
                        (Call::Redrive(_), Answer::Rejected(Rejection::KeyConflict { .. })) => self.mark("K30-key"),
                        (Call::Edit(_), Answer::Edited(_)) => self.mark("K30-delayed"),
                        (Call::Delete(Delete { ended_at: Some(_), .. }), Answer::Done) => self.mark("K25-purge-dead"),
                        (Call::Delete(_), Answer::Done) => self.mark("K25-purge"),
                        (Call::Cancel { .. }, Answer::Cancelled | Answer::CancelRequested) => self.mark("K25-cancel"),
                        _ => {}
                    }
                }
                step.operation
            }
            _ => return,
        };
        let before = self.bulk.insert(name, self.term);
        if before.is_some_and(|before| before != self.term) {
            self.mark("K26-leader");
        }
    }

    /// Records a claim that found no task.
    pub(crate) fn nothing(&mut self, claim: &Claim, model: &Model) {
        if model.has_delayed() {
            self.mark("K14");
        }
        if model.has_paused_work(claim) {
            self.mark("K21");
        }
    }
}
