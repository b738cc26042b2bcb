//! The bytes of operations on batches, of their tasks and of their records.

use std::collections::VecDeque;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Index, ScheduleTime, ShardId};

use crate::batches::batch::{Batch, Held, Part, Stage, creation};
use crate::batches::{AddTasks, BatchOp, NewPart, Report, When};
use crate::codec::{self, flag};
use crate::history::Actor;
use crate::id::TaskId;
use crate::op::Op;
use crate::options::StoredResult;
use crate::outcome::State;
use crate::outcome_codec::{id as read_id, put_id};

fn put_flag(flag: bool, bytes: &mut Vec<u8>) {
    bytes.put_u8(u8::from(flag));
}

fn put_maybe_id(id: Option<&TaskId>, bytes: &mut Vec<u8>) {
    put_flag(id.is_some(), bytes);
    id.iter().for_each(|id| put_id(id, bytes));
}

fn maybe_id(r: &mut Reader<'_>) -> Result<Option<TaskId>, Malformed> {
    if flag(r)? { read_id(r).map(Some) } else { Ok(None) }
}

fn put_result(result: Option<&Arc<[u8]>>, bytes: &mut Vec<u8>) {
    put_flag(result.is_some(), bytes);
    bytes.put_bytes(result.map(|result| &**result).unwrap_or_default());
}

fn result(r: &mut Reader<'_>) -> Result<Option<Arc<[u8]>>, Malformed> {
    let (is_there, bytes) = (flag(r)?, r.bytes()?);
    Ok(is_there.then(|| bytes.into()))
}

/// Reads a value by its place in a list of names. `None` if the bytes have none.
fn named<T: Copy>(names: &[(T, &str)], r: &mut Reader<'_>) -> Result<Option<T>, Malformed> {
    let Some(place) = r.option()? else { return Ok(None) };
    let place = usize::try_from(place).map_err(|_| Malformed)?;
    names.get(place).map(|(value, _)| Some(*value)).ok_or(Malformed)
}

const WAITING: u8 = 0;
const STARTED: u8 = 1;
const LIVE: u8 = 2;
const ENDED: u8 = 3;
/// An ended task whose result is in the table of results.
const ENDED_WITH_STORED: u8 = 4;

impl Part {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_bytes(self.name.as_bytes());
        bytes.put_varint(self.depends_on.len() as u64);
        self.depends_on.iter().for_each(|on| bytes.put_varint(u64::from(*on)));
        bytes.put_option(self.when.map(|when| when as u64));
        bytes.put_u16(self.shard.0);
        match &self.stage {
            Stage::Waiting(task) => {
                bytes.put_u8(WAITING);
                bytes.put_bytes(task);
            }
            Stage::Started => bytes.put_u8(STARTED),
            Stage::Live(task) => {
                bytes.put_u8(LIVE);
                put_id(task, &mut bytes);
            }
            Stage::Ended { task, state, result } => {
                bytes.put_u8(if matches!(result, Some(Held::Stored(_))) { ENDED_WITH_STORED } else { ENDED });
                put_maybe_id(task.as_ref(), &mut bytes);
                bytes.put_option(Some(*state as u64));
                match result {
                    None => put_result(None, &mut bytes),
                    Some(Held::Inline(result)) => put_result(Some(result), &mut bytes),
                    Some(Held::Stored(stored)) => {
                        bytes.put_varint(stored.key);
                        bytes.put_varint(u64::from(stored.bytes));
                    }
                }
            }
        }
        bytes
    }

    /// Decodes task `number` of a batch.
    pub(super) fn decode(number: u32, r: &mut Reader<'_>) -> Result<Part, Malformed> {
        let name = r.text()?.into();
        let depends_on = (0..r.varint()?).map(|_| r.narrow()).collect::<Result<Box<[u32]>, _>>()?;
        if depends_on.iter().any(|on| *on >= number) {
            return Err(Malformed);
        }
        let (when, shard) = (named(&When::NAMES, r)?, ShardId(r.u16()?));
        let stage = match r.u8()? {
            WAITING => {
                let task = r.bytes()?;
                creation(task).ok_or(Malformed)?;
                Stage::Waiting(task.into())
            }
            STARTED => Stage::Started,
            LIVE => Stage::Live(read_id(r)?),
            kind @ (ENDED | ENDED_WITH_STORED) => {
                let (task, state) = (maybe_id(r)?, named(&State::NAMES, r)?.ok_or(Malformed)?);
                let result = match kind {
                    ENDED => result(r)?.map(Held::Inline),
                    _ => Some(Held::Stored(StoredResult { key: r.varint()?, number, bytes: r.narrow()? })),
                };
                Stage::Ended { task, state, result }
            }
            _ => return Err(Malformed),
        };
        Ok(Part { name, depends_on, when, shard, stage })
    }
}

/// The keys and digests of the last requests to a batch.
type Requests = VecDeque<([u8; 16], [u8; 16])>;

pub(super) fn put_requests(requests: &Requests) -> Vec<u8> {
    requests.iter().flat_map(|(key, body)| [*key, *body]).flatten().collect()
}

pub(super) fn read_requests(bytes: &[u8]) -> Result<Requests, Malformed> {
    let (mut r, mut requests) = (Reader::new(bytes), Requests::new());
    while !r.is_empty() {
        requests.push_back((r.array()?, r.array()?));
    }
    Ok(requests)
}

