//! The bytes of events. They are used only in memory and never sent to other nodes.
//!
//! Format of an event: length (4 bytes), kind (1 byte), tenant and queue (text; the queue is empty for a bulk
//! operation), then the fields of the kind.

use base::codec::{Malformed, Reader, Write};
use base::rows::{Row, RowWriter};
use base::{ScheduleTime, ShardId};

use crate::format::bulk;
use crate::format::fields::id;
use crate::types::bulk::{BulkKind, BulkState, Operation, operation_text};
use crate::types::events::{Body, Event, Queue};
use crate::types::history::{Actor, Entry};

pub(crate) const TASK: u8 = 0;
pub(crate) const PAUSED: u8 = 1;
pub(crate) const RESUMED: u8 = 2;
const PURGED: u8 = 3;
const STARTED: u8 = 4;
const PROGRESS: u8 = 5;
const ENDED: u8 = 6;
pub(crate) const POLICY: u8 = 7;

/// Initial capacity, sufficient for the events of most operations.
const BYTES: usize = 128;

/// The events of the current entry so far.
#[derive(Default)]
pub(crate) struct EventBuffer {
    pub(crate) bytes: Vec<u8>,
    pub(crate) count: u32,
    pub(crate) place: u32,
    /// Whether an entry was applied since the state was restored.
    pub(crate) has_begun: bool,
    /// A hash of all events of tasks since [`crate::Op::AdoptRules`], with 63 bits. It is replicated.
    pub(crate) digest: u64,
}

impl EventBuffer {
    pub(crate) fn put(&mut self, kind: u8, tenant: &str, command: &str, body: impl FnOnce(&mut Vec<u8>)) {
        if self.bytes.capacity() == 0 {
            self.bytes.reserve(BYTES);
        }
        let begin = self.bytes.len();
        self.bytes.put_u32(0);
        self.bytes.put_u8(kind);
        self.bytes.put_bytes(tenant.as_bytes());
        self.bytes.put_bytes(command.as_bytes());
        body(&mut self.bytes);
        let length = (self.bytes.len() - begin - 4) as u32;
        self.bytes[begin..begin + 4].copy_from_slice(&length.to_le_bytes());
        self.count += 1;
    }

    /// Adds an event for a bulk operation that began on this shard.
    pub(crate) fn started(&mut self, operation: &Operation) {
        self.put(STARTED, &operation.tenant, "", |bytes| bulk::put(operation, &mut RowWriter::new(bytes)));
    }

    /// Adds an event for a bulk operation that made progress, was stopped or was resumed.
    pub(crate) fn progress(&mut self, operation: &Operation) {
        self.put(PROGRESS, &operation.tenant, "", |bytes| bulk::put(operation, &mut RowWriter::new(bytes)));
    }

    /// Adds events for a bulk operation that ended, and for the queues that it emptied.
    pub(crate) fn ended(&mut self, operation: &Operation) {
        let purged = operation.kind == BulkKind::QueuePurge && !operation.dry_run;
        if purged && operation.state == BulkState::Succeeded {
            let at = operation.updated_at;
            let reason = operation_text(&operation.id);
            let event = Queue { at, actor: Actor::Admin, by: &operation.by, reason: &reason, until: None };
            for command in &operation.commands {
                self.put(PURGED, &operation.tenant, command, |bytes| event.put(bytes));
            }
        }
        self.put(ENDED, &operation.tenant, "", |bytes| bulk::put(operation, &mut RowWriter::new(bytes)));
    }
}

impl Queue<'_> {
    pub(crate) fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.at.0);
        bytes.put_u8(self.actor as u8);
        bytes.put_bytes(self.by.as_bytes());
        bytes.put_bytes(self.reason.as_bytes());
        bytes.put_option(self.until.map(|time| time.0));
    }

    fn read<'a>(r: &mut Reader<'a>) -> Result<Queue<'a>, Malformed> {
        Ok(Queue {
            at: ScheduleTime(r.varint()?),
            actor: Actor::NAMES.get(usize::from(r.u8()?)).ok_or(Malformed)?.0,
            by: r.text()?,
            reason: r.text()?,
            until: r.option()?.map(ScheduleTime),
        })
    }
}

/// Decodes the events in [`crate::events::EntryEvents::bytes`], in order.
///
/// # Errors
/// The bytes are not events.
pub fn read(shard: ShardId, bytes: &[u8]) -> impl Iterator<Item = Result<Event<'_>, Malformed>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(move || {
        if reader.is_empty() {
            return None;
        }
        let mut event = || {
            let length = reader.u32()?;
            let mut one = Reader::new(reader.take(length as usize)?);
            read_one(shard, &mut one)
        };
        Some(event())
    })
}

fn read_one<'a>(shard: ShardId, r: &mut Reader<'a>) -> Result<Event<'a>, Malformed> {
    let kind = r.u8()?;
    let (tenant, command) = (r.text()?, r.text()?);
    let operation = |r: &Reader<'a>| bulk::read(shard, &mut Row(r.rest()).reader()).map(Box::new);
    let body = match kind {
        TASK => {
            let id = id(r)?;
            let created_at = ScheduleTime(r.varint()?);
            Body::Task { id, entry: Entry::read((id.key.index(), created_at), r)? }
        }
        PAUSED => Body::Paused(Queue::read(r)?),
        RESUMED => Body::Resumed(Queue::read(r)?),
        PURGED => Body::Purged(Queue::read(r)?),
        POLICY => Body::Policy { queue: Queue::read(r)?, version: r.varint()? },
        STARTED => Body::Started(operation(r)?),
        PROGRESS => Body::Progress(operation(r)?),
        ENDED => Body::Ended(operation(r)?),
        _ => return Err(Malformed),
    };
    Ok(Event { tenant, command, body })
}
