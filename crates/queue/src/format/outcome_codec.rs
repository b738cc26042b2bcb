//! Encodes outcomes that a leader returns to the node that forwarded an operation. Nodes of different versions exchange
//! them, so kinds and fields keep their numbers and meanings. `testdata/golden/outcomes.hex` contains an example of
//! each.
//!
//! A task is encoded as its id, two bytes that indicate which optional fields follow, and its fields.

use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Index, Millis, ScheduleTime};

use crate::format::fields::{flag, id, put_id, put_token, token};
use crate::types::batch_limits::BatchLimit;
use crate::types::batches::Addition;
use crate::types::options::TaskMetadata;
use crate::types::outcome::{Created, Grant, Outcome};
use crate::types::queue_policy::{PolicyView, QueuePolicy};
use crate::types::rejection::Rejection;
use crate::types::task::{Payload, TaskView};
use crate::types::task_state::State;
use crate::types::values::Stored;

const CREATED: u8 = 1;
const REPLAYED: u8 = 2;
const CLAIMED: u8 = 3;
const EXTENDED: u8 = 4;
const RELEASED: u8 = 5;
const RETRIED: u8 = 6;
const DEAD_LETTERED: u8 = 7;
const FINISHED: u8 = 8;
const CANCELLED: u8 = 9;
const CANCEL_REQUESTED: u8 = 10;
const REDRIVEN: u8 = 11;
const CONFIGURED: u8 = 12;
const REJECTED: u8 = 13;
const DONE: u8 = 14;
const EDITED: u8 = 15;
/// A created task whose priority has changed.
const CREATED_WITH_PRIORITY: u8 = 16;
const POLICY_SET: u8 = 17;
const ADDED: u8 = 18;
const STORED: u8 = 20;
const KEPT_APART: u8 = 21;
const NOT_LIVE: u8 = 1;
const NOT_LEASED: u8 = 2;
const NOT_OWNER: u8 = 3;
const LEASE_LOST: u8 = 4;
const KEY_CONFLICT: u8 = 5;
const NOT_ENDED: u8 = 6;
const RECORD_CHANGED: u8 = 7;
const TOO_MANY_TASKS: u8 = 8;
const TOO_MANY_QUEUES: u8 = 9;
const IS_LEASED: u8 = 10;
const OPERATION_CONFLICT: u8 = 11;
const NO_OPERATION: u8 = 12;
const OPERATION_STATE: u8 = 13;
const TOO_MANY_OPERATIONS: u8 = 14;
const QUEUE_FULL: u8 = 15;
const PAYLOAD_TOO_LARGE: u8 = 16;
const VERSION_MISMATCH: u8 = 17;
const NO_CALLBACK: u8 = 30;
const NO_SUBSCRIPTION: u8 = 31;
const TOO_MANY_SUBSCRIPTIONS: u8 = 32;
const NO_SCHEDULE: u8 = 40;
const TOO_MANY_SCHEDULES: u8 = 41;
const NO_BATCH: u8 = 42;
const BATCH_SEALED: u8 = 43;
const BATCH_FULL: u8 = 44;
const BATCH_CONFLICT: u8 = 45;
const UNKNOWN_DEPENDENCY: u8 = 46;
const DUPLICATE_NAME: u8 = 47;
const BATCH_LIMIT: u8 = 48;
const BATCH_DORMANT: u8 = 49;
const QUEUE_HAS_TASKS: u8 = 50;
const QUEUE_HAS_SCHEDULES: u8 = 51;
const TASK_QUOTA: u8 = 52;
const BYTE_QUOTA: u8 = 53;
const PARENT_ENDED: u8 = 54;
const STATE_TOO_LARGE: u8 = 55;
const SEQUENCE_SETTLED: u8 = 60;
const TOO_MANY_SESSIONS: u8 = 61;
const TOO_MANY_UNSETTLED: u8 = 62;
const STORAGE_QUOTA: u8 = 63;
const WRONG_SHARD: u8 = 64;
const IS_SPREAD: u8 = 65;
const TOO_MANY_SPREAD: u8 = 66;
const KEY_COLLISION: u8 = 70;
const KEY_FULL: u8 = 71;

