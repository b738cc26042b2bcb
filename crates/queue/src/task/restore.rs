//! Restores the tasks of a shard from a checkpoint, and prepares a checkpoint for a new incarnation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::codec::{Malformed, Reader};
use base::machine::ShardInfo;
use base::rows::{Changes, Row, RowReader, RowSource, Unreadable, Value};
use base::{Incarnation, Index, ScheduleTime};

use crate::format::backlog::{Backlog, QueueSums};
use crate::format::record::{self, RecordPlace};
use crate::format::shard_row::ShardRow;
use crate::format::tables::{
    COMPLETED, DEAD, EPOCHS, FAILED, KEYS, LIVE, QUEUES, SESSIONS, SHARD, SLICES, SPREAD_QUEUES, TABLES, TENANTS, USAGE,
};
use crate::state::bindings::Binding;
use crate::state::dirty::DirtyMark;
use crate::state::ended::Redrivable;
use crate::state::limiter::{QueueLimiter, TenantLimiter};
use crate::state::live::LiveTasks;
use crate::state::pause::Pause;
use crate::state::queue::{QUEUES_MAX, QueueName};
use crate::state::slice::Slice;
use crate::state::task::{Slot, Stage};
use crate::state::window::position_of;
use crate::task::live_row::LiveRow;
use crate::task::paging::start::Admit;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::id::TaskKey;
use crate::types::queue_policy::Quota;
use crate::types::stats::Totals;
use crate::types::task::PRIORITIES;
use crate::types::task_state::State;

/// The data format of version 0.4.
const FORMAT_OF_0_4: u32 = 3;

/// A start does not know the limit of memory yet. It keeps this much of the leased tasks for each task of a head.
const LEASED_BYTES_PER_HEAD: u64 = 4 << 10;

/// Restores the tasks from the rows of a checkpoint.
pub(crate) fn restore(info: ShardInfo, rows: &mut dyn RowSource) -> Result<TaskStore, Unreadable> {
    let mut store = TaskStore::new(info);
    let mut live_tasks = 0;
    ShardRow::read(rows, |row| {
        if row.shard != info.shard {
            return Err(Malformed);
        }
        store.clocks = row.clocks;
        store.tasks = LiveTasks::new(row.next_place);
        store.ended.next_slice = row.next_slice;
        live_tasks = row.live_tasks;
        store.policy = row.policy;
        store.terms = row.terms;
        store.first_session_task = row.first_session_task;
        store.records_instances = row.records_instances;
        store.signing_key = row.signing_key;
        store.is_conserving = row.is_conserving;
        store.sessions.forgotten = row.forgotten_sessions;
        store.paging_head = row.paging_head;
        store.tasks.due.outages = row.outages;
        store.time_doubt = row.time_doubt;
        store.from_0_4_before = row.from_0_4_before;
        store.tasks.adopted_in = row.adopted_in;
        (store.edition, store.events.digest) = (row.edition, row.digest.unwrap_or(0));
        store.ids.epochs.clear();
        Ok(())
    })?;
    store.was_converted_from_0_4 = rows.first_format().is_some_and(|format| format <= FORMAT_OF_0_4);
    rows.for_each(EPOCHS, &mut |_, key, row| {
        store.ids.epochs.push((key as u64, row.reader().number()?));
        Ok(())
    })?;
    match store.ids.epochs.first() {
        None => store.ids.epochs.push((0, info.incarnation.0)),
        Some((0, _)) => {}
        Some((first, _)) => return Err(Unreadable(format!("table epochs begins with row {first}, not with row 0"))),
    }
    rows.for_each(SPREAD_QUEUES, &mut |_, key, row| store.parts.restore(info.shard, key, &mut row.reader()))?;
    let Sums { backlogs, dead } = restore_queues(&mut store, rows)?;
    restore_live(&mut store, backlogs, rows)?;
    if store.tasks.len() as u64 != live_tasks {
        let found = store.tasks.len();
        return Err(Unreadable(format!("table live holds {found} tasks and should hold {live_tasks}")));
    }
    // The rows come in the order of their tasks, which is the order in which the keys were bound.
    let keeps_all = rows.lookup_for(&[]).is_none();
    rows.for_each(KEYS, &mut |_, key, row| Binding::read(key, row).map(|row| store.bindings.restore(row, keeps_all)))?;
    rows.for_each(SESSIONS, &mut |_, key, row| store.sessions.restore(key as u64, &mut row.reader()))?;
    rows.for_each(SLICES, &mut |_, key, row| {
        store.ended.slices.push(Slice::read(key, row)?);
        Ok(())
    })?;
    restore_ended(&mut store, &dead, rows)?;
    Ok(store)
}

