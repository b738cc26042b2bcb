//! The batches that a shard has in memory, with their indexes and their rows in the checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::codec::{Malformed, Reader};
use base::rows::{Changes, RowReader, RowSource, RowWriter, Unreadable, Value};
use base::{Index, ScheduleTime};

use crate::features::batches::batch::Batch;
use crate::features::batches::encoding::{put_requests, read_requests};
use crate::features::batches::header::{Details, Header};
use crate::features::batches::part::Part;
use crate::features::batches::record::put_summary;
use crate::features::batches::usage::Usage;
use crate::format::tables::{BATCH_TASKS, BATCHES};
use crate::types::batch_limits::HOLDS_SHOWN_MAX;
use crate::types::batches::{BatchId, Hold, RoomLimit};

/// Bits of a row's key that contain the number of a task in its batch. The others contain the row of the batch.
const NUMBER_BITS: u32 = 14;

/// The same for the tasks whose numbers need more bits. Their keys also have the bit [`LARGE`].
const LARGE_NUMBER_BITS: u32 = 24;
const LARGE: u64 = 1 << 62;

pub(super) fn key_of_part(row: u64, number: u32) -> i64 {
    let batch = if number >> NUMBER_BITS == 0 { row << NUMBER_BITS } else { LARGE | row << LARGE_NUMBER_BITS };
    (batch | u64::from(number)) as i64
}

/// The inverse of [`key_of_part`].
fn part_of_key(key: u64) -> (u64, u32) {
    let bits = if key & LARGE == 0 { NUMBER_BITS } else { LARGE_NUMBER_BITS };
    ((key & !LARGE) >> bits, (key & ((1 << bits) - 1)) as u32)
}

/// The batches in memory.
#[derive(Default)]
pub(super) struct Resident {
    /// By row in the checkpoint.
    all: BTreeMap<u64, Batch>,
    rows: BTreeMap<BatchId, u64>,
    /// Batches of which no task runs, by the time of their last change. Only `legacy` uses this index.
    without_active_task: BTreeSet<(ScheduleTime, u64)>,
    /// The idle batches, in the same order.
    idle: BTreeSet<(ScheduleTime, u64)>,
    /// Batches that need further steps, by the time of their last change.
    behind: BTreeSet<(ScheduleTime, BatchId)>,
    /// Batches that have not ended, by the time of their creation.
    not_ended: BTreeSet<(ScheduleTime, u64)>,
    /// By batch, the tasks of its descendants that wait for capacity.
    held_below: BTreeMap<BatchId, BTreeMap<(Arc<str>, RoomLimit), u64>>,
    /// Closed batches of which the checkpoint does not have all pages yet, by row. They are in no index.
    closed: BTreeMap<u64, Batch>,
    usage: Usage,
    usage_of_tenants: BTreeMap<Arc<str>, Usage>,
    /// Rows of the checkpoint that are outdated: batches, and their tasks.
    changed: BTreeSet<u64>,
    changed_parts: BTreeSet<(u64, u32)>,
}

impl Resident {
    pub(super) fn row_of(&self, id: &BatchId) -> Option<u64> {
        self.rows.get(id).copied()
    }

    pub(super) fn get(&self, row: u64) -> &Batch {
        &self.all[&row]
    }

    pub(super) fn rows(&self) -> Vec<u64> {
        self.all.keys().copied().collect()
    }

    /// Returns the batches in the order of their ids.
    pub(super) fn by_id(&self, from: Bound<BatchId>) -> impl Iterator<Item = &Batch> {
        self.rows.range((from, Bound::Unbounded)).map(|(_, row)| self.get(*row))
    }

    /// Returns the last change and the row of each batch of which no task runs, oldest first.
    pub(super) fn without_active_task(&self) -> impl Iterator<Item = (ScheduleTime, u64)> {
        self.without_active_task.iter().copied()
    }

    /// Returns the last change and the row of each idle batch, oldest first.
    pub(super) fn idle(&self) -> impl Iterator<Item = (ScheduleTime, u64)> {
        self.idle.iter().copied()
    }

    /// Returns the row of the batch that has waited longest for its next step.
    pub(super) fn most_behind(&self) -> Option<u64> {
        self.row_of(&self.behind.first()?.1)
    }

    /// Returns the creation times of the batches that have not ended, ascending.
    pub(super) fn not_ended(&self) -> impl ExactSizeIterator<Item = ScheduleTime> {
        self.not_ended.iter().map(|(created_at, _)| *created_at)
    }

