//! The rules of versions 0.3 and 0.4. Old logs depend on them, so do not change them.
//!
//! Every log begins with these rules. [`BatchOp::Adopt`] ends those of 0.3. [`BatchOp::AdoptReruns`] ends both, and a
//! leader's first entry contains it.
//!
//! | | 0.3 | 0.4 |
//! |---|---|---|
//! | storage | in memory, within the `limits` | as today, but a batch closes when no task waits or can be redriven |
//! | results | in memory; a task gets copies | as today, if a task depends on them |
//! | steps | one step decides on all tasks | as today |
//! | child batches | refused | accepted, and recognised only by the key of their request |
//! | a redrive | repeats no dependent task | the same |

mod adoption;
pub(super) mod limits;
pub(super) mod rules;
pub(super) mod steps;

use crate::features::batches::batch::Batch;
use crate::features::batches::part::{HeldResult, Stage};
use crate::types::batches::{AddTasks, BatchOp};
use crate::types::options::StoredResult;

/// Maximum size of the results that a task receives in version 0.3, in bytes.
pub(super) const RESULTS_BYTES_MAX: usize = 64 << 10;

/// The last adoption that a shard has applied. Checkpoints contain the numbers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Adopted {
    #[default]
    Nothing = 0,
    Steps = 1,
    Reruns = 2,
}

/// An old version of the rules.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V0_3,
    V0_4,
}

impl Version {
    /// Returns whether this version lacks an operation.
    pub(super) fn refuses(self, op: &BatchOp<'_>) -> bool {
        match op {
            BatchOp::Add(AddTasks { recognition: Some(_), .. } | AddTasks { keeps_runs: true, .. }) => true,
            BatchOp::Add(request) => self == Version::V0_3 && request.is_extended(),
            op => matches!(
                op,
                BatchOp::Held(_) | BatchOp::Rerun(_) | BatchOp::Skip { .. } | BatchOp::CancelWaiting { .. }
            ),
        }
    }
}

impl Batch {
    /// Whether version 0.4 closes the batch: no task waits, and none can be redriven.
    pub(super) fn closes_in_0_4(&self) -> bool {
        self.header.is_sealed && self.is_idle() && self.sums().counts.waiting == 0 && self.sums().redrivable == 0
    }

    /// Moves the results of version 0.3 out of memory. `store` receives those that are needed, with the numbers of
    /// their tasks.
    pub(super) fn store_results(&mut self, mut store: impl FnMut(u32, &[u8]) -> StoredResult) {
        for number in 0..self.parts().len() as u32 {
            if let Stage::Ended { task, state, result: Some(HeldResult::Inline(result)) } = &self.part(number).stage {
                let result = self.needs_result(number).then(|| HeldResult::Stored(store(number, result)));
                self.enter(number, Stage::Ended { task: *task, state: *state, result });
            }
        }
    }
}
