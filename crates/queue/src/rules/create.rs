//! Creates tasks.

use base::Millis;

use crate::format::history::History;
use crate::rules::limits::{check_key_limit, check_limits_for, check_payload};
use crate::state::dirty::SaveState;
use crate::state::extras::Extras;
use crate::state::packed::Field;
use crate::state::task::{Due, Slot, Stage, Task};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::idempotency::Duplicate;
use crate::task::lifecycle::Ending;
use crate::task::store::TaskStore;
use crate::types::create::{Create, CreationKey, ReadyAt};
use crate::types::failure::Failure;
use crate::types::history::HistoryKind;
use crate::types::id::TaskId;
use crate::types::idempotency::REPLACED;
use crate::types::options::{LastAttempt, TaskMetadata};
use crate::types::outcome::{Created, Outcome};
use crate::types::policy::ATTEMPTS_MAX;
use crate::types::rejection::Rejection;
use crate::types::signal::Transition;
use crate::types::task::Payload;

/// Creates a task, unless its idempotency key is bound to an earlier one.
pub(crate) fn create(
    store: &mut TaskStore,
    create: &Create<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let queue = store.open_queue(create.tenant, create.command).ok_or(Rejection::TooManyQueues)?;
    if store.is_misplaced(queue, create) {
        return Err(Rejection::WrongShard);
    }
    let keys @ [_, creation_key] = store.keys_of(create);
    let replaced = match store.find_duplicate(queue, create, &keys) {
        Duplicate::Answer(answer) => return answer,
        Duplicate::None => None,
        Duplicate::Replace(slot) => Some(slot),
    };
    if create.starts_batch() {
        observer.check_new_batch(create.tenant)?;
    }
    let last_attempt = create.last_attempt();
    let dead = last_attempt.filter(|last| last.is_dead);
    if last_attempt.is_none() || replaced.is_some() {
        admit(store, queue, create, replaced, observer)?;
    }
    let own = store.queue_policy(queue);
    let asked = create.priority.min(9);
    let priority = own.map_or(asked, |own| own.priority(asked));
    let max_attempts = match own {
        None => create.max_attempts.unwrap_or(store.policy().max_attempts),
        Some(own) => own.attempts(create.max_attempts, store.policy()),
    };
    let key = store.next_task_key();
    let id = store.id(key.0);
    let asked_due = match create.schedule {
        // A delayed task takes no turn of its keys, so its end changes no other task.
        _ if dead.is_some() => Some(store.due_after(Millis(1))),
        ReadyAt::Now | ReadyAt::After(Millis(0)) => None,
        ReadyAt::After(delay) => Some(store.due_after(delay)),
        ReadyAt::At(time) => (time > store.clocks().schedule).then_some(Due::Schedule(time)),
    };
    let follows_due = || create.options.as_ref().is_some_and(|options| store.must_follow_due(queue, options));
    let due = asked_due.or_else(|| follows_due().then(|| store.due_after(Millis(0))));
    let max_attempts = max_attempts.clamp(1, ATTEMPTS_MAX);
    let attempts = last_attempt.map_or(0, |last| last.number.min(max_attempts - u32::from(!last.is_dead)));
    let key_text = creation_key.map(CreationKey::stored_text).unwrap_or_default();
    let texts = [(Field::Webhook, create.webhook), (Field::IdempotencyKey, key_text)];
    let extras = Extras::new(&texts, new_options(store, create, id), History::default()).stored();
    store.remember(queue, &keys, key.0, create.idempotency_mode());
    let at = store.clocks().schedule;
    let task = Task {
        key: key.0,
        created_at: at,
        updated_at: at,
        payload: Payload::Resident(create.payload.into()),
        stage: UNPLACED,
        extras,
        queue,
        attempts,
        max_attempts,
        priority,
        cancel_requested: false,
        saving: SaveState::default(),
    };
    store.change_queue(queue).totals.created += 1;
    let retry = last_attempt.filter(|last| !last.is_dead);
    if let Some(name) = task.ordering_key().filter(|_| retry.is_some() && due.is_some()) {
        store.reserve_turn(queue, key.0, &name);
    }
    let slot = store.enter(task, due);
    let to = Some(store.tasks().get(slot).state());
    store.note(slot, HistoryKind::Created, &HistoryNote { to, ..HistoryNote::default() });
    if let Some(Failure { message: reason, details }) = retry.map(LastAttempt::failure) {
        store.set_last_error(slot, reason, details.unwrap_or_default());
        let note = HistoryNote { from: to, to, attempt: attempts, reason, details, ..HistoryNote::default() };
        store.note(slot, HistoryKind::Retry, &note);
    }
    store.count_transition(queue, Transition::Created);
    if create.starts_batch() {
        observer.on_batch_started(id, create, &store.context());
    }
    if let Some(last) = dead {
        // The other cluster has sent the webhook of this end.
        store.finish_unobserved(slot, &Ending::Dead(last.failure()));
    }
    let priority = Some(priority).filter(|priority| *priority != asked);
    Ok(Outcome::Created(Created { id, at, run_at: due.map(|due| store.estimate(due)), max_attempts, priority }))
}

/// Checks that a new or redriven task may enter its queue, and ends the task that it replaces.
#[inline]
pub(super) fn admit(
    store: &mut TaskStore,
    queue: u32,
    create: &Create<'_>,
    replaced: Option<Slot>,
    observer: &mut impl TaskObserver,
) -> Result<(), Rejection> {
    if let Some(slot) = replaced {
        check_payload(store, queue, create.payload)?;
        store.check_growth(slot, create.payload)?;
        let name = create.options.as_ref().and_then(|options| options.fairness_key.as_deref());
        if name != store.tasks().get(slot).text(Field::FairnessKey) {
            check_key_limit(store, queue, create)?;
        }
        store.finish(slot, &Ending::Cancelled { reason: REPLACED }, observer);
        return Ok(());
    }
    // A new task of a batch has met the limits of its queue before its creation.
    let part = create.options.as_ref().and_then(|options| options.batch.as_ref());
    if part.is_none_or(|part| !part.is_admitted) {
        check_payload(store, queue, create.payload)?;
    }
    if part.is_none() { check_limits_for(store, queue, create) } else { Ok(()) }
}

/// Returns the options of a new task. The time until it expires begins now.
fn new_options(store: &TaskStore, create: &Create<'_>, id: TaskId) -> Option<TaskMetadata> {
    let options = create.options.as_deref()?;
    let expires_at = options.expires_in.map(|length| store.clocks().schedule + length).or(options.expires_at);
    let mut options = TaskMetadata {
        expires_at,
        expires_in: None,
        absent_after_moves: None,
        is_successor: false,
        last_attempt: None,
        session_key: None,
        ..options.clone()
    };
    options.resolve_batch(id);
    Some(options).filter(|options| *options != TaskMetadata::default())
}

/// The stage of a task that is in no index.
pub(super) const UNPLACED: Stage = Stage::Ready { place: 0, before: Slot::NONE, after: Slot::NONE };
