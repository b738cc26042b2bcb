//! The tasks of batches that wait for room: their queue has reached `maxPending`, or their tenant its quota.
//!
//! The shard of the queue holds their creations. Each entry begins by releasing those that fit, so they come before the
//! new tasks of producers. The tasks of a queue keep their order. Room in a quota goes to the queue with the fewest
//! live tasks, so that a queue without workers does not collect it. A bulk redrive that waits for the same room comes
//! first: its tasks are older, and it could otherwise continue only after the last held task.
//!
//! Only the tasks are replicated. The indexes are made exact before each release, from the queues that have changed.
//! The limits of batches bound the number and the size of the tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::Index;
use base::codec::Malformed;
use base::rows::{Changes, RowReader, RowSource, RowWriter, Unreadable, Value};

use crate::features::access::QueueRoom;
use crate::features::feature::Feature;
use crate::format::create::decode_creation;
use crate::format::shard_row::ShardRow;
use crate::format::tables::HELD_TASKS;
use crate::state::ids::TaskIds;
use crate::types::batches::{BatchId, Held, RoomLimit};
use crate::types::bulk::Hold;

/// Size of the released tasks after which an entry releases no more, in bytes.
const RELEASE_BYTES_MAX: usize = 1 << 20;

/// Number and size of the changed rows from which a save is due. A save lists them all in one turn of the node.
const SAVE_ROWS_MIN: usize = 16_384;
const SAVE_BYTES_MIN: usize = 8 << 20;

/// The held tasks of a shard.
#[derive(Default)]
pub(crate) struct HeldTasks {
    /// By the keys of their rows, which ascend with their arrival.
    tasks: BTreeMap<u64, HeldTask>,
    keys: BTreeMap<(BatchId, u32), u64>,
    /// By queue. A queue with held tasks cannot be deleted, so it keeps its number.
    lines: BTreeMap<u32, Line>,
    tenants: BTreeMap<Arc<str>, TenantLines>,
    bytes: u64,
    /// The tenants that can release a task.
    due: BTreeSet<Arc<str>>,
    /// The limits for which the running redrives of each tenant wait.
    awaited: BTreeMap<Arc<str>, Vec<Hold>>,
    /// The indexes reflect the entries up to this one. `None`: all lines must be examined.
    examined: Option<Index>,
    /// Rows of the checkpoint that are outdated, and the size of the new ones.
    changed: BTreeSet<u64>,
    changed_bytes: usize,
}

struct HeldTask {
    queue: u32,
    /// The last report to its batch.
    report: Held,
    /// Encoded by `codec::encode`.
    creation: Arc<[u8]>,
}

/// The held tasks of a queue.
struct Line {
    tenant: Arc<str>,
    keys: BTreeSet<u64>,
    /// Its entry in [`TenantLines::open`].
    rank: Option<Rank>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    live_tasks: u64,
    first_key: u64,
}

#[derive(Default)]
struct TenantLines {
    usage: HeldUsage,
    /// The lines whose queues [are open](HeldTasks::is_open).
    open: BTreeSet<Rank>,
}

/// The number of held tasks, and their size in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct HeldUsage {
    pub(crate) tasks: u64,
    pub(crate) bytes: u64,
}

/// The progress of an entry's release.
pub(crate) struct Release {
    tasks_left: usize,
    bytes: usize,
    /// Tenants take turns.
    last_tenant: Option<Arc<str>>,
}

impl HeldTasks {
    /// Returns the limit for which a new task of a batch must wait, itself or behind others.
    pub(crate) fn obstacle(&self, queue: u32, room: QueueRoom<'_>) -> Option<RoomLimit> {
        room.reached_limit(queue).or_else(|| Some(self.tasks[self.lines.get(&queue)?.keys.last()?].report.limit))
    }

    /// Holds an encoded creation behind the others of its queue.
    pub(crate) fn hold(&mut self, queue: u32, report: Held, creation: &[u8], room: QueueRoom<'_>) {
        // After the restore of an inconsistent backup, a creation can arrive twice.
        self.withdraw(report.id, report.number, room);
        let key = self.tasks.last_key_value().map_or(1, |(last, _)| last + 1);
        self.insert(key, room.tenant(queue), HeldTask { queue, report, creation: creation.into() });
        self.changed.insert(key);
        self.changed_bytes += creation.len();
        self.examine(queue, room);
    }

    /// Removes a task, and returns its creation if it was held.
    pub(crate) fn withdraw(&mut self, batch: BatchId, number: u32, room: QueueRoom<'_>) -> Option<Arc<[u8]>> {
        let key = *self.keys.get(&(batch, number))?;
        Some(self.remove(key, room).creation)
    }

