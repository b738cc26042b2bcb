//! Removes saved tasks from memory. When they exceed their limit, a sweep evicts all that can leave, so that its cost
//! is shared by the tasks that have arrived since the last one.

use crate::state::dirty::DirtyMark;
use crate::state::paging::{REDRIVABLE_BYTES, RESIDENT_BYTES, Sweep, weight};
use crate::state::queue::Queue;
use crate::state::task::{Slot, Stage, Task};
use crate::state::window::{Order, Position, Sequence, position_of};
use crate::task::store::TaskStore;
use crate::types::edition::Edition;

/// Number of tasks that a sweep examines in a turn. It exceeds the rows that a turn can fetch and save.
const SWEPT_PER_TURN: usize = 4_096;

/// The length of an idle head if memory allows it, as a multiple of the shortest one.
const USUAL_HEADS: usize = 16;

/// Idle heads together take one part in this number of the limit, and so do the tasks that are fetched ahead.
const HEADS_PART: u64 = 4;

/// While its shard conserves, a replica keeps one part in this number of the tasks that it usually may.
const CONSERVING_PART: u64 = 8;

/// Each save reduces the allowance for kept tasks by one part in this number.
const SAVES_PER_SWEEP: u64 = 1_024;

impl TaskStore {
    /// Returns the least number of tasks that each sequence keeps in memory.
    pub(super) fn shortest_head(&self) -> usize {
        self.paging_head.unwrap_or(u32::MAX) as usize
    }

    /// Returns the length of an idle head of a queue.
    pub(super) fn usual_head(&self, queue: u32) -> usize {
        self.share_of(queue, self.paging.sequences).min(self.shortest_head() * USUAL_HEADS)
    }

    /// Returns how many tasks of a queue fit into one of `parts` of the memory for heads: at least the shortest head.
    pub(super) fn share_of(&self, queue: u32, parts: usize) -> usize {
        let sizes = self.tasks.queue(queue).sizes;
        let tasks = self.paging.bytes_max / HEADS_PART / (RESIDENT_BYTES + sizes.extras / sizes.tasks.max(1));
        (tasks as usize / parts.max(1)).max(self.shortest_head())
    }

    /// Returns the number of sequences that are longer than the shortest head.
    fn long_sequences(&self) -> usize {
        let shortest = self.shortest_head() as u64;
        let queues = self.tasks.queues.numbered_from(0).filter(|(_, queue)| queue.sizes.tasks > shortest);
        queues.map(|(_, queue)| Order::all().filter(|order| queue.waiting(*order) > shortest).count()).sum()
    }

    /// Returns the number of sequences whose heads entries have asked for since the last sweep.
    fn draining_sequences(&self) -> usize {
        let queues = self.paging.queues.iter().filter_map(|queue| self.tasks.queues.get(*queue));
        queues.flat_map(|queue| queue.windows.values()).filter(|window| window.target > 0).count()
    }

    /// Returns an estimate of the memory of all tasks, without payloads, in bytes.
    fn resident_bytes(&self) -> u64 {
        let live = self.tasks.resident();
        live.tasks * RESIDENT_BYTES + live.extras + self.ended.redrivable.len() as u64 * REDRIVABLE_BYTES
    }

    /// Returns about how many live tasks no sweep can evict. Without a backlog on disk, all count.
    pub(crate) fn staying_tasks(&self) -> u64 {
        let resident = self.tasks.resident().tasks;
        if self.tasks.paged.tasks == 0 { resident } else { resident.min(self.paging.kept_bytes / RESIDENT_BYTES) }
    }

    /// Returns whether the shard should allow paging, so that it can begin when the limit is reached.
    pub(crate) fn wants_paging(&self) -> bool {
        self.paging_head.is_none() && self.resident_bytes() > self.paging.bytes_max / 2
    }

    /// Returns whether the tasks that could be paged out exceed their limit.
    pub(in crate::task) fn is_crowded(&self) -> bool {
        self.paging_head.is_some() && self.resident_bytes().saturating_sub(self.paging.kept_bytes) > self.limit()
    }

    /// Returns the memory for tasks that could be paged out, in bytes. Leased tasks have as much again.
    fn limit(&self) -> u64 {
        self.paging.bytes_max / if self.is_conserving { CONSERVING_PART } else { 1 }
    }

    /// Counts a leased task among those that a sweep or a start has seen. Returns whether it exceeds the limit.
    pub(in crate::task) fn is_surplus_lease(&self, task: &Task, seen_bytes: &mut u64, bytes_max: u64) -> bool {
        *seen_bytes += weight(task);
        // Under the earlier rules, the due phase takes leases that the entry was not prepared for.
        *seen_bytes > bytes_max && self.edition >= Edition::V6
    }

    /// Lowers the allowance for the tasks that the last sweep had to keep: others may have replaced them since.
    pub(in crate::task) fn age_sweep(&mut self) {
        let kept = self.paging.kept_bytes;
        self.paging.kept_bytes = self.resident_bytes().min(kept - kept / SAVES_PER_SWEEP);
    }

    pub(super) fn wants_to_evict(&self) -> bool {
        let has_news = self.paging.has_saved || self.paging.fetched_bytes > self.paging.bytes_max;
        self.paging.sweep.is_some() || (has_news && self.is_crowded())
    }

