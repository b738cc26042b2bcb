//! Where the home of a batch keeps it: in memory, dormant or closed. The limits count the batches in memory.

use super::state::Model;
use super::state::batch::{Batch, Residence};
use crate::record::{AddTasks, BatchLimit, Rejection};

impl Model {
    /// Moves idle batches out of memory, and deletes closed ones whose time is over.
    pub(super) fn tidy_batches(&mut self) {
        let limits = self.batch_limits;
        let now = self.schedule;
        self.batches.retain(|_, batch| !matches!(batch.residence, Residence::Closed { until } if until <= now));
        for batch in
            self.batches.values_mut().filter(|batch| self.has_adopted && batch.residence == Residence::Resident)
        {
            let is_small = batch.bytes() <= limits.dormant_bytes && batch.tasks() <= limits.dormant_tasks;
            if batch.is_idle() && batch.updated_at + limits.idle_for <= now && is_small {
                batch.residence = Residence::Dormant;
            }
        }
    }

    pub(super) fn adopt(&mut self) {
        if !std::mem::replace(&mut self.has_adopted, true) {
            for id in self.batches.keys().copied().collect::<Vec<_>>() {
                self.batches.entry(id).and_modify(|batch| batch.created_in = self.index);
                self.close_if_final(id);
            }
        }
    }

    pub(super) fn close_if_final(&mut self, id: u64) {
        if self.has_adopted && self.batches[&id].can_close() {
            self.close(id);
        }
    }

    fn close(&mut self, id: u64) {
        let kept_for = self.batch_limits.kept_for;
        if self.slice_of_batches <= self.schedule {
            self.slice_of_batches = self.schedule + kept_for / 7;
        }
        let batch = self.batches.get_mut(&id).expect("the batch exists");
        batch.residence = Residence::Closed { until: self.slice_of_batches + kept_for };
        let latest = self.closed_creations.entry(group_of(id)).or_default();
        *latest = batch.created_in.max(*latest);
    }

    /// Checks that a new batch does not repeat a closed one.
    pub(super) fn check_absent(&self, request: &AddTasks) -> Result<(), Rejection> {
        let may_have_closed = self.closed_creations.get(&group_of(request.id)) > Some(&request.absent_at);
        if may_have_closed { Err(Rejection::RecordChanged) } else { Ok(()) }
    }

    /// Checks the limits for a batch that a request has grown from `before` to `after`.
    pub(super) fn check_batch_limits(&self, before: Option<&Batch>, after: &Batch) -> Result<(), Rejection> {
        let limits = self.batch_limits;
        let of_tenant = || {
            self.batches.values().filter(|batch| batch.residence == Residence::Resident && batch.tenant == after.tenant)
        };
        let exceeds = |measure: fn(&Batch) -> u64, max: u64| {
            let more = measure(after) - before.map_or(0, measure);
            more > 0 && of_tenant().map(measure).sum::<u64>() + more > max
        };
        let after_all = after.parts.iter().filter(|part| part.after_all().is_some()).count() as u64;
        let reached = [
            (after.tasks() > limits.tasks, BatchLimit::Tasks),
            (after.bytes() > limits.bytes, BatchLimit::Bytes),
            (after_all > limits.after_all, BatchLimit::AfterAll),
            (exceeds(|_| 1, limits.tenant_batches), BatchLimit::TenantBatches),
            (exceeds(Batch::parts, limits.tenant_tasks), BatchLimit::TenantTasks),
            (exceeds(Batch::bytes, limits.tenant_bytes), BatchLimit::TenantBytes),
        ];
        match reached.into_iter().find(|(is_reached, _)| *is_reached && self.has_adopted) {
            Some((_, limit)) => Err(Rejection::BatchLimit(limit)),
            None => Ok(()),
        }
    }

    pub(super) fn wake_batch(&mut self, id: u64, updated_at: u64) -> Result<(), Rejection> {
        let is_it = |batch: &&mut Batch| batch.residence == Residence::Dormant && batch.updated_at == updated_at;
        let batch = self.batches.get_mut(&id).filter(is_it).ok_or(Rejection::RecordChanged)?;
        batch.residence = Residence::Resident;
        batch.updated_at = self.schedule;
        std::mem::take(&mut batch.parked).iter().for_each(|report| self.hear(report));
        Ok(())
    }

    /// `has_record`: the operation carries the record, which a dormant batch needs.
    pub(super) fn expire_batch(&mut self, id: u64, updated_at: u64, has_record: bool) -> Result<(), Rejection> {
        let is_old = self.has_adopted && updated_at + self.batch_limits.kept_for <= self.schedule;
        let can_expire = |batch: &&mut Batch| {
            let is_at_hand =
                batch.residence == Residence::Resident || (batch.residence == Residence::Dormant && has_record);
            is_old && is_at_hand && batch.updated_at == updated_at && batch.is_idle() && batch.parked.is_empty()
        };
        let batch = self.batches.get_mut(&id).filter(can_expire).ok_or(Rejection::RecordChanged)?;
        batch.residence = Residence::Resident;
        if batch.sealed && !batch.has_waiting_task() {
            self.close(id);
        } else {
            self.cancel_batch(id);
        }
        Ok(())
    }
}

/// Returns the third byte of a batch's id.
fn group_of(id: u64) -> u8 {
    (id >> 16) as u8
}
