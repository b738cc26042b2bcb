//! The bytes of a batch and of its tasks in the checkpoint.

use std::collections::VecDeque;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Index, ScheduleTime, ShardId};

use crate::features::batches::batch::Batch;
use crate::features::batches::counters::{Basis, Horizon, Revision, Revocations, Run};
use crate::features::batches::duplicates::fingerprint::{Asker, Context, Recognised};
use crate::features::batches::header::{Details, Header, Paging};
use crate::features::batches::part::{HeldResult, Origin, Part, Request, Stage, Tracking};
use crate::format::batches::{
    MORE, has_marker, if_failed, list, maybe_batch, maybe_id, maybe_number, maybe_run, named, put_flag,
    put_maybe_batch, put_maybe_id, put_maybe_run, put_result, put_revision, result, revision, room_limit,
};
use crate::format::create::decode_creation;
use crate::format::fields::{flag, id as read_id, put_id};
use crate::types::batch_children::Identity;
use crate::types::batches::{
    BatchProgress, BatchState, BatchView, CallbackView, Counts, Description, IfFailed, Standing, When,
};
use crate::types::options::StoredResult;
use crate::types::task_state::State;

const WAITING: u8 = 0;
const STARTED: u8 = 1;
const LIVE: u8 = 2;
const ENDED: u8 = 3;
/// An ended task whose result is in the table of results.
const ENDED_WITH_STORED: u8 = 4;
const CHILD_RUNS: u8 = 5;
/// Precedes the stage, with the fields that version 0.3 does not have.
const EXTRAS: u8 = 6;
const HELD: u8 = 7;
/// Precedes the stage, with the fields that version 0.4 does not have. The next value marks a revision.
const TRACKING: u8 = 8;
/// Precedes a [`Context`], in the place of a standing.
const CONTEXT: u8 = 6;
/// Marks a batch that keeps its runs, in the place of a flag.
const KEEPS_RUNS: u8 = 3;

impl Tracking {
    fn encode(&self, definition: Option<&Arc<[u8]>>, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.command.as_bytes());
        put_maybe_run(self.parent, bytes);
        put_flag(self.recognised.is_some(), bytes);
        if let Some(Recognised { identity, asker, context }) = self.recognised.as_deref() {
            identity.encode(bytes);
            bytes.put_u64(asker.attempt);
            bytes.put_u64(asker.request);
            if let Some(Context { saved, frame }) = context {
                bytes.put_u8(CONTEXT);
                bytes.put_u64(*saved);
                bytes.put_varint(*frame);
            }
        }
        bytes.put_u8(self.standing as u8);
        for number in [self.run.0, self.revocations.0, self.basis.0, self.horizon.0] {
            bytes.put_varint(number.into());
        }
        bytes.put_varint(self.started_at.0);
        bytes.put_varint(self.ended_at.0);
        put_result(definition, bytes);
        put_revision(self.revision.0, bytes);
    }

    /// Decodes the fields of part `number`.
    fn decode(number: u32, r: &mut Reader<'_>) -> Result<Tracking, Malformed> {
        let tracking = Tracking {
            command: r.text()?.into(),
            parent: maybe_run(r)?,
            recognised: match flag(r)? {
                true => Some(Box::new(Recognised {
                    identity: Identity::decode(r)?,
                    asker: Asker { attempt: r.u64()?, request: r.u64()? },
                    context: match has_marker(CONTEXT, r) {
                        true => Some(Context { saved: r.u64()?, frame: r.varint()? }),
                        false => None,
                    },
                })),
                false => None,
            },
            standing: *Standing::ALL.get(usize::from(r.u8()?)).ok_or(Malformed)?,
            run: Run(r.narrow()?),
            revocations: Revocations(r.narrow()?),
            basis: Basis(r.narrow()?),
            horizon: Horizon(r.narrow()?),
            started_at: ScheduleTime(r.varint()?),
            ended_at: ScheduleTime(r.varint()?),
            definition: result(r)?,
            revision: Revision(revision(r)?),
        };
        tracking.definition.as_deref().map(decode_creation).transpose()?;
        if tracking.parent.is_some_and(|parent| parent.number >= number) { Err(Malformed) } else { Ok(tracking) }
    }
}

impl Part {
    pub(super) fn encode(&self) -> Vec<u8> {
        self.encode_with(self.tracking.definition.as_ref())
    }

