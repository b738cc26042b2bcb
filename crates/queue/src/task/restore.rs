//! Restores the tasks of a shard from a checkpoint, and prepares a checkpoint for a new incarnation.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::codec::{Malformed, Reader};
use base::machine::ShardInfo;
use base::rows::{Changes, RowReader, RowSource, Unreadable, Value};
use base::{Incarnation, Index, LeaseTime, Millis, ScheduleTime};

use crate::format::history::History;
use crate::format::record::{self, RecordPlace};
use crate::format::shard_row::ShardRow;
use crate::format::tables::{
    DEAD, EPOCHS, FAILED, KEYS, LIVE, QUEUES, SESSIONS, SHARD, SLICES, TABLES, TENANTS, USAGE,
};
use crate::state::bindings::Binding;
use crate::state::dirty::{DirtyMark, SaveState};
use crate::state::ended::{Redrivable, Slice};
use crate::state::extras::Extras;
use crate::state::limiter::{QueueLimiter, TenantLimiter};
use crate::state::live::LiveTasks;
use crate::state::packed::Field;
use crate::state::pause::Pause;
use crate::state::queue::{QUEUES_MAX, QueueName};
use crate::state::task::{Due, Lease, LeaseDetails, Slot, Stage, Task};
use crate::task::rows::HELD;
use crate::task::store::TaskStore;
use crate::types::id::TaskKey;
use crate::types::queue_policy::Quota;
use crate::types::stats::Totals;
use crate::types::task::{PRIORITIES, Payload};
use crate::types::task_state::State;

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
        store.is_conserving = row.is_conserving;
        store.sessions.forgotten = row.forgotten_sessions;
        store.ids.epochs.clear();
        Ok(())
    })?;
    rows.for_each(EPOCHS, &mut |_, key, row| {
        store.ids.epochs.push((key as u64, row.reader().number()?));
        Ok(())
    })?;
    match store.ids.epochs.first() {
        None => store.ids.epochs.push((0, info.incarnation.0)),
        Some((0, _)) => {}
        Some((first, _)) => return Err(Unreadable(format!("table epochs begins with row {first}, not with row 0"))),
    }
    restore_live(&mut store, live_tasks, rows)?;
    // The rows come in the order of their tasks, which is the order in which the keys were bound.
    rows.for_each(KEYS, &mut |_, key, row| {
        let mut row = row.reader();
        let scope = row.maybe_array()?.ok_or(Malformed)?;
        let body = row.maybe_array()?.ok_or(Malformed)?;
        let task = u64::try_from(key).map_err(|_| Malformed)?;
        let binding = Binding { task, body, since: LeaseTime(row.number()?) };
        store.bindings.bind(scope, binding, row.added_number()?.map(Millis));
        Ok(())
    })?;
    rows.for_each(SESSIONS, &mut |_, key, row| store.sessions.restore(key as u64, &mut row.reader()))?;
    rows.for_each(SLICES, &mut |_, key, row| {
        let mut row = row.reader();
        store.ended.slices.push(Slice {
            number: u32::try_from(key).map_err(|_| Malformed)?,
            table: row.narrow()?,
            closes: ScheduleTime(row.number()?),
            last_keyed: row.maybe_number()?.map(LeaseTime),
            drops: row.added_number()?.map(ScheduleTime),
            redrivable: Vec::new(),
        });
        Ok(())
    })?;
    rows.for_each(USAGE, &mut |slice, key, row| store.ended.ledger.restore(slice, key as u64, &mut row.reader()))?;
    restore_redrivable(&mut store, rows)?;
    Ok(store)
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

