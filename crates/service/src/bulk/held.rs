//! What a cancellation or a purge does with the tasks of batches that wait for room in its queues.
//!
//! They have no ids, so the steps of an operation cannot name them. A cancellation withdraws them before it starts. One
//! that enters its queue meanwhile is older than the operation, which therefore finds it.

use std::collections::{BTreeMap, BTreeSet};

use api::ApiResult;
use cluster::Freshness;
use futures_util::future::try_join_all;
use queue::State;
use queue::batches::BatchOp;
use queue::bulk::BulkKind;
use queue::bulk::steps::Plan;
use queue::listing::{Listing, Order, Reached, Search, WaitingTask};
use queue::search::Filter;

use crate::lists::search;
use crate::reading::{Consistency, ReadOptions};
use crate::shards::Shards;
use crate::warnings::Warnings;
use crate::writing::apply;
use crate::{operations, queries};

/// Maximum number of waiting tasks in a page, and of pages in a request.
const PAGE_TASKS_MAX: usize = 500;
const PAGES_MAX: usize = 20;

const ADVICE: &str = "find them with `codeq task list --state WAITING`, and skip them or cancel their batches";

/// Withdraws the held tasks that a cancellation selects, and warns of those that an operation leaves.
pub(super) async fn settle(shards: &Shards, plan: &Plan, warnings: &Warnings) -> ApiResult<()> {
    let commands = plan.filter.commands.iter().flatten().cloned().collect();
    let (question, mut held) = (queries::held_count(plan.filter.tenant.clone(), commands), 0_u64);
    for shard in shards.of_filter(&plan.filter) {
        held += shards.read(shard, question.clone(), Freshness::STALE).await?.1;
    }
    if held == 0 {
        return Ok(());
    }
    if plan.kind == BulkKind::Cancel && plan.filter.states.contains(&State::Ready) {
        return cancel(shards, plan, warnings).await;
    }
    let what = "the operation leaves the tasks of batches that wait for room in its queues, even if they match";
    warnings.add("filter", format!("{what}: {held}; {ADVICE}"));
    Ok(())
}

async fn cancel(shards: &Shards, plan: &Plan, warnings: &Warnings) -> ApiResult<()> {
    let reading = ReadOptions::default().reading(shards, Consistency::Linearizable)?;
    // Any shard can be the home of a batch.
    let homes = Filter::of(&plan.filter.tenant);
    let (mut place, mut count, mut is_complete) = (None, 0_usize, false);
    for _ in 0..PAGES_MAX {
        let filter = Filter { states: BTreeSet::new(), ..plan.filter.clone() };
        let order = Order::Created { descending: false };
        let query = Search { filter, order, limit: PAGE_TASKS_MAX, with_payload: false, with_result: false };
        let listing = Listing::new(query, BTreeMap::new()).with_waiting(place);
        let mut page = search(shards, &reading, &homes, listing, None).await?.value;
        page.waiting.found.retain(|task| task.part.held.is_some());
        count += page.waiting.found.len();
        if !plan.dry_run {
            let withdrawals: Vec<_> = page.waiting.found.iter().map(|task| withdraw(shards, task)).collect();
            try_join_all(withdrawals).await?;
        }
        (place, is_complete) = (page.waiting.place, page.reached == Reached::End);
        if is_complete {
            break;
        }
    }
    if count > 0 {
        let verb = if plan.dry_run { "would also cancel" } else { "has also cancelled" };
        let effect = "they are not in the counts of the operation, and cannot be redriven";
        warnings.add("filter", format!("the request {verb} tasks of batches that wait for room: {count}; {effect}"));
    }
    if !is_complete {
        warnings.add("filter", format!("further tasks that wait for room may match; repeat the request, or {ADVICE}"));
    }
    Ok(())
}

async fn withdraw(shards: &Shards, task: &WaitingTask) -> ApiResult<()> {
    let withdrawal = operations::batch(BatchOp::Withdraw { id: task.reference.batch, number: task.reference.number });
    apply(shards, task.part.shard, &withdrawal).await.map(drop)
}
