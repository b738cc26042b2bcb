//! Asks the batch of an ended task, and the batches around that, whether the task may be redriven.

use api::ApiResult;
use cluster::Freshness;
use queue::batches::{BatchOf, RedriveBar, batch_id};
use queue::options::TaskMetadata;

use crate::batches::stored::{read, summary_of};
use crate::shards::Shards;

/// Returns why a task with these options must not be redriven.
///
/// # Errors
/// The shard or the checkpoint of its batch is not available.
pub async fn redrive_bar(
    shards: &Shards,
    options: Option<&TaskMetadata>,
    freshness: Freshness,
) -> ApiResult<Option<RedriveBar>> {
    let Some(part) = options.and_then(|options| options.batch.as_deref()) else { return Ok(None) };
    let Some(id) = batch_id(&part.id) else { return Ok(None) };
    let of = BatchOf { id, from: part.number, limit: 1 };
    let mut batch = read(shards, &of, freshness).await?;
    if batch.is_none() {
        batch = read(shards, &of, Freshness::Linearizable).await?;
    }
    let bar = queue::batches::redrive_bar(part, batch.as_ref());
    let is_member = batch.is_some_and(|batch| batch.tasks.iter().any(|task| task.number == part.number));
    if bar.is_some() || !is_member {
        return Ok(bar);
    }
    // A cancellation can still be on its way, and under version 0.4 it has passed over dormant child batches.
    for ancestor in &part.ancestors {
        let Some(id) = batch_id(ancestor) else { continue };
        if read(shards, &summary_of(id), Freshness::STALE).await?.is_some_and(|batch| batch.is_cancelled) {
            return Ok(Some(RedriveBar::Cancelled));
        }
    }
    Ok(None)
}