    fn encode_with(&self, definition: Option<&Arc<[u8]>>) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_bytes(self.name.as_bytes());
        bytes.put_varint(self.depends_on.len() as u64);
        self.depends_on.iter().for_each(|(on, _)| bytes.put_varint(u64::from(*on)));
        bytes.put_option(self.when.map(|when| when as u64));
        bytes.put_u16(self.shard.0);
        self.put_extras(&mut bytes);
        if self.tracking != Tracking::default() {
            bytes.put_u8(TRACKING);
            self.tracking.encode(definition, &mut bytes);
        }
        match &self.stage {
            Stage::Waiting(task) => {
                bytes.put_u8(WAITING);
                bytes.put_bytes(task);
            }
            Stage::Started => bytes.put_u8(STARTED),
            Stage::Held(limit, size) => {
                bytes.extend([HELD, *limit as u8]);
                bytes.put_varint(u64::from(*size));
            }
            Stage::ChildRuns => bytes.put_u8(CHILD_RUNS),
            Stage::Live(task) => {
                bytes.put_u8(LIVE);
                put_id(task, &mut bytes);
            }
            Stage::Ended { task, state, result } => {
                bytes.put_u8(if matches!(result, Some(HeldResult::Stored(_))) { ENDED_WITH_STORED } else { ENDED });
                put_maybe_id(task.as_ref(), &mut bytes);
                bytes.put_option(Some(*state as u64));
                match result {
                    None => put_result(None, &mut bytes),
                    Some(HeldResult::Inline(result)) => put_result(Some(result), &mut bytes),
                    Some(HeldResult::Stored(stored)) => {
                        bytes.put_varint(stored.key);
                        bytes.put_varint(u64::from(stored.bytes));
                    }
                }
            }
        }
        bytes
    }

    fn put_extras(&self, bytes: &mut Vec<u8>) {
        let waits = self.depends_on.iter().all(|(_, if_failed)| *if_failed == IfFailed::Wait);
        if waits && !self.follows_all && self.origin.is_none() {
            return;
        }
        bytes.put_u8(EXTRAS);
        self.depends_on.iter().for_each(|(_, if_failed)| bytes.put_u8(*if_failed as u8));
        bytes.put_option(self.after_all.map(|if_failed| if_failed as u64));
        put_flag(self.follows_all, bytes);
        put_flag(self.origin.is_some(), bytes);
        if let Some(Origin { request: (key, body), child }) = self.origin.as_deref() {
            bytes.extend(key.iter().chain(body));
            put_maybe_batch(child.as_ref(), bytes);
        }
    }

    fn read_extras(&mut self, r: &mut Reader<'_>) -> Result<(), Malformed> {
        for (_, policy) in &mut self.depends_on {
            *policy = if_failed(r)?;
        }
        self.after_all = named(&IfFailed::NAMES, r)?;
        self.follows_all = flag(r)?;
        if flag(r)? {
            self.origin = Some(Box::new(Origin { request: (r.array()?, r.array()?), child: maybe_batch(r)? }));
        }
        Ok(())
    }

    /// Decodes part `number` of a batch.
    pub(super) fn decode(number: u32, r: &mut Reader<'_>) -> Result<Part, Malformed> {
        let name = r.text()?;
        let depends_on: Box<[(u32, IfFailed)]> = list(r, |r| Ok((r.narrow()?, IfFailed::Wait)))?;
        if depends_on.iter().any(|(on, _)| *on >= number) {
            return Err(Malformed);
        }
        let when = named(&When::NAMES, r)?;
        let mut part = Part { depends_on, when, ..Part::new(ShardId(r.u16()?), Stage::Started) };
        if !name.is_empty() {
            part.name = name.into();
        }
        if has_marker(EXTRAS, r) {
            part.read_extras(r)?;
        }
        if has_marker(TRACKING, r) {
            part.tracking = Tracking::decode(number, r)?;
        }
        part.stage = read_stage(r.u8()?, number, r)?;
        Ok(part)
    }
}

fn read_stage(kind: u8, number: u32, r: &mut Reader<'_>) -> Result<Stage, Malformed> {
    Ok(match kind {
        WAITING => {
            let task = r.bytes()?;
            decode_creation(task)?;
            Stage::Waiting(task.into())
        }
        STARTED => Stage::Started,
        HELD => Stage::Held(room_limit(r)?, r.narrow()?),
        LIVE => Stage::Live(read_id(r)?),
        CHILD_RUNS => Stage::ChildRuns,
        ENDED | ENDED_WITH_STORED => {
            let task = maybe_id(r)?;
            let state = named(&State::NAMES, r)?.ok_or(Malformed)?;
            let result = match kind {
                ENDED => result(r)?.map(HeldResult::Inline),
                _ => Some(HeldResult::Stored(StoredResult { key: r.varint()?, number, bytes: r.narrow()? })),
            };
            Stage::Ended { task, state, result }
        }
        _ => return Err(Malformed),
    })
}

