//! Searches this node's checkpoints, outside the node's event loop.
//!
//! A search makes recent changes visible to the readers of checkpoints, so it normally sees the state that this node
//! had applied a few milliseconds earlier. Under load, the state can be half a second old. A client that requires a
//! position or a linearizable read waits until the readers see that state.

use std::collections::BTreeMap;

use api::ApiResult;
use base::ShardId;
use cluster::{Readers, RowReader, StorageError, TimeLimit, Unavailable};
use queue::TaskView;
use queue::listing::{Listing, Order, PAGE_BYTES_MAX, Place, Reached, Search, Unlisted, WaitingTasks};
use queue::search::Filter;

use crate::error::{damaged, rows_unavailable, unavailable};
use crate::queries;
use crate::reading::{Consistency, Observed, ReadOptions, Reading};
use crate::room::{Room, UNCOUNTED_MAX};
use crate::shards::Shards;

/// The rows of the shards that a search reads.
pub(crate) type Rows<'a> = Vec<(ShardId, &'a mut (dyn RowReader + 'static))>;

/// The tasks that one search has found.
pub(crate) struct Matches {
    pub(crate) tasks: Vec<TaskView>,
    pub(crate) waiting: WaitingTasks,
    /// The beginnings of their payloads, if the search reads them.
    pub(crate) previews: Vec<Vec<u8>>,
    /// Where the next search continues.
    pub(crate) places: BTreeMap<ShardId, Place>,
    pub(crate) reached: Reached,
    /// The number of tasks that it has examined.
    pub(crate) scanned: u64,
    /// The size of the tasks.
    bytes: usize,
}

/// Finds the next tasks of a listing whose filter is `filter`. With `room`, reserves the memory of a page first.
pub(crate) async fn search(
    shards: &Shards,
    reading: &Reading<'_>,
    filter: &Filter,
    listing: Listing,
    room: Option<&Room>,
) -> ApiResult<Observed<Matches>> {
    let selected = make_visible(shards, reading, filter).await?;
    search_visible(shards, reading, &selected, listing, room).await
}

/// Returns the oldest task that matches a filter now.
pub(crate) async fn oldest_match(shards: &Shards, filter: &Filter) -> ApiResult<Option<TaskView>> {
    let reading = ReadOptions::default().reading(shards, Consistency::Linearizable)?;
    let order = Order::Created { descending: false };
    let query = Search { filter: filter.clone(), order, limit: 1, with_payload: false, with_result: false };
    let mut places = BTreeMap::new();
    loop {
        let mut found = search(shards, &reading, filter, Listing::new(query.clone(), places), None).await?.value;
        if !found.tasks.is_empty() || found.reached == Reached::End {
            return Ok(found.tasks.pop());
        }
        places = found.places;
    }
}

/// Like [`search`], in the shards that [`make_visible`] has returned.
pub(crate) async fn search_visible(
    shards: &Shards,
    reading: &Reading<'_>,
    selected: &[ShardId],
    listing: Listing,
    room: Option<&Room>,
) -> ApiResult<Observed<Matches>> {
    let read = |mut listing: Listing| {
        look(shards, reading, selected.to_vec(), move |rows: Rows<'_>, time: &TimeLimit| {
            let reached = listing.read(rows, &|| time.is_left())?;
            if reached == Reached::OutOfTime && !time.is_last() {
                return Ok(None);
            }
            let (tasks, previews) = (std::mem::take(&mut listing.found), std::mem::take(&mut listing.previews));
            let (places, scanned, bytes) = (listing.places.clone(), listing.scanned, listing.bytes);
            let waiting = listing.waiting.as_mut().map(std::mem::take).unwrap_or_default();
            Ok(Some(Matches { tasks, waiting, previews, places, reached, scanned, bytes }))
        })
    };
    // The room is reserved only now, because a client chooses how long it waits for a state.
    let Some(room) = room else { return read(listing).await };
    let small = read(listing.clone().with_bytes_max(UNCOUNTED_MAX));
    let if_small = async { Ok(Some(small.await?).filter(|found| found.value.bytes < UNCOUNTED_MAX)) };
    let (found, room) = room.read(PAGE_BYTES_MAX, if_small, read(listing)).await?;
    Ok(Observed { room, ..found })
}

/// Calls `read` with the rows of the shards that can have tasks that match `filter`, until it returns a result.
pub(crate) async fn scan<T: Send + 'static>(
    shards: &Shards,
    reading: &Reading<'_>,
    filter: &Filter,
    read: impl FnMut(Rows<'_>, &TimeLimit) -> Result<Option<T>, Unlisted<StorageError>> + Send + 'static,
) -> ApiResult<Observed<T>> {
    look(shards, reading, make_visible(shards, reading, filter).await?, read).await
}

async fn look<T: Send + 'static>(
    shards: &Shards,
    reading: &Reading<'_>,
    selected: Vec<ShardId>,
    mut read: impl FnMut(Rows<'_>, &TimeLimit) -> Result<Option<T>, Unlisted<StorageError>> + Send + 'static,
) -> ApiResult<Observed<T>> {
    let look = move |readers: &mut Readers, time: &TimeLimit| {
        let (mut positions, mut rows) = (Vec::new(), Rows::new());
        for (shard, reader) in readers.iter_mut().filter(|(shard, _)| selected.contains(shard)) {
            positions.push(reader.position);
            rows.push((*shard, &mut *reader.rows));
        }
        match read(rows, time) {
            Ok(found) => Ok(found.map(|value| Ok(Observed { positions, ..Observed::new(value) }))),
            Err(Unlisted::Rows(error)) => Err(error),
            Err(Unlisted::Damaged { shard, table, key }) => Ok(Some(Err((shard, table, key)))),
        }
    };
    let node = shards.node();
    let mut found = node.look(look).await.map_err(|why| rows_unavailable(&why))?.map_err(|(shard, table, key)| {
        node.row_is_damaged(shard, table, key);
        Box::new(damaged())
    })?;
    for position in &found.positions {
        found.age = found.age.max(reading.age(position.shard, node.shown_age(*position))?);
    }
    Ok(found)
}

/// Lets the readers see the state that a request requires. Returns the shards that can have tasks that match `filter`.
pub(crate) async fn make_visible(shards: &Shards, reading: &Reading<'_>, filter: &Filter) -> ApiResult<Vec<ShardId>> {
    shards.check_running()?;
    let selected = Vec::from_iter(reading.shards_with(filter).await?);
    if reading.takes_any() || selected.is_empty() {
        shards.node().show_recent(&selected, reading.wait()).await;
        return Ok(selected);
    }
    let mut is_shown = true;
    for shard in &selected {
        // When this query returns, the node has applied the required state.
        let (applied, _) = reading.read(*shard, queries::policy()).await?;
        is_shown &= shards.node().has_shown(applied);
    }
    // Each request for newer rows is followed by a pause, which would slow every page of a long list.
    if is_shown || shards.node().show(reading.wait()).await {
        Ok(selected)
    } else {
        Err(unavailable(Unavailable::TooStale))
    }
}
