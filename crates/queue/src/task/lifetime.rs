//! How long an ended task is kept, and which tasks share a slice. Source: docs/adr/0006-ended-tasks-in-slices.md.
//!
//! A task lasts for the retention time of its queue, and until its idempotency key expires. It joins a slice that is
//! deleted late enough, and at most a sixteenth of that time later. New slices end on a grid whose step is a power of
//! two, so all lifetimes within a factor of two share at most 32 slices, however many queues there are.

use base::{LeaseTime, Millis, ScheduleTime};

use crate::format::tables::table_of;
use crate::state::slice::{Slice, kept_for};
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::idempotency::scope_digest;
use crate::types::task::TaskView;

/// A task is deleted at most one part in this number of its lifetime late.
const SLICES_PER_LIFETIME: u64 = 16;

/// Minimum length of a slice.
const SLICE_MIN: Millis = Millis(1_000);

/// While a shard has this number of slices, new ones are as long as the lifetimes of their tasks.
pub const FINE_SLICES_MAX: usize = 768;

/// Returns the length of the slices of a lifetime.
pub(super) fn length(kept: Millis) -> Millis {
    Millis(kept.0 / SLICES_PER_LIFETIME).max(SLICE_MIN)
}

/// How long a task must be kept.
struct Lifetime {
    /// A slice with only this task.
    exact: Slice,
    retention: Millis,
    /// The window of the task's key, if the key outlasts the retention.
    window: Option<Millis>,
}

impl Lifetime {
    /// Returns a slice that lasts up to `length` longer.
    fn rounded_up(&self, length: Millis) -> Slice {
        let on_grid = |time: u64| time.checked_next_multiple_of(1 << length.0.ilog2()).unwrap_or(time);
        let mut slice = self.exact;
        if self.window.is_some() {
            slice.last_keyed = slice.last_keyed.map(|time| LeaseTime(on_grid(time.0)));
            slice.held_until = slice.held_until.map(|time| LeaseTime(on_grid(time.0)));
        } else if let Some(drops) = slice.drops {
            slice.closes = ScheduleTime(on_grid(drops.0));
            slice.drops = Some(slice.closes);
        } else {
            // These tasks have one retention time and end in order, so they need no grid.
            slice.closes = slice.closes + Millis(length.0 - 1);
        }
        slice
    }
}

impl TaskStore {
    /// Returns for how long the idempotency key of a batch keeps it. Before edition 6, keys keep no batch.
    pub(crate) fn batch_key_window(&self) -> Millis {
        if self.edition >= Edition::V6 { self.policy.idempotency_window } else { Millis(0) }
    }

    /// Returns the lifetime of a task that ends now.
    fn lifetime(&self, queue: u32, task: &TaskView) -> Lifetime {
        let (table, now) = (table_of(task.state), self.clocks);
        let own = self.queue_policy(queue).and_then(|own| own.kept_for(task.state));
        let retention = own.unwrap_or(kept_for(table, &self.policy.retention));
        let drops = own.map(|kept| now.schedule + kept);
        let closes = drops.unwrap_or(now.schedule + Millis(1));
        let mut exact = Slice { table, opens: Some(now.schedule), closes, drops, ..Slice::default() };
        let text = Some(&task.idempotency_key).filter(|text| !text.is_empty());
        let key = text.and_then(|text| self.key_of(task.id.key, &scope_digest(&task.tenant, &task.command, text)));
        let Some(key) = key else { return Lifetime { exact, retention, window: None } };
        let end = key.end(self.policy.idempotency_window);
        match key.window {
            Some(_) => exact.held_until = Some(end),
            None => exact.last_keyed = Some(key.since),
        }
        Lifetime { exact, retention, window: (end - now.lease > retention).then(|| end - key.since) }
    }

    /// Returns the place of the slice for a task that ends now.
    pub(super) fn slice_for(&mut self, queue: u32, task: &TaskView) -> usize {
        let lifetime = self.lifetime(queue, task);
        let kept = lifetime.window.unwrap_or(lifetime.retention);
        let length = if self.ended.slices.len() < FINE_SLICES_MAX { length(kept) } else { kept.max(SLICE_MIN) };
        let remaining = |slice: &Slice| slice.remaining(&self.policy, self.clocks);
        let least = remaining(&lifetime.exact);
        let fits =
            |slice: &Slice| slice.is_like(&lifetime.exact) && (least..=least + length).contains(&remaining(slice));
        let Some(place) = self.ended.slices.iter().rposition(fits) else {
            return self.add_slice(lifetime.rounded_up(length));
        };
        let joined = self.ended.slices[place].with(&lifetime.exact);
        self.saves.slices |= std::mem::replace(&mut self.ended.slices[place], joined) != joined;
        place
    }

    /// Shortens the open slices to the new settings. A sixteenth of ten years must not delay a retention of an hour.
    pub(super) fn fit_slices_to_settings(&mut self) {
        for slice in &mut self.ended.slices {
            if slice.drops.is_none() {
                let latest = self.clocks.schedule + length(kept_for(slice.table, &self.policy.retention));
                slice.closes = slice.closes.min(latest);
            }
            if slice.opens.is_some() {
                slice.last_keyed = slice.last_keyed.min(Some(self.clocks.lease));
            }
        }
        self.saves.slices = true;
    }
}
