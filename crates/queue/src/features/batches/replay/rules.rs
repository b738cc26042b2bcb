//! Chooses between today's rules and those of [old logs](super).

use crate::features::batches::batch::Batch;
use crate::features::batches::part::Part;
use crate::features::batches::replay::Version;
use crate::features::batches::replay::steps::OldSteps;
use crate::types::batches::AddTasks;

/// The rules under which a batch changes. Its methods are the changes that every version has.
#[derive(Clone, Copy)]
pub(in crate::features::batches) struct Rules {
    /// Maximum number of tasks on which a step decides.
    pub(in crate::features::batches) step: usize,
    /// Set until the shard adopts today's rules.
    pub(in crate::features::batches) old: Option<Version>,
}

impl Rules {
    pub(in crate::features::batches) fn add(self, batch: &mut Batch, request: &AddTasks<'_>, parts: Vec<Part>) {
        match self.old {
            None => batch.add(request, parts, self.step),
            Some(version) => OldSteps::new(batch, version, self.step).add(request, parts),
        }
    }

    pub(in crate::features::batches) fn cancel(self, batch: &mut Batch) {
        match self.old {
            None => batch.cancel(self.step),
            Some(version) => OldSteps::new(batch, version, self.step).cancel(),
        }
    }

    pub(in crate::features::batches) fn take_step(self, batch: &mut Batch) {
        match self.old {
            None => batch.step(self.step),
            Some(version) => OldSteps::new(batch, version, self.step).step(),
        }
    }
}