/// Restores the locations of the ended tasks that can be redriven.
fn restore_redrivable(store: &mut TaskStore, rows: &mut dyn RowSource) -> Result<(), Unreadable> {
    // The tasks of a deleted queue share its name too.
    let mut deleted: BTreeSet<Arc<QueueName>> = BTreeSet::new();
    for table in [FAILED, DEAD] {
        rows.for_each(table, &mut |slice, key, row| {
            let key = key as u64;
            let view = record::decode(row.0, store.id(key))?;
            let bytes = record::stored_bytes(&view);
            store.ended.ledger.add(&view.tenant, RecordPlace { table, slice }, key, bytes);
            let number = store.queue_id(&view.tenant, &view.command);
            let queue = number.map(|number| store.tasks.queue(number).name.clone()).unwrap_or_else(|| {
                let name = Arc::new(QueueName { tenant: view.tenant, command: view.command });
                deleted.insert(name.clone());
                deleted.get(&name).cloned().unwrap_or(name)
            });
            let home = store.ended.slices.iter_mut().find(|known| known.number == slice && known.table == table);
            home.ok_or(Malformed)?.redrivable.push(key);
            let ended_at = view.ended_at.ok_or(Malformed)?;
            store.ended.redrivable.insert(key, Redrivable { slice, table, ended_at, bytes, queue });
            if table == DEAD {
                store.tasks.restore_dead(number.ok_or(Malformed)?);
            }
            Ok(())
        })?;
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

/// Restores the queues, the turns of the tenants and the live tasks, whose number must be `live_tasks`.
fn restore_live(store: &mut TaskStore, live_tasks: u64, rows: &mut dyn RowSource) -> Result<(), Unreadable> {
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
    rows.for_each(QUEUES, &mut |_, key, row| restore_queue(store, key, &mut row.reader()))?;
    let mut ready: Vec<Slot> = Vec::new();
    rows.for_each(LIVE, &mut |slice, key, row| {
        // Without slices, the row keys of tasks are unique.
        if slice != 0 {
            return Err(Malformed);
        }
        let (task, has_turn) = restore_task(store, key as u64, &mut row.reader())?;
        let slot = match &task.stage {
            Stage::Ready { .. } => {
                let slot = store.tasks.slab.insert(task);
                ready.push(slot);
                slot
            }
            Stage::Held => store.tasks.slab.insert(task),
            Stage::Delayed(due) => {
                let queue = &mut store.tasks.queues[task.queue as usize];
                queue.delayed.retrying += u64::from(task.attempts > 0);
                store.tasks.due.delay(&mut queue.delayed, task.queue, *due, task.key);
                store.tasks.slab.insert(task)
            }
            Stage::Leased(lease) => {
                store.tasks.due.lease(lease.deadline, task.key);
                store.tasks.queues[task.queue as usize].holders.add(lease, task.updated_at);
                store.tasks.slab.insert(task)
            }
        };
        store.tasks.add_usage(slot);
        if store.tasks.get(slot).lease().is_none() {
            store.watch_expiry(slot);
        }
        if store.tasks.get(slot).has_keys() {
            store.restore_keys(slot, has_turn);
        }
        Ok(())
    })?;
    if store.tasks.len() as u64 != live_tasks {
        let found = store.tasks.len();
        return Err(Unreadable(format!("table live holds {found} tasks and should hold {live_tasks}")));
    }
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
    Ok(())
}

fn restore_queue(store: &mut TaskStore, key: i64, row: &mut RowReader<'_>) -> Result<(), Malformed> {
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
    if !row.is_empty() {
        store.restore_paces(queue, row.maybe_bytes()?.ok_or(Malformed)?)?;
    }
    store.tasks.tenants[owner as usize].mark = DirtyMark::Clean;
    store.tasks.changed.queues.clear();
    store.tasks.changed.tenants.clear();
    Ok(())
}

/// Reads a live task, and whether it has the turn of its ordering key.
fn restore_task(store: &mut TaskStore, key: u64, row: &mut RowReader<'_>) -> Result<(Task, bool), Malformed> {
    let (tenant, command) = (row.text()?, row.text()?);
    let queue = store.queue_id(tenant, command).ok_or(Malformed)?;
    let state = State::from_name(row.text()?).ok_or(Malformed)?;
    let priority: u8 = row.narrow()?;
    let attempts = row.narrow()?;
    let max_attempts = row.narrow()?;
    let created_at = ScheduleTime(row.number()?);
    let updated_at = ScheduleTime(row.number()?);
    let place = row.maybe_number()?;
    let due = match (row.maybe_number()?, row.maybe_number()?) {
        (Some(lease), None) => Some(Due::Lease(LeaseTime(lease))),
        (None, Some(schedule)) => Some(Due::Schedule(ScheduleTime(schedule))),
        (None, None) => None,
        (Some(_), Some(_)) => return Err(Malformed),
    };
    let worker: Arc<str> = row.text()?.into();
    let index = row.maybe_number()?;
    let suffix = row.maybe_array()?;
    let until = row.maybe_number()?;
    let mut stage = match (state, place, due) {
        (State::Ready, Some(HELD), None) => Stage::Held,
        (State::Ready, Some(place), None) => Stage::Ready { place, before: Slot::NONE, after: Slot::NONE },
        (State::Delayed, None, Some(due)) => Stage::Delayed(due),
        (State::Leased, None, Some(Due::Lease(deadline))) => Stage::Leased(Box::new(Lease {
            worker,
            index: Index(index.ok_or(Malformed)?),
            suffix: suffix.ok_or(Malformed)?,
            deadline,
            until: ScheduleTime(until.ok_or(Malformed)?),
            since: None,
            details: None,
        })),
        _ => return Err(Malformed),
    };
    let cancel_requested = row.number()? != 0;
    let cancel_reason = row.text()?;
    let texts = [(Field::LastError, row.text()?), (Field::Webhook, row.text()?), (Field::IdempotencyKey, row.text()?)];
    let payload = Payload::Stored(row.narrow()?);
    let history = History::read(row.maybe_bytes()?.unwrap_or_default(), (TaskKey(key).index(), created_at))?;
    let mut extras = Extras::new(&texts, record::options(row)?.map(Arc::unwrap_or_clone), history);
    if !cancel_reason.is_empty() {
        extras.change_reports(|reports| reports.cancel_reason = cancel_reason.into());
    }
    let instance = row.added_text()?.into();
    let details = LeaseDetails { instance, latest: row.added_number()?.map(LeaseTime) }.stored();
    if let Stage::Leased(lease) = &mut stage {
        lease.details = details;
    }
    let has_turn = row.added_number()?.is_some();
    if usize::from(priority) >= PRIORITIES || !row.is_empty() {
        return Err(Malformed);
    }
    let task = Task {
        key,
        created_at,
        updated_at,
        payload,
        stage,
        extras: extras.stored(),
        queue,
        attempts,
        max_attempts,
        priority,
        cancel_requested,
        saving: SaveState { row: true, payload: true, ..SaveState::default() },
    };
    Ok((task, has_turn))
}
