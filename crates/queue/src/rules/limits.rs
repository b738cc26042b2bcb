//! The limits of queues and the quotas of live tasks. Apply checks them, so they are exact. The leader does so too,
//! to spare the log.

use crate::format::create::{decode_creation, plain_creation};
use crate::task::store::TaskStore;
use crate::types::admission::Level;
use crate::types::batches::RoomLimit;
use crate::types::create::Create;
use crate::types::rejection::Rejection;

/// Refuses a task that would exceed the limits of its queue or the quota of its tenant. A task that returns to its
/// queue after an attempt is never refused.
pub(crate) fn check_limits(store: &TaskStore, queue: u32) -> Result<(), Rejection> {
    check_level(store, queue, Level::RefusesNewWork)
}

/// Like [`check_limits`], for a task that is refused from the level `refusing` on.
fn check_level(store: &TaskStore, queue: u32, refusing: Level) -> Result<(), Rejection> {
    if level_of(store, queue) >= refusing { Err(Rejection::QueueFull) } else { store.check_quota(queue, refusing) }
}

/// A successor replaces its task, which still counts. So it may exceed the limits.
fn refusing(create: &Create<'_>) -> Level {
    if create.is_successor() { Level::RefusesGrowth } else { Level::RefusesNewWork }
}

/// Refuses a new task that would exceed those limits, or that of its fairness key.
pub(crate) fn check_limits_for(store: &TaskStore, queue: u32, create: &Create<'_>) -> Result<(), Rejection> {
    check_level(store, queue, refusing(create))?;
    check_key_limit(store, queue, create)
}

/// Refuses a new task that would exceed the limit of its fairness key.
pub(crate) fn check_key_limit(store: &TaskStore, queue: u32, create: &Create<'_>) -> Result<(), Rejection> {
    let Some(name) = create.options.as_ref().and_then(|options| options.fairness_key.as_ref()) else { return Ok(()) };
    let most = store.queue_policy(queue).and_then(|own| own.limits.pending_per_key);
    let pending = || store.tasks().queue(queue).keyed.as_ref().map_or(0, |keyed| keyed.pending(name));
    let is_full = most.is_some_and(|most| Level::of_tasks(pending(), most) >= refusing(create));
    if is_full { Err(Rejection::KeyFull) } else { Ok(()) }
}

/// Returns the limit that refuses a new task of a queue.
pub(crate) fn reached_limit(store: &TaskStore, queue: u32) -> Option<RoomLimit> {
    check_limits(store, queue).err().and_then(limit_of)
}

/// Returns the limit, if a task was rejected for lack of room.
pub(crate) fn limit_of(rejection: Rejection) -> Option<RoomLimit> {
    match rejection {
        Rejection::QueueFull => Some(RoomLimit::Pending),
        Rejection::TaskQuota { .. } => Some(RoomLimit::Tasks),
        Rejection::ByteQuota { .. } => Some(RoomLimit::Bytes),
        _ => None,
    }
}

/// Returns whether a queue has its maximum of ready and delayed tasks.
pub(crate) fn is_full(store: &TaskStore, queue: u32) -> bool {
    level_of(store, queue) != Level::Enough
}

fn level_of(store: &TaskStore, queue: u32) -> Level {
    let most = store.queue_policy(queue).and_then(|own| own.limits.pending);
    most.map_or(Level::Enough, |most| Level::of_tasks(store.tasks().queue(queue).pending(), most))
}

/// Refuses a payload that is too large for its queue.
pub(crate) fn check_payload(store: &TaskStore, queue: u32, payload: &[u8]) -> Result<(), Rejection> {
    let most = store.queue_policy(queue).and_then(|own| own.limits.payload_bytes);
    most.filter(|most| payload.len() as u64 > *most).map_or(Ok(()), |most| Err(Rejection::PayloadTooLarge { most }))
}

/// Returns why the policy of its queue or the quota of its tenant would refuse an encoded creation now.
pub(crate) fn queue_refusal(store: &TaskStore, encoded: &[u8]) -> Option<Rejection> {
    if !store.tasks().has_policies() {
        return None;
    }
    let plain = plain_creation(encoded).ok()?;
    let queue = store.queue_id(plain.tenant, plain.command)?;
    let needs_options = store.queue_policy(queue).is_some_and(|own| own.limits.pending_per_key.is_some());
    let create = &if needs_options { decode_creation(encoded).ok()? } else { plain };
    let checked = check_payload(store, queue, create.payload).and_then(|()| check_limits_for(store, queue, create));
    let rejection = checked.err()?;
    // Apply decides on a successor, and on a task whose key is only in the checkpoint.
    let create = &decode_creation(encoded).ok()?;
    let is_ordinary = create.last_attempt().is_none() && !create.is_successor() && store.knows_key_of(create);
    (is_ordinary && !store.is_repeat(queue, create) && !store.is_misplaced(queue, create)).then_some(rejection)
}
