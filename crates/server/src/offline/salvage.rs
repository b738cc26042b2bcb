//! What becomes of the tasks whose damaged rows a recovery has dropped.

use std::collections::{BTreeMap, BTreeSet};

use base::codec::Malformed;
use base::rows::{Changes, Row, RowSource, TableId, Unreadable, Value};
use base::{Incarnation, ShardId};
use cluster::salvage::{DroppedRow, Mended};
use queue::checkpoint::{COMPLETED, DEAD, FAILED, LIVE, PAYLOADS};
use queue::{Op, TaskId, TaskKey, codec, schema};

/// Cancels live tasks that have lost their payloads, and removes what remains of live tasks that are lost.
///
/// # Errors
/// A dropped row is required by other state.
pub(crate) fn mend(shard: ShardId, dropped: &[DroppedRow], rows: &mut dyn RowSource) -> Result<Mended, Unreadable> {
    let mut epochs = BTreeMap::new();
    rows.for_each(table_id("epochs"), &mut |_, first, row| {
        epochs.insert(first as u64, Incarnation(row.reader().number()?));
        Ok(())
    })?;
    let mut mended = Mended::default();
    let without_payload: BTreeSet<i64> =
        dropped.iter().filter(|row| row.table == PAYLOADS).map(|row| row.key).collect();
    let mut ended = BTreeSet::new();
    for table in [COMPLETED, FAILED, DEAD].into_iter().filter(|_| !without_payload.is_empty()) {
        rows.for_each(table, &mut |_, key, _| {
            if without_payload.contains(&key) && ended.insert(key) {
                mended.changes.put(PAYLOADS, 0, key, |row| row.text("null"));
            }
            Ok(())
        })?;
    }
    for &DroppedRow { table, key } in dropped {
        let name = schema().tables[usize::from(table)].name;
        if let Some(loss) = harmless_loss(name) {
            mended.losses.push(format!("{loss} (row {key} of table {name})"));
            continue;
        }
        let loss = match name {
            "live" | "completed" | "failed" | "dead" => "is lost",
            "payloads" if ended.contains(&key) => "has lost its payload",
            "payloads" => "has lost its payload and is cancelled",
            "artifacts" => "has lost its artifacts",
            "idempotency" => "has lost its idempotency key",
            name => return Err(Unreadable(format!("row {key} of table {name} has a wrong checksum and is required"))),
        };
        let incarnation = epochs.range(..=key as u64).next_back().map(|(_, incarnation)| *incarnation);
        let id = TaskId::new(incarnation.unwrap_or_default(), shard, TaskKey(key as u64));
        mended.losses.push(format!("task {id} {loss}"));
        if [LIVE, COMPLETED, FAILED, DEAD].contains(&table) {
            mended.changes.delete(PAYLOADS, 0, key);
        }
    }
    let mut live_tasks = 0;
    rows.for_each(LIVE, &mut |_, key, row| {
        live_tasks += 1;
        if without_payload.contains(&key) {
            mended.changes.put(PAYLOADS, 0, key, |row| row.text("null"));
            let (tenant, task) = (row.reader().text()?, TaskKey(key as u64));
            let mut operation = Vec::new();
            codec::encode(&Op::Cancel { tenant, task, reason: "the payload was damaged", force: true }, &mut operation);
            mended.operations.push(operation);
        }
        Ok(())
    })?;
    let has_wrong_sums = dropped.iter().any(|row| [LIVE, FAILED, DEAD, table_id("usage")].contains(&row.table));
    correct_counts(live_tasks, has_wrong_sums, rows, &mut mended)?;
    Ok(mended)
}

/// Describes the loss of a row that belongs to no task, and on which no other state depends.
fn harmless_loss(table: &str) -> Option<&'static str> {
    match table {
        "closed_batches" => Some("the record of a batch that has ended is lost"),
        "batch_pages" => Some("a batch that has ended has lost a part of its list of tasks"),
        "batch_results" => Some("a batch has lost its copy of a result, and uses that of the task while it is kept"),
        "orphaned_payloads" => Some("the payload of a deleted task remains in the file"),
        "schedule_owners" => Some("the next list of schedules that an owner declares counts as new"),
        "usage" => Some("some completed tasks do not count among the stored bytes of their tenant"),
        _ => None,
    }
}

