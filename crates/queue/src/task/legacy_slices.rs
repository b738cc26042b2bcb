//! How versions up to 0.5 choose slices. A shard does the same until [`crate::Op::AdoptRules`], because members of two
//! versions apply the same log.

use base::rows::TableId;
use base::{Millis, ScheduleTime};

use crate::format::tables::{COMPLETED, table_of};
use crate::state::slice::{Slice, kept_for};
use crate::task::lifetime::length;
use crate::task::store::TaskStore;
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// Maximum number of slices of a table for queues with a retention time of their own.
const OWN_SLICES_MAX: usize = 100;

impl TaskStore {
    /// Returns the place of the slice for a task that ends now.
    pub(super) fn legacy_slice_for(&mut self, queue: u32, view: &TaskView) -> usize {
        let table = table_of(view.state);
        let place = match self.queue_policy(queue).and_then(|own| own.kept_for(view.state)) {
            Some(kept) => self.own_slice(table, kept),
            None => self.general_slice(table),
        };
        let window = self.own_window(queue).unwrap_or_default();
        let keyed_at = self.clocks.lease + Millis(window.0.saturating_sub(self.policy.idempotency_window.0));
        let slice = &mut self.ended.slices[place];
        if !view.idempotency_key.is_empty() && slice.last_keyed < Some(keyed_at) {
            slice.last_keyed = Some(keyed_at);
            self.saves.slices = true;
        }
        place
    }

    /// Keeps these slices for the windows of queues even if that of the settings becomes shorter.
    pub(super) fn hold_legacy_slices(&mut self) {
        if self.tasks.queues.numbered_from(0).any(|(queue, _)| self.own_window(queue).is_some()) {
            self.ended.slices.iter_mut().for_each(|slice| slice.held_until = Some(slice.released(&self.policy)));
            self.saves.slices = true;
        }
    }

    /// Returns the slice for a task that ends now and is kept for the general retention time.
    fn general_slice(&mut self, table: TableId) -> usize {
        let now = self.clocks.schedule;
        let is_open = |slice: &Slice| slice.table == table && slice.drops.is_none() && now < slice.closes;
        match self.ended.slices.iter().rposition(is_open) {
            Some(open) => open,
            None => {
                let closes = now + length(kept_for(table, &self.policy.retention));
                self.add_slice(Slice { table, closes, ..Slice::default() })
            }
        }
    }

    /// Returns the slice for a task that ends now and is kept for `kept`: the first one that is deleted late enough,
    /// and not much later.
    fn own_slice(&mut self, table: TableId, kept: Millis) -> usize {
        let over = self.clocks.schedule + kept;
        let own = self.ended.slices.iter().enumerate().filter(|(_, slice)| slice.table == table);
        let mut own: Vec<(ScheduleTime, usize)> =
            own.filter_map(|(place, slice)| Some((slice.drops?, place))).collect();
        own.sort_unstable();
        let fitting = own.iter().find(|(drops, _)| *drops >= over);
        let last = over + length(kept);
        match (fitting, own.last()) {
            (Some((drops, place)), _) if *drops <= last || own.len() >= OWN_SLICES_MAX => *place,
            (None, Some((_, place))) if own.len() >= OWN_SLICES_MAX => {
                let slice = &mut self.ended.slices[*place];
                (slice.closes, slice.drops) = (last, Some(last));
                self.saves.slices = true;
                *place
            }
            _ => self.add_slice(Slice { table, closes: last, drops: Some(last), ..Slice::default() }),
        }
    }

    /// Returns the slice of a completed task, or one that is deleted a little later. Assumes that the retention time of
    /// its queue has not changed since.
    pub(crate) fn slice_of_completed(&self, queue: u32, finished_at: ScheduleTime) -> Option<u32> {
        let mut slices = self.ended.slices.iter().filter(|slice| slice.table == COMPLETED);
        let slice = match self.queue_policy(queue).and_then(|own| own.kept_for(State::Completed)) {
            Some(kept) => {
                let over = finished_at + kept;
                let own: Vec<_> = slices.filter(|slice| slice.drops >= Some(over)).collect();
                // `own_slice` chose one of these, unless there were too many slices. Other queues may have added some
                // since.
                let usual = own.iter().filter(|slice| slice.drops <= Some(over + length(kept)));
                usual.max_by_key(|slice| slice.drops).or(own.iter().min_by_key(|slice| slice.drops)).copied()
            }
            None => slices.find(|slice| slice.drops.is_none() && finished_at < slice.closes),
        };
        slice.map(|slice| slice.number)
    }
}
