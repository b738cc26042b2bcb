//! The bytes of callbacks, in the log and in the checkpoint.

use base::codec::{Malformed, Reader, Write};
use base::rows::{RowReader, RowWriter};
use base::{Index, LeaseTime, Millis, ScheduleTime};

use crate::format::record;
use crate::types::callbacks::{Callback, CallbackEnd, CallbackId, CallbackOp, Resend};
use crate::types::id::{TaskId, TaskKey};
use crate::types::task::{Payload, TaskView};

impl Callback {
    /// Encodes what a callback needs of an ended task: its record without payload and history.
    pub fn record_of(view: &TaskView) -> Vec<u8> {
        let payload = Payload::Resident(b"null".as_slice().into());
        let mut bytes = Vec::new();
        record::encode(&TaskView { payload, history: Vec::new(), ..view.clone() }, &mut RowWriter::new(&mut bytes));
        bytes
    }

    /// Returns the task as it ended, if the callback itself stores it.
    pub fn recorded(&self) -> Option<TaskView> {
        record::decode(self.record.as_ref()?, self.task).ok()
    }
}

/// Appends the columns of a callback to a row.
pub(crate) fn put(callback: &Callback, row: &mut RowWriter<'_>) {
    row.number(callback.task.key.0);
    row.number(u64::from(callback.ending));
    row.text(&callback.tenant);
    row.text(&callback.command);
    row.text(&callback.url);
    row.number(callback.ended.0);
    row.number(u64::from(callback.tries));
    row.number(callback.due.0);
    row.maybe_text(&callback.error);
    row.maybe_blob(callback.record.as_deref().unwrap_or_default());
    row.maybe_number(callback.slice.map(u64::from));
    row.number(u64::from(callback.has_failed));
}

/// Reads the columns after the task, written by [`put`].
pub(crate) fn read(row: u64, task: TaskId, r: &mut RowReader<'_>) -> Result<Callback, Malformed> {
    Ok(Callback {
        task,
        ending: r.narrow()?,
        tenant: r.text()?.into(),
        command: r.text()?.into(),
        url: r.text()?.into(),
        ended: ScheduleTime(r.number()?),
        tries: r.narrow()?,
        due: LeaseTime(r.number()?),
        error: r.text()?.into(),
        record: r.maybe_bytes()?.map(Into::into),
        slice: r.maybe_number()?.map(u32::try_from).transpose().map_err(|_| Malformed)?,
        has_failed: r.number()? != 0,
        row,
    })
}

const BEGIN: u8 = 0;
const RETRY: u8 = 1;
const DELIVERED: u8 = 2;
const FAILED: u8 = 3;
const RESEND: u8 = 4;
const ADOPT: u8 = 5;
const KEEP: u8 = 6;
const RESTART: u8 = 7;
const RESEND_FROM_SLICE: u8 = 8;
const REMOVE: u8 = 9;

impl<'a> CallbackOp<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let put_id = |id: &CallbackId, bytes: &mut Vec<u8>| {
            bytes.put_varint(id.task.0);
            bytes.put_varint(u64::from(id.ending));
        };
        match self {
            CallbackOp::Begin => bytes.put_u8(BEGIN),
            CallbackOp::Retry { id, tries, delay, error } => {
                bytes.put_u8(RETRY);
                put_id(id, bytes);
                bytes.put_varint(u64::from(*tries));
                bytes.put_varint(delay.0);
                bytes.put_bytes(error.as_bytes());
            }
            CallbackOp::End(end) => {
                bytes.put_u8(if end.is_delivered { DELIVERED } else { FAILED });
                put_id(&end.id, bytes);
                bytes.put_bytes(end.reason.as_bytes());
                bytes.put_varint(end.ended_at.0);
                bytes.put_bytes(end.record);
            }
            CallbackOp::Resend(Resend { tenant, command, task, ending, url, ended, slice }) => {
                bytes.put_u8(if slice.is_some() { RESEND_FROM_SLICE } else { RESEND });
                put_id(&CallbackId { task: *task, ending: *ending }, bytes);
                [tenant, command, url].into_iter().for_each(|text| bytes.put_bytes(text.as_bytes()));
                bytes.put_varint(ended.0);
                slice.iter().for_each(|slice| bytes.put_varint(u64::from(*slice)));
            }
            CallbackOp::Adopt => bytes.put_u8(ADOPT),
            CallbackOp::Keep { id, record } => {
                bytes.put_u8(KEEP);
                put_id(id, bytes);
                bytes.put_bytes(record);
            }
            CallbackOp::Restart(id) => {
                bytes.put_u8(RESTART);
                put_id(id, bytes);
            }
            CallbackOp::Remove(id) => {
                bytes.put_u8(REMOVE);
                put_id(id, bytes);
            }
        }
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<CallbackOp<'a>, Malformed> {
        let kind = r.u8()?;
        match kind {
            BEGIN => return Ok(CallbackOp::Begin),
            ADOPT => return Ok(CallbackOp::Adopt),
            _ => {}
        }
        let id = CallbackId { task: TaskKey(r.varint()?), ending: r.narrow()? };
        Ok(match kind {
            RETRY => CallbackOp::Retry { id, tries: r.narrow()?, delay: Millis(r.varint()?), error: r.text()? },
            DELIVERED | FAILED => CallbackOp::End(CallbackEnd {
                id,
                is_delivered: kind == DELIVERED,
                reason: r.text()?,
                ended_at: Index(r.varint()?),
                record: r.bytes()?,
            }),
            RESEND | RESEND_FROM_SLICE => CallbackOp::Resend(Resend {
                task: id.task,
                ending: id.ending,
                tenant: r.text()?,
                command: r.text()?,
                url: r.text()?,
                ended: ScheduleTime(r.varint()?),
                slice: (kind == RESEND_FROM_SLICE).then(|| r.narrow()).transpose()?,
            }),
            KEEP => CallbackOp::Keep { id, record: r.bytes()? },
            RESTART => CallbackOp::Restart(id),
            REMOVE => CallbackOp::Remove(id),
            _ => return Err(Malformed),
        })
    }
}
