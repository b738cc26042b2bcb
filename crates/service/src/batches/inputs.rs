//! Reads the results and errors of the tasks on which a task depends. The task contains only references to them.

use std::sync::Arc;

use api::ApiResult;
use cluster::Freshness;
use queue::batches::record::read_result;
use queue::batches::{BatchId, BatchRow, batch_id, home_of};
use queue::options::StoredResult;
use queue::{State, TaskId, TaskView};

use crate::batches::stored::{self, damaged_row};
use crate::lookup::{self, Search};
use crate::queries;
use crate::shards::Shards;

/// Returns whether a response with this task needs [`with_inputs`].
pub(crate) fn lacks_inputs(view: &TaskView) -> bool {
    let part = view.options.as_ref().and_then(|options| options.batch.as_ref());
    part.is_some_and(|part| part.depends_on.iter().any(|on| on.stored.is_some() && on.loaded.is_none()))
}

/// Returns the task with the results of its dependencies, as far as they are still stored.
pub(crate) async fn with_inputs(shards: &Shards, view: Arc<TaskView>) -> ApiResult<Arc<TaskView>> {
    if !lacks_inputs(&view) {
        return Ok(view);
    }
    let mut view = Arc::unwrap_or_clone(view);
    if let Some(part) = view.options.as_mut().and_then(|options| Arc::make_mut(options).batch.as_mut())
        && let Some(batch) = batch_id(&part.id)
    {
        for on in part.depends_on.iter_mut().filter(|on| on.stored.is_some()) {
            let Ok(task) = on.task_id.parse() else { continue };
            let ended = Ended { batch, task, has_completed: on.failure.is_none(), stored: on.stored };
            // Few tasks have inputs, so the futures of all others stay small.
            on.loaded = Box::pin(output_of(shards, &view.tenant, ended, Freshness::Linearizable)).await?;
        }
    }
    Ok(Arc::new(view))
}

/// An ended task of a batch.
#[derive(Clone, Copy)]
pub(super) struct Ended {
    pub(super) batch: BatchId,
    pub(super) task: TaskId,
    pub(super) has_completed: bool,
    pub(super) stored: Option<StoredResult>,
}

/// Returns the result of a completed task or the error of another one: the copy in its batch, or else its own.
pub(super) async fn output_of(
    shards: &Shards,
    tenant: &Arc<str>,
    ended: Ended,
    of_task: Freshness,
) -> ApiResult<Option<Arc<str>>> {
    let Ended { batch, task: id, has_completed, stored } = ended;
    if let Some(stored) = stored {
        // A result never changes, so any state that has it will do.
        for freshness in [Freshness::STALE, Freshness::Linearizable] {
            if let Some(result) = stored_result(shards, &batch, stored, freshness).await? {
                return Ok(Some(result));
            }
        }
    }
    // A closed batch has deleted its results. The task has its own for as long as it is kept.
    let question = queries::task(tenant.clone(), id, false);
    let search = Search { tenant, id, question, freshness: of_task, wait: None };
    let (_, task) = lookup::without_payload(shards, &search).await?;
    let task = task.filter(|task| (task.state == State::Completed) == has_completed);
    if !has_completed {
        return Ok(task.map(|task| Arc::<str>::from(&*task.error)).filter(|error| !error.is_empty()));
    }
    Ok(task.and_then(|task| str::from_utf8(task.result.as_deref()?).ok().map(Into::into)))
}

async fn stored_result(
    shards: &Shards,
    batch: &BatchId,
    stored: StoredResult,
    freshness: Freshness,
) -> ApiResult<Option<Arc<str>>> {
    let (home, wanted) = (home_of(batch), BatchRow::Result(stored.key));
    let Some(row) = stored::row(shards, home, wanted, freshness).await? else { return Ok(None) };
    let (table, key) = wanted.place();
    let result = read_result(&row, batch, stored).map_err(|_| damaged_row(shards, home, table, key))?;
    Ok(result.map(Into::into))
}
