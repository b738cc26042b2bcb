//! Cancels tasks. A delayed or ready task ends immediately. The worker of a leased task is asked to stop, or loses its
//! lease if the cancellation is forced.

use std::sync::Arc;

use crate::state::task::Stage;
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::lifecycle::Ending;
use crate::task::store::TaskStore;
use crate::types::history::HistoryKind;
use crate::types::id::TaskKey;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::signal::{Signal, Stopping};
use crate::types::task_state::State;

/// Cancels a live task. Without `force`, a leased task ends only when its worker reports or its lease expires.
pub(crate) fn cancel(
    store: &mut TaskStore,
    tenant: &str,
    task: TaskKey,
    reason: &str,
    force: bool,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let slot = store.live(tenant, task).ok_or(Rejection::NotLive)?;
    let leased = matches!(store.tasks().get(slot).stage, Stage::Leased(_));
    if leased && (force || !store.tasks().get(slot).cancel_requested) {
        let task = store.id(task.0);
        let reason = store.truncate_error(reason).into();
        store.signal(Signal::Stopping(Stopping { task, reason, forced: force }));
    }
    if leased && !force {
        if !store.tasks().get(slot).cancel_requested {
            let reason: Arc<str> = store.truncate_error(reason).into();
            let attempt = store.tasks().get(slot).attempts;
            *store.change_details(slot).cancel_requested = true;
            store.change_extras(slot, |extras| extras.change_reports(|reports| reports.cancel_reason = reason.clone()));
            let state = Some(State::Leased);
            let note = HistoryNote { from: state, to: state, attempt, reason: &reason, ..HistoryNote::default() };
            store.note(slot, HistoryKind::CancelRequested, &note);
        }
        return Ok(Outcome::CancelRequested(Box::new(store.view(store.tasks().get(slot)))));
    }
    let view = store.finish(slot, &Ending::Cancelled { reason }, observer);
    Ok(Outcome::Cancelled(view.into()))
}
