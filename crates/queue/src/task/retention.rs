//! Keeps ended tasks for their retention time and then deletes them in slices.
//!
//! A whole slice is dropped at once, so deletion has no cost per task. Memory contains the slices, and the locations of
//! tasks that can be redriven (dead, failed, cancelled) unless these are paged out.
//!
//! Ended tasks stay in memory until the checkpoint contains them.

use std::sync::Arc;

use base::machine::NextDue;
use base::rows::TableId;
use base::{Millis, Stamps};

use crate::format::record::{Record, RecordPlace, stored_bytes};
use crate::format::tables::{COMPLETED, DEAD, table_of};
use crate::state::ended::{Redrivable, UnsavedRecord};
use crate::state::slice::Slice;
use crate::state::task::Task;
use crate::task::context::TaskObserver;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::id::TaskId;
use crate::types::op::Discard;
use crate::types::policy::Policy;
use crate::types::task::TaskView;

fn is_over(slice: &Slice, policy: &Policy, now: Stamps) -> bool {
    slice.remaining(policy, now) == Millis(0)
}

impl TaskStore {
    /// Adds a task that has just ended, with the contents of its artifacts. Returns its slice.
    pub(crate) fn retain(&mut self, task: &Task, view: &TaskView, contents: Option<Arc<[u8]>>) -> u32 {
        let table = table_of(view.state);
        let place = if self.edition < Edition::V6 {
            self.legacy_slice_for(task.queue, view)
        } else {
            self.slice_for(task.queue, view)
        };
        let slice = &self.ended.slices[place];
        let bytes = stored_bytes(view);
        let queue = &self.tasks.queue(task.queue).name;
        self.ended.ledger.add(queue, RecordPlace { table, slice: slice.number }, task.key, bytes);
        if table != COMPLETED {
            let queue = queue.clone();
            let place = Redrivable { slice: slice.number, table, ended_at: self.entry.index, bytes, queue };
            self.ended.redrivable.insert(task.key, place);
        }
        let slice = slice.number;
        if table == DEAD {
            self.change_queue(task.queue);
            self.count_dead(task.queue, slice, 1);
        }
        self.saves.ended.push(task.key);
        let record = Record::new(view, task.saving.payload, &mut self.ended.buffer);
        self.ended.recent_bytes += record.size();
        self.saves.count_insertion(record.row().0.len() + contents.as_deref().map_or(0, <[u8]>::len));
        self.ended.recent.insert(task.key, UnsavedRecord { record, slice, table, is_saved: false, contents });
        slice
    }

    /// Replaces the record of an ended task.
    pub(crate) fn replace_record(&mut self, view: &TaskView, slice: u32, table: TableId) {
        let key = view.id.key.0;
        // If the latest save has not stored the record yet, the checkpoint contains no row to replace.
        let (is_saved, contents) = match self.ended.recent.remove(&key) {
            Some(recent) => (recent.is_saved, recent.contents),
            None => {
                self.saves.ended.push(key);
                (true, None)
            }
        };
        let record = Record::new(view, false, &mut self.ended.buffer);
        self.saves.count_insertion(record.size());
        self.saves.count_update();
        if let Some(place) = self.ended.redrivable.get_mut(&key) {
            self.ended.ledger.remove(&place.queue, slice, place.bytes);
            place.bytes = stored_bytes(view);
            self.ended.ledger.add(&place.queue, RecordPlace { table, slice }, key, place.bytes);
        }
        self.ended.recent.insert(key, UnsavedRecord { record, slice, table, is_saved, contents });
    }

    /// Makes copies of a dead task's record outdated, because this entry has changed it.
    pub(crate) fn outdate_copies(&mut self, key: u64) {
        self.ended.redrivable.get_mut(&key).expect("a dead task can be redriven").ended_at = self.entry.index;
    }

    /// Gives a new slice its number, and returns its place.
    pub(super) fn add_slice(&mut self, slice: Slice) -> usize {
        self.ended.slices.push(Slice { number: self.ended.next_slice, ..slice });
        self.ended.next_slice += 1;
        self.saves.slices = true;
        self.ended.slices.len() - 1
    }

    /// Removes an ended task that was redriven.
    pub(crate) fn forget_ended(&mut self, key: u64, place: &Redrivable) {
        self.ended.redrivable.remove(&key);
        self.paging.removed.insert(key);
        if place.table == DEAD {
            let queue = self.queue_id(&place.queue.tenant, &place.queue.command);
            self.discount_dead(queue.expect("a queue with dead letters exists"), place.slice, 1);
        }
        self.ended.ledger.remove(&place.queue, place.slice, place.bytes);
        self.remove_record(key, place.table, &[place.slice]);
    }

    /// Removes a completed task, which is in one of these slices.
    pub(crate) fn forget_completed(&mut self, discard: &Discard<'_>, slices: &[u32]) {
        self.ended.ledger.remove_completed(discard.tenant, discard.command, slices);
        self.remove_record(discard.task.0, COMPLETED, slices);
    }

    /// Adds dead letters of a slice to the counts of their queue, whose change is announced.
    pub(super) fn count_dead(&mut self, queue: u32, slice: u32, count: u64) {
        self.tasks.queues[queue as usize].counters.dead += count;
        *self.ended.dead.entry((queue, slice)).or_default() += count;
    }

