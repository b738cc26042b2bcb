//! Finds the tasks whose definitions a rerun must bring, outside of apply. It foresees what [`super::runs`] will do.

use std::collections::BTreeSet;

use crate::types::batches::{PartView, Standing};
use crate::types::create::Create;
use crate::types::options::TaskMetadata;
use crate::types::task::{Payload, TaskView};

/// The tasks that a rerun affects. The caller passes all tasks of the batch to [`RerunPlan::visit`] in their order, and
/// repeats that while [`RerunPlan::needs_pass`].
pub struct RerunPlan {
    from: u32,
    /// The tasks that run again or are superseded.
    affected: BTreeSet<u32>,
    /// The first of them that does not follow all, and its value before this pass.
    first_awaited: u32,
    passed_with: u32,
}

impl RerunPlan {
    /// Begins the plan for a rerun of this task.
    pub fn new(from: &PartView) -> RerunPlan {
        let first_awaited = if from.follows_all { u32::MAX } else { from.number };
        RerunPlan { from: from.number, affected: [from.number].into(), first_awaited, passed_with: first_awaited }
    }

    /// Returns whether a task other than the first one runs again, and the batch lacks its definition.
    pub fn visit(&mut self, part: &PartView) -> bool {
        if part.number == self.from || part.standing == Standing::Superseded {
            return false;
        }
        let is_superseded = part.parent.is_some_and(|parent| self.affected.contains(&parent));
        let horizon = if part.horizon == 0 { u32::MAX } else { part.horizon };
        let follows = (part.is_after_all && self.first_awaited < horizon)
            || part.depends_on.iter().any(|on| self.affected.contains(on));
        let runs_again = follows && (part.has_started || part.held.is_some()) && part.standing != Standing::Skipped;
        if is_superseded || runs_again {
            self.affected.insert(part.number);
            if !part.follows_all {
                self.first_awaited = self.first_awaited.min(part.number);
            }
        }
        runs_again && !is_superseded && part.definition.is_none()
    }

    /// Ends a pass. Returns whether it may have missed a task that depends on all, and so on later tasks.
    pub fn needs_pass(&mut self) -> bool {
        std::mem::replace(&mut self.passed_with, self.first_awaited) != self.first_awaited
    }
}

/// Returns the creation of a task like this one, without a delay and an expiry. `None` if its payload is not in memory.
pub fn definition_of(task: &TaskView) -> Option<Create<'_>> {
    let Payload::Resident(payload) = &task.payload else { return None };
    let options = task.options.as_deref().map(|options| TaskMetadata {
        trace_parent: options.trace_parent.clone(),
        trace_state: options.trace_state.clone(),
        payload_encoding: options.payload_encoding,
        scheduled: options.scheduled.clone(),
        retry: options.retry,
        attempt_timeout: options.attempt_timeout,
        labels: options.labels.clone(),
        ordering_key: options.ordering_key.clone(),
        fairness_key: options.fairness_key.clone(),
        ..TaskMetadata::default()
    });
    Some(Create {
        priority: task.priority,
        webhook: &task.webhook,
        max_attempts: Some(task.max_attempts),
        options: options.and_then(TaskMetadata::stored),
        ..Create::new(&task.tenant, &task.command, payload)
    })
}
