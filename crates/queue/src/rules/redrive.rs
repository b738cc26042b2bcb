//! Returns ended tasks to their queues.

use base::Millis;

use crate::format::history::History;
use crate::format::record;
use crate::rules::create::{UNPLACED, admit};
use crate::rules::limits::{check_limits, reached_limit};
use crate::state::dirty::SaveState;
use crate::state::ended::Redrivable;
use crate::state::extras::Extras;
use crate::state::packed::Field;
use crate::state::task::{Slot, Task};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::idempotency::Duplicate;
use crate::task::store::TaskStore;
use crate::types::bulk::Hold;
use crate::types::create::Create;
use crate::types::failure::live_stack_bytes_max;
use crate::types::history::HistoryKind;
use crate::types::id::TaskKey;
use crate::types::op::Redrive;
use crate::types::options::TaskMetadata;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::task::{Payload, TaskView};

/// A task that can be redriven.
struct EndedTask {
    record: TaskView,
    history: History,
    place: Redrivable,
    queue: u32,
}

/// Redrives a dead, failed or cancelled task under the rules for new tasks. It takes its unique key again, and its
/// place among the tasks of its ordering key.
pub(crate) fn readmit(
    store: &mut TaskStore,
    redrive: &Redrive<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let ended = find_ended(store, redrive)?;
    let (record, queue) = (&ended.record, ended.queue);
    let Payload::Resident(payload) = &record.payload else { return Err(Rejection::RecordChanged) };
    let plain = Create::new(&record.tenant, &record.command, payload);
    let create = Create { priority: record.priority, webhook: &record.webhook, ..plain };
    // A key without a mode stays bound for its window, whether or not its task has ended.
    let mode = record.options.as_ref().and_then(|options| options.idempotency_mode);
    let is_unique = mode.is_some() && !record.idempotency_key.is_empty();
    let key = is_unique.then(|| create.ordinary_key(&record.idempotency_key));
    let replaced = match key.map_or(Duplicate::None, |key| store.find_rival(queue, &key, mode, redrive.task.0)) {
        Duplicate::Answer(answer) => return answer,
        Duplicate::None => None,
        Duplicate::Replace(slot) => Some(slot),
    };
    admit(store, queue, &create, replaced, observer)?;
    if let Some(key) = &key {
        store.bind_again(queue, key, redrive.task.0);
    }
    let (slot, view) = revive(store, redrive, ended, observer);
    store.reclaim_turn(slot);
    Ok(Outcome::Redriven(view))
}

/// Redrives a task by force: it only needs room.
pub(crate) fn redrive(
    store: &mut TaskStore,
    redrive: &Redrive<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let ended = find_ended(store, redrive)?;
    check_limits(store, ended.queue)?;
    Ok(Outcome::Redriven(revive(store, redrive, ended, observer).1))
}

/// Returns the limit that keeps an ended task out of its queue now.
pub(crate) fn hold_of(store: &TaskStore, task: TaskKey) -> Option<Hold> {
    let name = &store.ended().redrivable.get(&task.0)?.queue;
    let limit = reached_limit(store, store.queue_id(&name.tenant, &name.command)?)?;
    Some(Hold { command: name.command.to_string(), limit: limit.name().into() })
}

/// Checks that the record of a redrive is current, and opens the task's queue.
fn find_ended(store: &mut TaskStore, redrive: &Redrive<'_>) -> Result<EndedTask, Rejection> {
    let key = redrive.task.0;
    if store.live(redrive.tenant, redrive.task).is_some() {
        return Err(Rejection::NotEnded);
    }
    let Some(place) = store.ended().redrivable.get(&key).cloned() else {
        return Err(Rejection::NotLive);
    };
    let record = record::decode(redrive.record, store.id(key)).map_err(|_| Rejection::RecordChanged)?;
    let since = (redrive.task.index(), record.created_at);
    let history = History::read(&record.history, since).map_err(|_| Rejection::RecordChanged)?;
    if *record.tenant != *redrive.tenant {
        return Err(Rejection::NotLive);
    }
    if place.ended_at != redrive.ended_at {
        return Err(Rejection::RecordChanged);
    }
    let queue = store.open_queue(&record.tenant, &record.command).ok_or(Rejection::TooManyQueues)?;
    Ok(EndedTask { record, history, place, queue })
}

/// Makes a task live under the same id. If its attempts are kept and used up, the task gets one more. The raised
/// maximum remains, even if a later redrive resets the attempts. Those gained by resubmissions do not remain.
fn revive(
    store: &mut TaskStore,
    redrive: &Redrive<'_>,
    EndedTask { record, history, place, queue }: EndedTask,
    observer: &mut impl TaskObserver,
) -> (Slot, Box<TaskView>) {
    let key = redrive.task.0;
    store.forget_ended(key, &place);
    // The next result has its own artifacts.
    let mut options = TaskMetadata { artifacts: Vec::new(), ..record.options.as_deref().cloned().unwrap_or_default() };
    options.error = record.error_details().stored(live_stack_bytes_max(&record.error, store.policy().error_bytes_max));
    observer.before_redrive(&record, &mut options);
    let attempts = if redrive.keep_attempts { record.attempts } else { 0 };
    let gained = if redrive.keep_attempts { 0 } else { std::mem::take(&mut options.gained_attempts) };
    let texts = [
        (Field::Webhook, &*record.webhook),
        (Field::IdempotencyKey, &record.idempotency_key),
        (Field::LastError, &record.error),
    ];
    let extras = Extras::new(&texts, Some(redriven_options(store, options)), history);
    let task = Task {
        key,
        created_at: record.created_at,
        updated_at: store.clocks().schedule,
        payload: record.payload,
        stage: UNPLACED,
        extras: extras.stored(),
        queue,
        attempts,
        // May exceed the limit for new tasks: the number of an attempt never exceeds the maximum.
        max_attempts: record.max_attempts.saturating_sub(gained).max(attempts.saturating_add(1)),
        priority: redrive.priority.unwrap_or(record.priority).min(9),
        cancel_requested: false,
        saving: SaveState::default(),
    };
    let due = (redrive.delay > Millis(0)).then(|| store.due_after(redrive.delay));
    let slot = store.enter(task, due);
    let (from, to) = (Some(record.state), Some(store.tasks().get(slot).state()));
    let delay = Some(redrive.delay).filter(|delay| *delay > Millis(0));
    store.note(
        slot,
        HistoryKind::Redriven,
        &HistoryNote { from, to, attempt: attempts, delay, ..HistoryNote::default() },
    );
    let view = store.view(store.tasks().get(slot));
    observer.on_redriven(&view, &mut store.context());
    (slot, Box::new(view))
}

/// Returns the options of a redriven task: without the label of a dead letter, and without an expiry in the past.
fn redriven_options(store: &TaskStore, options: TaskMetadata) -> TaskMetadata {
    let expires_at = options.expires_at.filter(|time| *time > store.clocks().schedule);
    TaskMetadata { dead_letter_topic: None, expires_at, ..options }
}