    fn discount_dead(&mut self, queue: u32, slice: u32, count: u64) {
        self.change_queue(queue).dead -= count;
        let left = self.ended.dead.remove(&(queue, slice)).expect("each dead letter is counted") - count;
        self.ended.dead.extend((left > 0).then_some(((queue, slice), left)));
    }

    /// Removes the record of an ended task from memory and from the checkpoint, where it is in one of these slices.
    fn remove_record(&mut self, key: u64, table: TableId, slices: &[u32]) {
        if self.ended.recent.remove(&key).is_none_or(|recent| recent.is_saved) {
            self.saves.count_update();
            self.saves.returned.extend(slices.iter().map(|slice| (table, *slice, key)));
            self.saves.outdated.extend(slices.iter().map(|slice| (key, *slice)));
        }
    }

    /// Returns the slices whose retention time is over. They exist only while an observer holds them.
    pub(crate) fn overdue_slices(&self) -> impl Iterator<Item = u32> {
        let overdue = self.ended.slices.iter().filter(|slice| is_over(slice, &self.policy, self.clocks));
        overdue.map(|slice| slice.number)
    }

    /// Drops the slices whose retention time is over, unless `observer` holds them.
    pub(crate) fn drop_slices(&mut self, observer: &mut impl TaskObserver) {
        let (policy, now) = (self.policy, self.clocks);
        let over = |slice: &Slice| is_over(slice, &policy, now) && !observer.holds_slice(slice.number);
        if !self.ended.slices.iter().any(over) {
            return;
        }
        let (dropped, kept) = std::mem::take(&mut self.ended.slices).into_iter().partition(over);
        self.ended.slices = kept;
        let dropped: Vec<Slice> = dropped;
        for slice in dropped {
            if slice.table != COMPLETED {
                self.ended.redrivable.retain(|_, place| place.slice != slice.number);
                let dead = self.ended.dead.iter().filter(|((_, number), _)| *number == slice.number);
                for (queue, count) in dead.map(|((queue, _), count)| (*queue, *count)).collect::<Vec<_>>() {
                    self.discount_dead(queue, slice.number, count);
                }
            }
            self.ended.ledger.drop_slice(slice.number);
            observer.on_slice_dropped(slice.number);
            self.ended.recent.retain(|_, recent| recent.slice != slice.number);
            self.saves.dropped.push((slice.table, slice.number));
            self.saves.slices = true;
        }
    }

    /// Returns the slices that contain an outdated record of the task in the checkpoint: they expired, or the task was
    /// redriven or deleted.
    pub(crate) fn outdated_slices(&self, key: u64) -> Vec<u32> {
        let saves = &self.saves;
        let over = saves.dropped.iter().chain(&saves.dropping).map(|(_, slice)| *slice);
        let outdated = [&saves.outdated, &saves.outdating].into_iter();
        let outdated = outdated.flat_map(|outdated| outdated.range((key, 0)..=(key, u32::MAX)));
        over.chain(outdated.map(|(_, slice)| *slice)).collect()
    }

    /// Returns the time at which the next slice can be dropped. On the lease clock if only an idempotency key delays
    /// it.
    pub(crate) fn next_drop(&self, observer: &impl TaskObserver) -> NextDue {
        let mut next = NextDue::default();
        for slice in &self.ended.slices {
            // No entry can drop it before the one that releases it.
            if is_over(slice, &self.policy, self.clocks) && observer.holds_slice(slice.number) {
                continue;
            }
            let kept = slice.ends(&self.policy.retention);
            let released = slice.released(&self.policy);
            if kept <= self.clocks.schedule && released > self.clocks.lease {
                next.lease = Some(next.lease.map_or(released, |time| time.min(released)));
            } else {
                next.schedule = Some(next.schedule.map_or(kept, |time| time.min(kept)));
            }
        }
        next
    }

    /// Returns the contents of a task's artifacts, if the checkpoint may not have them yet.
    pub(crate) fn contents(&self, id: TaskId) -> Option<Arc<[u8]>> {
        let recent = [&self.ended.recent, &self.ended.saving].into_iter().filter_map(|ended| ended.get(&id.key.0));
        recent.filter(|_| self.id(id.key.0) == id).find_map(|recent| recent.contents.clone())
    }

    /// Returns an ended task that the checkpoint may not contain yet.
    pub(crate) fn unsaved_task(&self, tenant: &str, id: TaskId) -> Option<Arc<TaskView>> {
        let key = id.key.0;
        // Since the save began, the task may have been redriven, have ended again and been removed.
        let in_time = |recent: &&UnsavedRecord| {
            let returned = self.saves.outdated.contains(&(key, recent.slice));
            !returned && !self.saves.dropped.contains(&(recent.table, recent.slice))
        };
        let recent = self.ended.recent.get(&key).or_else(|| self.ended.saving.get(&key).filter(in_time))?;
        let view = recent.record.view(self.id(key));
        (*view.tenant == *tenant && view.id == id).then(|| Arc::new(view))
    }
}
