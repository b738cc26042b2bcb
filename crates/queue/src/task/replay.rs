//! The rules about tasks of earlier [editions](Edition), and the conversions that end them. Old logs depend on these
//! rules, so do not change them.

use base::rows::TableId;
use base::{Index, LeaseTime, Millis, ScheduleTime};

use crate::format::tables::{COMPLETED, table_of};
use crate::state::slice::{Slice, kept_for};
use crate::task::lifetime::length;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// Maximum number of slices of a table for queues with a retention time of their own.
const OWN_SLICES_MAX: usize = 100;

/// The conversions.
impl TaskStore {
    /// See [`crate::Op::Adopt`].
    pub(crate) fn adopt(&mut self, edition: Edition) {
        self.adopt_rules(false);
        self.record_instances();
        self.sessions.forgotten.get_or_insert(0);
        self.edition = self.edition.max(edition);
        if self.edition >= Edition::V7 {
            self.ended.ledger.name_queues();
        }
    }

    /// See [`crate::Op::AdoptRules`].
    pub(crate) fn adopt_rules(&mut self, is_from_0_4: bool) {
        if self.edition < Edition::V6 {
            self.edition = Edition::V6;
            self.from_0_4_before = is_from_0_4.then_some(self.entry.index);
            self.tasks.adopted_in = Some(self.entry.index);
            self.events.digest = 0;
            self.hold_legacy_slices();
        }
    }

    /// Lets histories name the instances of workers from now on.
    pub(crate) fn record_instances(&mut self) {
        self.records_instances = true;
    }

    /// Returns the first entry whose data does not come from version 0.4 or earlier, as far as the log says.
    pub(crate) fn end_of_0_4(&self) -> Index {
        self.from_0_4_before.unwrap_or_default()
    }

    /// See [`crate::QueueMachine::is_from_0_4`].
    pub(crate) fn is_from_0_4(&self) -> bool {
        if self.edition < Edition::V6 { self.was_converted_from_0_4 } else { self.from_0_4_before.is_some() }
    }
}

impl Slice {
    /// Holds a slice `until` a time under [`Edition::V5`], which knows only the holds of idempotency keys.
    pub(super) fn hold_as_keyed(&mut self, until: LeaseTime, key_window: Millis) {
        self.last_keyed = self.last_keyed.max(Some(LeaseTime(until.0.saturating_sub(key_window.0))));
    }
}

/// The slices of [`Edition::V5`].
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
    fn hold_legacy_slices(&mut self) {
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
