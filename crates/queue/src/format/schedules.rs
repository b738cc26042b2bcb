//! The bytes of schedules, in the log and in the checkpoint.

use std::sync::Arc;

use base::ScheduleTime;
use base::codec::{Malformed, Reader, Write};
use base::rows::{RowReader, RowWriter, Value};

use crate::format::create::{decode_creation, encoded_creation};
use crate::format::fields::flag;
use crate::types::create::Create;
use crate::types::id::TaskId;
use crate::types::schedules::{Missed, Next, ScheduleName, ScheduleOp, ScheduleStep, SetSchedule, TaskSchedule};

impl TaskSchedule {
    /// Returns the task that it creates.
    pub fn task(&self) -> Create<'_> {
        decode_creation(&self.task).expect("a schedule stores a creation")
    }
}

/// Appends the columns of a schedule to a row.
pub(crate) fn put(schedule: &TaskSchedule, row: &mut RowWriter<'_>) {
    for text in [&schedule.tenant, &schedule.command, &schedule.name, &schedule.rule] {
        row.text(text);
    }
    row.text(schedule.missed.name());
    row.text(&schedule.request);
    row.value(Value::Blob(&schedule.task));
    row.number(u64::from(schedule.is_paused));
    row.number(schedule.next.due().unwrap_or_default().0);
    row.number(match schedule.next {
        Next::After(_) => 0,
        Next::At(_) => 1,
        Next::Ended => 2,
    });
    row.number(schedule.version);
    row.number(schedule.runs);
    row.maybe_number(schedule.last.map(|(slot, _)| slot.0));
    row.maybe_number(schedule.last.map(|(_, task)| task.key.0));
    row.maybe_number(schedule.skipped.map(|(first, _)| first.0));
    row.maybe_number(schedule.skipped.map(|(_, last)| last.0));
    row.number(schedule.created_at.0);
    row.number(schedule.updated_at.0);
    row.added_text(schedule.owner.as_deref().unwrap_or_default());
    row.added(schedule.declared.as_ref().map_or(Value::Null, |digest| Value::Blob(digest)));
}

/// Reads the columns written by [`put`]. `id` returns the id of a task.
pub(crate) fn read(r: &mut RowReader<'_>, id: impl Fn(u64) -> TaskId) -> Result<TaskSchedule, Malformed> {
    let [tenant, command, name, rule] = [r.text()?, r.text()?, r.text()?, r.text()?].map(Arc::from);
    let missed = Missed::from_name(r.text()?).ok_or(Malformed)?;
    let request = r.text()?.into();
    let task: Arc<[u8]> = r.maybe_bytes()?.ok_or(Malformed)?.into();
    decode_creation(&task)?;
    let is_paused = r.number()? != 0;
    let next = ScheduleTime(r.number()?);
    let next = match r.number()? {
        0 => Next::After(next),
        1 => Next::At(next),
        2 => Next::Ended,
        _ => return Err(Malformed),
    };
    let version = r.number()?;
    let runs = r.number()?;
    let last = r.maybe_number()?.map(ScheduleTime).zip(r.maybe_number()?.map(id));
    let skipped = r.maybe_number()?.map(ScheduleTime).zip(r.maybe_number()?.map(ScheduleTime));
    let (created_at, updated_at) = (ScheduleTime(r.number()?), ScheduleTime(r.number()?));
    Ok(TaskSchedule {
        tenant,
        command,
        name,
        rule,
        missed,
        request,
        task,
        is_paused,
        next,
        version,
        runs,
        last,
        skipped,
        created_at,
        updated_at,
        owner: Some(r.added_text()?).filter(|owner| !owner.is_empty()).map(Arc::from),
        declared: if r.is_empty() { None } else { r.maybe_array()? },
    })
}

const SET: u8 = 0;
const PAUSE: u8 = 1;
const RESUME: u8 = 2;
const REMOVE: u8 = 3;
const STEP: u8 = 4;
const CONDITIONAL_STEP: u8 = 5;
const SET_AMONG_MANY: u8 = 6;
const REPLACE: u8 = 7;

