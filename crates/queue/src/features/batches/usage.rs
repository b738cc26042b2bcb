//! What batches occupy in memory, for the limits of their tenants.

use crate::types::batch_limits::{BatchLimit, BatchLimits};

/// What batches occupy in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(super) batches: usize,
    /// Batches that are open or have a running task.
    pub(super) not_ended: usize,
    /// Tasks and callback tasks.
    pub(crate) tasks: usize,
    /// Those tasks that have not started.
    pub(crate) waiting: usize,
    /// The size of the waiting tasks, of those that may run again, and of the results in memory.
    pub(crate) bytes: usize,
    /// The size of the tasks that wait for capacity in the shards of their queues.
    pub(super) held_bytes: usize,
    /// The size of the results and errors in the checkpoint.
    pub(super) copied_bytes: usize,
}

impl Usage {
    pub(super) fn add(&mut self, other: Usage) {
        self.batches += other.batches;
        self.not_ended += other.not_ended;
        self.tasks += other.tasks;
        self.waiting += other.waiting;
        self.bytes += other.bytes;
        self.held_bytes += other.held_bytes;
        self.copied_bytes += other.copied_bytes;
    }

    pub(super) fn subtract(&mut self, other: Usage) {
        self.batches -= other.batches;
        self.not_ended -= other.not_ended;
        self.tasks -= other.tasks;
        self.waiting -= other.waiting;
        self.bytes -= other.bytes;
        self.held_bytes -= other.held_bytes;
        self.copied_bytes -= other.copied_bytes;
    }

    /// Returns the limit that a tenant with this usage exceeds by adding `more`. A woken batch can take a tenant above
    /// a limit, so only what grows is compared.
    pub(super) fn exceeded_by(self, more: Usage, limits: &BatchLimits) -> Option<BatchLimit> {
        let exceeds = |used: usize, more: usize, max: usize| more > 0 && used + more > max;
        if exceeds(self.batches, more.batches, limits.tenant_batches) {
            Some(BatchLimit::TenantBatches)
        } else if exceeds(self.tasks, more.tasks, limits.tenant_tasks) {
            Some(BatchLimit::TenantTasks)
        } else if exceeds(self.bytes + self.held_bytes, more.bytes, limits.tenant_bytes) {
            Some(BatchLimit::TenantBytes)
        } else {
            None
        }
    }
}