    /// Returns the first queues in which tasks of a batch's descendants wait for capacity.
    pub(super) fn held_below(&self, id: &BatchId) -> Vec<Hold> {
        let holds = self.held_below.get(id).into_iter().flatten().take(HOLDS_SHOWN_MAX);
        holds.map(|((command, limit), tasks)| (command.clone(), *limit, *tasks)).collect()
    }

    /// Returns the closed batches that still have parts in memory, with their rows.
    pub(super) fn closed(&self) -> impl Iterator<Item = (u64, &Batch)> {
        self.closed.iter().map(|(row, batch)| (*row, batch))
    }

    /// Returns the number of rows that wait for a save.
    pub(super) fn backlog(&self) -> usize {
        self.changed.len() + self.changed_parts.len()
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage
    }

    pub(super) fn usages(&self) -> impl Iterator<Item = (&Arc<str>, Usage)> {
        self.usage_of_tenants.iter().map(|(tenant, usage)| (tenant, *usage))
    }

    pub(super) fn usage_of(&self, tenant: &str) -> Usage {
        self.usage_of_tenants.get(tenant).copied().unwrap_or_default()
    }

    /// Adds a batch with all its tasks. Returns its row.
    pub(super) fn insert(&mut self, batch: Batch) -> u64 {
        let last = [&self.all, &self.closed].map(|batches| batches.last_key_value().map_or(0, |(row, _)| *row));
        let row = last[0].max(last[1]) + 1;
        self.note_all(row, &batch);
        self.insert_at(row, batch);
        row
    }

    fn insert_at(&mut self, row: u64, batch: Batch) {
        self.rows.insert(batch.header.id, row);
        self.all.insert(row, batch);
        self.list(row);
    }

    pub(super) fn change<T>(&mut self, row: u64, act: impl FnOnce(&mut Batch) -> T) -> T {
        self.unlist(row);
        let batch = self.all.get_mut(&row).expect("it was found");
        let result = act(batch);
        self.changed.insert(row);
        self.changed_parts.extend(batch.take_changed().into_iter().map(|number| (row, number)));
        self.list(row);
        result
    }

    /// Removes a batch with all its rows.
    pub(super) fn remove(&mut self, row: u64) -> Batch {
        let batch = self.take(row);
        self.note_all(row, &batch);
        batch
    }

    /// Removes a batch that has closed. The caller must pass it to [`Resident::shrink`].
    pub(super) fn take(&mut self, row: u64) -> Batch {
        self.unlist(row);
        let batch = self.all.remove(&row).expect("it was found");
        self.rows.remove(&batch.header.id);
        batch
    }

    /// Removes the oldest of the batches in [`Resident::closed`]. The caller must pass it to
    /// [`Resident::shrink`].
    pub(super) fn take_closed(&mut self) -> Option<(u64, Batch)> {
        self.closed.pop_first()
    }

    /// Deletes the parts of a closed batch from `first` on, and keeps the rest. Returns the batch if none is left.
    pub(super) fn shrink(&mut self, row: u64, mut batch: Batch, first: usize) -> Option<Batch> {
        self.changed.insert(row);
        self.changed_parts.extend((first as u32..batch.parts().len() as u32).map(|number| (row, number)));
        batch.truncate(first);
        if first == 0 {
            return Some(batch);
        }
        self.closed.insert(row, batch);
        None
    }

    /// Marks all rows of a batch as outdated.
    fn note_all(&mut self, row: u64, batch: &Batch) {
        self.changed.insert(row);
        self.changed_parts.extend((0..batch.parts().len() as u32).map(|number| (row, number)));
    }

    /// Adds a batch to the indexes. Called after each change.
    fn list(&mut self, row: u64) {
        let batch = &self.all[&row];
        let header = &batch.header;
        self.usage.add(batch.usage());
        self.usage_of_tenants.entry(header.tenant.clone()).or_default().add(batch.usage());
        if batch.sums().counts.active == 0 {
            self.without_active_task.insert((header.updated_at, row));
        }
        if batch.is_idle() {
            self.idle.insert((header.updated_at, row));
        }
        if header.details.is_behind {
            self.behind.insert((header.updated_at, header.id));
        }
        if !batch.state().has_ended() {
            self.not_ended.insert((header.created_at, row));
        }
        for ancestor in &header.details.ancestors {
            for (hold, tasks) in batch.holds().iter().take(HOLDS_SHOWN_MAX) {
                *self.held_below.entry(*ancestor).or_default().entry(hold.clone()).or_default() += tasks;
            }
        }
    }