fn put_name(of: &ScheduleName<'_>, bytes: &mut Vec<u8>) {
    [of.tenant, of.command, of.name].into_iter().for_each(|text| bytes.put_bytes(text.as_bytes()));
}

fn name<'a>(r: &mut Reader<'a>) -> Result<ScheduleName<'a>, Malformed> {
    Ok(ScheduleName { tenant: r.text()?, command: r.text()?, name: r.text()? })
}

impl<'a> SetSchedule<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        [self.name, self.rule].into_iter().for_each(|text| bytes.put_bytes(text.as_bytes()));
        bytes.put_u8(self.missed as u8);
        bytes.put_bytes(self.request.as_bytes());
        bytes.put_bytes(&encoded_creation(&self.task));
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<SetSchedule<'a>, Malformed> {
        Ok(SetSchedule {
            name: r.text()?,
            rule: r.text()?,
            missed: Missed::NAMES.get(usize::from(r.u8()?)).ok_or(Malformed)?.0,
            request: r.text()?,
            task: decode_creation(r.bytes()?)?,
        })
    }
}

impl ScheduleStep<'_> {
    /// Returns the next slot if the step has the form of version 0.3.
    pub(crate) fn plain_next(&self) -> Option<ScheduleTime> {
        self.next.filter(|_| !self.skips_overlap)
    }
}

impl<'a> ScheduleOp<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            ScheduleOp::Set(set) | ScheduleOp::SetAmongMany(set) => {
                bytes.put_u8(if matches!(self, ScheduleOp::Set(_)) { SET } else { SET_AMONG_MANY });
                set.encode(bytes);
            }
            ScheduleOp::Replace { set, version } => {
                bytes.put_u8(REPLACE);
                set.encode(bytes);
                bytes.put_varint(*version);
            }
            ScheduleOp::Pause { of, is_paused } => {
                bytes.put_u8(if *is_paused { PAUSE } else { RESUME });
                put_name(of, bytes);
            }
            ScheduleOp::Remove(of) => {
                bytes.put_u8(REMOVE);
                put_name(of, bytes);
            }
            ScheduleOp::Step(step) => {
                bytes.put_u8(if step.plain_next().is_some() { STEP } else { CONDITIONAL_STEP });
                put_name(&step.of, bytes);
                bytes.put_varint(step.version);
                bytes.put_option(step.run.map(|slot| slot.0));
                bytes.put_option(step.skipped.map(|(first, _)| first.0));
                bytes.put_option(step.skipped.map(|(_, last)| last.0));
                if let Some(next) = step.plain_next() {
                    bytes.put_varint(next.0);
                } else {
                    bytes.put_option(step.next.map(|slot| slot.0));
                    bytes.put_u8(step.skips_overlap.into());
                }
            }
        }
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<ScheduleOp<'a>, Malformed> {
        Ok(match r.u8()? {
            kind @ (SET | SET_AMONG_MANY) => {
                let set = Box::new(SetSchedule::decode(r)?);
                if kind == SET { ScheduleOp::Set(set) } else { ScheduleOp::SetAmongMany(set) }
            }
            REPLACE => ScheduleOp::Replace { set: Box::new(SetSchedule::decode(r)?), version: r.varint()? },
            kind @ (PAUSE | RESUME) => ScheduleOp::Pause { of: name(r)?, is_paused: kind == PAUSE },
            REMOVE => ScheduleOp::Remove(name(r)?),
            kind @ (STEP | CONDITIONAL_STEP) => ScheduleOp::Step(ScheduleStep {
                of: name(r)?,
                version: r.varint()?,
                run: r.option()?.map(ScheduleTime),
                skipped: r.option()?.map(ScheduleTime).zip(r.option()?.map(ScheduleTime)),
                next: if kind == STEP { Some(r.varint()?) } else { r.option()? }.map(ScheduleTime),
                skips_overlap: kind == CONDITIONAL_STEP && flag(r)?,
            }),
            _ => return Err(Malformed),
        })
    }
}
