//! Asks the batches of ended tasks, and the batches around those, whether the tasks may be redriven.

use std::collections::BTreeMap;

use api::ApiResult;
use cluster::Freshness;
use queue::batches::{BatchId, BatchOf, RedriveBar, batch_id, redrive_bar};
use queue::options::BatchPart;
use queue::{TaskId, TaskView};

use crate::batches::stored::{read, summary_of};
use crate::shards::Shards;

/// Maximum number of a batch's tasks in one read. Each read of a dormant batch decodes all of it.
const READ_TASKS_MAX: u32 = 500;

/// Returns those of the ended tasks that must not be redriven, each with the reason.
///
/// # Errors
/// The shard or the checkpoint of a batch is not available.
pub async fn redrive_bars(shards: &Shards, tasks: &[TaskView]) -> ApiResult<BTreeMap<TaskId, RedriveBar>> {
    let mut bars = BTreeMap::new();
    for ((id, _), mut parts) in by_read(tasks) {
        parts.sort_unstable_by_key(|(_, part)| part.number);
        let (first, last) = (parts[0].1, parts[parts.len() - 1].1);
        let of = BatchOf { id, from: first.number, limit: (last.number - first.number) as usize + 1 };
        let batch = read(shards, &of, Freshness::Linearizable).await?;
        let is_in_cancelled = is_in_cancelled(shards, first).await?;
        for (task, part) in parts {
            let is_member = || batch.iter().flat_map(|batch| &batch.tasks).any(|known| known.number == part.number);
            let inherited = (is_in_cancelled && is_member()).then_some(RedriveBar::Cancelled);
            bars.extend(redrive_bar(part, batch.as_ref()).or(inherited).map(|bar| (task, bar)));
        }
    }
    Ok(bars)
}

/// Groups the ended tasks of batches by the read that finds them.
fn by_read(tasks: &[TaskView]) -> BTreeMap<(BatchId, u32), Vec<(TaskId, &BatchPart)>> {
    let mut reads: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.ended_at.is_some()) {
        if let Some(part) = task.options.as_ref().and_then(|options| options.batch.as_deref())
            && let Some(id) = batch_id(&part.id)
        {
            reads.entry((id, part.number / READ_TASKS_MAX)).or_default().push((task.id, part));
        }
    }
    reads
}

/// Returns whether a batch around that of a task is cancelled. The cancellation can still be on its way, and under
/// version 0.4 it has passed over dormant child batches.
async fn is_in_cancelled(shards: &Shards, part: &BatchPart) -> ApiResult<bool> {
    for ancestor in &part.ancestors {
        let Some(id) = batch_id(ancestor) else { continue };
        if read(shards, &summary_of(id), Freshness::STALE).await?.is_some_and(|batch| batch.is_cancelled) {
            return Ok(true);
        }
    }
    Ok(false)
}
