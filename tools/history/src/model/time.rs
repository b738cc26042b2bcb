//! Steps of the schedule clock.

use queue::Outcome;

use super::Model;
use super::state::Slice;
use super::state::batch::Residence;

impl Model<'_> {
    /// Returns the time at which a slice is deleted.
    pub(super) fn end_of(&self, slice: &Slice) -> u64 {
        slice.drops.unwrap_or_else(|| slice.closes.saturating_add(self.kept(slice.kind)))
    }

    /// Keeps the tasks that a step of `by` ms brings within a day of their deletion for the rest of their time, up to
    /// a day, on the lease clock.
    pub(super) fn postpone_deletion(&mut self, by: u64) -> Outcome {
        const DAY: u64 = 86_400_000;
        for place in 0..self.slices.len() {
            let rest = self.end_of(&self.slices[place]).saturating_sub(self.schedule);
            if rest > 0 && rest <= by.saturating_add(DAY) {
                let keyed = (self.lease + rest.min(DAY)).saturating_sub(self.policy.idempotency_window.0);
                let slice = &mut self.slices[place];
                match self.has_adopted {
                    true => slice.held_until = slice.held_until.max(Some(self.lease + rest.min(DAY))),
                    false => slice.last_keyed = slice.last_keyed.max(Some(keyed)),
                }
            }
        }
        Outcome::Done
    }

    /// Returns the running time for which a closed batch is kept at least.
    pub(super) fn window_of_batches(&self) -> u64 {
        if self.has_adopted { self.policy.idempotency_window.0 } else { 0 }
    }

    /// Advances the delays and the schedule clock. The last window in the life of a closed batch does not advance.
    pub(super) fn count_outage(&mut self, length: u64) -> Outcome {
        let window = self.window_of_batches();
        let longer = window.saturating_sub(self.batch_limits.kept_for.0);
        for batch in self.batches.values_mut() {
            if let Residence::Closed { until } = &mut batch.residence {
                let before_window = (*until + longer).saturating_sub(self.schedule + window);
                *until += length.saturating_sub(before_window);
            }
        }
        (self.outages, self.schedule) = (self.outages + length, self.schedule + length);
        Outcome::Done
    }

    /// Sets the schedule clock to that of the entry. No task is kept longer than one that ends now.
    pub(super) fn reset_time(&mut self) -> Outcome {
        let back = std::mem::replace(&mut self.schedule, self.stamped).saturating_sub(self.stamped);
        for place in 0..self.slices.len() {
            let kept = self.kept(self.slices[place].kind);
            let latest = self.schedule.saturating_add((kept / 16).max(1_000)).saturating_add(kept);
            let moved = self.slices[place].drops.filter(|_| self.has_adopted).map(|drops| drops.saturating_sub(back));
            let latest = latest.max(moved.unwrap_or(0));
            if self.end_of(&self.slices[place]) > latest {
                self.slices[place].drops = Some(latest);
            }
        }
        Outcome::Done
    }
}
