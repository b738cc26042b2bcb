//! The bytes of operations on batches.

use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Index, ScheduleTime, ShardId};

use crate::format::create::{decode_creation, encoded_creation};
use crate::format::fields::{flag, id as read_id, put_id};
use crate::types::batch_children::{ChildMatch, Identity, Recognition};
use crate::types::batches::{
    AddTasks, Addition, BatchId, BatchOp, Description, Held, IfFailed, NewPart, Parent, PartRun, PartView, Report,
    Rerun, RoomLimit, When,
};
use crate::types::create::Create;
use crate::types::id::TaskId;
use crate::types::task_state::State;

pub(crate) fn put_flag(flag: bool, bytes: &mut Vec<u8>) {
    bytes.put_u8(u8::from(flag));
}

pub(crate) fn put_maybe_id(id: Option<&TaskId>, bytes: &mut Vec<u8>) {
    put_flag(id.is_some(), bytes);
    id.iter().for_each(|id| put_id(id, bytes));
}

pub(crate) fn maybe_id(r: &mut Reader<'_>) -> Result<Option<TaskId>, Malformed> {
    if flag(r)? { read_id(r).map(Some) } else { Ok(None) }
}

pub(crate) fn put_result(result: Option<&Arc<[u8]>>, bytes: &mut Vec<u8>) {
    put_flag(result.is_some(), bytes);
    bytes.put_bytes(result.map(|result| &**result).unwrap_or_default());
}

pub(crate) fn result(r: &mut Reader<'_>) -> Result<Option<Arc<[u8]>>, Malformed> {
    let is_there = flag(r)?;
    let bytes = r.bytes()?;
    Ok(is_there.then(|| bytes.into()))
}

/// Reads a value by its place in a list of names. `None` if the bytes have none.
pub(crate) fn named<T: Copy>(names: &[(T, &str)], r: &mut Reader<'_>) -> Result<Option<T>, Malformed> {
    let Some(place) = r.option()? else { return Ok(None) };
    let place = usize::try_from(place).map_err(|_| Malformed)?;
    names.get(place).map(|(value, _)| Some(*value)).ok_or(Malformed)
}

/// Reads a count, and that number of items.
pub(crate) fn list<'a, T, L: FromIterator<T>>(
    r: &mut Reader<'a>,
    mut item: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<L, Malformed> {
    (0..r.varint()?).map(|_| item(r)).collect()
}

pub(crate) fn put_maybe_batch(id: Option<&BatchId>, bytes: &mut Vec<u8>) {
    put_flag(id.is_some(), bytes);
    bytes.extend(id.into_iter().flatten());
}

pub(crate) fn maybe_batch(r: &mut Reader<'_>) -> Result<Option<BatchId>, Malformed> {
    if flag(r)? { r.array().map(Some) } else { Ok(None) }
}

pub(crate) fn if_failed(r: &mut Reader<'_>) -> Result<IfFailed, Malformed> {
    IfFailed::NAMES.get(usize::from(r.u8()?)).map(|(if_failed, _)| *if_failed).ok_or(Malformed)
}

pub(crate) fn room_limit(r: &mut Reader<'_>) -> Result<RoomLimit, Malformed> {
    RoomLimit::NAMES.get(usize::from(r.u8()?)).map(|(limit, _)| *limit).ok_or(Malformed)
}

pub(crate) fn maybe_number(r: &mut Reader<'_>) -> Result<Option<u32>, Malformed> {
    r.option()?.map(u32::try_from).transpose().map_err(|_| Malformed)
}

pub(crate) fn put_maybe_run(run: Option<PartRun>, bytes: &mut Vec<u8>) {
    bytes.put_option(run.map(|run| run.number.into()));
    run.iter().for_each(|run| bytes.put_varint(run.run.into()));
}

pub(crate) fn maybe_run(r: &mut Reader<'_>) -> Result<Option<PartRun>, Malformed> {
    maybe_number(r)?.map(|number| Ok(PartRun { number, run: r.narrow()? })).transpose()
}

/// Precedes fields that version 0.4 does not have, in a place where that version has a flag.
pub(crate) const MORE: u8 = 2;

/// Precedes a revision above 0, in the place of a flag or of a stage.
const REVISED: u8 = 9;

pub(crate) fn put_revision(revision: u32, bytes: &mut Vec<u8>) {
    if revision > 0 {
        bytes.put_u8(REVISED);
        bytes.put_varint(revision.into());
    }
}

pub(crate) fn revision(r: &mut Reader<'_>) -> Result<u32, Malformed> {
    if has_marker(REVISED, r) { r.narrow() } else { Ok(0) }
}

