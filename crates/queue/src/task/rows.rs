//! The rows of live tasks, queues and tenants in a checkpoint, and how a change marks them.

use base::codec::Write;
use base::rows::{Changes, RowWriter, Value};

use crate::format::tables::{LIVE, PAYLOADS, QUEUES, TENANTS};
use crate::state::dirty::{DirtyMark, SaveState};
use crate::state::lanes;
use crate::state::limiter::{QueueLimiter, TenantLimiter};
use crate::state::packed::Field;
use crate::state::paging::weight;
use crate::state::pause::Pause;
use crate::state::queue::Counters;
use crate::state::saves::FrozenRows;
use crate::state::task::Slot;
use crate::task::store::TaskStore;
use crate::types::task::Payload;

impl TaskStore {
    /// Announces a change of a queue and returns its counters.
    pub(crate) fn change_queue(&mut self, queue: u32) -> &mut Counters {
        self.save_queue(queue);
        let number = queue;
        let queue = &mut self.tasks.queues[queue as usize];
        queue.updated_at = self.clocks.schedule;
        if queue.changed_in != self.entry.index {
            queue.changed_in = self.entry.index;
            self.queue_changes.note(self.entry.index, u64::from(number));
        }
        &mut queue.counters
    }

    /// Marks a queue that is about to change. The next checkpoint then contains its new state, and a save in progress
    /// the old one.
    pub(super) fn save_queue(&mut self, queue: u32) {
        let before = self.tasks.queues[queue as usize].mark;
        if before != self.tasks.changed.mark {
            if before != DirtyMark::Clean {
                let mut frozen = self.saves.frozen.take().expect("a frozen queue belongs to a save");
                self.put_queue(queue, &mut frozen.ready);
                self.saves.frozen = Some(frozen);
            }
            self.tasks.queues[queue as usize].mark = self.tasks.changed.mark;
            self.tasks.changed.queues.push(queue);
        }
    }

    /// Announces a change of the turns among a tenant's queues.
    pub(super) fn change_tenant(&mut self, owner: u32) {
        let before = self.tasks.tenants[owner as usize].mark;
        if before == self.tasks.changed.mark {
            return;
        }
        if before != DirtyMark::Clean {
            let mut frozen = self.saves.frozen.take().expect("a frozen tenant belongs to a save");
            self.put_tenant(owner, &mut frozen.ready);
            self.saves.frozen = Some(frozen);
        }
        self.tasks.tenants[owner as usize].mark = self.tasks.changed.mark;
        self.tasks.changed.tenants.push(owner);
    }

    /// Marks a live task for the next checkpoint, and keeps its previous state for a save in progress.
    #[inline]
    pub(super) fn save(&mut self, slot: Slot) {
        // Most calls follow another change of the same task, so this check is all that they do.
        if self.tasks.get(slot).saving.mark != self.tasks.changed.mark {
            self.mark(slot);
        }
    }

    /// Marks a task that has not changed since the last freeze. If it belongs to the frozen state, its row is written
    /// first.
    #[inline(never)]
    fn mark(&mut self, slot: Slot) {
        // The row of its queue can have sums of its tasks.
        self.save_queue(self.tasks.get(slot).queue);
        if self.tasks.get(slot).saving.mark != DirtyMark::Clean {
            let mut frozen = self.saves.frozen.take().expect("a frozen task belongs to a save");
            self.put_live(slot, &mut frozen);
            self.saves.frozen = Some(frozen);
        }
        let task = self.tasks.slab.get_mut(slot);
        task.saving.mark = self.tasks.changed.mark;
        self.saves.count_insertion(task.extra_bytes() + if task.saving.payload { 0 } else { task.payload.len() });
        if task.saving.row || task.has(Field::IdempotencyKey) {
            self.saves.count_update();
        }
        self.saves.live_bytes += weight(task);
        self.tasks.changed.tasks.push(task.key);
    }

    /// Replaces the payload of a live task. The next save deletes the old payload row and writes the new one.
    pub(crate) fn replace_payload(&mut self, slot: Slot, payload: &[u8]) {
        self.save(slot);
        self.saves.count_insertion(payload.len());
        let payload = Payload::Resident(payload.into());
        self.cache.enter(&payload);
        self.tasks.remove_usage(slot);
        let task = self.tasks.slab.get_mut(slot);
        let old = std::mem::replace(&mut task.payload, payload);
        let key = task.key;
        let had_row = std::mem::take(&mut task.saving.payload);
        self.cache.leave(&old);
        self.tasks.add_usage(slot);
        if had_row {
            self.tasks.changed.removed.push((key, SaveState { payload: true, ..SaveState::default() }));
        }
    }