/// Encodes consecutive parts of a closed batch. They never run again, so they lose their definitions.
pub(super) fn put_closed_parts(parts: &[Part], bytes: &mut Vec<u8>) {
    parts.iter().for_each(|part| bytes.extend(part.encode_with(None)));
}

/// Decodes the rest of `r` as parts, of which the first has the number `first`.
pub(super) fn read_parts(first: u32, r: &mut Reader<'_>) -> Result<Vec<Part>, Malformed> {
    let mut parts = Vec::new();
    while !r.is_empty() {
        parts.push(Part::decode(first.checked_add(parts.len() as u32).ok_or(Malformed)?, r)?);
    }
    Ok(parts)
}

pub(super) fn put_requests(requests: &VecDeque<Request>) -> Vec<u8> {
    requests.iter().flat_map(|(key, body)| [*key, *body]).flatten().collect()
}

pub(super) fn read_requests(bytes: &[u8]) -> Result<VecDeque<Request>, Malformed> {
    let mut r = Reader::new(bytes);
    let mut requests = VecDeque::new();
    while !r.is_empty() {
        requests.push_back((r.array()?, r.array()?));
    }
    Ok(requests)
}

impl Details {
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        let Details { description, ancestors, number, is_behind, cancelling, paging, .. } = self;
        description.encode(bytes);
        bytes.put_varint(ancestors.len() as u64);
        bytes.extend(ancestors.iter().flatten());
        bytes.put_varint(u64::from(*number));
        put_flag(*is_behind, bytes);
        bytes.put_option(cancelling.map(u64::from));
        if self.is_current {
            bytes.put_u8(MORE);
            bytes.put_varint(self.run.0.into());
            put_flag(self.waives_callbacks, bytes);
            bytes.put_option(self.ended_at.map(|time| time.0));
            put_maybe_id(self.added_by.as_ref(), bytes);
            bytes.extend(self.keeps_runs.then_some(KEEPS_RUNS));
        }
        put_flag(paging.is_some(), bytes);
        if let Some(Paging { slice, page_len }) = paging {
            bytes.put_varint(u64::from(*slice));
            bytes.put_varint(*page_len as u64);
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Details, Malformed> {
        let mut details = Details {
            description: Description::decode(r)?,
            ancestors: list(r, Reader::array)?,
            number: r.narrow()?,
            is_behind: flag(r)?,
            cancelling: maybe_number(r)?,
            is_current: has_marker(MORE, r),
            ..Details::default()
        };
        if details.is_current {
            details.run = Run(r.narrow()?);
            details.waives_callbacks = flag(r)?;
            details.ended_at = r.option()?.map(ScheduleTime);
            details.added_by = maybe_id(r)?;
            details.keeps_runs = has_marker(KEEPS_RUNS, r);
        }
        details.paging = if flag(r)? { Some(Paging { slice: r.narrow()?, page_len: r.narrow()? }) } else { None };
        Ok(details)
    }
}

/// Precedes the details in a record. Without them a part would follow, whose first byte is the length of its name.
const DETAILS: u8 = u8::MAX;

fn read_details(r: &mut Reader<'_>) -> Result<Details, Malformed> {
    if has_marker(DETAILS, r) { Details::decode(r) } else { Ok(Details::default()) }
}

impl Batch {
    /// Returns the record of a batch that leaves memory. That of a closed one has its first `page_len` parts.
    pub(super) fn encode(&self, page_len: Option<usize>) -> Vec<u8> {
        let header = &self.header;
        let mut bytes = header.id.to_vec();
        bytes.put_bytes(header.tenant.as_bytes());
        for is_set in [header.is_sealed, header.is_cancelled, header.has_died] {
            put_flag(is_set, &mut bytes);
        }
        bytes.put_bytes(&put_requests(&header.requests));
        for time in [header.created_at.0, header.updated_at.0, header.created_in.0] {
            bytes.put_varint(time);
        }
        bytes.put_u8(DETAILS);
        header.details.encode(&mut bytes);
        match page_len {
            Some(page_len) => put_closed_parts(&self.parts()[..page_len.min(self.parts().len())], &mut bytes),
            None => self.parts().iter().for_each(|part| bytes.extend(part.encode())),
        }
        bytes
    }

