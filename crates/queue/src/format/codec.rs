//! Encodes operations for the log. Old logs must remain readable, so kinds and fields keep their numbers and meanings.
//! `testdata/golden/operations.hex` contains an example of each.

use base::codec::{Malformed, Reader, Write};
use base::{Index, Millis, ScheduleTime};

use crate::format::attempt::{WITH_ARTIFACTS, WITH_DETAILS, ends_attempt, lease, put_end, put_lease, read_end};
use crate::format::batches::{has_marker, list};
use crate::format::bulk::{put_start, put_step, start, step, step_with_notes};
use crate::format::claim::{CLAIMS, claim_tenant, put_claim, read_claim};
use crate::format::create::{CREATE, CREATE_WITH_OPTIONS, encode_creation, put_ready_at, read_creation, ready_at};
use crate::format::fields::{flag, millis, put_millis};
use crate::format::policy::{put_queue_policy, queue_policy};
use crate::types::batches::BatchOp;
use crate::types::bulk::{BulkStart, BulkState, BulkStep};
use crate::types::callbacks::CallbackOp;
use crate::types::edition::Edition;
use crate::types::id::TaskKey;
use crate::types::op::{Amend, Claim, Delete, Discard, Edit, Op, Redrive, SetPolicy};
use crate::types::outbox::OutboxOp;
use crate::types::owners::{Declare, SetOwned};
use crate::types::policy::Policy;
use crate::types::queue_policy::{Quota, Rate, TenantLimits};
use crate::types::schedules::ScheduleOp;
use crate::types::spread::Mirror;
use crate::types::subscriptions::SubscriptionOp;
use crate::types::values::{DeleteValues, PutValue};

// The kinds 1 and 19 are creations, and 2, 20, 27 and 84 claims. Kinds 4 to 7, 32, 33, 35, 36 and 83 end an attempt.
const EXTEND: u8 = 3;
const CANCEL: u8 = 8;
const REDRIVE: u8 = 9;
const CONFIGURE: u8 = 10;
const PAUSE: u8 = 11;
const RESUME: u8 = 12;
const EDIT: u8 = 13;
const DELETE: u8 = 14;
const BULK_START: u8 = 15;
const BULK_STEP: u8 = 16;
const BULK_SET_STATE: u8 = 17;
const AMEND: u8 = 18;
const DISCARD: u8 = 21;
const SET_POLICY: u8 = 22;
const LIMIT_TENANT: u8 = 23;
const SET_QUOTA: u8 = 24;
const DELETE_QUEUE: u8 = 25;
/// Limits with a rate whose period is not a minute.
const LIMIT_TENANT_WITH_PERIOD: u8 = 26;
const CALLBACK: u8 = 30;
const SUBSCRIPTION: u8 = 31;
const PROGRESS: u8 = 34;
const SAVE: u8 = 37;
const LOG: u8 = 38;
const SCHEDULE: u8 = 40;
const BATCH: u8 = 41;
const OUTBOX: u8 = 42;
const POSTPONE_DELETION: u8 = 43;
const RESET_TIME: u8 = 44;
const CONSERVE: u8 = 45;
const SET_STORAGE_QUOTA: u8 = 46;
const DECLARE: u8 = 47;
const SET_OWNED: u8 = 48;
const FORGET_SESSIONS: u8 = 49;
const READMIT: u8 = 56;
const REWRITE: u8 = 57;
const CHECKED_BULK_START: u8 = 58;
const BULK_STEP_WITH_NOTES: u8 = 59;
const ALLOW_PAGING: u8 = 60;
const SPREAD_IF_NEW: u8 = 61;
const MIRROR: u8 = 62;
const PUT_VALUE: u8 = 70;
const DELETE_VALUES: u8 = 71;
const PUBLISH: u8 = 72;
const ADOPT_RULES: u8 = 80;
const COUNT_OUTAGE: u8 = 81;
const DOUBT_TIME: u8 = 82;
const START: u8 = 85;
const DEFER: u8 = 86;
const ADOPT: u8 = 90;
const OFFER_SIGNING_KEY: u8 = 91;