    /// Lists the row of a live task, unless it has changed since the freeze and is listed already.
    pub(crate) fn collect_task(&mut self, key: u64, frozen: &mut FrozenRows) {
        let Some(slot) = self.tasks.find(key) else { return };
        if self.tasks.is_frozen(self.tasks.get(slot).saving.mark) {
            self.put_live(slot, frozen);
            self.tasks.slab.get_mut(slot).saving.mark = DirtyMark::Clean;
        }
    }

    /// Deletes the rows of those of the changed queues that no longer exist. Called at the freeze, because a new queue
    /// can take one of the numbers during the save.
    pub(super) fn delete_queue_rows(&self, changed: &[u32], changes: &mut Changes) {
        for queue in changed.iter().filter(|queue| self.tasks.queues.get(**queue).is_none()) {
            changes.delete(QUEUES, 0, i64::from(*queue));
        }
    }

    /// Deletes the rows of the changed numbers that no longer belong to a tenant.
    pub(super) fn delete_tenant_rows(&self, changed: &[u32], changes: &mut Changes) {
        for owner in changed.iter().filter(|owner| **owner as usize >= self.tasks.tenants.len()) {
            changes.delete(TENANTS, 0, i64::from(*owner));
        }
    }

    /// Like [`Self::collect_task`], for a queue.
    pub(crate) fn collect_queue(&mut self, queue: u32, changes: &mut Changes) {
        if self.tasks.queues.get(queue).is_some_and(|entry| self.tasks.is_frozen(entry.mark)) {
            self.put_queue(queue, changes);
            self.tasks.queues[queue as usize].mark = DirtyMark::Clean;
        }
    }

    /// Like [`Self::collect_task`], for the turns of a tenant.
    pub(crate) fn collect_tenant(&mut self, owner: u32, changes: &mut Changes) {
        if self.tasks.tenants.get(owner as usize).is_some_and(|tenant| self.tasks.is_frozen(tenant.mark)) {
            self.put_tenant(owner, changes);
            self.tasks.tenants[owner as usize].mark = DirtyMark::Clean;
        }
    }

    fn put_live(&mut self, slot: Slot, frozen: &mut FrozenRows) {
        let task = self.tasks.get(slot);
        if !task.saving.payload {
            let Payload::Resident(payload) = &task.payload else {
                panic!("a payload outside memory is in the checkpoint")
            };
            frozen.payload_rows.put(PAYLOADS, 0, task.key as i64, |row| row.readable(payload));
            frozen.payloads.push(task.key);
        }
        frozen.ready.put(LIVE, 0, task.key as i64, |row| self.live_row(task, row));
        let saving = &mut self.tasks.slab.get_mut(slot).saving;
        saving.row = true;
        saving.payload = true;
        saving.save = self.saves.number;
    }

    fn put_queue(&self, queue: u32, changes: &mut Changes) {
        let entry = &self.tasks.queues[queue as usize];
        let totals = &entry.counters.totals;
        changes.put(QUEUES, 0, i64::from(queue), |row| {
            row.text(&entry.tenant);
            row.text(&entry.command);
            for total in [
                totals.created,
                totals.claimed,
                totals.completed,
                totals.failed,
                totals.dead,
                totals.cancelled,
                totals.expired,
            ] {
                row.number(total);
            }
            put_rounds(row, entry.lists.iter().map(|list| list.round));
            row.number(entry.updated_at.0);
            Pause::put(entry.pause.as_deref(), row);
            QueueLimiter::put(entry.limiter.as_deref(), row);
            let paces = entry.keyed.as_ref().map(|keyed| lanes::encode(&keyed.paces)).unwrap_or_default();
            row.added(if paces.is_empty() { Value::Null } else { Value::Blob(&paces) });
            if let Some(head) = self.paging_head {
                self.sums(queue, head).put(row);
            }
        });
    }

    fn put_tenant(&self, owner: u32, changes: &mut Changes) {
        let tenant = &self.tasks.tenants[owner as usize];
        changes.put(TENANTS, 0, i64::from(owner), |row| {
            row.text(&tenant.name);
            put_rounds(row, tenant.turns.iter().map(|turns| turns.round));
            TenantLimiter::put(tenant.limiter.as_deref(), row);
            row.added_number(tenant.quota.tasks);
            row.added_number(tenant.quota.bytes);
            TenantLimiter::put_period(tenant.limiter.as_deref(), row);
            row.added_number(tenant.stored_bytes_max);
        });
    }
}

fn put_rounds(row: &mut RowWriter<'_>, rounds: impl Iterator<Item = u64>) {
    let mut bytes = Vec::new();
    rounds.for_each(|round| bytes.put_varint(round));
    row.value(Value::Blob(&bytes));
}
