//! Batches and their tasks as the API shows them.

use api::v1::resources::{Batch, BatchCallback, BatchCounts, BatchMember};
use queue::batches::{BatchView, Counts, PartView, batch_text};

use crate::wire;

pub(super) fn batch_to_api(batch: &BatchView) -> Batch {
    let Counts { waiting, active, completed, failed, dead, cancelled } = batch.counts;
    let called = batch.called.iter();
    Batch {
        batch_id: batch_text(&batch.id),
        name: batch.description.name.to_string(),
        labels: batch.description.labels.clone(),
        parent_id: batch.parent.as_ref().map(batch_text),
        state: batch.state.name(),
        sealed: batch.is_sealed,
        cancelled: batch.is_cancelled,
        counts: BatchCounts { waiting, active, completed, failed, dead, cancelled },
        called: called
            .map(|(when, task)| BatchCallback { when: when.name(), task_id: task.map(|id| id.to_string()) })
            .collect(),
        created_at: wire::time(batch.created_at),
        updated_at: wire::time(batch.updated_at),
    }
}

pub(super) fn part_to_api(part: &PartView) -> BatchMember {
    let live = if part.has_started { "ACTIVE" } else { "WAITING" };
    BatchMember {
        number: part.number,
        name: part.name.to_string(),
        state: part.state.map_or(live, |state| state.name()),
        task_id: part.task.map(|id| id.to_string()),
        child_batch_id: part.child.as_ref().map(batch_text),
        depends_on: part.depends_on.clone(),
        depends_on_all: part.is_after_all,
    }
}
