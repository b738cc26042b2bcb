//! Batches and their tasks as the API shows them.

use api::v1::resources::{Batch, BatchCallback, BatchCallbackState, BatchCounts, BatchHold, BatchMember};
use queue::State;
use queue::batches::{BatchView, CallbackView, Counts, PartView, Standing, batch_text};

use crate::wire;

pub(super) fn batch_to_api(batch: &BatchView) -> Batch {
    let Counts { waiting, active, completed, failed, dead, cancelled } = batch.counts;
    let called = batch.called.iter();
    let progress = batch.progress.clone().unwrap_or_default();
    let skipped = Some(progress.skipped).filter(|skipped| *skipped > 0);
    let held_by = progress.held_by.iter();
    Batch {
        batch_id: batch_text(&batch.id),
        name: batch.description.name.to_string(),
        labels: batch.description.labels.clone(),
        parent_id: batch.parent.as_ref().map(batch_text),
        state: batch.state.name(),
        sealed: batch.is_sealed,
        cancelled: batch.is_cancelled,
        counts: BatchCounts { waiting, active, completed, failed, dead, cancelled, skipped },
        called: called
            .map(|(when, task)| BatchCallback { when: when.name(), task_id: task.map(|id| id.to_string()) })
            .collect(),
        callbacks: progress.callbacks.iter().map(|callback| callback_to_api(batch, callback)).collect(),
        held_by: held_by
            .map(|(command, limit, tasks)| BatchHold {
                command: command.to_string(),
                limit: limit.name(),
                tasks: *tasks,
            })
            .collect(),
        children_refused: None,
        final_task: progress.final_task,
        finished_at: progress.ended_at.map(wire::time),
        created_at: wire::time(batch.created_at),
        updated_at: wire::time(batch.updated_at),
    }
}

fn callback_to_api(batch: &BatchView, callback: &CallbackView) -> BatchCallbackState {
    let called = batch.called.iter().find(|(when, _)| *when == callback.when);
    BatchCallbackState {
        when: callback.when.name(),
        command: callback.command.to_string(),
        state: state_name(called.is_some(), callback.state),
        task_id: called.and_then(|(_, task)| task.map(|id| id.to_string())),
    }
}

pub(super) fn state_name(has_started: bool, ending: Option<State>) -> &'static str {
    ending.map_or(if has_started { "ACTIVE" } else { "WAITING" }, State::name)
}

/// Returns a task without its error and its payload.
pub(super) fn part_to_api(part: &PartView) -> BatchMember {
    BatchMember {
        number: part.number,
        name: part.name.to_string(),
        state: state_name(part.has_started, part.state),
        task_id: part.task.map(|id| id.to_string()),
        child_batch_id: part.child.as_ref().map(batch_text),
        depends_on: part.depends_on.clone(),
        depends_on_all: part.is_after_all,
        command: part.command.to_string(),
        parent: part.parent,
        held_by: part.held.map(|limit| limit.name().into()),
        skipped: part.standing == Standing::Skipped,
        outdated: matches!(part.standing, Standing::Outdated | Standing::Lost),
        reruns: Some(part.run).filter(|run| *run > 0 && part.child.is_none()),
        started_at: part.started_at.map(wire::time),
        finished_at: part.ended_at.map(wire::time),
        ..BatchMember::default()
    }
}
