//! What becomes of the tasks whose damaged rows a recovery has dropped.

use std::collections::{BTreeMap, BTreeSet};

use base::rows::{RowSource, TableId, Unreadable};
use base::{Incarnation, ShardId};
use cluster::salvage::{DroppedRow, Mended};
use queue::checkpoint::{COMPLETED, DEAD, FAILED, LIVE, PAYLOADS, recount};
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
    let (vanished, mut dropped): (Vec<_>, Vec<_>) = dropped.iter().partition(|row| row.key == DroppedRow::VANISHED);
    for name in vanished.iter().map(|row: &DroppedRow| table_name(row.table)) {
        if harmless_loss(name).or(loss_of_task(name)).is_none() {
            return Err(Unreadable(format!("rows of table {name} have vanished and are required")));
        }
    }
    dropped.extend(vanished_payloads(&dropped, rows)?);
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
    for &DroppedRow { table, key } in &dropped {
        let name = table_name(table);
        if let Some(loss) = harmless_loss(name) {
            mended.losses.push(format!("{loss} (row {key} of table {name})"));
            continue;
        }
        let loss = match loss_of_task(name) {
            Some(_) if table == PAYLOADS && ended.contains(&key) => "has lost its payload",
            Some(loss) => loss,
            None => return Err(Unreadable(format!("row {key} of table {name} has a wrong checksum and is required"))),
        };
        let incarnation = epochs.range(..=key as u64).next_back().map(|(_, incarnation)| *incarnation);
        let id = TaskId::new(incarnation.unwrap_or_default(), shard, TaskKey(key as u64));
        mended.losses.push(format!("task {id} {loss}"));
        if [LIVE, COMPLETED, FAILED, DEAD].contains(&table) {
            mended.changes.delete(PAYLOADS, 0, key);
        }
    }
    rows.for_each(LIVE, &mut |_, key, row| {
        if without_payload.contains(&key) {
            mended.changes.put(PAYLOADS, 0, key, |row| row.text("null"));
            let (tenant, task) = (row.reader().text()?, TaskKey(key as u64));
            let mut operation = Vec::new();
            codec::encode(&Op::Cancel { tenant, task, reason: "the payload was damaged", force: true }, &mut operation);
            mended.operations.push(operation);
        }
        Ok(())
    })?;
    if dropped.iter().chain(&vanished).any(|row| table_name(row.table).starts_with("value_")) {
        queue::values::mend(rows, &mut mended.changes)?;
    }
    let named = dropped.iter().filter(|row| row.table == LIVE).count() as u64;
    let vanished = recount(rows, &mut mended.changes)?.saturating_sub(named);
    if vanished > 0 {
        mended.losses.push(format!("shard {shard} has lost {vanished} of its live tasks, whose ids are unknown"));
    }
    Ok(mended)
}

/// Returns the payloads that live tasks lack, beside those in `dropped`.
fn vanished_payloads(dropped: &[DroppedRow], rows: &mut dyn RowSource) -> Result<Vec<DroppedRow>, Unreadable> {
    let mut known: Vec<i64> = dropped.iter().filter(|row| row.table == PAYLOADS).map(|row| row.key).collect();
    rows.for_each(PAYLOADS, &mut |_, key, _| {
        known.push(key);
        Ok(())
    })?;
    known.sort_unstable();
    let mut vanished = Vec::new();
    rows.for_each(LIVE, &mut |_, key, _| {
        vanished.extend(known.binary_search(&key).is_err().then_some(DroppedRow { table: PAYLOADS, key }));
        Ok(())
    })?;
    Ok(vanished)
}

/// Describes the loss of a row that belongs to a task.
fn loss_of_task(table: &str) -> Option<&'static str> {
    match table {
        "live" | "completed" | "failed" | "dead" => Some("is lost"),
        "payloads" => Some("has lost its payload and is cancelled"),
        "artifacts" => Some("has lost its artifacts"),
        "idempotency" => Some("has lost its idempotency key"),
        _ => None,
    }
}

/// Describes the loss of a row that belongs to no task, and on which no other state depends.
fn harmless_loss(table: &str) -> Option<&'static str> {
    match table {
        "closed_batches" => Some("the record of a batch that has ended is lost"),
        "batch_pages" => Some("a batch that has ended has lost a part of its list of tasks"),
        "batch_results" => Some("a batch has lost its copy of a result, and uses that of the task while it is kept"),
        "orphaned_payloads" => Some("the payload of a deleted task remains in the file"),
        "operations" => Some("a bulk operation is lost; start it again if it had not finished"),
        "schedules" => Some("a schedule is lost; set it again"),
        "subscriptions" => Some("a subscription is lost; create it again"),
        "schedule_owners" => Some("the next list of schedules that an owner declares counts as new"),
        "usage" => Some("some completed tasks do not count among the stored bytes of their tenant"),
        "value_heads" | "value_contents" => Some("a stored value, such as a result of Celery, is lost"),
        "value_usage" => Some("the size of a tenant's values is counted again"),
        _ => None,
    }
}

fn table_name(table: TableId) -> &'static str {
    schema().tables[usize::from(table)].name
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

    /// Goal: no batch succeeds because one of its tasks has vanished.
    #[test]
    fn a_required_row_must_not_vanish() {
        let can_vanish = |table| {
            let dropped = [DroppedRow { table: table_id(table), key: DroppedRow::VANISHED }];
            mend(ShardId(0), &dropped, &mut RowStore::default()).is_ok()
        };
        assert_eq!(["completed", "value_heads", "batch_tasks"].map(can_vanish), [true, true, false]);
    }
}
