//! The numbers by which a batch notices that a run of a task no longer counts. [`super::runs`] uses them.

/// Counts the discarded runs of a task. A report names its run, so the batch ignores one about an earlier run.
///
/// For a child batch, it counts the requests that have extended the batch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Run(pub(super) u32);

impl Run {
    pub(super) fn advance(&mut self) {
        self.0 += 1;
    }

    /// Returns a number that grows whenever the children of the task are discarded. Each child stores it.
    pub(super) fn generation(self, revision: Revision) -> u32 {
        self.0 + revision.0
    }
}

/// Counts the changes of a task's payload, as its queue has reported them.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Revision(pub(super) u32);

/// Counts how often the outcome of a task was revoked, for example by a redrive. Its dependents use the number to
/// notice stale inputs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Revocations(pub(super) u32);

impl Revocations {
    pub(super) fn advance(&mut self) {
        self.0 = self.0.wrapping_add(1);
    }
}

/// Identifies the inputs with which a task has started. The task is outdated if its current basis differs.
///
/// For a task with named dependencies, this is the sum of their revocations. A callback task stores the state of
/// its batch here. A task that depends on all uses its [`Horizon`] instead.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Basis(pub(super) u32);

impl Basis {
    /// Returns the basis of a task from the revocations of its dependencies. They only grow, so their sum changes with
    /// each of them.
    pub(super) fn of(dependencies: impl Iterator<Item = Revocations>) -> Basis {
        Basis(dependencies.fold(0, |sum, revocations| sum.wrapping_add(revocations.0)))
    }
}

/// The number of parts that the batch had when a task that depends on all has started. The task has not read the
/// results of later parts. 0 for other tasks.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Horizon(pub(super) u32);

impl Horizon {
    /// Returns whether the task has read the result of part `number`. `None` if it has started before version 0.5,
    /// which has not recorded that.
    pub(super) fn covers(self, number: u32) -> Option<bool> {
        (self.0 > 0).then_some(number < self.0)
    }
}
