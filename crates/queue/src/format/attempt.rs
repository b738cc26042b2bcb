//! The bytes of a lease and of the end of its attempt.
//!
//! The log has nine kinds for an [`End`], and the encoder writes the oldest that fits. Seven are plain. The other two
//! contain another kind: artifacts wrap a plain result, and details wrap a failure with or without artifacts.

use base::Millis;
use base::codec::{Malformed, Reader, Write};

use crate::format::artifacts::{put_uploads, uploads};
use crate::format::fields::{flag, millis, put_millis, put_token, token};
use crate::types::backoff::RetryDelay;
use crate::types::failure::{ErrorDetails, Failure};
use crate::types::id::TaskKey;
use crate::types::op::{Credential, End, LeaseRef};

const RELEASE: u8 = 4;
const NACK: u8 = 5;
const COMPLETE: u8 = 6;
const FAIL: u8 = 7;
pub(super) const WITH_ARTIFACTS: u8 = 32;
/// A release with a delay.
const SNOOZE: u8 = 33;
/// A nack with a delay that the backoff does not limit.
const RETRY: u8 = 35;
pub(super) const WITH_DETAILS: u8 = 36;
const RESUBMIT: u8 = 83;

/// Returns whether operations of this kind end an attempt.
pub(crate) fn ends_attempt(kind: u8) -> bool {
    matches!(kind, RELEASE | NACK | COMPLETE | FAIL | WITH_ARTIFACTS | SNOOZE | RETRY | WITH_DETAILS | RESUBMIT)
}

/// Appends the operation, with its kind.
pub(super) fn put_end(lease: &LeaseRef<'_>, end: &End<'_>, bytes: &mut Vec<u8>) {
    let Some(details) = end.failure().and_then(|failure| failure.details) else {
        return put_without_details(lease, end, bytes);
    };
    bytes.put_u8(WITH_DETAILS);
    details.put(bytes);
    put_wrapped(bytes, |inner| put_without_details(lease, end, inner));
}

fn put_without_details(lease: &LeaseRef<'_>, end: &End<'_>, bytes: &mut Vec<u8>) {
    if end.artifacts().is_empty() {
        return put_plain(lease, end, bytes);
    }
    bytes.put_u8(WITH_ARTIFACTS);
    put_uploads(end.artifacts(), bytes);
    put_wrapped(bytes, |inner| put_plain(lease, end, inner));
}

fn put_wrapped(bytes: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    put(&mut inner);
    bytes.put_bytes(&inner);
}

fn put_plain(lease: &LeaseRef<'_>, end: &End<'_>, bytes: &mut Vec<u8>) {
    let mut begin = |kind| {
        bytes.put_u8(kind);
        put_lease(lease, bytes);
    };
    match *end {
        End::Release { delay: Millis(0) } => begin(RELEASE),
        End::Release { delay } => {
            begin(SNOOZE);
            bytes.put_varint(delay.0);
        }
        End::Retry { delay, failure } => {
            begin(if matches!(delay, RetryDelay::Exact(_)) { RETRY } else { NACK });
            match delay {
                RetryDelay::Backoff => put_millis(None, bytes),
                RetryDelay::Limited(delay) => put_millis(Some(delay), bytes),
                RetryDelay::Exact(delay) => bytes.put_varint(delay.0),
            }
            bytes.put_bytes(failure.message.as_bytes());
        }
        End::Resubmit { delay, failure, payload, priority } => {
            begin(RESUBMIT);
            bytes.put_varint(delay.0);
            bytes.put_bytes(failure.message.as_bytes());
            bytes.put_bytes(payload);
            bytes.put_option(priority.map(u64::from));
        }
        End::Complete { result, remark, .. } => {
            begin(COMPLETE);
            bytes.put_bytes(result);
            bytes.put_bytes(remark.as_bytes());
        }
        End::Fail { result, failure, .. } => {
            begin(FAIL);
            bytes.put_u8(u8::from(result.is_some()));
            bytes.put_bytes(result.unwrap_or_default());
            bytes.put_bytes(failure.message.as_bytes());
        }
    }
}

type Decoded<'a> = Result<(LeaseRef<'a>, End<'a>), Malformed>;

/// Reads the output of [`put_end`] after its kind.
pub(super) fn read_end<'a>(kind: u8, r: &mut Reader<'a>) -> Decoded<'a> {
    if kind != WITH_DETAILS {
        return read_without_details(kind, r);
    }
    let details = ErrorDetails::read(r)?;
    let (lease, mut end) = read_wrapped(r, read_without_details)?;
    let (End::Retry { failure, .. } | End::Resubmit { failure, .. } | End::Fail { failure, .. }) = &mut end else {
        return Err(Malformed);
    };
    failure.details = Some(details);
    Ok((lease, end))
}

fn read_without_details<'a>(kind: u8, r: &mut Reader<'a>) -> Decoded<'a> {
    if kind != WITH_ARTIFACTS {
        return read_plain(kind, r);
    }
    let uploads = uploads(r)?;
    let (lease, mut end) = read_wrapped(r, read_plain)?;
    let (End::Complete { artifacts, .. } | End::Fail { artifacts, .. }) = &mut end else { return Err(Malformed) };
    *artifacts = uploads;
    Ok((lease, end))
}

fn read_wrapped<'a>(r: &mut Reader<'a>, read: fn(u8, &mut Reader<'a>) -> Decoded<'a>) -> Decoded<'a> {
    let mut inner = Reader::new(r.bytes()?);
    let decoded = read(inner.u8()?, &mut inner)?;
    inner.finish()?;
    Ok(decoded)
}

fn read_plain<'a>(kind: u8, r: &mut Reader<'a>) -> Decoded<'a> {
    let lease = lease(r)?;
    let end = match kind {
        RELEASE => End::Release { delay: Millis(0) },
        SNOOZE => End::Release { delay: Millis(r.varint()?) },
        NACK => End::nack(millis(r)?, r.text()?),
        RETRY => End::retry(Millis(r.varint()?), r.text()?),
        RESUBMIT => End::Resubmit {
            delay: Millis(r.varint()?),
            failure: Failure::plain(r.text()?),
            payload: r.bytes()?,
            priority: r.option()?.map(u8::try_from).transpose().map_err(|_| Malformed)?,
        },
        COMPLETE => End::complete(r.bytes()?, r.text()?),
        FAIL => {
            let (has_result, result) = (flag(r)?, r.bytes()?);
            End::fail(has_result.then_some(result), r.text()?)
        }
        _ => return Err(Malformed),
    };
    Ok((lease, end))
}

pub(super) fn put_lease(lease: &LeaseRef<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(lease.tenant.as_bytes());
    bytes.put_varint(lease.task.0);
    match lease.credential {
        Credential::Worker(worker) => {
            bytes.put_u8(0);
            bytes.put_bytes(worker.as_bytes());
        }
        Credential::Token(token) => {
            bytes.put_u8(1);
            put_token(&token, bytes);
        }
        Credential::Unknown => bytes.put_u8(2),
    }
}

pub(super) fn lease<'a>(r: &mut Reader<'a>) -> Result<LeaseRef<'a>, Malformed> {
    Ok(LeaseRef {
        tenant: r.text()?,
        task: TaskKey(r.varint()?),
        credential: match r.u8()? {
            0 => Credential::Worker(r.text()?),
            1 => Credential::Token(token(r)?),
            2 => Credential::Unknown,
            _ => return Err(Malformed),
        },
    })
}
