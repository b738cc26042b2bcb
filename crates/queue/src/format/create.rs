//! The bytes of a creation. Operations on schedules and batches contain them, too.

use base::codec::{Malformed, Reader, Write};
use base::{Millis, ScheduleTime};

use crate::types::create::{Create, CreationKey, IdempotencyKey, ReadyAt};
use crate::types::options::TaskMetadata;
use crate::types::session::SessionKey;

pub(crate) const CREATE: u8 = 1;

/// A creation that is followed by the task's options.
pub(crate) const CREATE_WITH_OPTIONS: u8 = 19;

/// Appends a creation, with its kind.
pub(crate) fn encode_creation(create: &Create<'_>, bytes: &mut Vec<u8>) {
    bytes.put_u8(if create.options.is_some() { CREATE_WITH_OPTIONS } else { CREATE });
    put_create(create, bytes);
    create.options.iter().for_each(|options| bytes.put_bytes(options.to_json().as_bytes()));
}

/// Returns the output of [`encode_creation`].
pub(crate) fn encoded_creation(create: &Create<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_creation(create, &mut bytes);
    bytes
}

/// Decodes the output of [`encode_creation`]. Any other operation is an error.
pub(crate) fn decode_creation(bytes: &[u8]) -> Result<Create<'_>, Malformed> {
    let mut reader = Reader::new(bytes);
    let create = read_creation(reader.u8()?, &mut reader)?;
    reader.finish()?;
    Ok(create)
}

/// Reads the fields of a creation, which follow its `kind`.
pub(crate) fn read_creation<'a>(kind: u8, r: &mut Reader<'a>) -> Result<Create<'a>, Malformed> {
    match kind {
        CREATE => create(r),
        CREATE_WITH_OPTIONS => {
            let create = create(r)?;
            Ok(Create { options: TaskMetadata::from_json(r.text()?)?, ..create })
        }
        _ => Err(Malformed),
    }
}

/// Decodes a creation without its options, which take longer to read than the rest.
pub(crate) fn plain_creation(bytes: &[u8]) -> Result<Create<'_>, Malformed> {
    create(&mut Reader::new(bytes.get(1..).ok_or(Malformed)?))
}

/// Returns whether an operation is a creation.
pub(crate) fn is_creation(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(&CREATE | &CREATE_WITH_OPTIONS))
}

fn put_create(create: &Create<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(create.tenant.as_bytes());
    bytes.put_bytes(create.command.as_bytes());
    bytes.put_u8(create.priority);
    put_ready_at(create.schedule, bytes);
    bytes.put_bytes(create.webhook.as_bytes());
    bytes.put_option(create.max_attempts.map(u64::from));
    put_key(create.key, bytes);
    bytes.put_bytes(create.payload);
}

fn create<'a>(r: &mut Reader<'a>) -> Result<Create<'a>, Malformed> {
    Ok(Create {
        tenant: r.text()?,
        command: r.text()?,
        priority: r.u8()?,
        schedule: ready_at(r)?,
        webhook: r.text()?,
        max_attempts: r.option()?.map(u32::try_from).transpose().map_err(|_| Malformed)?,
        key: key(r)?,
        payload: r.bytes()?,
        options: None,
    })
}

fn put_key(key: Option<CreationKey<'_>>, bytes: &mut Vec<u8>) {
    match key {
        None => bytes.put_u8(0),
        Some(CreationKey::Ordinary(key)) => {
            bytes.put_u8(1);
            bytes.put_bytes(key.text.as_bytes());
            bytes.extend_from_slice(&key.scope);
            bytes.extend_from_slice(&key.body);
        }
        Some(CreationKey::Session { key, checksum }) => {
            bytes.put_u8(2);
            bytes.extend_from_slice(&key.session);
            bytes.put_varint(key.sequence);
            bytes.put_varint(key.floor);
            bytes.put_u32(checksum);
        }
    }
}

fn key<'a>(r: &mut Reader<'a>) -> Result<Option<CreationKey<'a>>, Malformed> {
    match r.u8()? {
        0 => Ok(None),
        1 => Ok(Some(CreationKey::Ordinary(IdempotencyKey { text: r.text()?, scope: r.array()?, body: r.array()? }))),
        2 => {
            let key = SessionKey { session: r.array()?, sequence: r.varint()?, floor: r.varint()? };
            let checksum = r.u32()?;
            if key.is_valid() { Ok(Some(CreationKey::Session { key, checksum })) } else { Err(Malformed) }
        }
        _ => Err(Malformed),
    }
}

pub(crate) fn put_ready_at(schedule: ReadyAt, bytes: &mut Vec<u8>) {
    match schedule {
        ReadyAt::Now => bytes.put_u8(0),
        ReadyAt::After(delay) => {
            bytes.put_u8(1);
            bytes.put_varint(delay.0);
        }
        ReadyAt::At(time) => {
            bytes.put_u8(2);
            bytes.put_varint(time.0);
        }
    }
}

pub(crate) fn ready_at(r: &mut Reader<'_>) -> Result<ReadyAt, Malformed> {
    Ok(match r.u8()? {
        0 => ReadyAt::Now,
        1 => ReadyAt::After(Millis(r.varint()?)),
        2 => ReadyAt::At(ScheduleTime(r.varint()?)),
        _ => return Err(Malformed),
    })
}
