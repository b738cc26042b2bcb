//! Finds the queues behind an id, so that the principal can decide about a task or a batch.
//!
//! A token of some queues sees the tasks of those. Its tasks need the results of their batches, so it also sees a batch
//! in which one of its queues has a task, with the batches around and within it, and their results.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::ApiResult;
use auth::{Action, Principal};
use cluster::Freshness;
use futures_util::future::try_join_all;
use queue::listing::{Listing, Order, Search};
use queue::search::Filter;
use queue::{State, TaskId, TaskView};

use crate::batch_queues::{BatchQueues, outermost_batch};
use crate::caller::Caller;
use crate::error::{LegacyErrorText, task_not_found};
use crate::reading::{Consistency, ReadOptions};
use crate::shards::Shards;
use crate::{lists, lookup, queries};

/// Maximum number of tasks that one request reads at the same time.
const READS_MAX: usize = 100;

/// Checks `action` on a task in `queue`. For a token that is bound to a queue, other tasks do not exist.
pub(crate) fn check_task(principal: &Principal, action: Action, queue: &str) -> ApiResult<()> {
    let checked = principal.check_queue(action, queue);
    let is_hidden = checked.is_err() && principal.is_bound() && !principal.may_in(Action::ReadTask, queue);
    if is_hidden { Err(task_not_found(LegacyErrorText::Tasks)) } else { checked }
}

/// Checks the caller's action on a task, or on its result for the caller's tasks that share its batch.
pub(crate) async fn check_task_or_batch(
    shards: &Shards,
    known: &BatchQueues,
    caller: Caller<'_>,
    task: &TaskView,
) -> ApiResult<()> {
    let Err(refusal) = check_task(caller.principal, caller.action, &task.command) else { return Ok(()) };
    let Some(batch) = outermost_batch(task).filter(|_| !caller.principal.is_bound()) else { return Err(refusal) };
    // Boxed, because few reads need it.
    if Box::pin(has_task_in(shards, known, caller, batch)).await? { Ok(()) } else { Err(refusal) }
}

/// Whether a queue on which the caller may do its action has a task in an outermost batch of its tenant.
pub(crate) async fn has_task_in(
    shards: &Shards,
    known: &BatchQueues,
    caller: Caller<'_>,
    batch: &str,
) -> ApiResult<bool> {
    let Caller { principal, action, .. } = caller;
    if known.has(batch, |queue| principal.may_in(action, queue)) {
        return Ok(true);
    }
    Ok(find_in(shards, principal, action, batch).await?.inspect(|task| known.note(task)).is_some())
}

/// Searches `batch`, and the batches within it, for a task in a queue on which the principal may do `action`.
async fn find_in(shards: &Shards, principal: &Principal, action: Action, batch: &str) -> ApiResult<Option<TaskView>> {
    let filter =
        Filter { commands: principal.narrow(action, None), batch: Some(batch.into()), ..Filter::of(&principal.tenant) };
    // A running task must always be found. It is usually among the oldest live tasks of its queue.
    let running = lists::oldest_match(shards, &Filter { states: [State::Leased].into(), ..filter.clone() }).await?;
    if running.is_some() {
        return Ok(running);
    }
    let reading = ReadOptions::default().reading(shards, Consistency::Linearizable)?;
    let order = Order::Created { descending: true };
    let newest = Search { filter: filter.clone(), order, limit: 1, with_payload: false, with_result: false };
    Ok(lists::search(shards, &reading, &filter, Listing::new(newest, BTreeMap::new()), None).await?.value.tasks.pop())
}

/// Returns the queues of those tasks that exist.
pub(crate) async fn queues_of(shards: &Shards, tenant: &Arc<str>, ids: &[TaskId]) -> ApiResult<Vec<Arc<str>>> {
    let mut queues = Vec::new();
    for ids in ids.chunks(READS_MAX) {
        queues.extend(try_join_all(ids.iter().map(|id| queue_of(shards, tenant, *id))).await?.into_iter().flatten());
    }
    Ok(queues)
}

async fn queue_of(shards: &Shards, tenant: &Arc<str>, id: TaskId) -> ApiResult<Option<Arc<str>>> {
    shards.check_running()?;
    // The queue of a task never changes, so any state that has the task will do.
    for freshness in [Freshness::STALE, Freshness::Linearizable] {
        let search =
            lookup::Search { tenant, id, question: queries::task(tenant.clone(), id, false), freshness, wait: None };
        if let (_, Some(task)) = lookup::without_payload(shards, &search).await? {
            return Ok(Some(task.command.clone()));
        }
    }
    Ok(None)
}