/// Appends the encoded `op` to `bytes`.
pub fn encode(op: &Op<'_>, bytes: &mut Vec<u8>) {
    match op {
        Op::Create(create) => encode_creation(create, bytes),
        Op::Claim(claim) => put_claim(claim, bytes),
        Op::Start(lease) | Op::Defer(lease) => {
            bytes.put_u8(if matches!(op, Op::Start(_)) { START } else { DEFER });
            put_lease(lease, bytes);
        }
        Op::Extend { lease, length } => {
            bytes.put_u8(EXTEND);
            put_lease(lease, bytes);
            put_millis(*length, bytes);
        }
        Op::Progress { lease, length, percent, text } => {
            bytes.put_u8(PROGRESS);
            put_lease(lease, bytes);
            put_millis(*length, bytes);
            bytes.put_u8(*percent);
            bytes.put_bytes(text.as_bytes());
        }
        Op::Save { lease, values } => {
            bytes.put_u8(SAVE);
            put_lease(lease, bytes);
            bytes.put_varint(values.len() as u64);
            for (name, value) in values {
                bytes.put_bytes(name.as_bytes());
                bytes.put_bytes(value.as_bytes());
            }
        }
        Op::Log { lease, offset, text } => {
            bytes.put_u8(LOG);
            put_lease(lease, bytes);
            bytes.put_option(*offset);
            bytes.put_bytes(text.as_bytes());
        }
        Op::EndAttempt { lease, end } => put_end(lease, end, bytes),
        Op::Cancel { tenant, task, reason, force } => {
            bytes.put_u8(CANCEL);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_varint(task.0);
            bytes.put_bytes(reason.as_bytes());
            bytes.put_u8(u8::from(*force));
        }
        Op::Redrive(redrive) | Op::Readmit(redrive) => {
            bytes.put_u8(if matches!(op, Op::Readmit(_)) { READMIT } else { REDRIVE });
            bytes.put_bytes(redrive.tenant.as_bytes());
            bytes.put_varint(redrive.task.0);
            bytes.put_varint(redrive.ended_at.0);
            bytes.put_bytes(redrive.record);
            bytes.put_u8(u8::from(redrive.keep_attempts));
            bytes.put_varint(redrive.delay.0);
            bytes.put_option(redrive.priority.map(u64::from));
        }
        Op::Pause { tenant, command, length, reason, by } => {
            bytes.put_u8(PAUSE);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_bytes(command.as_bytes());
            put_millis(*length, bytes);
            bytes.put_bytes(reason.as_bytes());
            bytes.put_bytes(by.as_bytes());
        }
        Op::Resume { tenant, command } => {
            bytes.put_u8(RESUME);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_bytes(command.as_bytes());
        }
        Op::Edit(edit) | Op::Rewrite(edit) => {
            bytes.put_u8(if matches!(op, Op::Rewrite(_)) { REWRITE } else { EDIT });
            put_edit(edit, bytes);
        }
        Op::Amend(Amend { tenant, task, ended_at, record }) => {
            bytes.put_u8(AMEND);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_varint(task.0);
            bytes.put_varint(ended_at.0);
            bytes.put_bytes(record);
        }
        Op::Delete(delete) => {
            bytes.put_u8(DELETE);
            bytes.put_bytes(delete.tenant.as_bytes());
            bytes.put_varint(delete.task.0);
            bytes.put_option(delete.ended_at.map(|index| index.0));
            bytes.put_u8(u8::from(delete.key.is_some()));
            delete.key.iter().for_each(|key| bytes.extend_from_slice(key));
        }
        Op::Discard(Discard { tenant, task, finished_at, key, command }) => {
            bytes.put_u8(DISCARD);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_varint(task.0);
            bytes.put_varint(finished_at.0);
            bytes.put_u8(u8::from(key.is_some()));
            key.iter().for_each(|key| bytes.extend_from_slice(key));
            command.iter().for_each(|command| bytes.put_bytes(command.as_bytes()));
        }
        Op::BulkStart(start) => {
            bytes.put_u8(if start.is_checked { CHECKED_BULK_START } else { BULK_START });
            put_start(start, bytes);
        }
        Op::BulkStep(step) => {
            bytes.put_u8(if step.notes.is_empty() { BULK_STEP } else { BULK_STEP_WITH_NOTES });
            put_step(step, bytes);
        }
        Op::BulkSetState { tenant, id, to, error } => {
            bytes.put_u8(BULK_SET_STATE);
            bytes.put_bytes(tenant.as_bytes());
            bytes.extend_from_slice(id);
            bytes.put_u8(*to as u8);
            bytes.put_bytes(error.as_bytes());
        }
        Op::SetPolicy(set) => {
            bytes.put_u8(SET_POLICY);
            bytes.put_bytes(set.tenant.as_bytes());
            bytes.put_bytes(set.command.as_bytes());
            put_queue_policy(set.policy.as_deref(), bytes);
            bytes.put_option(set.version);
            bytes.put_bytes(set.by.as_bytes());
        }
        Op::LimitTenant { tenant, limits } => {
            let period = limits.rate.map(|rate| rate.period).filter(|period| *period != Rate::MINUTE);
            bytes.put_u8(if period.is_some() { LIMIT_TENANT_WITH_PERIOD } else { LIMIT_TENANT });
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_option(limits.in_flight);
            bytes.put_option(limits.rate.map(|rate| rate.starts.into()));
            bytes.put_option(limits.rate.map(|rate| rate.burst.into()));
            period.iter().for_each(|period| bytes.put_varint(period.0));
        }
        Op::SetQuota { tenant, quota } => {
            bytes.put_u8(SET_QUOTA);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_option(quota.tasks);
            bytes.put_option(quota.bytes);
        }
        Op::DeleteQueue { tenant, command, by } => {
            bytes.put_u8(DELETE_QUEUE);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_bytes(command.as_bytes());
            bytes.put_bytes(by.as_bytes());
        }
        Op::Callback(op) => {
            bytes.put_u8(CALLBACK);
            op.encode(bytes);
        }
        Op::Subscription(op) => {
            bytes.put_u8(SUBSCRIPTION);
            op.encode(bytes);
        }
        Op::Schedule(op) => {
            bytes.put_u8(SCHEDULE);
            op.encode(bytes);
        }
        Op::Batch(op) => {
            bytes.put_u8(BATCH);
            op.encode(bytes);
        }
        Op::Outbox(op) => {
            bytes.put_u8(OUTBOX);
            op.encode(bytes);
        }
        Op::Configure(policy) => {
            bytes.put_u8(CONFIGURE);
            policy.encode(bytes);
        }
        Op::Adopt(edition) => {
            bytes.put_u8(ADOPT);
            bytes.put_varint(*edition as u64);
        }
        Op::AdoptRules { is_from_0_4 } => {
            bytes.put_u8(ADOPT_RULES);
            bytes.extend(is_from_0_4.then_some(1));
        }
        Op::CountOutage(length) => {
            bytes.put_u8(COUNT_OUTAGE);
            bytes.put_varint(length.0);
        }
        Op::OfferSigningKey(key) => {
            bytes.put_u8(OFFER_SIGNING_KEY);
            bytes.extend_from_slice(key);
        }
        Op::DoubtTime(by) => {
            bytes.put_u8(DOUBT_TIME);
            bytes.put_varint(by.0);
        }
        Op::PostponeDeletion(by) => {
            bytes.put_u8(POSTPONE_DELETION);
            bytes.put_varint(by.0);
        }
        Op::AllowPaging { head } => {
            bytes.put_u8(ALLOW_PAGING);
            bytes.put_varint(u64::from(*head));
        }
        Op::SpreadIfNew { tenant, command, shards } => {
            bytes.put_u8(SPREAD_IF_NEW);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_bytes(command.as_bytes());
            bytes.put_varint(u64::from(*shards));
        }
        Op::Mirror(mirror) => {
            bytes.put_u8(MIRROR);
            mirror.encode(bytes);
        }
        Op::PutValue(put) => {
            bytes.put_u8(PUT_VALUE);
            put.encode(bytes);
        }
        Op::DeleteValues(delete) => {
            bytes.put_u8(DELETE_VALUES);
            delete.encode(bytes);
        }
        Op::Publish { tenant, channel, message } => {
            bytes.put_u8(PUBLISH);
            [tenant.as_bytes(), channel.as_bytes(), message].iter().for_each(|part| bytes.put_bytes(part));
        }
        Op::Conserve(begins) => bytes.extend([CONSERVE, u8::from(*begins)]),
        Op::SetStorageQuota { tenant, bytes: most } => {
            bytes.put_u8(SET_STORAGE_QUOTA);
            bytes.put_bytes(tenant.as_bytes());
            bytes.put_option(*most);
        }
        Op::ResetTime => bytes.put_u8(RESET_TIME),
        Op::Declare(declare) => {
            bytes.put_u8(DECLARE);
            declare.encode(bytes);
        }
        Op::SetOwned(owned) => {
            bytes.put_u8(SET_OWNED);
            owned.encode(bytes);
        }
        Op::ForgetSessions { idle_since, keep } => {
            bytes.put_u8(FORGET_SESSIONS);
            bytes.put_varint(idle_since.0);
            bytes.put_varint(*keep);
        }
    }
}

