//! A bulk operation, and the tasks that it may and must process.

use std::collections::BTreeSet;

use queue::bulk::steps::Plan;
use queue::bulk::{BulkStart, BulkState, Operation};
use queue::{Rejection, TaskId};

/// A bulk operation.
#[derive(Clone)]
pub(crate) struct Bulk<'a> {
    pub(crate) begin: BulkStart<'a>,
    /// The entry that started the operation.
    pub(crate) begun: u64,
    pub(crate) plan: Plan,
    pub(crate) progress: Operation,
    /// Tasks that have matched at any time since the start.
    pub(crate) fitting: BTreeSet<u64>,
    /// Those of them that have not changed since the start.
    pub(crate) steady: BTreeSet<u64>,
    /// Tasks that the operation has processed.
    pub(crate) touched: BTreeSet<u64>,
    /// The number of tasks that it has skipped because of their batches. The log does not name them.
    pub(crate) barred: usize,
    /// The queue of the task for which its last step found no room, and the limit.
    pub(crate) held_by: Option<(&'a str, Rejection)>,
}

/// A violation by a step: the property, a description, and the task.
pub type Violation = (&'static str, String, Option<TaskId>);

impl<'a> Bulk<'a> {
    pub(crate) fn overlaps(&self, begin: &BulkStart<'a>) -> bool {
        let (own, other) = (&self.begin.commands, &begin.commands);
        self.progress.state == BulkState::Running
            && self.begin.tenant == begin.tenant
            && self.begin.kind == begin.kind
            && (own.is_empty() || other.is_empty() || own.iter().any(|command| other.contains(command)))
    }

    /// Whether it waits for room that a task of this queue would take.
    pub(crate) fn awaits(&self, tenant: &'a str, command: &'a str) -> bool {
        self.progress.state == BulkState::Running
            && self.begin.tenant == tenant
            && self.held_by.is_some_and(|(own, limit)| own == command || limit != Rejection::QueueFull)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.progress.state == BulkState::Succeeded
    }
}