    /// Removes a batch from the indexes. Called before each change.
    fn unlist(&mut self, row: u64) {
        let batch = &self.all[&row];
        let header = &batch.header;
        self.usage.subtract(batch.usage());
        let of_tenant = self.usage_of_tenants.get_mut(&header.tenant).expect("the batch is listed");
        of_tenant.subtract(batch.usage());
        if of_tenant.batches == 0 {
            self.usage_of_tenants.remove(&header.tenant);
        }
        self.without_active_task.remove(&(header.updated_at, row));
        self.idle.remove(&(header.updated_at, row));
        self.behind.remove(&(header.updated_at, header.id));
        self.not_ended.remove(&(header.created_at, row));
        for ancestor in header.details.ancestors.iter().filter(|_| !batch.holds().is_empty()) {
            let mut sums = self.held_below.remove(ancestor).expect("the batch is listed");
            for (hold, tasks) in batch.holds().iter().take(HOLDS_SHOWN_MAX) {
                let rest = sums.remove(hold).expect("the batch is listed") - tasks;
                sums.extend((rest > 0).then(|| (hold.clone(), rest)));
            }
            self.held_below.extend((!sums.is_empty()).then_some((*ancestor, sums)));
        }
    }

    /// Writes the changed rows.
    pub(super) fn save(&mut self, changes: &mut Changes) {
        let batch_in = |row: u64| self.all.get(&row).or_else(|| self.closed.get(&row));
        for row in std::mem::take(&mut self.changed) {
            match batch_in(row) {
                Some(batch) => changes.put(BATCHES, 0, row as i64, |columns| put_header(batch, columns)),
                None => changes.delete(BATCHES, 0, row as i64),
            }
        }
        for (row, number) in std::mem::take(&mut self.changed_parts) {
            let key = key_of_part(row, number);
            match batch_in(row).and_then(|batch| batch.parts().get(number as usize)) {
                Some(part) => changes.put(BATCH_TASKS, 0, key, |columns| columns.value(Value::Blob(&part.encode()))),
                None => changes.delete(BATCH_TASKS, 0, key),
            }
        }
    }

    /// Restores the batches from their rows.
    pub(super) fn restore(&mut self, rows: &mut dyn RowSource) -> Result<(), Unreadable> {
        let mut batches = BTreeMap::new();
        rows.for_each(BATCHES, &mut |_, row, columns| {
            batches.insert(row as u64, Batch::new(read_header(&mut columns.reader())?));
            Ok(())
        })?;
        // The keys of the parts of a batch ascend with their numbers.
        rows.for_each(BATCH_TASKS, &mut |_, key, columns| {
            let (row, number) = part_of_key(key as u64);
            let batch =
                batches.get_mut(&row).filter(|batch| batch.parts().len() == number as usize).ok_or(Malformed)?;
            let mut bytes = Reader::new(columns.reader().maybe_bytes()?.ok_or(Malformed)?);
            batch.restore(Part::decode(number, &mut bytes)?);
            bytes.finish()
        })?;
        for (row, batch) in batches {
            if batch.header.details.paging.is_some() {
                self.closed.insert(row, batch);
            } else {
                self.insert_at(row, batch);
            }
        }
        Ok(())
    }
}

fn put_header(batch: &Batch, columns: &mut RowWriter<'_>) {
    let header = &batch.header;
    columns.value(Value::Blob(&header.id));
    columns.text(&header.tenant);
    for flag in [header.is_sealed, header.is_cancelled, header.has_died] {
        columns.number(u64::from(flag));
    }
    columns.value(Value::Blob(&put_requests(&header.requests)));
    columns.number(header.created_at.0);
    columns.number(header.updated_at.0);
    if header.is_legacy() {
        return;
    }
    columns.number(header.created_in.0);
    let mut details = Vec::new();
    header.details.encode(&mut details);
    columns.value(Value::Blob(&details));
    // Lists find a closed batch in another table.
    if header.details.paging.is_none() {
        put_summary(batch, columns);
    }
}

pub(super) fn read_header(r: &mut RowReader<'_>) -> Result<Header, Malformed> {
    Ok(Header {
        id: r.maybe_array()?.ok_or(Malformed)?,
        tenant: r.text()?.into(),
        is_sealed: r.number()? != 0,
        is_cancelled: r.number()? != 0,
        has_died: r.number()? != 0,
        requests: read_requests(r.maybe_bytes()?.ok_or(Malformed)?)?,
        created_at: ScheduleTime(r.number()?),
        updated_at: ScheduleTime(r.number()?),
        created_in: Index(r.added_number()?.unwrap_or_default()),
        details: match if r.is_empty() { None } else { r.maybe_bytes()? } {
            Some(bytes) => Details::decode(&mut Reader::new(bytes))?,
            None => Details::default(),
        },
    })
}