/// Returns whether an encoded operation is [`Op::ResetTime`].
pub(crate) fn resets_time(bytes: &[u8]) -> bool {
    bytes == [RESET_TIME]
}

/// Returns whether an encoded operation can change the policy of a queue.
pub(crate) fn sets_policy(bytes: &[u8]) -> bool {
    match bytes.first() {
        Some(&(SET_POLICY | MIRROR)) => true,
        Some(&OUTBOX) => match decode(bytes) {
            Ok(Op::Outbox(OutboxOp::Deliver(delivery))) => delivery.operations.iter().any(|op| sets_policy(op)),
            _ => false,
        },
        _ => false,
    }
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// This version does not know the kind, or the bytes are not an operation.
pub fn decode(bytes: &[u8]) -> Result<Op<'_>, Malformed> {
    let mut reader = Reader::new(bytes);
    let r = &mut reader;
    let op = match r.u8()? {
        kind @ (CREATE | CREATE_WITH_OPTIONS) => Op::Create(read_creation(kind, r)?),
        kind if CLAIMS.contains(&kind) => Op::Claim(read_claim(kind, r)?),
        START => Op::Start(lease(r)?),
        DEFER => Op::Defer(lease(r)?),
        EXTEND => Op::Extend { lease: lease(r)?, length: millis(r)? },
        SAVE => Op::Save { lease: lease(r)?, values: list(r, |r| Ok((r.text()?, r.text()?)))? },
        LOG => Op::Log { lease: lease(r)?, offset: r.option()?, text: r.text()? },
        PROGRESS => Op::Progress { lease: lease(r)?, length: millis(r)?, percent: r.u8()?, text: r.text()? },
        kind if ends_attempt(kind) => read_end(kind, r).map(|(lease, end)| Op::EndAttempt { lease, end })?,
        CANCEL => Op::Cancel { tenant: r.text()?, task: TaskKey(r.varint()?), reason: r.text()?, force: flag(r)? },
        REDRIVE => Op::Redrive(redrive(r)?),
        READMIT => Op::Readmit(redrive(r)?),
        PAUSE => {
            let (tenant, command) = (r.text()?, r.text()?);
            Op::Pause { tenant, command, length: millis(r)?, reason: r.text()?, by: r.text()? }
        }
        RESUME => Op::Resume { tenant: r.text()?, command: r.text()? },
        EDIT => Op::Edit(edit(r)?),
        REWRITE => Op::Rewrite(edit(r)?),
        AMEND => Op::Amend(Amend {
            tenant: r.text()?,
            task: TaskKey(r.varint()?),
            ended_at: Index(r.varint()?),
            record: r.bytes()?,
        }),
        DELETE => Op::Delete(Delete {
            tenant: r.text()?,
            task: TaskKey(r.varint()?),
            ended_at: r.option()?.map(Index),
            key: if flag(r)? { Some(r.array()?) } else { None },
        }),
        DISCARD => Op::Discard(Discard {
            tenant: r.text()?,
            task: TaskKey(r.varint()?),
            finished_at: ScheduleTime(r.varint()?),
            key: if flag(r)? { Some(r.array()?) } else { None },
            command: if r.is_empty() { None } else { Some(r.text()?) },
        }),
        BULK_START => Op::BulkStart(start(r)?),
        BULK_STEP => Op::BulkStep(step(r)?),
        CHECKED_BULK_START => Op::BulkStart(BulkStart { is_checked: true, ..start(r)? }),
        BULK_STEP_WITH_NOTES => Op::BulkStep(step_with_notes(r)?),
        BULK_SET_STATE => {
            let tenant = r.text()?;
            let id = r.array()?;
            let (to, _) = BulkState::NAMES.get(usize::from(r.u8()?)).copied().ok_or(Malformed)?;
            Op::BulkSetState { tenant, id, to, error: r.text()? }
        }
        SET_POLICY => Op::SetPolicy(SetPolicy {
            tenant: r.text()?,
            command: r.text()?,
            policy: queue_policy(r)?,
            version: r.option()?,
            by: r.text()?,
        }),
        kind @ (LIMIT_TENANT | LIMIT_TENANT_WITH_PERIOD) => {
            let tenant = r.text()?;
            let in_flight = r.option()?;
            let rate = match (r.option()?, r.option()?) {
                (Some(starts), Some(burst)) => {
                    let period = if kind == LIMIT_TENANT { Rate::MINUTE } else { Millis(r.varint()?) };
                    Some(Rate { starts: starts as u32, period, burst: burst as u32 })
                }
                (None, None) if kind == LIMIT_TENANT => None,
                _ => return Err(Malformed),
            };
            Op::LimitTenant { tenant, limits: TenantLimits { in_flight, rate } }
        }
        SET_QUOTA => Op::SetQuota { tenant: r.text()?, quota: Quota { tasks: r.option()?, bytes: r.option()? } },
        DELETE_QUEUE => Op::DeleteQueue { tenant: r.text()?, command: r.text()?, by: r.text()? },
        CALLBACK => Op::Callback(CallbackOp::decode(r)?),
        SUBSCRIPTION => Op::Subscription(SubscriptionOp::decode(r)?),
        SCHEDULE => Op::Schedule(ScheduleOp::decode(r)?),
        BATCH => Op::Batch(BatchOp::decode(r)?),
        OUTBOX => Op::Outbox(OutboxOp::decode(r)?),
        CONFIGURE => Op::Configure(Policy::decode(r)?),
        ADOPT => Op::Adopt(Edition::adopted(r.varint()?).ok_or(Malformed)?),
        ADOPT_RULES => Op::AdoptRules { is_from_0_4: has_marker(1, r) },
        COUNT_OUTAGE => Op::CountOutage(Millis(r.varint()?)),
        OFFER_SIGNING_KEY => Op::OfferSigningKey(r.array()?),
        DOUBT_TIME => Op::DoubtTime(Millis(r.varint()?)),
        POSTPONE_DELETION => Op::PostponeDeletion(Millis(r.varint()?)),
        ALLOW_PAGING => Op::AllowPaging { head: r.narrow()? },
        SPREAD_IF_NEW => Op::SpreadIfNew { tenant: r.text()?, command: r.text()?, shards: r.narrow()? },
        MIRROR => Op::Mirror(Mirror::decode(r)?),
        PUT_VALUE => Op::PutValue(PutValue::decode(r)?),
        DELETE_VALUES => Op::DeleteValues(DeleteValues::decode(r)?),
        PUBLISH => Op::Publish { tenant: r.text()?, channel: r.text()?, message: r.bytes()? },
        CONSERVE => Op::Conserve(*[false, true].get(usize::from(r.u8()?)).ok_or(Malformed)?),
        SET_STORAGE_QUOTA => Op::SetStorageQuota { tenant: r.text()?, bytes: r.option()? },
        RESET_TIME => Op::ResetTime,
        DECLARE => Op::Declare(Declare::decode(r)?),
        SET_OWNED => Op::SetOwned(SetOwned::decode(r)?),
        FORGET_SESSIONS => Op::ForgetSessions { idle_since: Index(r.varint()?), keep: r.varint()? },
        _ => return Err(Malformed),
    };
    reader.finish()?;
    Ok(op)
}

