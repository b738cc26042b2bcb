//! Finds the batches around and within a batch.

use api::ApiResult;
use cluster::Freshness;
use queue::batches::{BatchId, BatchOf, BatchView, batch_id, home_of};
use queue::listing::Family;
use queue::search::Filter;

use crate::batches::stored;
use crate::reading::Reading;
use crate::shards::Shards;

/// Maximum number of batches, and of their parts, in [`Family::Members`]. Each page reads them from the state machine.
/// A list of a larger family examines the tasks of its outermost batch.
const MEMBERS_MAX: usize = 16;
const PARTS_MAX: usize = 2_000;

/// Returns the family of the batch in a filter. `None` if a batch is unknown: tasks can outlive theirs.
pub(super) async fn family(shards: &Shards, reading: &Reading<'_>, filter: &Filter) -> ApiResult<Option<Family>> {
    let id = filter.batch.as_deref().and_then(batch_id);
    let Some(id) = id.filter(|id| home_of(id).0 < shards.count()) else { return Ok(None) };
    shards.check_running()?;
    let freshness = reading.freshness(home_of(&id));
    let batch = stored::read(shards, &BatchOf { id, from: 0, limit: 0 }, freshness).await?;
    let Some(batch) = batch.filter(|batch| filter.is_of_all() || batch.tenant == filter.tenant) else {
        return Ok(None);
    };
    if batch.parts as usize <= PARTS_MAX
        && let Some(family) = members(shards, id, freshness).await?
    {
        return Ok(Some(family));
    }
    Ok(outermost(shards, &batch, freshness).await?.map(Family::Outermost))
}

/// Returns a batch with its descendants, if they are few and all are still kept.
async fn members(shards: &Shards, id: BatchId, freshness: Freshness) -> ApiResult<Option<Family>> {
    let (mut members, mut unread, mut limit) = (Vec::new(), vec![id], PARTS_MAX);
    while let Some(id) = unread.pop() {
        let Some(batch) = stored::read(shards, &BatchOf { id, from: 0, limit }, freshness).await? else {
            return Ok(None);
        };
        members.push((id, batch.created_at));
        unread.extend(batch.tasks.iter().filter_map(|part| part.child));
        if batch.parts as usize > limit || members.len() + unread.len() > MEMBERS_MAX {
            return Ok(None);
        }
        limit -= batch.parts as usize;
    }
    Ok(Some(Family::Members(members)))
}

/// Returns the outermost batch around `batch`, or itself. `None` if a batch on the way is no longer kept.
pub(crate) async fn outermost(shards: &Shards, batch: &BatchView, freshness: Freshness) -> ApiResult<Option<BatchId>> {
    let (mut outermost, mut parent) = (batch.id, batch.parent);
    while let Some(id) = parent {
        let Some(around) = stored::read(shards, &BatchOf { id, from: 0, limit: 0 }, freshness).await? else {
            return Ok(None);
        };
        (outermost, parent) = (id, around.parent);
    }
    Ok(Some(outermost))
}