/// Reads the next byte if it is `marker`. Returns whether it is.
pub(crate) fn has_marker(marker: u8, r: &mut Reader<'_>) -> bool {
    r.rest().first() == Some(&marker) && r.u8().is_ok()
}

impl Identity {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.key);
        bytes.put_u64(self.content);
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Identity, Malformed> {
        Ok(Identity { key: r.array()?, content: r.u64()? })
    }
}

impl Recognition {
    fn encode(&self, bytes: &mut Vec<u8>) {
        put_maybe_id(self.task.as_ref(), bytes);
        bytes.put_varint(self.run.into());
        bytes.put_u64(self.attempt);
        bytes.put_varint(self.tasks.len() as u64);
        self.tasks.iter().for_each(|task| task.encode(bytes));
        bytes.put_varint(self.unnumbered.len() as u64);
        self.unnumbered.iter().for_each(|place| bytes.put_varint(u64::from(*place)));
        match &self.batch {
            None => bytes.put_u8(0),
            Some(ChildMatch::Key(identity)) => {
                bytes.put_u8(1);
                identity.encode(bytes);
            }
            Some(ChildMatch::Content { frame, whole }) => {
                bytes.put_u8(2);
                bytes.extend_from_slice(frame);
                whole.encode(bytes);
            }
        }
        self.saved.iter().for_each(|saved| bytes.put_u64(*saved));
    }

    fn decode(r: &mut Reader<'_>) -> Result<Recognition, Malformed> {
        Ok(Recognition {
            task: maybe_id(r)?,
            run: r.narrow()?,
            attempt: r.u64()?,
            tasks: list(r, Identity::decode)?,
            unnumbered: list(r, Reader::narrow::<u32>)?,
            batch: match r.u8()? {
                0 => None,
                1 => Some(ChildMatch::Key(Identity::decode(r)?)),
                2 => Some(ChildMatch::Content { frame: r.array()?, whole: Identity::decode(r)? }),
                _ => return Err(Malformed),
            },
            saved: if r.is_empty() { None } else { Some(r.u64()?) },
        })
    }
}

impl Addition {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let (id, kind) = match self {
            Addition::Done { id, has_discarded } => (id, u8::from(*has_discarded)),
            Addition::Dormant(id) => (id, 2),
            Addition::Unmatched(id) => (id, 3),
            Addition::Repeated(id) => (id, 4),
        };
        bytes.extend_from_slice(id);
        bytes.put_u8(kind);
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Addition, Malformed> {
        let id = r.array()?;
        match r.u8()? {
            kind @ (0 | 1) => Ok(Addition::Done { id, has_discarded: kind == 1 }),
            2 => Ok(Addition::Dormant(id)),
            3 => Ok(Addition::Unmatched(id)),
            4 => Ok(Addition::Repeated(id)),
            _ => Err(Malformed),
        }
    }
}

impl Description {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.name.as_bytes());
        bytes.put_varint(self.labels.len() as u64);
        for (name, value) in &self.labels {
            bytes.put_bytes(name.as_bytes());
            bytes.put_bytes(value.as_bytes());
        }
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Description, Malformed> {
        Ok(Description { name: r.text()?.into(), labels: list(r, |r| Ok((r.text()?.into(), r.text()?.into())))? })
    }
}

impl Report {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.id);
        bytes.put_varint(u64::from(self.number));
        if self.run > 0 || self.tenant.is_some() {
            bytes.put_u8(MORE);
            bytes.put_varint(self.run.into());
            put_flag(self.tenant.is_some(), bytes);
            self.tenant.iter().for_each(|tenant| bytes.put_bytes(tenant.as_bytes()));
        }
        put_revision(self.revision, bytes);
        put_maybe_id(self.task.as_ref(), bytes);
        bytes.put_option(self.state.map(|state| state as u64));
        put_result(self.result.as_ref(), bytes);
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Report, Malformed> {
        let mut report = Report { id: r.array()?, number: r.narrow()?, ..Report::default() };
        if has_marker(MORE, r) {
            report.run = r.narrow()?;
            report.tenant = if flag(r)? { Some(r.text()?.into()) } else { None };
        }
        report.revision = revision(r)?;
        Ok(Report { task: maybe_id(r)?, state: named(&State::NAMES, r)?, result: result(r)?, ..report })
    }
}