/// The sums in the rows of all queues.
#[derive(Default)]
struct Sums {
    backlogs: BTreeMap<u32, Backlog>,
    /// Queue, slice, and number of dead letters.
    dead: Vec<(u32, u32, u64)>,
}

/// Lists the changes for a new incarnation of the cluster, whose first entry is `first`. New tasks get ids with the new
/// incarnation. All leases end, because their workers may still act in the previous incarnation.
pub(crate) fn renew(
    rows: &mut dyn RowSource,
    first: Index,
    incarnation: Incarnation,
    changes: &mut Changes,
    renew_features: impl FnOnce(&mut dyn RowSource, &mut Changes) -> Result<(), Unreadable>,
) -> Result<(), Unreadable> {
    let mut now = None;
    rows.for_each(SHARD, &mut |_, _, row| {
        let mut row = row.reader();
        row.number()?;
        now = Some(row.number()?);
        Ok(())
    })?;
    // Without this row, no entry was applied, and the first epoch begins with the state.
    let Some(now) = now else { return Ok(()) };
    let key = TaskKey::new(first, 0).0;
    changes.put(EPOCHS, 0, key as i64, |row| row.number(incarnation.0));
    renew_features(rows, changes)?;
    let column = |name: &str| TABLES[usize::from(LIVE)].columns.iter().position(|column| column.name == name);
    let state = column("state");
    let deadline = column("due_lease");
    rows.for_each(LIVE, &mut |_, key, row| {
        let mut values = Vec::with_capacity(TABLES[usize::from(LIVE)].columns.len());
        let mut reader = row.reader();
        while !reader.is_empty() {
            values.push(reader.value()?);
        }
        if state.and_then(|place| values.get(place)) == Some(&Value::Text(State::Leased.name())) {
            *deadline.and_then(|place| values.get_mut(place)).ok_or(Malformed)? = Value::Int(now as i64);
            changes.put(LIVE, 0, key, |row| values.iter().for_each(|value| row.value(*value)));
        }
        Ok(())
    })
}

/// Restores the sums of ended tasks. Unless they can be paged out, it counts those that can be redriven.
fn restore_ended(store: &mut TaskStore, dead: &[(u32, u32, u64)], rows: &mut dyn RowSource) -> Result<(), Unreadable> {
    let tables: BTreeMap<u32, _> = store.ended.slices.iter().map(|slice| (slice.number, slice.table)).collect();
    rows.for_each(USAGE, &mut |slice, key, row| {
        let place = RecordPlace { table: tables.get(&slice).copied().unwrap_or(COMPLETED), slice };
        store.ended.ledger.restore(place, key as u64, &mut row.reader())
    })?;
    if store.paging_head.is_some_and(|head| store.ended.count() > u64::from(head)) && rows.lookup_for(&[]).is_some() {
        dead.iter().for_each(|(queue, slice, count)| store.count_dead(*queue, *slice, *count));
    } else {
        store.ended.ledger.clear_redrivable();
        // The tasks of a queue share its name.
        let mut names: BTreeSet<Arc<QueueName>> = BTreeSet::new();
        for table in [FAILED, DEAD] {
            rows.for_each(table, &mut |slice, key, row| {
                let (key, place) = (key as u64, RecordPlace { table, slice });
                tables.get(&slice).filter(|known| **known == table).ok_or(Malformed)?;
                let ended = Redrivable::of(record::decode(row.0, store.id(key))?, place)?;
                names.insert(ended.queue.clone());
                let queue = names.get(&ended.queue).cloned().expect("it was inserted");
                store.ended.ledger.add(&queue, place, key, ended.bytes);
                if table == DEAD {
                    store.count_dead(store.queue_id(&queue.tenant, &queue.command).ok_or(Malformed)?, slice, 1);
                }
                store.ended.redrivable.insert(key, Redrivable { queue, ..ended });
                Ok(())
            })?;
        }
    }
    if store.edition >= Edition::V7 {
        store.ended.ledger.name_queues();
    } else if store.paging_head.is_some() {
        store.ended.ledger.save_all();
    }
    Ok(())
}

