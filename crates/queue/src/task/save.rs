//! Saves the tasks of a shard in a checkpoint.
//!
//! A task that was created and ended between two checkpoints needs one row. Entries are applied while a save is in
//! progress. If a task of the frozen state is about to change, its row is written first.

use base::rows::{Changes, Value};

use crate::format::shard_row::ShardRow;
use crate::format::tables::{ARTIFACTS, EPOCHS, KEYS, LIVE, PAYLOADS, SLICES, USAGE};
use crate::state::bindings::{Binding, KEY_BYTES};
use crate::state::saves::FrozenRows;
use crate::task::store::TaskStore;
use crate::types::task::Payload;

/// Number of ended tasks in memory from which an early save is worth its syncs.
const EARLY_SAVE_ENDED_MIN: usize = 16_384;
/// The same for the size of their records, in bytes.
const EARLY_SAVE_BYTES_MIN: usize = 4 << 20;
/// An early save needs this number of ended tasks for each changed live task, whose rows a later save might not need,
/// and for each new idempotency key, which can change any page of an index.
const ENDED_PER_LIVE: usize = 8;
/// The same for each changed queue, for which every save rewrites pages of the indexes.
const ENDED_PER_QUEUE: usize = 256;

/// The memory of an ended task beside its record, in bytes: its share of a growing hash table and of the lists of keys.
const UNSAVED_BYTES: usize = 256;

/// Size from which a part of a save takes no further row, in bytes. Several parts can wait for the disk.
const PART_BYTES_MAX: usize = 256 << 10;

/// The limits of the rows that one call lists.
struct Part {
    rows_max: usize,
    bytes_max: usize,
}

impl Part {
    /// Returns whether the part, which consists of these lists, takes another row.
    fn has_room(&self, lists: &[&Changes]) -> bool {
        lists.iter().map(|list| list.len()).sum::<usize>() < self.rows_max
            && lists.iter().map(|list| list.size()).sum::<usize>() < self.bytes_max
    }
}

impl TaskStore {
    /// Returns whether a save frees the memory of many ended tasks, and writes little else. Their rows cost the same at
    /// any time.
    pub(crate) fn is_worth_saving(&self) -> bool {
        let ended = self.ended.recent.len();
        let changed = self.tasks.changed();
        let live = changed.tasks.len().saturating_sub(ended) + self.saves.keys.len();
        let frees_much = ended >= EARLY_SAVE_ENDED_MIN || self.ended.recent_bytes >= EARLY_SAVE_BYTES_MIN;
        let writes_little_else = ended >= live * ENDED_PER_LIVE + changed.queues.len() * ENDED_PER_QUEUE;
        (frees_much && writes_little_else) || self.has_unsaved_share(2)
    }

    /// Returns the size of the new rows that no finished save has, in bytes.
    pub(crate) fn unsaved_bytes(&self) -> u64 {
        let [recent, saving] = self.saves.row_bytes;
        recent + if self.saves.frozen.is_some() { saving } else { 0 }
    }

    /// Returns whether the next save needs all the room that it may have.
    pub(crate) fn is_save_overdue(&self) -> bool {
        self.has_unsaved_share(1)
    }

    /// Returns whether the changes since the last freeze need more than 1/`part` of the room for a save.
    fn has_unsaved_share(&self, part: u64) -> bool {
        let memory = self.ended.recent_bytes + self.ended.recent.len() * UNSAVED_BYTES;
        let is_paging = self.tasks.paged.tasks > 0 || self.is_crowded();
        let memory = memory as u64 + if is_paging { self.saves.live_bytes } else { 0 };
        let keys = if self.has_many_keys() { self.saves.keys.len() + self.saves.freed_keys.len() } else { 0 };
        let memory = memory + keys as u64 * KEY_BYTES;
        self.saves.disk_bytes > self.save_max.disk / part || memory > self.save_max.memory / part
    }

