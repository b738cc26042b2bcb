//! Steps of the schedule clock. None deletes an ended task at once.

use base::{Millis, ScheduleTime};

use crate::format::tables::table_of;
use crate::state::slice::kept_for;
use crate::task::lifetime::length;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::task_state::State;

/// Longest time for which deletion waits after a step, on the lease clock. It lets an operator correct the time.
const WAIT_MAX: Millis = Millis(24 * 3_600_000);

/// Number of slices above which deletion does not wait. A node that runs only briefly between many long outages would
/// otherwise collect thousands.
const SLICES_MAX: usize = 1_000;

impl TaskStore {
    /// See [`crate::Op::CountOutage`].
    pub(crate) fn count_outage(&mut self, length: Millis) {
        self.tasks.due.outages = self.tasks.due.outages + length;
        // A leader that repeats the step after a crash then finds no outage.
        self.clocks.schedule = self.clocks.schedule + length;
    }

    /// See [`crate::Op::DoubtTime`].
    pub(crate) fn doubt_time(&mut self, by: Millis) {
        self.time_doubt = by;
    }

    pub(crate) fn time_doubt(&self) -> Millis {
        self.time_doubt
    }

    /// Prepares a step forward. A slice that it would bring near its end is kept for the rest of its time, up to
    /// [`WAIT_MAX`]. That time passes on the lease clock, like the window of an idempotency key.
    pub(crate) fn postpone_deletion(&mut self, step: Millis) {
        let now = self.clocks;
        if self.ended.slices.len() > SLICES_MAX {
            return;
        }
        for slice in &mut self.ended.slices {
            let rest = slice.ends(&self.policy.retention) - now.schedule;
            if (1..=step.0.saturating_add(WAIT_MAX.0)).contains(&rest.0) {
                let until = now.lease + rest.min(WAIT_MAX);
                if self.edition < Edition::V6 {
                    slice.hold_as_keyed(until, self.policy.idempotency_window);
                } else {
                    slice.held_until = slice.held_until.max(Some(until));
                }
                self.saves.slices = true;
            }
        }
    }

    /// Sets the schedule clock to that of the entry. Tasks that seem to have ended later are kept as if they had ended
    /// now.
    pub(crate) fn reset_time(&mut self) {
        let now = self.entry.stamps.schedule;
        let back = std::mem::replace(&mut self.clocks.schedule, now) - now;
        for state in [State::Completed, State::Failed, State::Dead] {
            let table = table_of(state);
            let general = kept_for(table, &self.policy.retention);
            let policies = self.tasks.queues.iter().filter_map(|queue| queue.limiter.as_ref());
            let longest = policies.filter_map(|own| own.view.policy.kept_for(state)).fold(general, Millis::max);
            for slice in self.ended.slices.iter_mut().filter(|slice| slice.table == table) {
                let kept = if slice.drops.is_some() { longest } else { general };
                let mut latest = now + length(kept) + kept;
                if let (true, Some(drops)) = (self.edition >= Edition::V6, slice.drops) {
                    // Its tasks may have ended under a policy that no longer exists.
                    latest = latest.max(ScheduleTime(drops.0.saturating_sub(back.0)));
                }
                if slice.ends(&self.policy.retention) > latest {
                    slice.drops = Some(latest);
                    self.saves.slices = true;
                }
            }
        }
    }
}