    /// Must follow each change of a quota, because no queue changes with it.
    pub(crate) fn on_quota_changed(&mut self) {
        self.examined = None;
    }

    /// Leaves the room under these limits to redrives. Must follow a restore, and each change of a bulk operation.
    pub(crate) fn yield_to(&mut self, awaited: BTreeMap<Arc<str>, Vec<Hold>>) {
        if self.awaited != awaited {
            self.awaited = awaited;
            self.examined = None;
        }
    }

    /// Returns whether an entry may release a task. After an entry that releases and changes nothing, it is false.
    pub(crate) fn is_due(&self, room: QueueRoom<'_>) -> bool {
        if self.tasks.is_empty() {
            return false;
        }
        let frees_room = |queue: u32| {
            let tenant = room.tenant(queue);
            let is_open = (self.has_any(queue) && self.is_open(queue, room)) || self.has_open_line(tenant);
            is_open && room.is_below_quota(tenant)
        };
        let changed = self.examined.and_then(|examined| room.changed_after(examined));
        !self.due.is_empty() || changed.is_none_or(|mut changed| changed.any(frees_room))
    }

    /// Begins to release at most `tasks_max` tasks. Called once in each entry.
    pub(crate) fn begin_release(&mut self, entry: Index, tasks_max: usize, room: QueueRoom<'_>) -> Release {
        // The operations of this entry are still to come.
        let examined = self.examined.replace(Index(entry.0.saturating_sub(1)));
        if !self.tasks.is_empty() {
            let queues: Vec<u32> = match examined.and_then(|examined| room.changed_after(examined)) {
                Some(changed) => changed.collect(),
                None => self.lines.keys().copied().collect(),
            };
            queues.into_iter().for_each(|queue| self.examine(queue, room));
        }
        Release { tasks_left: tasks_max, bytes: 0, last_tenant: None }
    }

    /// Removes the next task that fits, and returns its queue and its creation. The caller must create it, and then
    /// call [`HeldTasks::on_released`].
    pub(crate) fn release(&mut self, release: &mut Release, room: QueueRoom<'_>) -> Option<(u32, Arc<[u8]>)> {
        let first = self.due.first().filter(|_| release.tasks_left > 0 && release.bytes < RELEASE_BYTES_MAX)?;
        let after = release.last_tenant.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let tenant = self.due.range::<str, _>((after, Bound::Unbounded)).next().unwrap_or(first).clone();
        let key = self.tenants[&tenant].open.first().expect("a due tenant has an open line").first_key;
        let HeldTask { queue, creation, .. } = self.remove(key, room);
        release.tasks_left -= 1;
        release.bytes += creation.len();
        release.last_tenant = Some(tenant);
        Some((queue, creation))
    }

    /// Counts the new task of a queue. Returns a report if another limit than before now holds the next one.
    pub(crate) fn on_released(&mut self, queue: u32, room: QueueRoom<'_>) -> Option<Held> {
        self.examine(queue, room);
        let key = *self.lines.get(&queue)?.keys.first()?;
        let report = &mut self.tasks.get_mut(&key)?.report;
        report.limit = room.reached_limit(queue).filter(|limit| *limit != report.limit)?;
        self.changed.insert(key);
        Some(*report)
    }

    pub(crate) fn has_any(&self, queue: u32) -> bool {
        self.lines.contains_key(&queue)
    }

    pub(crate) fn creation(&self, batch: BatchId, number: u32) -> Option<Arc<[u8]>> {
        self.keys.get(&(batch, number)).map(|key| self.tasks[key].creation.clone())
    }

    pub(crate) fn usage(&self) -> HeldUsage {
        HeldUsage { tasks: self.tasks.len() as u64, bytes: self.bytes }
    }

    pub(crate) fn usages(&self) -> impl Iterator<Item = (&Arc<str>, HeldUsage)> {
        self.tenants.iter().map(|(tenant, lines)| (tenant, lines.usage))
    }

    pub(crate) fn usage_of(&self, tenant: &str) -> HeldUsage {
        self.tenants.get(tenant).map(|lines| lines.usage).unwrap_or_default()
    }

    /// Returns whether a later save would delay other requests.
    pub(crate) fn is_worth_saving(&self) -> bool {
        self.changed.len() >= SAVE_ROWS_MIN || self.changed_bytes >= SAVE_BYTES_MIN
    }