    /// Begins a save. `save_features` adds the rows of the features, and their columns of the shard's row.
    pub(crate) fn freeze_state(&mut self, save_features: impl FnOnce(&mut Changes, &mut ShardRow)) {
        assert!(self.saves.frozen.is_none(), "the previous save has ended");
        let changed = self.tasks.freeze();
        let saves = &mut self.saves;
        // Appending to a table is faster than inserting into it.
        saves.ended.sort();
        let rebound = std::mem::take(&mut saves.rebound_keys);
        saves.freed_keys.retain(|task| !rebound.contains(task));
        let mut frozen = FrozenRows {
            returned: std::mem::take(&mut saves.returned).into_iter(),
            ended: std::mem::take(&mut saves.ended).into_iter(),
            removed: changed.removed.into_iter(),
            dirty: changed.tasks.into_iter(),
            keys: std::mem::take(&mut saves.keys).into_iter(),
            freed_keys: std::mem::take(&mut saves.freed_keys).into_iter(),
            queues: changed.queues.into_iter(),
            tenants: changed.tenants.into_iter(),
            usage: self.ended.ledger.freeze().into_iter(),
            ready: Changes::default(),
            payload_rows: Changes::default(),
            payloads: Vec::new(),
        };
        self.ended.saving = std::mem::take(&mut self.ended.recent);
        // Under a steady load as many tasks end again, and each growth of the table would move them all.
        self.ended.recent.reserve(self.ended.saving.len().min(2 * EARLY_SAVE_ENDED_MIN));
        self.ended.recent_bytes = 0;
        self.saves.disk_bytes = 0;
        self.saves.row_bytes = [0, self.saves.row_bytes[0]];
        self.saves.live_bytes = 0;
        self.saves.number = self.saves.number.wrapping_add(1);
        self.paging.on_freeze();
        self.bindings.on_freeze();
        self.saves.outdating = std::mem::take(&mut self.saves.outdated);
        self.delete_queue_rows(frozen.queues.as_slice(), &mut frozen.ready);
        self.delete_tenant_rows(frozen.tenants.as_slice(), &mut frozen.ready);
        self.put_slices(&mut frozen.ready);
        self.sessions.save(&mut frozen.ready);
        self.parts.save(&mut frozen.ready);
        let mut shard_row = self.shard_row();
        save_features(&mut frozen.ready, &mut shard_row);
        for (first, incarnation) in &self.ids.epochs {
            frozen.ready.put(EPOCHS, 0, *first as i64, |row| row.number(*incarnation));
        }
        shard_row.put(&mut frozen.ready);
        self.saves.frozen = Some(frozen);
    }

    /// Lists about `rows_max` more rows, fewer if they are large, and all rows that were written early. Deletions of
    /// redriven tasks come first and insertions of live tasks last, so that a task that ended, was redriven and ended
    /// again is stored at its final location.
    pub(crate) fn collect_rows(&mut self, rows_max: usize, changes: &mut Changes) -> bool {
        let mut frozen = self.saves.frozen.take().expect("a save is in progress");
        let rows_max = changes.len().saturating_add(rows_max);
        let part = Part { rows_max, bytes_max: changes.size() + PART_BYTES_MAX };
        while part.has_room(&[changes])
            && let Some((table, slice, key)) = frozen.returned.next()
        {
            changes.delete(table, slice, key as i64);
            changes.delete(ARTIFACTS, slice, key as i64);
        }
        while part.has_room(&[changes])
            && let Some(key) = frozen.ended.next()
        {
            // A task that was redriven before the freeze is no longer among the ended ones.
            if let Some(ended) = self.ended.saving.get(&key) {
                if ended.is_saved {
                    // This also deletes a payload that the older record has left in its place.
                    changes.delete(ended.table, ended.slice, key as i64);
                }
                changes.put_row(ended.table, ended.slice, key as i64, ended.record.row());
                if let Some(contents) = &ended.contents {
                    changes.put(ARTIFACTS, ended.slice, key as i64, |row| row.value(Value::Blob(contents)));
                }
            }
        }
        // Consecutive changes of one table are written together.
        let mut payloads = Changes::default();
        while part.has_room(&[changes, &payloads])
            && let Some((key, saving)) = frozen.removed.next()
        {
            if saving.row {
                changes.delete(LIVE, 0, key as i64);
            }
            if saving.payload {
                payloads.delete(PAYLOADS, 0, key as i64);
            }
        }
        changes.append(payloads);
        // The deletions follow, and name only keys that were free at the freeze.
        while part.has_room(&[changes])
            && let Some(key) = frozen.keys.next()
        {
            changes.put(KEYS, 0, key.1.task as i64, |row| Binding::put(&key, row));
        }
        while part.has_room(&[changes])
            && let Some(key) = frozen.freed_keys.next()
        {
            changes.delete(KEYS, 0, key as i64);
        }
        while part.has_room(&[changes])
            && let Some(queue) = frozen.queues.next()
        {
            self.collect_queue(queue, changes);
        }
        while part.has_room(&[changes])
            && let Some(owner) = frozen.tenants.next()
        {
            self.collect_tenant(owner, changes);
        }
        while part.has_room(&[changes])
            && let Some(row) = frozen.usage.next()
        {
            row.put(changes);
        }
        while part.has_room(&[changes, &frozen.ready, &frozen.payload_rows])
            && let Some(key) = frozen.dirty.next()
        {
            self.collect_task(key, &mut frozen);
        }
        let live_ones_follow = frozen.returned.len() + frozen.ended.len() + frozen.removed.len() == 0;
        if live_ones_follow {
            changes.append(std::mem::take(&mut frozen.payload_rows));
            changes.append(std::mem::take(&mut frozen.ready));
        }
        let others = frozen.keys.len() + frozen.freed_keys.len() + frozen.queues.len() + frozen.tenants.len();
        let done = live_ones_follow && others + frozen.usage.len() + frozen.dirty.len() == 0;
        self.saves.frozen = Some(frozen);
        done
    }

