//! The steps by which a shard leaves the old rules of batches.

use base::{Index, ScheduleTime};

use crate::features::batches::replay::{Adopted, Version};
use crate::features::batches::store::Batches;

impl Batches {
    /// Returns the version whose rules the shard follows, unless it has adopted today's.
    pub(in crate::features::batches) fn old_version(&self) -> Option<Version> {
        match self.adopted {
            Adopted::Nothing => Some(Version::V0_3),
            Adopted::Steps => Some(Version::V0_4),
            Adopted::Reruns => None,
        }
    }

    /// Leaves all earlier rules in the entry `index`. Each batch follows with its next change.
    pub(crate) fn adopt_reruns(&mut self, index: Index, now: ScheduleTime) {
        self.adopt(index, now);
        self.adopted = Adopted::Reruns;
    }

    /// Leaves the rules of version 0.3 in the entry `index`.
    pub(in crate::features::batches) fn adopt(&mut self, index: Index, now: ScheduleTime) {
        if self.adopted != Adopted::Nothing {
            return;
        }
        self.adopted = Adopted::Steps;
        for row in self.resident.rows() {
            let can_close = self.resident.change(row, |batch| {
                let id = batch.header.id;
                batch.header.created_in = index;
                batch.store_results(|number, result| self.archive.put_result(&id, number, result));
                batch.closes_in_0_4()
            });
            if can_close {
                self.close(row, now);
            }
        }
    }

    /// Returns whether the shard follows today's rules.
    pub(crate) fn has_adopted(&self) -> bool {
        self.adopted == Adopted::Reruns
    }
}
