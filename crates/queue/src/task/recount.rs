//! Computes the counts and sums of a checkpoint from its tasks, after rows were lost. It holds one task at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Changes, RowSource, TableId, Unreadable, Value};
use base::{Incarnation, Index, ShardId};

use crate::format::backlog::{Backlog, QueueSums, Sizes};
use crate::format::record::{self, RecordPlace};
use crate::format::shard_row::ShardRow;
use crate::format::tables::{COMPLETED, DEAD, FAILED, LIVE, QUEUES, SLICES, TABLES, USAGE};
use crate::state::ended::Redrivable;
use crate::state::ledger::Ledger;
use crate::state::queue::QueueName;
use crate::state::task::{Due, Stage, Task};
use crate::state::window::Order;
use crate::task::live_row::LiveRow;
use crate::types::edition::Edition;
use crate::types::id::{TaskId, TaskKey};

/// Lists the changes after which the numbers that a start trusts agree with the rows of the tasks. Returns how many
/// live tasks were counted before and have no row.
///
/// # Errors
/// A row cannot be read or is invalid.
pub fn recount(rows: &mut dyn RowSource, changes: &mut Changes) -> Result<u64, Unreadable> {
    let mut shard_row = None;
    ShardRow::read(rows, |row| {
        shard_row = Some(row);
        Ok(())
    })?;
    let Some(shard_row) = shard_row else { return Ok(0) };
    let mut queues = Tallies::new();
    rows.for_each(LIVE, &mut |_, key, row| {
        let LiveRow { tenant, command, task, .. } = LiveRow::read(key as u64, row)?;
        queues
            .entry(Arc::new(QueueName { tenant: tenant.into(), command: command.into() }))
            .or_default()
            .add(&task, shard_row.adopted_in);
        Ok(())
    })?;
    let live_tasks: u64 = queues.values().map(|tally| tally.sizes.tasks).sum();
    if shard_row.paging_head.is_some() || shard_row.edition >= Edition::V7 {
        put_usage(shard_row.shard, rows, &mut queues, changes)?;
    }
    if let Some(head) = shard_row.paging_head {
        put_queues(queues, head, rows, changes)?;
    }
    let missing = shard_row.live_tasks.saturating_sub(live_tasks);
    ShardRow { live_tasks, ..shard_row }.put(changes);
    Ok(missing)
}

type Tallies = BTreeMap<Arc<QueueName>, Tally>;

/// The [`QueueSums`] of the tasks that were read so far.
#[derive(Default)]
struct Tally {
    waiting: BTreeMap<Order, u64>,
    retrying: u64,
    sizes: Sizes,
    dead: BTreeMap<u32, u64>,
}

impl Tally {
    fn add(&mut self, task: &Task, adopted_in: Option<Index>) {
        self.sizes.change(task.sizes(adopted_in), u64::saturating_add);
        let order = match task.stage {
            Stage::Ready { .. } | Stage::Held => Order::Ready(task.priority),
            Stage::Delayed(Due::Lease(_)) => Order::Lease,
            Stage::Delayed(Due::Schedule(_)) => Order::Schedule,
            Stage::Leased(_) => return,
        };
        *self.waiting.entry(order).or_default() += 1;
        self.retrying += u64::from(matches!(task.stage, Stage::Delayed(_)) && task.attempts > 0);
    }

    fn into_sums(self, head: u32) -> QueueSums {
        let Tally { waiting, retrying, sizes, dead } = self;
        let waiting: Vec<u64> = Order::all().map(|order| waiting.get(&order).copied().unwrap_or(0)).collect();
        let is_long = waiting.iter().sum::<u64>() > u64::from(head);
        QueueSums { backlog: is_long.then_some(Backlog { waiting, retrying, sizes }), dead: dead.into_iter().collect() }
    }
}

/// Replaces the usage in the slices of failed and dead tasks, and adds the dead letters to `queues`.
fn put_usage(
    shard: ShardId,
    rows: &mut dyn RowSource,
    queues: &mut Tallies,
    changes: &mut Changes,
) -> Result<(), Unreadable> {
    let (mut ledger, mut tables) = (Ledger::default(), BTreeMap::new());
    rows.for_each(SLICES, &mut |_, slice, row| {
        tables.insert(slice, row.reader().narrow::<TableId>()?);
        Ok(())
    })?;
    rows.for_each(USAGE, &mut |slice, key, row| match tables.get(&i64::from(slice)) {
        None | Some(&COMPLETED) => Ok(()),
        Some(&table) => ledger.restore(RecordPlace { table, slice }, key as u64, &mut row.reader()),
    })?;
    ledger.clear_redrivable();
    for table in [FAILED, DEAD] {
        rows.for_each(table, &mut |slice, key, row| {
            let (key, place) = (key as u64, RecordPlace { table, slice });
            // No sum depends on the incarnation.
            let id = TaskId::new(Incarnation::default(), shard, TaskKey(key));
            let ended = Redrivable::of(record::decode(row.0, id)?, place)?;
            ledger.add(&ended.queue, place, key, ended.bytes);
            if table == DEAD {
                *queues.entry(ended.queue).or_default().dead.entry(slice).or_default() += 1;
            }
            Ok(())
        })?;
    }
    ledger.save_all();
    ledger.freeze().iter().for_each(|row| row.put(changes));
    Ok(())
}

/// Replaces the sums, which are the last columns, in the row of each queue.
fn put_queues(
    mut queues: Tallies,
    head: u32,
    rows: &mut dyn RowSource,
    changes: &mut Changes,
) -> Result<(), Unreadable> {
    let table = &TABLES[usize::from(QUEUES)];
    rows.for_each(QUEUES, &mut |_, key, row| {
        let mut reader = row.reader();
        let name = QueueName { tenant: reader.text()?.into(), command: reader.text()?.into() };
        let sums = queues.remove(&name).unwrap_or_default().into_sums(head);
        let mut reader = row.reader();
        let kept =
            (0..table.column("backlog")).map(|_| if reader.is_empty() { Ok(Value::Null) } else { reader.value() });
        let kept = kept.collect::<Result<Vec<_>, Malformed>>()?;
        let (original, added) = kept.split_at(table.original_columns());
        changes.put(QUEUES, 0, key, |row| {
            original.iter().for_each(|value| row.value(*value));
            added.iter().for_each(|value| row.added(*value));
            sums.put(row);
        });
        Ok(())
    })
}