/// Decodes an operation if it is a claim. Others cost only a look at their first byte.
pub(crate) fn decode_claim(bytes: &[u8]) -> Option<Claim<'_>> {
    let Op::Claim(claim) = decode_kinds(bytes, &CLAIMS)? else { return None };
    Some(claim)
}

/// Like [`decode_claim`], for an operation on a schedule.
pub(crate) fn decode_schedule_op(bytes: &[u8]) -> Option<ScheduleOp<'_>> {
    let Op::Schedule(op) = decode_kinds(bytes, &[SCHEDULE])? else { return None };
    Some(op)
}

/// Like [`decode_claim`], for a step of a checked bulk operation.
pub(crate) fn decode_step_with_notes(bytes: &[u8]) -> Option<BulkStep<'_>> {
    let Op::BulkStep(step) = decode_kinds(bytes, &[BULK_STEP_WITH_NOTES])? else { return None };
    Some(step)
}

/// Like [`decode_claim`], for an operation on values.
pub(crate) fn decode_value_op(bytes: &[u8]) -> Option<Op<'_>> {
    decode_kinds(bytes, &[PUT_VALUE, DELETE_VALUES])
}

fn decode_kinds<'a>(bytes: &'a [u8], kinds: &[u8]) -> Option<Op<'a>> {
    if kinds.contains(bytes.first()?) { decode(bytes).ok() } else { None }
}