    pub(super) fn decode(record: &[u8]) -> Result<Batch, Malformed> {
        let r = &mut Reader::new(record);
        let mut batch = Batch::new(Header {
            id: r.array()?,
            tenant: r.text()?.into(),
            is_sealed: flag(r)?,
            is_cancelled: flag(r)?,
            has_died: flag(r)?,
            requests: read_requests(r.bytes()?)?,
            created_at: ScheduleTime(r.varint()?),
            updated_at: ScheduleTime(r.varint()?),
            created_in: Index(r.varint()?),
            details: read_details(r)?,
        });
        read_parts(0, r)?.into_iter().for_each(|part| batch.restore(part));
        Ok(batch)
    }
}

impl BatchView {
    /// Encodes the view without its tasks, for lists.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.id.to_vec();
        bytes.put_bytes(self.tenant.as_bytes());
        self.description.encode(&mut bytes);
        put_maybe_batch(self.parent.as_ref(), &mut bytes);
        bytes.put_option(Some(self.state as u64));
        put_flag(self.is_sealed, &mut bytes);
        put_flag(self.is_cancelled, &mut bytes);
        let Counts { waiting, active, completed, failed, dead, cancelled } = self.counts;
        for count in [waiting, active, completed, failed, dead, cancelled, self.parts.into(), self.in_transit as u64] {
            bytes.put_varint(count);
        }
        bytes.put_varint(self.shards.len() as u64);
        self.shards.iter().for_each(|shard| bytes.put_u16(shard.0));
        bytes.put_varint(self.called.len() as u64);
        for (when, task) in &self.called {
            bytes.put_option(Some(*when as u64));
            put_maybe_id(task.as_ref(), &mut bytes);
        }
        bytes.put_varint(self.created_at.0);
        bytes.put_varint(self.updated_at.0);
        self.progress.iter().for_each(|progress| progress.encode(&mut bytes));
        bytes
    }

    pub(super) fn decode(summary: &[u8]) -> Result<BatchView, Malformed> {
        let r = &mut Reader::new(summary);
        Ok(BatchView {
            id: r.array()?,
            tenant: r.text()?.into(),
            description: Description::decode(r)?,
            parent: maybe_batch(r)?,
            state: named(&BatchState::NAMES, r)?.ok_or(Malformed)?,
            is_sealed: flag(r)?,
            is_cancelled: flag(r)?,
            counts: Counts {
                waiting: r.varint()?,
                active: r.varint()?,
                completed: r.varint()?,
                failed: r.varint()?,
                dead: r.varint()?,
                cancelled: r.varint()?,
            },
            parts: r.narrow()?,
            in_transit: r.narrow()?,
            shards: list(r, |r| r.u16().map(ShardId))?,
            called: list(r, |r| Ok((named(&When::NAMES, r)?.ok_or(Malformed)?, maybe_id(r)?)))?,
            tasks: Vec::new(),
            created_at: ScheduleTime(r.varint()?),
            updated_at: ScheduleTime(r.varint()?),
            progress: if r.is_empty() { None } else { Some(BatchProgress::decode(r)?) },
        })
    }
}

impl BatchProgress {
    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.skipped);
        bytes.put_varint(self.held_by.len() as u64);
        for (command, limit, tasks) in &self.held_by {
            bytes.put_bytes(command.as_bytes());
            bytes.put_u8(*limit as u8);
            bytes.put_varint(*tasks);
        }
        bytes.put_varint(self.callbacks.len() as u64);
        for callback in &self.callbacks {
            bytes.put_option(Some(callback.when as u64));
            bytes.put_varint(callback.number.into());
            bytes.put_varint(callback.run.into());
            bytes.put_bytes(callback.command.as_bytes());
            bytes.put_option(callback.state.map(|state| state as u64));
        }
        bytes.put_option(self.final_task.map(u64::from));
        bytes.put_option(self.ended_at.map(|time| time.0));
    }

    fn decode(r: &mut Reader<'_>) -> Result<BatchProgress, Malformed> {
        Ok(BatchProgress {
            skipped: r.varint()?,
            held_by: list(r, |r| Ok((Arc::<str>::from(r.text()?), room_limit(r)?, r.varint()?)))?,
            callbacks: list(r, |r| {
                Ok(CallbackView {
                    when: named(&When::NAMES, r)?.ok_or(Malformed)?,
                    number: r.narrow()?,
                    run: r.narrow()?,
                    command: r.text()?.into(),
                    state: named(&State::NAMES, r)?,
                })
            })?,
            final_task: maybe_number(r)?,
            ended_at: r.option()?.map(ScheduleTime),
        })
    }
}