    /// Ends a save after it is durable. Returns the data that was kept for readers, so that the caller can drop it
    /// later.
    pub(crate) fn end_save(&mut self) -> impl Send + use<> {
        let frozen = self.saves.frozen.take().expect("a save is in progress");
        self.saves.dropping.clear();
        self.paging.on_saved();
        self.bindings.on_saved();
        self.age_sweep();
        let evicted = self.evict_payloads(&frozen.payloads);
        let outdated = std::mem::take(&mut self.saves.outdating);
        (std::mem::take(&mut self.ended.saving), outdated, evicted, frozen)
    }

    /// Writes the changes of the slices of ended tasks.
    fn put_slices(&mut self, changes: &mut Changes) {
        self.saves.dropping = std::mem::take(&mut self.saves.dropped);
        for &(table, slice) in &self.saves.dropping {
            changes.drop_slice(table, slice);
            changes.drop_slice(ARTIFACTS, slice);
            changes.drop_slice(USAGE, slice);
            changes.delete(SLICES, 0, i64::from(slice));
        }
        if std::mem::take(&mut self.saves.slices) {
            for slice in &self.ended.slices {
                changes.put(SLICES, 0, i64::from(slice.number), |row| slice.put(row));
            }
        }
    }

    fn shard_row(&self) -> ShardRow {
        ShardRow {
            shard: self.ids.shard,
            clocks: self.clocks,
            next_place: self.tasks.next_place(),
            next_slice: self.ended.next_slice,
            live_tasks: self.tasks.len() as u64,
            policy: self.policy,
            terms: self.terms.clone(),
            next_callback: None,
            batches: None,
            first_session_task: self.first_session_task,
            records_instances: self.records_instances,
            signing_key: self.signing_key,
            keeps_callbacks: false,
            is_conserving: self.is_conserving,
            forgotten_sessions: self.sessions.forgotten,
            paging_head: self.paging_head,
            value_version: 0,
            value_expiry: None,
            last_message: 0,
            outages: self.tasks.due.outages,
            digest: self.digest(),
            time_doubt: self.time_doubt,
            from_0_4_before: self.from_0_4_before,
            adopted_in: self.tasks.adopted_in,
            edition: self.edition,
        }
    }

    /// Removes payloads from memory that the latest checkpoint contains, until the rest fits the limit. Starts with the
    /// newest tasks, because workers claim them last. Returns the removed payloads.
    pub(crate) fn evict_payloads(&mut self, saved: &[u64]) -> Vec<Payload> {
        let mut evicted = Vec::new();
        for key in saved.iter().rev() {
            if self.cache.bytes <= self.cache.bytes_max {
                break;
            }
            // Some tasks have ended since. Some of those were redriven, and their payloads will be saved again.
            if let Some(payload) = self.tasks.evict_payload(*key) {
                self.cache.leave(&payload);
                evicted.push(payload);
            }
        }
        evicted
    }
}
