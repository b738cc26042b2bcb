//! Which ended tasks are deleted together. The model has no queues with a retention or a window of their own.
//! Source: docs/adr/0006-ended-tasks-in-slices.md.

use queue::State;

use super::Model;
use super::state::Slice;

fn sixteenth(time: u64) -> u64 {
    (time / 16).max(1_000)
}

impl Model<'_> {
    /// Returns the time until a slice is deleted.
    pub(super) fn remaining(&self, slice: &Slice) -> u64 {
        let keys_end = slice.last_keyed.map(|last| last.saturating_add(self.policy.idempotency_window.0));
        let held = keys_end.max(slice.held_until).unwrap_or(0);
        self.end_of(slice).saturating_sub(self.schedule).max(held.saturating_sub(self.lease))
    }

    /// Adds a task that ends now to a slice, and returns its number.
    pub(super) fn add_to_slice(&mut self, key: u64, kind: State) -> u32 {
        let (task, now, kept) = (&self.tasks[&key], self.schedule, self.kept(kind));
        let window = self.policy.idempotency_window.0;
        let bound = task.key.and_then(|name| self.bound.get(&((task.tenant, task.command), name)));
        let since = bound.filter(|bound| bound.task == key && bound.since != u64::MAX).map(|bound| bound.since);
        let key_left = since.map_or(0, |since| (since + window).saturating_sub(self.lease));
        let keyed = if self.has_adopted { since.filter(|_| key_left > 0) } else { task.key.map(|_| self.lease) };
        let (least, length) = if key_left > kept { (key_left, sixteenth(window)) } else { (kept + 1, sixteenth(kept)) };
        let fits = |slice: &Slice| match self.has_adopted {
            false => now < slice.closes,
            true => {
                let is_alike = slice.opens.is_some() && slice.last_keyed.is_some() == keyed.is_some();
                is_alike && slice.held_until.is_none() && (least..=least + length).contains(&self.remaining(slice))
            }
        };
        let found = self.slices.iter().rposition(|slice| slice.kind == kind && slice.drops.is_none() && fits(slice));
        let place = found.unwrap_or_else(|| {
            let (closes, last_keyed) = match self.has_adopted && key_left > kept {
                true => (now, keyed.map(|since| since.next_multiple_of(1 << length.ilog2()))),
                false => (now.saturating_add(sixteenth(kept)), None),
            };
            let (number, opens, members) = (self.next_slice, self.has_adopted.then_some(now), Vec::new());
            self.slices.push(Slice { number, kind, opens, closes, drops: None, last_keyed, held_until: None, members });
            self.next_slice += 1;
            self.slices.len() - 1
        });
        let slice = &mut self.slices[place];
        slice.members.push(key);
        (slice.opens, slice.closes) = (slice.opens.min(Some(now)), slice.closes.max(now + 1));
        slice.last_keyed = slice.last_keyed.max(keyed);
        slice.number
    }

    /// After a change of the settings, no slice stays open for longer than a new one.
    pub(super) fn fit_slices(&mut self) {
        for place in (0..self.slices.len()).filter(|_| self.has_adopted) {
            let latest = self.schedule + sixteenth(self.kept(self.slices[place].kind));
            let slice = &mut self.slices[place];
            slice.closes = if slice.drops.is_some() { slice.closes } else { slice.closes.min(latest) };
            slice.last_keyed = slice.last_keyed.map(|last| slice.opens.map_or(last, |_| last.min(self.lease)));
        }
    }
}
