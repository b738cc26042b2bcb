//! Deletes tasks before their retention time is over.

use crate::format::tables::{COMPLETED, DEAD};
use crate::state::slice::ended_between;
use crate::state::task::{Slot, Stage};
use crate::task::context::TaskObserver;
use crate::task::store::TaskStore;
use crate::types::op::{Delete, Discard};
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::task_state::State;

/// Deletes a delayed or ready task, or a dead task if the entry `ended_at` ended it. Sends no webhook.
pub(crate) fn delete(
    store: &mut TaskStore,
    delete: &Delete<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let Delete { tenant, task, ended_at, key } = *delete;
    match (store.live(tenant, task), ended_at) {
        (Some(slot), None) => remove_waiting(store, slot, observer)?,
        (Some(_), Some(_)) => return Err(Rejection::NotEnded),
        (None, None) => return Err(Rejection::NotLive),
        (None, Some(ended_at)) => {
            let place = store.ended().redrivable.get(&task.0).cloned().ok_or(Rejection::NotLive)?;
            if *place.queue.tenant != *tenant {
                return Err(Rejection::NotLive);
            }
            if place.ended_at != ended_at {
                return Err(Rejection::RecordChanged);
            }
            store.forget_ended(task.0, &place);
            let from = (place.table == DEAD).then_some(State::Dead);
            store.emit_deleted(&place.queue, task.0, from);
            store.note_change(task.0);
        }
    }
    observer.on_deleted(task);
    store.free_key(task.0, key);
    Ok(Outcome::Done)
}

/// Deletes a delayed or ready task with its record.
fn remove_waiting(store: &mut TaskStore, slot: Slot, observer: &mut impl TaskObserver) -> Result<(), Rejection> {
    if matches!(store.tasks().get(slot).stage, Stage::Leased(_)) {
        return Err(Rejection::IsLeased);
    }
    let from = Some(store.tasks().get(slot).state());
    observer.before_delete(&store.view(store.tasks().get(slot)), &mut store.context());
    let task = store.remove(slot);
    let queue = store.tasks().queue(task.queue).name.clone();
    store.emit_deleted(&queue, task.key, from);
    Ok(())
}

/// Deletes a completed task before its retention time is over. Succeeds again if it is repeated before the slice is
/// dropped.
pub(crate) fn discard(
    store: &mut TaskStore,
    discard: &Discard<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let Discard { tenant, task, finished_at, key, .. } = *discard;
    if store.live(tenant, task).is_some() {
        return Err(Rejection::NotEnded);
    }
    if store.ended().redrivable.contains_key(&task.0) {
        return Err(Rejection::RecordChanged);
    }
    let slices = ended_between(&store.ended().slices, COMPLETED, (finished_at, finished_at));
    let slices: Vec<u32> = slices.map(|slice| slice.number).collect();
    if slices.is_empty() {
        return Err(Rejection::NotLive);
    }
    store.forget_completed(discard, &slices);
    observer.on_deleted(task);
    store.free_key(task.0, key);
    Ok(Outcome::Done)
}
