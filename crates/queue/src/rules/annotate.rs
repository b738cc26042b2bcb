//! Adds to the history of a task what happened after its end.

use base::Index;

use crate::format::record::{self, RecordPlace};
use crate::format::tables::COMPLETED;
use crate::task::events::HistoryNote;
use crate::task::store::TaskStore;
use crate::types::history::HistoryKind;
use crate::types::id::TaskId;
use crate::types::rejection::Rejection;

/// An entry for the history of a task that has ended, and may be live again.
pub(crate) struct Annotation<'a> {
    pub(crate) task: TaskId,
    pub(crate) what: HistoryKind,
    pub(crate) reason: &'a str,
    /// The task's record, which is in the checkpoint and not in memory. If it is empty, an ended task gets no entry.
    pub(crate) record: &'a [u8],
    /// The entry that ended the task or last changed its record. If there is a later one, `record` is outdated.
    pub(crate) ended_at: Index,
    /// The slice with the record. Memory does not contain it for a completed task.
    pub(crate) slice: Option<u32>,
}

/// Adds the entry and emits its event.
pub(crate) fn annotate(store: &mut TaskStore, annotation: &Annotation<'_>) -> Result<(), Rejection> {
    let Annotation { task, what, reason, record, ended_at, slice } = *annotation;
    store.note_change(task.key.0);
    if let Some(slot) = store.tasks().find(task.key.0) {
        let live = store.tasks().get(slot);
        let state = Some(live.state());
        store.note(
            slot,
            what,
            &HistoryNote { from: state, to: state, attempt: live.attempts, reason, ..HistoryNote::default() },
        );
        return Ok(());
    }
    let place = store.ended().redrivable.get(&task.key.0);
    if place.is_some_and(|place| place.ended_at != ended_at) {
        return Err(Rejection::RecordChanged);
    }
    if record.is_empty() {
        return Ok(());
    }
    let mut view = record::decode(record, task).map_err(|_| Rejection::RecordChanged)?;
    let completed = slice.map(|slice| (slice, COMPLETED));
    let (slice, table) = place.map(|place| (place.slice, place.table)).or(completed).ok_or(Rejection::RecordChanged)?;
    let state = view.state;
    let noted = store.note_ended(&mut view, RecordPlace { table, slice }, what, state, reason);
    noted.map_err(|_| Rejection::RecordChanged)
}
