//! The bytes of bulk operations, in the log and in the checkpoint.

use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::rows::{RowReader, RowWriter, Value};
use base::{Index, ScheduleTime};

use crate::format::fields;
use crate::format::fields::{flag, id, put_id};
use crate::types::bulk::{BulkKind, BulkStart, BulkState, BulkStep, ItemNote, Operation};
use crate::types::id::{TaskId, TaskKey};

pub(crate) fn put_start(start: &BulkStart<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(start.tenant.as_bytes());
    bytes.extend_from_slice(&start.id);
    bytes.put_u8(start.kind as u8);
    bytes.put_varint(start.commands.len() as u64);
    start.commands.iter().for_each(|command| bytes.put_bytes(command.as_bytes()));
    bytes.put_bytes(start.request);
    bytes.put_u8(u8::from(start.dry_run));
    bytes.put_u8(u8::from(start.takes_all));
    bytes.put_bytes(start.by.as_bytes());
}

pub(crate) fn start<'a>(r: &mut Reader<'a>) -> Result<BulkStart<'a>, Malformed> {
    Ok(BulkStart {
        tenant: r.text()?,
        id: r.array()?,
        kind: BulkKind::NAMES.get(usize::from(r.u8()?)).copied().ok_or(Malformed)?.0,
        commands: (0..r.varint()?).map(|_| r.text()).collect::<Result<_, _>>()?,
        request: r.bytes()?,
        dry_run: flag(r)?,
        takes_all: flag(r)?,
        by: r.text()?,
        is_checked: false,
    })
}

pub(crate) fn put_step(step: &BulkStep<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(step.tenant.as_bytes());
    bytes.extend_from_slice(&step.id);
    bytes.put_varint(step.after);
    bytes.put_bytes(step.cursor);
    bytes.put_u8(u8::from(step.is_last));
    bytes.put_varint(step.items.len() as u64);
    step.items.iter().for_each(|item| bytes.put_bytes(item));
    bytes.put_varint(step.counted);
    bytes.put_varint(step.samples.len() as u64);
    step.samples.iter().for_each(|id| put_id(id, bytes));
    for note in &step.notes {
        bytes.put_bytes(note.cursor);
        bytes.extend([u8::from(note.is_in_batch), u8::from(note.is_barred)]);
    }
}

pub(crate) fn step<'a>(r: &mut Reader<'a>) -> Result<BulkStep<'a>, Malformed> {
    Ok(BulkStep {
        tenant: r.text()?,
        id: r.array()?,
        after: r.varint()?,
        cursor: r.bytes()?,
        is_last: flag(r)?,
        items: (0..r.varint()?).map(|_| r.bytes()).collect::<Result<_, _>>()?,
        counted: r.varint()?,
        samples: (0..r.varint()?).map(|_| id(r)).collect::<Result<_, _>>()?,
        notes: Vec::new(),
    })
}

/// Reads a step that has items, and a note for each.
pub(crate) fn step_with_notes<'a>(r: &mut Reader<'a>) -> Result<BulkStep<'a>, Malformed> {
    let mut step = step(r)?;
    for _ in &step.items {
        step.notes.push(ItemNote { cursor: r.bytes()?, is_in_batch: flag(r)?, is_barred: flag(r)? });
    }
    if step.notes.is_empty() { Err(Malformed) } else { Ok(step) }
}

/// Appends the columns of an operation to a row.
pub(crate) fn put(operation: &Operation, row: &mut RowWriter<'_>) {
    row.text(&operation.tenant);
    row.value(Value::Blob(&operation.id));
    row.text(operation.kind.name());
    row.text(operation.state.name());
    fields::put_commands(&operation.commands, row);
    row.readable(&operation.request);
    row.number(u64::from(operation.dry_run));
    row.text(&operation.by);
    row.number(operation.begun.0);
    row.value(Value::Blob(&operation.cursor));
    for number in [operation.steps, operation.processed, operation.changed, operation.skipped] {
        row.number(number);
    }
    row.maybe_number(operation.estimated_total);
    let mut samples = Vec::new();
    for id in &operation.samples {
        samples.put_u64(id.incarnation);
        samples.put_u64(id.key.0);
    }
    row.value(Value::Blob(&samples));
    row.number(operation.started_at.0);
    row.number(operation.updated_at.0);
    row.maybe_number(operation.finished_at.map(|time| time.0));
    row.maybe_text(&operation.error);
    let details = operation.details.as_deref().map(serde_json::to_string).transpose().expect("details are JSON values");
    row.added_text(&details.unwrap_or_default());
}

/// Reads the columns written by [`put`].
pub(crate) fn read(shard: base::ShardId, r: &mut RowReader<'_>) -> Result<Operation, Malformed> {
    let tenant: Arc<str> = r.text()?.into();
    let id = r.maybe_array()?.ok_or(Malformed)?;
    let kind = BulkKind::from_name(r.text()?).ok_or(Malformed)?;
    let state = BulkState::from_name(r.text()?).ok_or(Malformed)?;
    let commands = fields::commands(r)?;
    let request = r.maybe_bytes()?.ok_or(Malformed)?.into();
    let dry_run = r.number()? != 0;
    let by = r.text()?.into();
    let begun = Index(r.number()?);
    let cursor = r.maybe_bytes()?.ok_or(Malformed)?.into();
    let steps = r.number()?;
    let processed = r.number()?;
    let changed = r.number()?;
    let skipped = r.number()?;
    let estimated_total = r.maybe_number()?;
    let mut ids = Reader::new(r.maybe_bytes()?.ok_or(Malformed)?);
    let mut samples = Vec::new();
    while !ids.is_empty() {
        samples.push(TaskId { incarnation: ids.u64()?, shard, key: TaskKey(ids.u64()?) });
    }
    Ok(Operation {
        id,
        tenant,
        kind,
        commands,
        request,
        dry_run,
        by,
        state,
        begun,
        cursor,
        steps,
        processed,
        changed,
        skipped,
        estimated_total,
        samples,
        started_at: ScheduleTime(r.number()?),
        updated_at: ScheduleTime(r.number()?),
        finished_at: r.maybe_number()?.map(ScheduleTime),
        error: r.text()?.into(),
        details: match r.added_text()? {
            "" => None,
            json => Some(serde_json::from_str(json).map_err(|_| Malformed)?),
        },
    })
}