const ADD: u8 = 0;
const CANCEL: u8 = 1;
const REPORT: u8 = 2;
/// An addition that is followed by [`AddTasks::absent_at`].
const ADD_IF_ABSENT: u8 = 3;
const ADOPT: u8 = 4;
const WAKE: u8 = 5;
const EXPIRE: u8 = 6;
/// Like [`ADD_IF_ABSENT`], followed by the other fields that version 0.3 does not have.
const ADD_EXTENDED: u8 = 7;
/// Like [`ADD_EXTENDED`], followed by [`AddTasks::recognition`].
const ADD_CHILDREN: u8 = 8;
const ADOPT_RERUNS: u8 = 9;
const HELD: u8 = 10;
const WITHDRAW: u8 = 11;
const RERUN: u8 = 12;
const SKIP: u8 = 13;
/// Like [`ADD_EXTENDED`], with [`AddTasks::keeps_runs`].
const ADD_KEEPING_RUNS: u8 = 14;
const CANCEL_WAITING: u8 = 15;

fn put_part(part: &NewPart<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(part.name.as_bytes());
    bytes.put_varint(part.depends_on.len() as u64);
    part.depends_on.iter().for_each(|on| bytes.put_bytes(on.name.as_bytes()));
    bytes.put_option(part.when.map(|when| when as u64));
    bytes.put_u16(part.shard.0);
    bytes.put_bytes(&encoded_creation(&part.task));
}

fn part<'a>(r: &mut Reader<'a>) -> Result<NewPart<'a>, Malformed> {
    Ok(NewPart {
        name: r.text()?,
        depends_on: list(r, |r| r.text().map(Into::into))?,
        after_all: None,
        when: named(&When::NAMES, r)?,
        shard: ShardId(r.u16()?),
        task: decode_creation(r.bytes()?)?,
    })
}

impl<'a> AddTasks<'a> {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let AddTasks {
            tenant,
            id,
            is_new,
            absent_at,
            key,
            body,
            is_sealed,
            tasks,
            description,
            keeps_runs,
            parent,
            recognition,
        } = self;
        let kind = match (self.is_extended(), *absent_at) {
            _ if recognition.is_some() => ADD_CHILDREN,
            _ if *keeps_runs => ADD_KEEPING_RUNS,
            (true, _) => ADD_EXTENDED,
            (false, Index(0)) => ADD,
            (false, _) => ADD_IF_ABSENT,
        };
        bytes.put_u8(kind);
        bytes.put_bytes(tenant.as_bytes());
        [id, key, body].into_iter().for_each(|digest| bytes.extend_from_slice(digest));
        put_flag(*is_new, bytes);
        put_flag(*is_sealed, bytes);
        bytes.put_varint(tasks.len() as u64);
        tasks.iter().for_each(|part| put_part(part, bytes));
        if kind != ADD {
            bytes.put_varint(absent_at.0);
        }
        if kind >= ADD_EXTENDED {
            description.encode(bytes);
            put_maybe_batch(parent.as_ref().map(|parent| &parent.batch), bytes);
            parent.iter().for_each(|parent| bytes.put_varint(u64::from(parent.number)));
            for part in tasks {
                part.depends_on.iter().for_each(|on| bytes.put_u8(on.if_failed as u8));
                bytes.put_option(part.after_all.map(|if_failed| if_failed as u64));
            }
        }
        recognition.iter().for_each(|recognition| recognition.encode(bytes));
    }

    fn decode(kind: u8, r: &mut Reader<'a>) -> Result<AddTasks<'a>, Malformed> {
        let mut add = AddTasks {
            tenant: r.text()?,
            id: r.array()?,
            key: r.array()?,
            body: r.array()?,
            is_new: flag(r)?,
            is_sealed: flag(r)?,
            tasks: list(r, part)?,
            absent_at: Index(if kind == ADD { 0 } else { r.varint()? }),
            keeps_runs: kind == ADD_KEEPING_RUNS,
            ..AddTasks::default()
        };
        if kind >= ADD_EXTENDED {
            add.description = Description::decode(r)?;
            add.parent = maybe_batch(r)?.map(|batch| Ok(Parent { batch, number: r.narrow()? })).transpose()?;
            for part in &mut add.tasks {
                for on in &mut part.depends_on {
                    on.if_failed = if_failed(r)?;
                }
                part.after_all = named(&IfFailed::NAMES, r)?;
            }
        }
        if kind == ADD_CHILDREN {
            add.recognition = Some(Box::new(Recognition::decode(r)?));
        }
        Ok(add)
    }
}

