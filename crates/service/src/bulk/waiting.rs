//! What a cancellation or a purge does with the tasks that wait in batches, for capacity or for other tasks.
//!
//! They have no ids, so the steps of an operation cannot name them. The request cancels them before the operation
//! starts. One that enters its queue meanwhile is older than the operation, which therefore finds it.

use std::collections::{BTreeMap, BTreeSet};

use api::ApiResult;
use base::ShardId;
use cluster::{Freshness, Unavailable};
use queue::Rejection;
use queue::batches::{BatchOp, Standing, home_of};
use queue::listing::{Listing, Order, Reached, Reference, Search};
use queue::search::Filter;

use crate::batches::stored::wake;
use crate::error::unavailable;
use crate::lists::search;
use crate::multi_submit::MultiSubmit;
use crate::operations;
use crate::reading::{Consistency, ReadOptions};
use crate::shards::Shards;
use crate::writing::refusal;

/// Number of waiting tasks in a page, and in an entry.
const PAGE_TASKS: usize = 500;

/// How often the tasks of an entry are submitted, if their batches are dormant.
const TRIES_MAX: usize = 4;

/// The waiting tasks that an operation covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Covered {
    None,
    /// Those that would be ready if their queue had capacity.
    Held,
    All,
}

/// A waiting task, with the shard that holds it if it waits for capacity.
pub(super) type Found = (Reference, Option<ShardId>);

/// Returns the matching tasks, each after its dependencies.
pub(super) async fn find(shards: &Shards, filter: &Filter, covered: Covered) -> ApiResult<Vec<Found>> {
    let reading = ReadOptions::default().reading(shards, Consistency::Linearizable)?;
    // Any shard can be the home of a batch.
    let homes = Filter::of(&filter.tenant);
    let (mut found, mut place, mut is_complete) = (Vec::new(), None, covered == Covered::None);
    while !is_complete {
        let filter = Filter { states: BTreeSet::new(), ..filter.clone() };
        let order = Order::Created { descending: false };
        let query = Search { filter, order, limit: PAGE_TASKS, with_payload: false, with_result: false };
        let listing = Listing::new(query, BTreeMap::new()).with_waiting(place);
        let page = search(shards, &reading, &homes, listing, None).await?.value;
        for task in &page.waiting.found {
            let holder = task.part.held.map(|_| task.part.shard);
            if holder.is_some() || (covered == Covered::All && task.part.standing == Standing::Counted) {
                found.push((task.reference, holder));
            }
        }
        (place, is_complete) = (page.waiting.place, page.reached == Reached::End);
    }
    Ok(found)
}

/// Cancels tasks, and returns the number of those that still waited.
pub(super) async fn cancel(shards: &Shards, tenant: &str, mut tasks: Vec<Found>) -> ApiResult<u64> {
    // Dependents come first, because the end of a dependency can start them.
    tasks.reverse();
    let (held, dependent): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|(_, holder)| holder.is_some());
    let mut count = 0;
    for tasks in dependent.chunks(PAGE_TASKS).chain(held.chunks(PAGE_TASKS)) {
        count += cancel_together(shards, tenant, tasks.to_vec()).await?;
    }
    Ok(count)
}

async fn cancel_together(shards: &Shards, tenant: &str, mut tasks: Vec<Found>) -> ApiResult<u64> {
    let mut count = 0;
    for _ in 0..TRIES_MAX {
        let mut changes = MultiSubmit::default();
        for &(Reference { batch: id, number }, holder) in &tasks {
            match holder {
                Some(shard) => changes.push(shard, &operations::batch(BatchOp::Withdraw { id, number })),
                None => changes.push(home_of(&id), &operations::batch(BatchOp::CancelWaiting { tenant, id, number })),
            }
        }
        let mut dormant = Vec::new();
        for (item, task) in changes.submit(shards).await?.items.into_iter().zip(tasks) {
            match item?.1 {
                Ok(()) => count += 1,
                Err(Rejection::BatchDormant) => dormant.push(task),
                // The task has started or ended meanwhile.
                Err(Rejection::RecordChanged | Rejection::NoBatch) => {}
                Err(rejection) => return Err(refusal(&rejection)),
            }
        }
        if dormant.is_empty() {
            return Ok(count);
        }
        for batch in BTreeSet::from_iter(dormant.iter().map(|(reference, _)| reference.batch)) {
            wake(shards, batch, Freshness::Linearizable).await?;
        }
        tasks = dormant;
    }
    Err(unavailable(Unavailable::Overloaded))
}