/// Corrects the number of live tasks in the row of the shard. A shard that pages also has sums, which a start trusts.
/// If they are wrong, the recovery loads the shard without paging, and then allows it again, which saves new sums.
fn correct_counts(
    live_tasks: u64,
    has_wrong_sums: bool,
    rows: &mut dyn RowSource,
    mended: &mut Mended,
) -> Result<(), Unreadable> {
    let table = table_id("shard");
    let column = |name: &str| schema().tables[usize::from(table)].column(name);
    let mut paging_head = None;
    rows.for_each(table, &mut |_, key, row| {
        let mut values = values_of(table, row)?;
        values[column("live_tasks")] = Value::Int(live_tasks as i64);
        if has_wrong_sums && let Value::Int(head) = values[column("paging_head")] {
            paging_head = Some(u32::try_from(head).map_err(|_| Malformed)?);
            values[column("paging_head")] = Value::Null;
        }
        put(table, key, &values, &mut mended.changes);
        Ok(())
    })?;
    let Some(head) = paging_head else { return Ok(()) };
    let mut operation = Vec::new();
    codec::encode(&Op::AllowPaging { head }, &mut operation);
    mended.operations.push(operation);
    remove_sums(rows, &mut mended.changes)
}

/// Removes the sums that only a shard with paging has.
fn remove_sums(rows: &mut dyn RowSource, changes: &mut Changes) -> Result<(), Unreadable> {
    let (queues, usage) = (table_id("queues"), table_id("usage"));
    rows.for_each(queues, &mut |_, key, row| {
        let mut values = values_of(queues, row)?;
        for name in ["backlog", "dead_letters"] {
            values[schema().tables[usize::from(queues)].column(name)] = Value::Null;
        }
        put(queues, key, &values, changes);
        Ok(())
    })?;
    let mut redrivable = BTreeSet::new();
    rows.for_each(table_id("slices"), &mut |_, slice, row| {
        redrivable.extend((row.reader().narrow::<TableId>()? != COMPLETED).then_some(slice));
        Ok(())
    })?;
    rows.for_each(usage, &mut |slice, key, _| {
        if redrivable.contains(&i64::from(slice)) {
            changes.delete(usage, slice, key);
        }
        Ok(())
    })
}

/// Returns a value for each column, also for the added ones that the row omits.
fn values_of(table: TableId, row: Row<'_>) -> Result<Vec<Value<'_>>, Malformed> {
    let mut reader = row.reader();
    let columns = schema().tables[usize::from(table)].columns.iter();
    columns.map(|_| if reader.is_empty() { Ok(Value::Null) } else { reader.value() }).collect()
}

fn put(table: TableId, key: i64, values: &[Value<'_>], changes: &mut Changes) {
    let (original, added) = values.split_at(schema().tables[usize::from(table)].original_columns());
    changes.put(table, 0, key, |row| {
        original.iter().for_each(|value| row.value(*value));
        added.iter().for_each(|value| row.added(*value));
    });
}

fn table_id(name: &str) -> TableId {
    schema().tables.iter().position(|table| table.name == name).expect("the schema has that table") as TableId
}

#[cfg(test)]
mod tests {
    use base::rowstore::RowStore;

    use super::*;

    #[test]
    fn only_rows_of_batches_that_no_task_waits_for_can_be_dropped() {
        let losses = |table| {
            let dropped = [DroppedRow { table: table_id(table), key: 7 }];
            mend(ShardId(0), &dropped, &mut RowStore::default()).map(|mended| mended.losses.len()).ok()
        };
        assert_eq!(["closed_batches", "batch_results", "dormant_batches"].map(losses), [Some(1), Some(1), None]);
    }
}
