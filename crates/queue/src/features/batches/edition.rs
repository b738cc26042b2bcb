//! Chooses between today's rules and those of [old logs](super::old).

use crate::features::batches::batch::Batch;
use crate::features::batches::old::Version;
use crate::features::batches::old::steps::OldSteps;
use crate::features::batches::part::Part;
use crate::types::batches::AddTasks;

/// The rules under which a batch changes. Its methods are the changes that every version has.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Maximum number of tasks on which a step decides.
    pub(super) step: usize,
    /// Set until the shard adopts today's rules.
    pub(super) old: Option<Version>,
}

impl Rules {
    pub(super) fn add(self, batch: &mut Batch, request: &AddTasks<'_>, parts: Vec<Part>) {
        match self.old {
            None => batch.add(request, parts, self.step),
            Some(version) => OldSteps::new(batch, version, self.step).add(request, parts),
        }
    }

    pub(super) fn cancel(self, batch: &mut Batch) {
        match self.old {
            None => batch.cancel(self.step),
            Some(version) => OldSteps::new(batch, version, self.step).cancel(),
        }
    }

    pub(super) fn take_step(self, batch: &mut Batch) {
        match self.old {
            None => batch.step(self.step),
            Some(version) => OldSteps::new(batch, version, self.step).step(),
        }
    }
}
