//! The record of an ended task: a row of the checkpoint. Redrives carry the same encoding.

use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Row, RowReader, RowWriter, TableId, Value};
use base::{Index, ScheduleTime};

use crate::format::tables::PAYLOADS;
use crate::types::admission::TASK_BYTES;
use crate::types::id::TaskId;
use crate::types::options::TaskMetadata;
use crate::types::task::{Payload, TaskView};
use crate::types::task_state::State;

/// A record in memory. Most are saved without being read, and a row needs less than half the memory of a [`TaskView`].
#[derive(Clone, Debug)]
pub(crate) struct Record {
    row: Box<[u8]>,
    /// The payload, if the row only refers to it.
    stored: Option<Payload>,
}

/// The location of an ended task's record.
#[derive(Clone, Copy)]
pub(crate) struct RecordPlace {
    pub(crate) table: TableId,
    pub(crate) slice: u32,
}

impl Record {
    /// Encodes an ended task. Overwrites `buffer`. `has_row`: whether the checkpoint contains the payload, or will
    /// after the save in progress.
    pub(crate) fn new(task: &TaskView, has_row: bool, buffer: &mut Vec<u8>) -> Record {
        buffer.clear();
        put(task, has_row, &mut RowWriter::new(buffer));
        Record { row: buffer.as_slice().into(), stored: has_row.then(|| task.payload.clone()) }
    }

    /// Returns its size in memory, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.row.len() + self.stored.as_ref().map_or(0, Payload::resident_bytes) as usize
    }

    pub(crate) fn row(&self) -> Row<'_> {
        Row(&self.row)
    }

    pub(crate) fn view(&self, id: TaskId) -> TaskView {
        read(&self.row, id, self.stored.clone()).expect("the row was written by this type")
    }
}

/// Returns what an ended task counts among the stored bytes of its tenant.
pub(crate) fn stored_bytes(task: &TaskView) -> u32 {
    let artifacts = task.options.iter().flat_map(|options| &options.artifacts).filter_map(|artifact| artifact.size);
    let options = task.options.as_deref().map_or(0, TaskMetadata::size);
    let texts = task.error.len() + task.webhook.len() + task.idempotency_key.len() + task.history.len();
    let own = task.payload.len() + task.result.as_deref().map_or(0, <[u8]>::len) + options + texts;
    u32::try_from(artifacts.fold(TASK_BYTES + own as u64, u64::saturating_add)).unwrap_or(u32::MAX)
}

/// Returns the encoded row of an ended task.
pub fn encoded(task: &TaskView) -> Vec<u8> {
    let mut row = Vec::new();
    encode(task, &mut RowWriter::new(&mut row));
    row
}

/// Encodes the row of an ended task.
pub fn encode(task: &TaskView, row: &mut RowWriter<'_>) {
    put(task, false, row);
}

fn put(task: &TaskView, has_row: bool, row: &mut RowWriter<'_>) {
    row.text(&task.tenant);
    row.text(&task.command);
    row.text(task.state.name());
    row.number(u64::from(task.priority));
    row.number(u64::from(task.attempts));
    row.number(u64::from(task.max_attempts));
    row.number(task.created_at.0);
    row.number(task.finished_at.unwrap_or_default().0);
    row.number(task.ended_at.unwrap_or_default().0);
    row.maybe_text(&task.error);
    match &task.payload {
        Payload::Resident(payload) if !has_row => row.readable(payload),
        _ => row.value(Value::Stored(PAYLOADS)),
    }
    match &task.result {
        Some(result) => row.readable(result),
        None => row.value(Value::Null),
    }
    row.maybe_text(&task.webhook);
    row.maybe_text(&task.idempotency_key);
    row.maybe_blob(&task.history);
    put_options(task.options.as_deref(), row);
}

/// Appends the options of a task to a row.
pub(crate) fn put_options(options: Option<&TaskMetadata>, row: &mut RowWriter<'_>) {
    row.added_text(&options.map(TaskMetadata::to_json).unwrap_or_default());
}

/// Reads the output of [`put_options`].
pub(crate) fn options(row: &mut RowReader<'_>) -> Result<Option<Arc<TaskMetadata>>, Malformed> {
    TaskMetadata::from_json(row.added_text()?)
}

/// Decodes the row of the ended task `id`.
///
/// # Errors
/// The bytes are not a valid row.
pub fn decode(row: &[u8], id: TaskId) -> Result<TaskView, Malformed> {
    read(row, id, None)
}

/// Decodes a row. `stored` is the payload if the row only refers to it.
fn read(row: &[u8], id: TaskId, stored: Option<Payload>) -> Result<TaskView, Malformed> {
    let mut row = Row(row).reader();
    let r = &mut row;
    let view = TaskView {
        id,
        tenant: r.text()?.into(),
        command: r.text()?.into(),
        state: State::from_name(r.text()?).ok_or(Malformed)?,
        priority: r.narrow()?,
        attempts: r.narrow()?,
        max_attempts: r.narrow()?,
        created_at: ScheduleTime(r.number()?),
        finished_at: Some(ScheduleTime(r.number()?)),
        ended_at: Some(Index(r.number()?)),
        error: r.text()?.into(),
        payload: match stored {
            Some(payload) => r.value().map(|_| payload)?,
            None => Payload::Resident(r.maybe_bytes()?.ok_or(Malformed)?.into()),
        },
        result: r.maybe_bytes()?.map(Into::into),
        webhook: r.text()?.into(),
        idempotency_key: r.text()?.into(),
        history: r.maybe_bytes()?.unwrap_or_default().into(),
        options: options(r)?,
        updated_at: ScheduleTime(0),
        worker: None,
        instance: None,
        lease_until: None,
        run_at: None,
        cancel_requested: false,
    };
    if !row.is_empty() {
        return Err(Malformed);
    }
    Ok(TaskView { updated_at: view.finished_at.unwrap_or_default(), ..view })
}