impl<'a> BatchOp<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            BatchOp::Add(add) => add.encode(bytes),
            BatchOp::Cancel { tenant, id } => {
                bytes.put_u8(CANCEL);
                bytes.put_bytes(tenant.as_bytes());
                bytes.extend_from_slice(id);
            }
            BatchOp::Report(report) => {
                bytes.put_u8(REPORT);
                report.encode(bytes);
            }
            BatchOp::Adopt => bytes.put_u8(ADOPT),
            BatchOp::Wake { id, updated_at, record } | BatchOp::Expire { id, updated_at, record } => {
                bytes.put_u8(if matches!(self, BatchOp::Wake { .. }) { WAKE } else { EXPIRE });
                bytes.extend_from_slice(id);
                bytes.put_varint(updated_at.0);
                bytes.put_bytes(record);
            }
            BatchOp::AdoptReruns => bytes.put_u8(ADOPT_RERUNS),
            BatchOp::Held(held) => {
                bytes.put_u8(HELD);
                bytes.extend_from_slice(&held.id);
                bytes.put_varint(held.number.into());
                bytes.put_u8(held.limit as u8);
                bytes.put_varint(held.bytes.into());
            }
            BatchOp::Withdraw { id, number } => {
                bytes.put_u8(WITHDRAW);
                bytes.extend_from_slice(id);
                bytes.put_varint(u64::from(*number));
            }
            BatchOp::Rerun(Rerun { tenant, id, definitions, from }) => {
                bytes.put_u8(RERUN);
                bytes.put_bytes(tenant.as_bytes());
                bytes.extend_from_slice(id);
                bytes.put_varint(definitions.len() as u64);
                for (number, task) in definitions {
                    bytes.put_varint(u64::from(*number));
                    bytes.put_bytes(&encoded_creation(task));
                }
                put_maybe_run(*from, bytes);
            }
            BatchOp::Skip { tenant, id, number } | BatchOp::CancelWaiting { tenant, id, number } => {
                bytes.put_u8(if matches!(self, BatchOp::Skip { .. }) { SKIP } else { CANCEL_WAITING });
                bytes.put_bytes(tenant.as_bytes());
                bytes.extend_from_slice(id);
                bytes.put_varint(u64::from(*number));
            }
        }
    }

    /// Reads only the tenant of an operation. Those of the server have none.
    pub(crate) fn tenant(r: &mut Reader<'a>) -> Option<&'a str> {
        match r.u8().ok()? {
            ADD | ADD_IF_ABSENT | ADD_EXTENDED | ADD_CHILDREN | ADD_KEEPING_RUNS => r.text().ok(),
            CANCEL | CANCEL_WAITING | RERUN | SKIP => r.text().ok(),
            _ => None,
        }
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<BatchOp<'a>, Malformed> {
        Ok(match r.u8()? {
            kind @ (ADD | ADD_IF_ABSENT | ADD_EXTENDED | ADD_CHILDREN | ADD_KEEPING_RUNS) => {
                BatchOp::Add(AddTasks::decode(kind, r)?)
            }
            CANCEL => BatchOp::Cancel { tenant: r.text()?, id: r.array()? },
            REPORT => BatchOp::Report(Report::decode(r)?),
            ADOPT => BatchOp::Adopt,
            WAKE => BatchOp::Wake { id: r.array()?, updated_at: ScheduleTime(r.varint()?), record: r.bytes()? },
            EXPIRE => BatchOp::Expire { id: r.array()?, updated_at: ScheduleTime(r.varint()?), record: r.bytes()? },
            ADOPT_RERUNS => BatchOp::AdoptReruns,
            HELD => {
                BatchOp::Held(Held { id: r.array()?, number: r.narrow()?, limit: room_limit(r)?, bytes: r.narrow()? })
            }
            WITHDRAW => BatchOp::Withdraw { id: r.array()?, number: r.narrow()? },
            RERUN => BatchOp::Rerun(Rerun {
                tenant: r.text()?,
                id: r.array()?,
                definitions: list(r, |r| Ok((r.narrow::<u32>()?, decode_creation(r.bytes()?)?)))?,
                from: maybe_run(r)?,
            }),
            CANCEL_WAITING => BatchOp::CancelWaiting { tenant: r.text()?, id: r.array()?, number: r.narrow()? },
            SKIP => BatchOp::Skip { tenant: r.text()?, id: r.array()?, number: r.narrow()? },
            _ => return Err(Malformed),
        })
    }
}

impl NewPart<'_> {
    /// Returns the size with which the task counts towards the limits while it waits.
    pub fn bytes(&self) -> usize {
        encoded_creation(&self.task).len()
    }
}

impl PartView {
    /// Returns the task in [`PartView::definition`].
    pub fn creation(&self) -> Option<Create<'_>> {
        decode_creation(self.definition.as_deref()?).ok()
    }
}