/// Appends the encoded `outcome` to `bytes`.
pub(crate) fn encode(outcome: &Outcome, bytes: &mut Vec<u8>) {
    match outcome {
        Outcome::Created(Created { id, at, run_at, max_attempts, priority }) => {
            bytes.put_u8(if priority.is_some() { CREATED_WITH_PRIORITY } else { CREATED });
            put_id(id, bytes);
            bytes.put_varint(at.0);
            bytes.put_u8(u8::from(run_at.is_some()));
            run_at.iter().for_each(|time| bytes.put_varint(time.0));
            bytes.put_varint(u64::from(*max_attempts));
            priority.iter().for_each(|priority| bytes.put_u8(*priority));
        }
        Outcome::Replayed(id) => {
            bytes.put_u8(REPLAYED);
            put_id(id, bytes);
        }
        Outcome::Claimed(grants) => {
            bytes.put_u8(CLAIMED);
            bytes.put_varint(grants.len() as u64);
            for Grant { task, token, length } in grants {
                put_task(task, bytes);
                put_token(token, bytes);
                bytes.put_varint(length.0);
            }
        }
        Outcome::Extended { remaining, until, cancel_requested } => {
            bytes.put_u8(EXTENDED);
            bytes.put_varint(remaining.0);
            bytes.put_varint(until.0);
            bytes.put_u8(u8::from(*cancel_requested));
        }
        Outcome::KeptApart => bytes.put_u8(KEPT_APART),
        Outcome::Released => bytes.put_u8(RELEASED),
        Outcome::Retried { delay, attempts } => {
            bytes.put_u8(RETRIED);
            bytes.put_varint(delay.0);
            bytes.put_varint(u64::from(*attempts));
        }
        Outcome::DeadLettered { attempts } => {
            bytes.put_u8(DEAD_LETTERED);
            bytes.put_varint(u64::from(*attempts));
        }
        Outcome::Finished { at, attempt } => {
            bytes.put_u8(FINISHED);
            bytes.put_varint(at.0);
            bytes.put_varint(u64::from(*attempt));
        }
        Outcome::Cancelled(task) => {
            bytes.put_u8(CANCELLED);
            put_task(task, bytes);
        }
        Outcome::CancelRequested(task) => {
            bytes.put_u8(CANCEL_REQUESTED);
            put_task(task, bytes);
        }
        Outcome::Redriven(task) => {
            bytes.put_u8(REDRIVEN);
            put_task(task, bytes);
        }
        Outcome::Edited(task) => {
            bytes.put_u8(EDITED);
            put_task(task, bytes);
        }
        Outcome::PolicySet { policy, created } => {
            bytes.put_u8(POLICY_SET);
            bytes.put_bytes(policy.policy.to_json().as_bytes());
            for number in [policy.version, policy.created_at.0, policy.updated_at.0] {
                bytes.put_varint(number);
            }
            bytes.put_u8(u8::from(*created));
        }
        Outcome::Stored(Stored { is_new, sum }) => {
            bytes.extend([STORED, u8::from(*is_new)]);
            bytes.put_signed(*sum);
        }
        Outcome::Configured => bytes.put_u8(CONFIGURED),
        Outcome::Added(addition) => {
            bytes.put_u8(ADDED);
            addition.encode(bytes);
        }
        Outcome::Done => bytes.put_u8(DONE),
        Outcome::Rejected(rejection) => {
            bytes.put_u8(REJECTED);
            put_rejection(rejection, bytes);
        }
    }
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// This version does not know the kind, or the bytes are not an outcome.
pub(crate) fn decode(bytes: &[u8]) -> Result<Outcome, Malformed> {
    let mut reader = Reader::new(bytes);
    let r = &mut reader;
    let tasks = &mut TaskDecoder::default();
    let kind = r.u8()?;
    let outcome = match kind {
        CREATED | CREATED_WITH_PRIORITY => Outcome::Created(Created {
            id: id(r)?,
            at: time(r)?,
            run_at: if flag(r)? { Some(time(r)?) } else { None },
            max_attempts: r.narrow()?,
            priority: if kind == CREATED_WITH_PRIORITY { Some(r.u8()?) } else { None },
        }),
        POLICY_SET => Outcome::PolicySet {
            policy: PolicyView {
                policy: Arc::new(QueuePolicy::from_json(r.text()?)?),
                version: r.varint()?,
                created_at: time(r)?,
                updated_at: time(r)?,
            },
            created: flag(r)?,
        },
        REPLAYED => Outcome::Replayed(id(r)?),
        CLAIMED => {
            let count = r.varint()?;
            let mut grant = || Ok(Grant { task: tasks.read(r)?, token: token(r)?, length: Millis(r.varint()?) });
            Outcome::Claimed((0..count).map(|_| grant()).collect::<Result<_, _>>()?)
        }
        EXTENDED => Outcome::Extended { remaining: Millis(r.varint()?), until: time(r)?, cancel_requested: flag(r)? },
        KEPT_APART => Outcome::KeptApart,
        RELEASED => Outcome::Released,
        RETRIED => Outcome::Retried { delay: Millis(r.varint()?), attempts: r.narrow()? },
        DEAD_LETTERED => Outcome::DeadLettered { attempts: r.narrow()? },
        FINISHED => Outcome::Finished { at: time(r)?, attempt: r.narrow()? },
        CANCELLED => Outcome::Cancelled(Box::new(tasks.read(r)?)),
        CANCEL_REQUESTED => Outcome::CancelRequested(Box::new(tasks.read(r)?)),
        REDRIVEN => Outcome::Redriven(Box::new(tasks.read(r)?)),
        EDITED => Outcome::Edited(Box::new(tasks.read(r)?)),
        DONE => Outcome::Done,
        STORED => Outcome::Stored(Stored { is_new: flag(r)?, sum: r.signed()? }),
        CONFIGURED => Outcome::Configured,
        ADDED => Outcome::Added(Addition::decode(r)?),
        REJECTED => Outcome::Rejected(rejection(r)?),
        _ => return Err(Malformed),
    };
    reader.finish()?;
    Ok(outcome)
}

fn put_rejection(rejection: &Rejection, bytes: &mut Vec<u8>) {
    match rejection {
        Rejection::NotLive => bytes.put_u8(NOT_LIVE),
        Rejection::NotLeased => bytes.put_u8(NOT_LEASED),
        Rejection::NotOwner => bytes.put_u8(NOT_OWNER),
        Rejection::LeaseLost { held } => {
            bytes.put_u8(LEASE_LOST);
            bytes.put_u8(u8::from(*held));
        }
        Rejection::KeyConflict { first } => {
            bytes.put_u8(KEY_CONFLICT);
            put_id(first, bytes);
        }
        Rejection::NotEnded => bytes.put_u8(NOT_ENDED),
        Rejection::RecordChanged => bytes.put_u8(RECORD_CHANGED),
        Rejection::TooManyTasks => bytes.put_u8(TOO_MANY_TASKS),
        Rejection::TooManyQueues => bytes.put_u8(TOO_MANY_QUEUES),
        Rejection::IsLeased => bytes.put_u8(IS_LEASED),
        Rejection::OperationConflict { with } => {
            bytes.put_u8(OPERATION_CONFLICT);
            bytes.extend_from_slice(with);
        }
        Rejection::NoOperation => bytes.put_u8(NO_OPERATION),
        Rejection::OperationState => bytes.put_u8(OPERATION_STATE),
        Rejection::TooManyOperations => bytes.put_u8(TOO_MANY_OPERATIONS),
        Rejection::QueueFull => bytes.put_u8(QUEUE_FULL),
        Rejection::KeyFull => bytes.put_u8(KEY_FULL),
        Rejection::PayloadTooLarge { most } => {
            bytes.put_u8(PAYLOAD_TOO_LARGE);
            bytes.put_varint(*most);
        }
        Rejection::VersionMismatch { current } => {
            bytes.put_u8(VERSION_MISMATCH);
            bytes.put_varint(*current);
        }
        Rejection::NoCallback => bytes.put_u8(NO_CALLBACK),
        Rejection::NoSubscription => bytes.put_u8(NO_SUBSCRIPTION),
        Rejection::TooManySubscriptions => bytes.put_u8(TOO_MANY_SUBSCRIPTIONS),
        Rejection::NoSchedule => bytes.put_u8(NO_SCHEDULE),
        Rejection::TooManySchedules => bytes.put_u8(TOO_MANY_SCHEDULES),
        Rejection::NoBatch => bytes.put_u8(NO_BATCH),
        Rejection::BatchSealed => bytes.put_u8(BATCH_SEALED),
        Rejection::BatchFull => bytes.put_u8(BATCH_FULL),
        Rejection::BatchLimit(limit) => bytes.extend([BATCH_LIMIT, *limit as u8]),
        Rejection::BatchDormant => bytes.put_u8(BATCH_DORMANT),
        Rejection::ParentEnded => bytes.put_u8(PARENT_ENDED),
        Rejection::StateTooLarge => bytes.put_u8(STATE_TOO_LARGE),
        Rejection::BatchConflict => bytes.put_u8(BATCH_CONFLICT),
        Rejection::UnknownDependency { place } => {
            bytes.put_u8(UNKNOWN_DEPENDENCY);
            bytes.put_varint(u64::from(*place));
        }
        Rejection::DuplicateName { place } => {
            bytes.put_u8(DUPLICATE_NAME);
            bytes.put_varint(u64::from(*place));
        }
        Rejection::QueueHasTasks => bytes.put_u8(QUEUE_HAS_TASKS),
        Rejection::QueueHasSchedules => bytes.put_u8(QUEUE_HAS_SCHEDULES),
        Rejection::TaskQuota { most } => {
            bytes.put_u8(TASK_QUOTA);
            bytes.put_varint(*most);
        }
        Rejection::StorageQuota { most } => {
            bytes.put_u8(STORAGE_QUOTA);
            bytes.put_varint(*most);
        }
        Rejection::ByteQuota { most } => {
            bytes.put_u8(BYTE_QUOTA);
            bytes.put_varint(*most);
        }
        Rejection::SequenceSettled => bytes.put_u8(SEQUENCE_SETTLED),
        Rejection::TooManySessions => bytes.put_u8(TOO_MANY_SESSIONS),
        Rejection::TooManyUnsettled => bytes.put_u8(TOO_MANY_UNSETTLED),
        Rejection::KeyCollision => bytes.put_u8(KEY_COLLISION),
        Rejection::WrongShard => bytes.put_u8(WRONG_SHARD),
        Rejection::IsSpread => bytes.put_u8(IS_SPREAD),
        Rejection::TooManySpread => bytes.put_u8(TOO_MANY_SPREAD),
    }
}

fn rejection(r: &mut Reader<'_>) -> Result<Rejection, Malformed> {
    Ok(match r.u8()? {
        NOT_LIVE => Rejection::NotLive,
        NOT_LEASED => Rejection::NotLeased,
        NOT_OWNER => Rejection::NotOwner,
        LEASE_LOST => Rejection::LeaseLost { held: flag(r)? },
        KEY_CONFLICT => Rejection::KeyConflict { first: id(r)? },
        NOT_ENDED => Rejection::NotEnded,
        RECORD_CHANGED => Rejection::RecordChanged,
        TOO_MANY_TASKS => Rejection::TooManyTasks,
        TOO_MANY_QUEUES => Rejection::TooManyQueues,
        IS_LEASED => Rejection::IsLeased,
        OPERATION_CONFLICT => Rejection::OperationConflict { with: r.array()? },
        NO_OPERATION => Rejection::NoOperation,
        OPERATION_STATE => Rejection::OperationState,
        TOO_MANY_OPERATIONS => Rejection::TooManyOperations,
        QUEUE_FULL => Rejection::QueueFull,
        KEY_FULL => Rejection::KeyFull,
        PAYLOAD_TOO_LARGE => Rejection::PayloadTooLarge { most: r.varint()? },
        VERSION_MISMATCH => Rejection::VersionMismatch { current: r.varint()? },
        NO_CALLBACK => Rejection::NoCallback,
        NO_SUBSCRIPTION => Rejection::NoSubscription,
        TOO_MANY_SUBSCRIPTIONS => Rejection::TooManySubscriptions,
        NO_SCHEDULE => Rejection::NoSchedule,
        TOO_MANY_SCHEDULES => Rejection::TooManySchedules,
        NO_BATCH => Rejection::NoBatch,
        BATCH_SEALED => Rejection::BatchSealed,
        BATCH_FULL => Rejection::BatchFull,
        BATCH_LIMIT => Rejection::BatchLimit(*BatchLimit::ALL.get(usize::from(r.u8()?)).ok_or(Malformed)?),
        BATCH_DORMANT => Rejection::BatchDormant,
        PARENT_ENDED => Rejection::ParentEnded,
        STATE_TOO_LARGE => Rejection::StateTooLarge,
        BATCH_CONFLICT => Rejection::BatchConflict,
        UNKNOWN_DEPENDENCY => Rejection::UnknownDependency { place: r.narrow()? },
        DUPLICATE_NAME => Rejection::DuplicateName { place: r.narrow()? },
        QUEUE_HAS_TASKS => Rejection::QueueHasTasks,
        QUEUE_HAS_SCHEDULES => Rejection::QueueHasSchedules,
        TASK_QUOTA => Rejection::TaskQuota { most: r.varint()? },
        STORAGE_QUOTA => Rejection::StorageQuota { most: r.varint()? },
        BYTE_QUOTA => Rejection::ByteQuota { most: r.varint()? },
        SEQUENCE_SETTLED => Rejection::SequenceSettled,
        TOO_MANY_SESSIONS => Rejection::TooManySessions,
        TOO_MANY_UNSETTLED => Rejection::TooManyUnsettled,
        KEY_COLLISION => Rejection::KeyCollision,
        WRONG_SHARD => Rejection::WrongShard,
        IS_SPREAD => Rejection::IsSpread,
        TOO_MANY_SPREAD => Rejection::TooManySpread,
        _ => return Err(Malformed),
    })
}

fn time(r: &mut Reader<'_>) -> Result<ScheduleTime, Malformed> {
    Ok(ScheduleTime(r.varint()?))
}

/// One bit for each optional field that is present, and for each boolean field that is true.
#[derive(Clone, Copy)]
struct Fields(u16);

impl Fields {
    const WORKER: u16 = 1 << 0;
    const LEASE_UNTIL: u16 = 1 << 1;
    const ERROR: u16 = 1 << 2;
    const RUN_AT: u16 = 1 << 3;
    const FINISHED_AT: u16 = 1 << 4;
    const ENDED_AT: u16 = 1 << 5;
    const RESULT: u16 = 1 << 6;
    const WEBHOOK: u16 = 1 << 7;
    const IDEMPOTENCY_KEY: u16 = 1 << 8;
    /// The payload is stored in a checkpoint. Only its length is encoded.
    const STORED: u16 = 1 << 9;
    const CANCEL_REQUESTED: u16 = 1 << 10;
    const OPTIONS: u16 = 1 << 11;
    const ALL: u16 = (1 << 12) - 1;

    fn of(task: &TaskView) -> Fields {
        let TaskView { worker, lease_until, error, run_at, finished_at, ended_at, .. } = task;
        let TaskView { payload, result, webhook, idempotency_key, cancel_requested, options, .. } = task;
        let fields = [
            (Self::WORKER, worker.is_some()),
            (Self::LEASE_UNTIL, lease_until.is_some()),
            (Self::ERROR, !error.is_empty()),
            (Self::RUN_AT, run_at.is_some()),
            (Self::FINISHED_AT, finished_at.is_some()),
            (Self::ENDED_AT, ended_at.is_some()),
            (Self::RESULT, result.is_some()),
            (Self::WEBHOOK, !webhook.is_empty()),
            (Self::IDEMPOTENCY_KEY, !idempotency_key.is_empty()),
            (Self::STORED, matches!(payload, Payload::Stored(_))),
            (Self::CANCEL_REQUESTED, *cancel_requested),
            (Self::OPTIONS, options.is_some()),
        ];
        Fields(fields.iter().filter(|(_, there)| *there).map(|(field, _)| field).sum())
    }

    fn read(r: &mut Reader<'_>) -> Result<Fields, Malformed> {
        let fields = r.u16()?;
        if fields & !Self::ALL == 0 { Ok(Fields(fields)) } else { Err(Malformed) }
    }

    fn has(self, field: u16) -> bool {
        self.0 & field != 0
    }

    /// Calls `read` if the field is present.
    fn when<T>(self, field: u16, read: impl FnOnce() -> Result<T, Malformed>) -> Result<Option<T>, Malformed> {
        if self.has(field) { read().map(Some) } else { Ok(None) }
    }
}

fn put_task(task: &TaskView, bytes: &mut Vec<u8>) {
    put_id(&task.id, bytes);
    bytes.put_u16(Fields::of(task).0);
    bytes.put_u8(task.state as u8);
    bytes.put_u8(task.priority);
    bytes.put_varint(u64::from(task.attempts));
    bytes.put_varint(u64::from(task.max_attempts));
    bytes.put_varint(task.created_at.0);
    bytes.put_varint(task.updated_at.0);
    bytes.put_bytes(task.tenant.as_bytes());
    bytes.put_bytes(task.command.as_bytes());
    let times = [task.lease_until, task.run_at, task.finished_at];
    times.into_iter().flatten().for_each(|time| bytes.put_varint(time.0));
    task.ended_at.into_iter().for_each(|index| bytes.put_varint(index.0));
    task.worker.iter().for_each(|worker| bytes.put_bytes(worker.as_bytes()));
    for text in [&task.error, &task.webhook, &task.idempotency_key] {
        if !text.is_empty() {
            bytes.put_bytes(text.as_bytes());
        }
    }
    match &task.payload {
        Payload::Resident(payload) => bytes.put_bytes(payload),
        Payload::Stored(length) => bytes.put_varint(u64::from(*length)),
    }
    task.result.iter().for_each(|result| bytes.put_bytes(result));
    task.options.iter().for_each(|options| bytes.put_bytes(options.to_json().as_bytes()));
}

/// Decodes the tasks of an outcome. Most have the same tenant, queue and worker, so equal names share memory.
#[derive(Default)]
struct TaskDecoder {
    tenant: Arc<str>,
    command: Arc<str>,
    worker: Arc<str>,
}

impl TaskDecoder {
    fn read(&mut self, r: &mut Reader<'_>) -> Result<TaskView, Malformed> {
        let id = id(r)?;
        let fields = Fields::read(r)?;
        Ok(TaskView {
            id,
            instance: None,
            state: State::NAMES.get(usize::from(r.u8()?)).ok_or(Malformed)?.0,
            priority: r.u8()?,
            attempts: r.narrow()?,
            max_attempts: r.narrow()?,
            created_at: time(r)?,
            updated_at: time(r)?,
            tenant: name(r, &mut self.tenant)?,
            command: name(r, &mut self.command)?,
            lease_until: fields.when(Fields::LEASE_UNTIL, || time(r))?,
            run_at: fields.when(Fields::RUN_AT, || time(r))?,
            finished_at: fields.when(Fields::FINISHED_AT, || time(r))?,
            ended_at: fields.when(Fields::ENDED_AT, || Ok(Index(r.varint()?)))?,
            worker: fields.when(Fields::WORKER, || name(r, &mut self.worker))?,
            error: fields.when(Fields::ERROR, || r.text())?.map(Box::from).unwrap_or_default(),
            webhook: fields.when(Fields::WEBHOOK, || r.text())?.map(Box::from).unwrap_or_default(),
            idempotency_key: fields.when(Fields::IDEMPOTENCY_KEY, || r.text())?.map(Box::from).unwrap_or_default(),
            payload: match fields.has(Fields::STORED) {
                false => Payload::Resident(r.bytes()?.into()),
                true => Payload::Stored(r.narrow()?),
            },
            result: fields.when(Fields::RESULT, || r.bytes())?.map(Arc::from),
            options: fields.when(Fields::OPTIONS, || TaskMetadata::from_json(r.text()?))?.flatten(),
            cancel_requested: fields.has(Fields::CANCEL_REQUESTED),
            history: Vec::new(),
        })
    }
}

/// Reads a text and reuses the memory of `last` if they are equal. The text becomes the new `last`.
fn name(r: &mut Reader<'_>, last: &mut Arc<str>) -> Result<Arc<str>, Malformed> {
    let text = r.text()?;
    if **last != *text {
        *last = text.into();
    }
    Ok(last.clone())
}