fn rounds(bytes: Option<&[u8]>) -> Result<[u64; PRIORITIES], Malformed> {
    let mut reader = Reader::new(bytes.ok_or(Malformed)?);
    let mut rounds = [0; PRIORITIES];
    for round in &mut rounds {
        *round = reader.varint()?;
    }
    reader.finish()?;
    Ok(rounds)
}

/// Restores the tenants with their turns, and the queues.
fn restore_queues(store: &mut TaskStore, rows: &mut dyn RowSource) -> Result<Sums, Unreadable> {
    // Tenants first, because those without queues have numbers too.
    rows.for_each(TENANTS, &mut |_, _, row| {
        let mut row = row.reader();
        let owner = store.open_tenant(row.text()?);
        let tenant = &mut store.tasks.tenants[owner as usize];
        for (turns, round) in tenant.turns.iter_mut().zip(rounds(row.maybe_bytes()?)?) {
            turns.round = round;
        }
        tenant.limiter = TenantLimiter::read(&mut row)?;
        let quota = Quota { tasks: row.added_number()?, bytes: row.added_number()? };
        TenantLimiter::read_period(tenant.limiter.as_deref_mut(), &mut row)?;
        store.keep_quota(owner, quota);
        store.keep_storage_quota(owner, row.added_number()?);
        Ok(())
    })?;
    let mut sums = Sums::default();
    rows.for_each(QUEUES, &mut |_, key, row| {
        let QueueSums { backlog, dead } = restore_queue(store, key, &mut row.reader())?;
        sums.backlogs.extend(backlog.map(|backlog| (key as u32, backlog)));
        sums.dead.extend(dead.into_iter().map(|(slice, count)| (key as u32, slice, count)));
        Ok(())
    })?;
    Ok(sums)
}

/// The restored tasks that enter their indexes in another order than that of their rows.
#[derive(Default)]
struct Unsorted {
    ready: Vec<Slot>,
    /// Those that have the turn of their ordering key.
    with_turn: Vec<Slot>,
    /// The memory of the leased tasks so far, and the most that they may keep, in bytes.
    leased_bytes: u64,
    leased_bytes_max: u64,
}

impl Unsorted {
    /// Restores a live task, unless it is restored already. Returns whether it did, and the task is in a sequence.
    fn restore(&mut self, store: &mut TaskStore, key: u64, row: Row<'_>, admit: Admit) -> Result<bool, Malformed> {
        if store.tasks.find(key).is_some() {
            return Ok(false);
        }
        let LiveRow { tenant, command, mut task, has_turn } = LiveRow::read(key, row)?;
        if !admit.takes(&task) || store.tasks.due.has_lease_of(&task) {
            return Ok(false);
        }
        task.queue = store.queue_id(tenant, command).ok_or(Malformed)?;
        store.count_for_key(&task);
        let may_stay_on_disk = admit != Admit::Any && store.edition >= Edition::V6 && !has_turn;
        if may_stay_on_disk && matches!(task.stage, Stage::Delayed(_)) {
            // The sums of its queue include it.
            store.count_paged_keys(&task, true);
            return Ok(false);
        }
        let slot = store.tasks.slab.insert(task);
        let task = store.tasks.slab.get(slot);
        let queue = &mut store.tasks.queues[task.queue as usize];
        match &task.stage {
            Stage::Ready { .. } => self.ready.push(slot),
            Stage::Held => {}
            Stage::Delayed(due) => {
                queue.delayed.retrying += u64::from(task.attempts > 0);
                store.tasks.due.delay(&mut queue.delayed, task.queue, *due, key);
            }
            Stage::Leased(lease) => {
                store.tasks.due.lease(lease.deadline, key);
                queue.holders.add(lease, task.updated_at);
            }
        }
        let (has_keys, is_in_sequence) = (task.has_keys(), position_of(task).is_some());
        let is_surplus = task.lease().is_some()
            && !has_turn
            && store.is_surplus_lease(task, &mut self.leased_bytes, self.leased_bytes_max);
        if task.lease().is_none() {
            store.watch_expiry(slot);
        }
        store.add_suspect(slot);
        store.tasks.add_usage(slot);
        if has_turn {
            self.with_turn.push(slot);
        } else if has_keys {
            store.restore_keys(slot, false);
        }
        // Further tasks can only move it away from the front of its line.
        if (may_stay_on_disk || is_surplus) && !store.is_pinned_by_keys(store.tasks.get(slot)) {
            store.evict(slot);
        }
        Ok(is_in_sequence)
    }
}

