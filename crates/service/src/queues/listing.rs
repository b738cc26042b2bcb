//! Lists queues by name, from the state machines of all shards.

use std::sync::Arc;

use api::ApiResult;
use observe::live::queues::List;
use queue::outcome::{QueueStats, QueuesOf};

use crate::cursor::{PageRequest, decode_name};
use crate::queries;
use crate::reading::{Observed, Reading};

/// A page of queues.
pub(super) struct StatsPage {
    pub(super) queues: Vec<QueueStats>,
    pub(super) next_cursor: Option<String>,
    pub(super) is_partial: bool,
}

/// Returns the query for the selected queues of a tenant.
pub(super) fn query_of(tenant: &Arc<str>, selection: List) -> QueuesOf {
    QueuesOf {
        tenant: tenant.clone(),
        prefix: selection.prefix.into(),
        commands: selection.commands.map(|commands| commands.into_iter().map(Arc::from).collect()),
        non_empty: selection.non_empty,
        paused: selection.paused,
        ..QueuesOf::default()
    }
}

/// Lists the queues of one tenant.
pub(super) async fn by_name(
    reading: &Reading<'_>,
    query: QueuesOf,
    page: &PageRequest,
) -> ApiResult<Observed<StatsPage>> {
    let query = QueuesOf { after: page.start(decode_name)?.map(Arc::from), limit: page.limit, ..query };
    let by_shard = reading.read_all(|| queries::queue_page(query.clone())).await?;
    Ok(by_shard.map(|by_shard| {
        // The merged list is complete only up to the smallest name that any shard has reached.
        let end = by_shard.iter().filter_map(|(_, looked_to)| looked_to.clone()).min();
        let mut queues = QueueStats::merged(by_shard.into_iter().flat_map(|(queues, _)| queues));
        queues.retain(|queue| !(query.non_empty && queue.depth.is_empty()));
        queues.retain(|queue| end.as_ref().is_none_or(|end| queue.command <= *end));
        let has_more = end.is_some() || queues.len() > page.limit;
        let is_full = queues.len() >= page.limit;
        queues.truncate(page.limit);
        let last = if is_full { queues.last().map(|queue| queue.command.clone()) } else { end };
        let next_cursor = last.filter(|_| has_more).map(|last| page.cursor_at(last.as_bytes()));
        StatsPage { queues, next_cursor, is_partial: has_more && !is_full }
    }))
}

/// Lists the queues of all tenants by name, then by tenant.
pub(super) async fn of_all_tenants(
    reading: &Reading<'_>,
    selection: &List,
    page: &PageRequest,
) -> ApiResult<Observed<StatsPage>> {
    // A name has no zero byte.
    let place_of = |queue: &QueueStats| [queue.command.as_bytes(), b"\0", queue.tenant.as_bytes()].concat();
    let after = page.start(|bytes| Ok(bytes.to_vec()))?;
    let is_selected = |queue: &QueueStats| {
        queue.command.starts_with(&*selection.prefix)
            && selection.commands.as_ref().is_none_or(|commands| commands.contains(&*queue.command))
            && !(selection.non_empty && queue.depth.is_empty())
            && selection.paused.is_none_or(|paused| paused == queue.pause.is_some())
            && after.as_ref().is_none_or(|after| place_of(queue) > *after)
    };
    Ok(reading.read_all(queries::all_queues).await?.map(|by_shard| {
        let mut queues = QueueStats::merged(by_shard.into_iter().flatten());
        queues.retain(is_selected);
        let next_cursor = page.cut(&mut queues, |last, place| place.extend(place_of(last)));
        StatsPage { queues, next_cursor, is_partial: false }
    }))
}
