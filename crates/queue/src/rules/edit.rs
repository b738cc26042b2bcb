//! Edits delayed and ready tasks. For a dead task, the payload and the maximum number of attempts can be changed before
//! a redrive.

use crate::format::record::{self, RecordPlace};
use crate::format::tables::DEAD;
use crate::rules::limits::check_payload;
use crate::state::ended::Redrivable;
use crate::state::packed::Field;
use crate::state::task::{Due, Slot, Stage};
use crate::task::events::HistoryNote;
use crate::task::store::TaskStore;
use crate::types::create::ReadyAt;
use crate::types::history::HistoryKind;
use crate::types::op::{Amend, Edit};
use crate::types::outcome::Outcome;
use crate::types::policy::ATTEMPTS_MAX;
use crate::types::rejection::Rejection;
use crate::types::task_state::State;

/// What an edit does with the values that the task's attempts have saved.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Saved {
    Keep,
    Clear,
}

/// Edits a delayed or ready task. A new priority or start time moves the task to the end of its list, like a new task.
pub(crate) fn edit(store: &mut TaskStore, edit: &Edit<'_>, saved: Saved) -> Result<Outcome, Rejection> {
    let slot = store.live(edit.tenant, edit.task).ok_or(Rejection::NotLive)?;
    if matches!(store.tasks().get(slot).stage, Stage::Leased(_)) {
        return Err(Rejection::IsLeased);
    }
    let task = store.tasks().get(slot);
    if edit.version.is_some_and(|version| version != store.view(task).version()) {
        return Err(Rejection::RecordChanged);
    }
    if let Some(payload) = edit.payload {
        check_payload(store, task.queue, payload)?;
        store.check_growth(slot, payload)?;
    }
    let from = task.state();
    let attempts = task.attempts;
    let details = store.change_details(slot);
    if let Some(limit) = edit.max_attempts {
        // The number of an attempt never exceeds the maximum.
        *details.max_attempts = limit.clamp(1, ATTEMPTS_MAX).max(attempts.saturating_add(1));
    }
    if let Some(webhook) = edit.webhook {
        store.change_extras(slot, |extras| extras.packed.set_text(Field::Webhook, webhook));
    }
    if let Some(payload) = edit.payload {
        store.replace_payload(slot, payload);
        if saved == Saved::Clear {
            disown_children(store, slot);
        }
    }
    if saved == Saved::Clear && store.tasks().get(slot).reports().is_some() {
        store.change_extras(slot, |extras| extras.change_reports(|reports| reports.saved.clear()));
    }
    let before = store.tasks().get(slot).priority;
    let priority = edit.priority.map_or(before, |priority| priority.min(9));
    if priority == before && edit.schedule.is_none() {
        note_edit(store, slot, from);
        return Ok(Outcome::Edited(Box::new(store.view(store.tasks().get(slot)))));
    }
    let due = match (edit.schedule, &store.tasks().get(slot).stage) {
        (None, Stage::Delayed(due)) => Some(*due),
        (None | Some(ReadyAt::Now), _) => None,
        (Some(ReadyAt::After(delay)), _) => (delay.0 > 0).then(|| store.due_after(delay)),
        (Some(ReadyAt::At(time)), _) => (time > store.clocks().schedule).then_some(Due::Schedule(time)),
    };
    store.reschedule(slot, priority, due);
    note_edit(store, slot, from);
    Ok(Outcome::Edited(Box::new(store.view(store.tasks().get(slot)))))
}

/// Edits a task that a bulk operation has found delayed, unless it has become ready since.
pub(crate) fn edit_delayed(store: &mut TaskStore, change: &Edit<'_>, saved: Saved) -> Result<Outcome, Rejection> {
    match store.live(change.tenant, change.task).map(|slot| store.tasks().get(slot).state()) {
        Some(State::Delayed) => edit(store, change, saved),
        _ => Err(Rejection::RecordChanged),
    }
}

/// Raises the revision of a task of a batch.
fn disown_children(store: &mut TaskStore, slot: Slot) {
    let Some(extras) = store.tasks().get(slot).extras.as_deref() else { return };
    let Some(mut options) = extras.packed.options() else { return };
    if options.disown_children() {
        store.change_extras(slot, |extras| extras.packed.change_options(|former| *former = options));
    }
}

fn note_edit(store: &mut TaskStore, slot: Slot, from: State) {
    let task = store.tasks().get(slot);
    let delay = match task.stage {
        Stage::Delayed(due) => Some(store.estimate(due) - store.clocks().schedule),
        _ => None,
    };
    let from = Some(from);
    let to = Some(task.state());
    let attempt = task.attempts;
    store.note(slot, HistoryKind::Edited, &HistoryNote { from, to, attempt, delay, ..HistoryNote::default() });
}

/// Replaces the record of a dead task. The task stays dead, and its retention time does not change.
pub(crate) fn amend(store: &mut TaskStore, amend: &Amend<'_>) -> Result<Outcome, Rejection> {
    let key = amend.task.0;
    let record = record::decode(amend.record, store.id(key));
    if store.live(amend.tenant, amend.task).is_some() {
        return Err(Rejection::NotEnded);
    }
    let place = store.ended().redrivable.get(&key).cloned().filter(|place| place.table == DEAD);
    let place = place.ok_or(Rejection::NotLive)?;
    if *place.queue.tenant != *amend.tenant {
        return Err(Rejection::NotLive);
    }
    if place.ended_at != amend.ended_at {
        return Err(Rejection::RecordChanged);
    }
    let mut view = record.map_err(|_| Rejection::RecordChanged)?;
    view.ended_at = Some(store.entry().index);
    view.max_attempts = view.max_attempts.clamp(1, ATTEMPTS_MAX);
    let queue = store.queue_id(&place.queue.tenant, &place.queue.command).expect("a queue with dead letters exists");
    let Redrivable { table, slice, .. } = place;
    let noted = store.note_ended(&mut view, RecordPlace { table, slice }, HistoryKind::Edited, State::Dead, "");
    noted.map_err(|_| Rejection::RecordChanged)?;
    store.outdate_copies(key);
    store.note_change(key);
    store.change_queue(queue);
    Ok(Outcome::Edited(Box::new(view)))
}