/// Restores the live tasks. If the source has a lookup, `backlogs` stay in the checkpoint.
fn restore_live(
    store: &mut TaskStore,
    mut backlogs: BTreeMap<u32, Backlog>,
    rows: &mut dyn RowSource,
) -> Result<(), Unreadable> {
    let head = store.paging_head.filter(|_| rows.lookup_for(&[LIVE]).is_some());
    let leased_bytes_max = head.map_or(u64::MAX, |head| u64::from(head) * LEASED_BYTES_PER_HEAD);
    let mut unsorted = Unsorted { leased_bytes_max, ..Unsorted::default() };
    if let Some(lookup) = rows.lookup_for(&[LIVE]).filter(|_| !backlogs.is_empty()) {
        store
            .restore_residents(lookup, &backlogs, |store, key, row, admit| unsorted.restore(store, key, row, admit))?;
    } else {
        backlogs.clear();
        rows.for_each(LIVE, &mut |slice, key, row| {
            // Without slices, the row keys of tasks are unique.
            if slice != 0 || store.tasks.find(key as u64).is_some() {
                return Err(Malformed);
            }
            unsorted.restore(store, key as u64, row, Admit::Any).map(drop)
        })?;
    }
    let Unsorted { mut ready, mut with_turn, .. } = unsorted;
    with_turn.sort_unstable_by_key(|slot| store.tasks.get(*slot).key);
    with_turn.into_iter().for_each(|slot| store.restore_keys(slot, true));
    let queues: Vec<u32> = store.tasks.queues.numbered_from(0).map(|(number, _)| number).collect();
    // Who finds the tasks of a queue depends on its leases.
    for &queue in &queues {
        if store.tasks.queue(queue).limiter.is_some() {
            store.enter_gate(queue);
        }
    }
    (0..store.tasks.tenants.len() as u32).for_each(|owner| store.enter_tenant_limiter(owner));
    store.tasks.opened.clear();
    let place = |store: &TaskStore, slot| match store.tasks.get(slot).stage {
        Stage::Ready { place, .. } => place,
        _ => panic!("only ready tasks are listed"),
    };
    ready.sort_unstable_by_key(|slot| (place(store, *slot), *slot));
    for slot in ready {
        store.push_ready(slot, place(store, slot));
    }
    // The lists have the right tasks already. This counts what claims can take after them.
    for &queue in &queues {
        store.restore_lanes(queue);
    }
    store.tasks.opened.clear();
    store.tasks.moved.clear();
    backlogs.iter().try_for_each(|(queue, backlog)| store.restore_backlog(*queue, backlog))
}

fn restore_queue(store: &mut TaskStore, key: i64, row: &mut RowReader<'_>) -> Result<QueueSums, Malformed> {
    let (tenant, command) = (row.text()?, row.text()?);
    let queue = u32::try_from(key).ok().filter(|queue| (*queue as usize) < QUEUES_MAX).ok_or(Malformed)?;
    if store.tasks.queues.get(queue).is_some() || store.queue_id(tenant, command).is_some() {
        return Err(Malformed);
    }
    store.add_queue(queue, tenant, command);
    let entry = &mut store.tasks.queues[queue as usize];
    entry.counters.totals = Totals {
        created: row.number()?,
        claimed: row.number()?,
        completed: row.number()?,
        failed: row.number()?,
        dead: row.number()?,
        cancelled: row.number()?,
        expired: row.number()?,
    };
    for (list, round) in entry.lists.iter_mut().zip(rounds(row.maybe_bytes()?)?) {
        list.round = round;
    }
    entry.updated_at = ScheduleTime(row.number()?);
    entry.mark = DirtyMark::Clean;
    let owner = entry.owner;
    let pause = Pause::read(row)?;
    let limiter = QueueLimiter::read(row)?;
    if let Some(pause) = pause {
        store.keep_pause(queue, pause);
    }
    store.tasks.policies += usize::from(limiter.is_some());
    store.tasks.queues[queue as usize].limiter = limiter;
    if !row.is_empty()
        && let Some(paces) = row.maybe_bytes()?
    {
        store.restore_paces(queue, paces)?;
    }
    store.tasks.tenants[owner as usize].mark = DirtyMark::Clean;
    store.tasks.changed.queues.clear();
    store.tasks.changed.tenants.clear();
    QueueSums::read(row)
}