/// Returns the tenant of an operation. Those of the server itself have none.
pub fn tenant(bytes: &[u8]) -> Option<&str> {
    let mut reader = Reader::new(bytes);
    let r = &mut reader;
    match r.u8().ok()? {
        ADOPT_RULES | ALLOW_PAGING | CONFIGURE | CONSERVE | COUNT_OUTAGE | DOUBT_TIME | FORGET_SESSIONS | OUTBOX
        | OFFER_SIGNING_KEY | POSTPONE_DELETION | RESET_TIME => return None,
        CALLBACK => {
            let CallbackOp::Resend(resend) = CallbackOp::decode(r).ok()? else { return None };
            return Some(resend.tenant);
        }
        SCHEDULE => return ScheduleOp::decode(r).ok()?.tenant(),
        BATCH => return BatchOp::tenant(r),
        SUBSCRIPTION => {
            let _ = r.u8().ok()?;
        }
        kind @ (WITH_ARTIFACTS | WITH_DETAILS) => return Some(read_end(kind, r).ok()?.0.tenant),
        kind if CLAIMS.contains(&kind) => return claim_tenant(kind, r).ok(),
        _ => {}
    }
    r.text().ok()
}

fn redrive<'a>(r: &mut Reader<'a>) -> Result<Redrive<'a>, Malformed> {
    Ok(Redrive {
        tenant: r.text()?,
        task: TaskKey(r.varint()?),
        ended_at: Index(r.varint()?),
        record: r.bytes()?,
        keep_attempts: flag(r)?,
        delay: Millis(r.varint()?),
        priority: r.option()?.map(u8::try_from).transpose().map_err(|_| Malformed)?,
    })
}