    /// Returns whether a queue is not full, and no redrive waits for it or for the quota of its tenant.
    fn is_open(&self, queue: u32, room: QueueRoom<'_>) -> bool {
        let competes = |hold: &Hold| hold.limit != RoomLimit::Pending.name() || hold.command == room.command(queue);
        !room.is_full(queue) && !self.awaited.get(room.tenant(queue)).into_iter().flatten().any(competes)
    }

    fn has_open_line(&self, tenant: &str) -> bool {
        self.tenants.get(tenant).is_some_and(|lines| !lines.open.is_empty())
    }

    /// Updates the indexes for a queue and for its tenant, and removes those that are empty.
    fn examine(&mut self, queue: u32, room: QueueRoom<'_>) {
        let (tenant, is_open) = (room.tenant(queue), self.is_open(queue, room));
        let Some(of_tenant) = self.tenants.get_mut(tenant) else { return };
        if let Some(line) = self.lines.get_mut(&queue) {
            if let Some(rank) = line.rank {
                of_tenant.open.remove(&rank);
            }
            let first = line.keys.first().filter(|_| is_open);
            line.rank = first.map(|&first_key| Rank { live_tasks: room.live_tasks(queue), first_key });
            of_tenant.open.extend(line.rank);
            if line.keys.is_empty() {
                self.lines.remove(&queue);
            }
        }
        if of_tenant.usage.tasks == 0 {
            self.tenants.remove(tenant);
        }
        if self.has_open_line(tenant) && room.is_below_quota(tenant) {
            self.due.insert(tenant.clone());
        } else {
            self.due.remove(tenant);
        }
    }

    fn insert(&mut self, key: u64, tenant: &Arc<str>, task: HeldTask) {
        let new_line = || Line { tenant: tenant.clone(), keys: BTreeSet::new(), rank: None };
        self.lines.entry(task.queue).or_insert_with(new_line).keys.insert(key);
        let usage = &mut self.tenants.entry(tenant.clone()).or_default().usage;
        usage.tasks += 1;
        usage.bytes += task.creation.len() as u64;
        self.bytes += task.creation.len() as u64;
        self.keys.insert((task.report.id, task.report.number), key);
        self.tasks.insert(key, task);
    }

    fn remove(&mut self, key: u64, room: QueueRoom<'_>) -> HeldTask {
        let task = self.tasks.remove(&key).expect("the indexes have only held tasks");
        let line = self.lines.get_mut(&task.queue).expect("a held task has a line");
        line.keys.remove(&key);
        let usage = &mut self.tenants.get_mut(&line.tenant).expect("a line has a tenant").usage;
        usage.tasks -= 1;
        usage.bytes -= task.creation.len() as u64;
        self.bytes -= task.creation.len() as u64;
        self.keys.remove(&(task.report.id, task.report.number));
        self.changed.insert(key);
        self.examine(task.queue, room);
        task
    }
}

impl HeldTask {
    fn put(&self, row: &mut RowWriter<'_>) {
        row.number(u64::from(self.queue));
        row.value(Value::Blob(&self.report.id));
        row.number(u64::from(self.report.number));
        row.text(self.report.limit.name());
        row.value(Value::Blob(&self.creation));
    }

    fn read(r: &mut RowReader<'_>) -> Result<HeldTask, Malformed> {
        let (queue, id, number, name) = (r.narrow()?, r.maybe_array()?.ok_or(Malformed)?, r.narrow()?, r.text()?);
        let (limit, _) = RoomLimit::NAMES.into_iter().find(|(_, known)| *known == name).ok_or(Malformed)?;
        let creation = r.maybe_bytes()?.ok_or(Malformed)?;
        let report = Held { id, number, limit, bytes: creation.len() as u32 };
        Ok(HeldTask { queue, report, creation: creation.into() })
    }
}

/// Returns the encoded creation in the row of a held task.
pub(crate) fn saved_creation(r: &mut RowReader<'_>) -> Result<Arc<[u8]>, Malformed> {
    HeldTask::read(r).map(|task| task.creation)
}

impl Feature for HeldTasks {
    fn is_untouched(&self) -> bool {
        self.tasks.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, _: &mut ShardRow) {
        self.changed_bytes = 0;
        for key in std::mem::take(&mut self.changed) {
            match self.tasks.get(&key) {
                Some(task) => changes.put(HELD_TASKS, 0, key as i64, |row| task.put(row)),
                None => changes.delete(HELD_TASKS, 0, key as i64),
            }
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        rows.for_each(HELD_TASKS, &mut |_, key, row| {
            let task = HeldTask::read(&mut row.reader())?;
            let tenant: Arc<str> = decode_creation(&task.creation)?.tenant.into();
            self.insert(key as u64, &tenant, task);
            Ok(())
        })
    }
}