impl Batch {
    /// Returns the record of a batch that leaves memory.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.id.to_vec();
        bytes.put_bytes(self.tenant.as_bytes());
        [self.is_sealed, self.is_cancelled, self.has_died].into_iter().for_each(|flag| put_flag(flag, &mut bytes));
        bytes.put_bytes(&put_requests(&self.requests));
        [self.created_at.0, self.updated_at.0, self.created_in.0].into_iter().for_each(|time| bytes.put_varint(time));
        self.parts().iter().for_each(|part| bytes.extend(part.encode()));
        bytes
    }

    pub(super) fn decode(record: &[u8]) -> Result<Batch, Malformed> {
        let r = &mut Reader::new(record);
        let mut batch = Batch::new(r.array()?, r.text()?, ScheduleTime(0));
        batch.is_sealed = flag(r)?;
        batch.is_cancelled = flag(r)?;
        batch.has_died = flag(r)?;
        batch.requests = read_requests(r.bytes()?)?;
        batch.created_at = ScheduleTime(r.varint()?);
        batch.updated_at = ScheduleTime(r.varint()?);
        batch.created_in = Index(r.varint()?);
        while !r.is_empty() {
            batch.push(Part::decode(batch.parts().len() as u32, r)?);
        }
        Ok(batch)
    }
}

impl Report {
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.id);
        bytes.put_varint(u64::from(self.number));
        put_maybe_id(self.task.as_ref(), bytes);
        bytes.put_option(self.state.map(|state| state as u64));
        put_result(self.result.as_ref(), bytes);
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Report, Malformed> {
        Ok(Report {
            id: r.array()?,
            number: r.narrow()?,
            task: maybe_id(r)?,
            state: named(&State::NAMES, r)?,
            result: result(r)?,
        })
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

fn put_part(part: &NewPart<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(part.name.as_bytes());
    bytes.put_varint(part.depends_on.len() as u64);
    part.depends_on.iter().for_each(|name| bytes.put_bytes(name.as_bytes()));
    bytes.put_option(part.when.map(|when| when as u64));
    bytes.put_u16(part.shard.0);
    let mut task = Vec::new();
    codec::encode(&Op::Create(part.task.clone()), &mut task);
    bytes.put_bytes(&task);
}

fn part<'a>(r: &mut Reader<'a>) -> Result<NewPart<'a>, Malformed> {
    Ok(NewPart {
        name: r.text()?,
        depends_on: (0..r.varint()?).map(|_| r.text()).collect::<Result<_, _>>()?,
        when: named(&When::NAMES, r)?,
        shard: ShardId(r.u16()?),
        task: creation(r.bytes()?).ok_or(Malformed)?,
    })
}

impl<'a> BatchOp<'a> {
    /// Returns the actor that requests the operation.
    pub(crate) fn actor(&self) -> Actor {
        if matches!(self, BatchOp::Add(_) | BatchOp::Cancel { .. }) { Actor::Producer } else { Actor::System }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            BatchOp::Add(AddTasks { tenant, id, is_new, absent_at, key, body, is_sealed, tasks }) => {
                bytes.put_u8(if *absent_at == Index(0) { ADD } else { ADD_IF_ABSENT });
                bytes.put_bytes(tenant.as_bytes());
                [id, key, body].into_iter().for_each(|digest| bytes.extend_from_slice(digest));
                put_flag(*is_new, bytes);
                put_flag(*is_sealed, bytes);
                bytes.put_varint(tasks.len() as u64);
                tasks.iter().for_each(|part| put_part(part, bytes));
                if *absent_at != Index(0) {
                    bytes.put_varint(absent_at.0);
                }
            }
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
        }
    }

    /// Reads only the tenant of an operation. Those of the server have none.
    pub(crate) fn tenant(r: &mut Reader<'a>) -> Option<&'a str> {
        if matches!(r.u8().ok()?, ADD | ADD_IF_ABSENT | CANCEL) { r.text().ok() } else { None }
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<BatchOp<'a>, Malformed> {
        Ok(match r.u8()? {
            kind @ (ADD | ADD_IF_ABSENT) => {
                let (tenant, id, key, body) = (r.text()?, r.array()?, r.array()?, r.array()?);
                let (is_new, is_sealed) = (flag(r)?, flag(r)?);
                let tasks = (0..r.varint()?).map(|_| part(r)).collect::<Result<_, _>>()?;
                let absent_at = Index(if kind == ADD { 0 } else { r.varint()? });
                BatchOp::Add(AddTasks { tenant, id, is_new, absent_at, key, body, is_sealed, tasks })
            }
            CANCEL => BatchOp::Cancel { tenant: r.text()?, id: r.array()? },
            REPORT => BatchOp::Report(Report::decode(r)?),
            ADOPT => BatchOp::Adopt,
            WAKE => BatchOp::Wake { id: r.array()?, updated_at: ScheduleTime(r.varint()?), record: r.bytes()? },
            EXPIRE => BatchOp::Expire { id: r.array()?, updated_at: ScheduleTime(r.varint()?), record: r.bytes()? },
            _ => return Err(Malformed),
        })
    }
}