fn put_edit(edit: &Edit<'_>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(edit.tenant.as_bytes());
    bytes.put_varint(edit.task.0);
    bytes.put_option(edit.priority.map(u64::from));
    bytes.put_u8(u8::from(edit.schedule.is_some()));
    edit.schedule.into_iter().for_each(|schedule| put_ready_at(schedule, bytes));
    bytes.put_u8(u8::from(edit.payload.is_some()));
    bytes.put_bytes(edit.payload.unwrap_or_default());
    bytes.put_option(edit.max_attempts.map(u64::from));
    bytes.put_u8(u8::from(edit.webhook.is_some()) | u8::from(edit.version.is_some()) << 1);
    bytes.put_bytes(edit.webhook.unwrap_or_default().as_bytes());
    edit.version.into_iter().for_each(|version| bytes.put_varint(version));
}

fn edit<'a>(r: &mut Reader<'a>) -> Result<Edit<'a>, Malformed> {
    let tenant = r.text()?;
    let task = TaskKey(r.varint()?);
    let priority = r.option()?.map(u8::try_from).transpose().map_err(|_| Malformed)?;
    let schedule = if flag(r)? { Some(ready_at(r)?) } else { None };
    let has_payload = flag(r)?;
    let payload = has_payload.then_some(r.bytes()?);
    let max_attempts = r.option()?.map(u32::try_from).transpose().map_err(|_| Malformed)?;
    let present @ 0..=3 = r.u8()? else { return Err(Malformed) };
    let webhook = (present & 1 != 0).then_some(r.text()?);
    let version = (present & 2 != 0).then(|| r.varint()).transpose()?;
    Ok(Edit { tenant, task, priority, schedule, payload, max_attempts, webhook, version })
}

/// Returns the output of [`encode`].
pub(crate) fn encoded(op: &Op<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(op, &mut bytes);
    bytes
}