    /// Begins or continues a sweep, if one is due.
    pub(super) fn evict_some(&mut self) {
        if !self.wants_to_evict() {
            return;
        }
        let mut sweep = self.paging.sweep.take().unwrap_or_else(|| {
            (self.paging.has_saved, self.paging.fetched_bytes) = (false, 0);
            (self.paging.sequences, self.paging.draining) = (self.long_sequences(), self.draining_sequences());
            Sweep::default()
        });
        if (0..SWEPT_PER_TURN).all(|_| self.sweep_live(&mut sweep) || self.sweep_ended(&mut sweep)) {
            self.paging.sweep = Some(sweep);
            return;
        }
        self.paging.kept_bytes = sweep.kept_bytes;
        for sequence in sweep.trimmed {
            if self.window(sequence).is_some_and(|window| window.paged == 0) {
                self.close_window(sequence);
            }
        }
        // A waiting entry must go on finding the lines that it has had fetched.
        let is_long = |queue: &Queue| queue.has_paged() || !self.paging.needed.is_empty();
        self.paging.queues.retain(|queue| self.tasks.queues.get(*queue).is_some_and(is_long));
    }

    /// Examines the next live task. Returns false if there is none.
    fn sweep_live(&mut self, sweep: &mut Sweep) -> bool {
        let Some(slot) = self.tasks.slab.first_from(sweep.slot) else {
            sweep.slot = u32::MAX;
            return false;
        };
        sweep.slot = slot.0 + 1;
        let task = self.tasks.get(slot);
        let stays = match position_of(task) {
            _ if self.is_pinned_by_keys(task) => true,
            None if task.lease().is_some() => !self.is_surplus_lease(task, &mut sweep.leased_bytes, self.limit()),
            None => !matches!(task.stage, Stage::Held),
            Some((sequence, position)) if self.is_behind_head(sequence, position, sweep) => false,
            // A later sweep must shorten a head that is long only for the next entry.
            Some((sequence, _)) if self.paging.awaited.contains(&sequence) => return true,
            Some(_) => true,
        };
        if stays {
            sweep.kept_bytes += weight(self.tasks.get(slot));
        } else if self.can_leave(self.tasks.get(slot)) {
            self.evict(slot);
        }
        true
    }

    /// Examines the next task that can be redriven. Returns false if there is none.
    fn sweep_ended(&mut self, sweep: &mut Sweep) -> bool {
        let next = self.ended.redrivable.range(sweep.key..).next().map(|(key, _)| *key);
        let Some(key) = next.filter(|_| self.ended.count() > self.shortest_head() as u64) else { return false };
        sweep.key = key + 1;
        if !self.ended.is_unsaved(key) && !self.paging.named.contains_key(&key) {
            self.ended.redrivable.remove(&key);
        }
        true
    }

    /// Returns whether a position is behind the head of its sequence. A sweep gives each head its length once.
    fn is_behind_head(&mut self, sequence: Sequence, position: Position, sweep: &mut Sweep) -> bool {
        let usual = self.usual_head(sequence.queue);
        // A sequence that was fetched to its end has no window whose target could protect it.
        let is_needed = self.paging.awaited.contains(&sequence) && self.window(sequence).is_none();
        if is_needed || self.tasks.queue(sequence.queue).waiting(sequence.order) <= usual as u64 {
            return false;
        }
        if sweep.trimmed.insert(sequence) || self.window_mut(sequence).head == 0 {
            let is_growing = self.paging.short.contains(&sequence);
            let is_awaited = self.paging.awaited.contains(&sequence);
            let share = self.share_of(sequence.queue, self.paging.draining);
            let window = self.window_mut(sequence);
            if !is_awaited {
                window.target = window.target.min(share);
            }
            let target = if is_growing { window.target } else { std::mem::take(&mut window.target) };
            self.set_head(sequence, target.max(usual));
        }
        self.window_mut(sequence).frontier < position
    }

    /// Returns whether readers see the current row of a task, and the next entry does not need it.
    fn can_leave(&self, task: &Task) -> bool {
        let is_being_saved = self.saves.frozen.is_some() && task.saving.save == self.saves.number;
        let now = self.paging.horizon.unwrap_or_default().max(self.clocks.schedule);
        let is_named = self.paging.named.contains_key(&task.key) || self.paging.needed.contains_key(&task.key);
        let is_due =
            if task.lease().is_some() { self.paging.due_leases.contains_key(&task.key) } else { task.has_expired(now) };
        task.saving.mark == DirtyMark::Clean && !is_being_saved && !is_named && !is_due
    }

    pub(in crate::task) fn evict(&mut self, slot: Slot) {
        if let Some((sequence, position)) = position_of(self.tasks.get(slot)) {
            self.leave_sequence(slot, sequence, position);
        }
        let task = self.tasks.slab.remove(slot);
        if let Some(time) = task.expires_at().filter(|_| task.lease().is_none()) {
            self.tasks.due.end_expiry(time, task.key);
            self.paging.expiry_frontier = self.paging.expiry_frontier.into_iter().chain([(time.0, task.key - 1)]).min();
        }
        self.cache.leave(&task.payload);
        self.tasks.change_paged(task.queue, self.tasks.sizes_of(&task), u64::saturating_add);
        self.count_paged_keys(&task, true);
    }

    fn leave_sequence(&mut self, slot: Slot, sequence: Sequence, position: Position) {
        let updated_at = self.tasks.get(slot).updated_at;
        if let Stage::Delayed(due) = self.tasks.get(slot).stage {
            let delayed = &mut self.tasks.queues[sequence.queue as usize].delayed;
            self.tasks.due.end_delay(delayed, sequence.queue, due, position.1);
        } else if self.window_mut(sequence).strays.remove(&position).is_none() {
            self.unlink(slot);
        }
        let window = self.window_mut(sequence);
        window.paged += 1;
        window.newest = window.newest.max(updated_at);
    }
}
