//! Finds a batch, in the state machine or in the checkpoint, and returns a dormant one to memory.

use std::sync::Arc;

use api::{ApiResult, Problem};
use base::rows::TableId;
use base::{Millis, Position, ShardId};
use cluster::{Freshness, Unavailable};
use queue::Rejection;
use queue::batches::record::{Found, Page, key_of};
use queue::batches::{BatchId, BatchOf, BatchOp, BatchRow, BatchView, home_of};

use crate::error::{damaged, rows_unavailable, unavailable};
use crate::shards::Shards;
use crate::writing::refusal;
use crate::{operations, queries};

/// Number of tries of a read or a change whose batch moves between memory and the checkpoint meanwhile.
pub(super) const TRIES_MAX: usize = 5;

/// Number of tasks that a search in a batch reads at a time.
pub(super) const TASKS_PER_READ: usize = 1_000;

/// Selects a batch without its tasks.
pub(super) fn summary_of(id: BatchId) -> BatchOf {
    BatchOf { id, from: 0, limit: 0 }
}

/// Finds a batch. With `wait`, waits up to that time until it has no task in transit.
///
/// # Errors
/// The shard or the checkpoint is not available.
pub async fn find(
    shards: &Shards,
    of: &BatchOf,
    freshness: Freshness,
    wait: Option<Millis>,
) -> ApiResult<(Position, Option<Found>)> {
    let (home, key) = (home_of(&of.id), key_of(&of.id));
    let mut tries = 1..=TRIES_MAX;
    loop {
        let (position, located) = shards.read_or_wait(home, queries::batch(of.clone()), freshness, wait).await?;
        let Some(table) = located.table() else {
            return Ok((position, located.resolve(&of.id, None).map_err(|_| unavailable(Unavailable::Unknown))?));
        };
        let is_dormant = located.is_dormant();
        let row = shards.node().find_row(home, &[table], key).await.map_err(|why| rows_unavailable(&why))?;
        match located.resolve(&of.id, row.as_ref().map(|(_, row)| (row.slice, &*row.bytes))) {
            Ok(found) if found.is_some() || !is_dormant => return Ok((position, found)),
            Ok(_) if tries.next().is_some() => {}
            _ => return Err(damaged_row(shards, home, table, key)),
        }
    }
}

/// Finds a batch of any tenant, and returns it with the tasks that `of` selects.
///
/// # Errors
/// The shard or the checkpoint is not available.
pub async fn read(shards: &Shards, of: &BatchOf, freshness: Freshness) -> ApiResult<Option<BatchView>> {
    let (_, Some(found)) = find(shards, of, freshness, None).await? else { return Ok(None) };
    view(shards, &found, of).await.map(Some)
}

/// Returns a batch with the tasks that `of` selects, which can be in the pages of a closed batch.
pub(crate) async fn view(shards: &Shards, found: &Found, of: &BatchOf) -> ApiResult<BatchView> {
    let mut view = found.view(of);
    if let Found::Closed(stored) = found {
        for number in stored.pages(of.from) {
            let rest = BatchOf { limit: of.limit - view.tasks.len(), ..of.clone() };
            if rest.limit == 0 {
                break;
            }
            view.tasks.extend(page(shards, of.id, number).await?.tasks(&rest));
        }
        // It has deleted its copies of the results.
        view.tasks.iter_mut().for_each(|part| part.result = None);
    }
    Ok(view)
}

/// Reads a page of a batch that this node has found to be closed.
pub(super) async fn page(shards: &Shards, id: BatchId, number: u32) -> ApiResult<Page> {
    let (home, wanted) = (home_of(&id), BatchRow::Page(id, number));
    let bytes = row(shards, home, wanted, Freshness::STALE).await?.ok_or_else(not_found)?;
    let (table, key) = wanted.place();
    Page::read(&bytes, &id).map_err(|_| damaged_row(shards, home, table, key))?.ok_or_else(not_found)
}

/// Reads a row of a batch from memory, or else from the checkpoint.
pub(super) async fn row(
    shards: &Shards,
    home: ShardId,
    wanted: BatchRow,
    freshness: Freshness,
) -> ApiResult<Option<Arc<[u8]>>> {
    if let (_, Some(unsaved)) = shards.read(home, queries::batch_row(wanted), freshness).await? {
        return Ok(Some(unsaved));
    }
    let (table, key) = wanted.place();
    let found = shards.node().find_row(home, &[table], key).await.map_err(|why| rows_unavailable(&why))?;
    Ok(found.map(|(_, row)| row.bytes.into()))
}

pub(super) fn not_found() -> Box<Problem> {
    refusal(&Rejection::NoBatch)
}

/// Returns a batch to memory if it is dormant.
///
/// # Errors
/// The shard or the checkpoint is not available.
pub async fn wake(shards: &Shards, id: BatchId, freshness: Freshness) -> ApiResult<()> {
    if let (_, Some(Found::Dormant(stored))) = find(shards, &summary_of(id), freshness, None).await? {
        let wake = BatchOp::Wake { id, updated_at: stored.updated_at(), record: stored.record() };
        // A rejection means that another node has woken the batch meanwhile.
        let _ = shards.submit(home_of(&id), &operations::batch(wake)).await?;
    }
    Ok(())
}

pub(super) fn damaged_row(shards: &Shards, shard: ShardId, table: TableId, key: i64) -> Box<Problem> {
    shards.node().row_is_damaged(shard, table, key);
    Box::new(damaged())
}
