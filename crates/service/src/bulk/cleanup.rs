//! Deletes ended tasks during the request, as operators of codeQ do in scripts.

use std::collections::BTreeMap;

use api::v1::CleanupBody;
use api::v1::resources::CleanedUp;
use api::{ApiResult, Code, Problem};
use base::{Millis, ScheduleTime, ShardId};
use cluster::Freshness;
use queue::listing::{Listing, Order, Reached, Search};
use queue::op::{Delete, Discard};
use queue::search::Filter;
use queue::{State, TaskView, idempotency};

use crate::caller::Caller;
use crate::cursor::LIMIT_MAX;
use crate::multi_submit::MultiSubmit;
use crate::operations::{self, Proposal};
use crate::reading::{Consistency, ReadOptions, Reading};
use crate::shards::Shards;
use crate::{lists, queries};

/// Number of tasks that a cleanup deletes: by default, and at most.
const CLEANED_DEFAULT: usize = 1_000;
const CLEANED_MAX: usize = 10_000;

pub(super) async fn run(
    shards: &Shards,
    caller: Caller<'_>,
    body: &CleanupBody<'_>,
    options: &ReadOptions,
) -> ApiResult<CleanedUp> {
    let limit = body.limit.map_or(0, |limit| limit.0);
    let most = usize::try_from(limit).ok().filter(|most| *most > 0).unwrap_or(CLEANED_DEFAULT).min(CLEANED_MAX);
    if limit > 0 {
        caller.warnings.changed("limit", limit, most as i64, "one request deletes no more; repeat it");
    }
    let given = body.before.as_deref().filter(|text| !text.is_empty());
    let before = match given {
        None => shards.now(),
        Some(text) => api::time::parse(text).map(ScheduleTime).ok_or_else(|| {
            let problem = Problem::new(Code::InvalidField, "before must be an RFC 3339 time");
            Box::new(problem.error("invalid 'before' (use RFC3339)").field("before"))
        })?,
    };
    shards.check_running()?;
    let (_, policy) = shards.read(ShardId(0), queries::policy(), Freshness::STALE).await?;
    let reading = options.reading(shards, Consistency::Stale)?;
    let cleanup = Cleanup { shards, reading, before, idempotency_window: policy.idempotency_window };
    let mut deleted = 0;
    for (states, retention) in [
        (&[State::Completed][..], policy.retention.completed),
        (&[State::Failed, State::Cancelled], policy.retention.failed),
        (&[State::Dead], policy.retention.dead),
    ] {
        let Some(latest) = before.0.checked_sub(retention.0) else { continue };
        let states = states.iter().copied().collect();
        let filter = Filter { states, finished: Some(0..=latest), ..Filter::of(caller.tenant()) };
        deleted += cleanup.delete(&filter, most - deleted).await?;
    }
    let before = given.map_or_else(|| String::from_utf8_lossy(&api::time::format(before.0)).into(), str::to_owned);
    Ok(CleanedUp { deleted, before, limit })
}

struct Cleanup<'a> {
    shards: &'a Shards,
    reading: Reading<'a>,
    before: ScheduleTime,
    idempotency_window: Millis,
}

impl Cleanup<'_> {
    /// Deletes up to `most` ended tasks, the oldest first. Keeps those whose idempotency keys are still bound.
    async fn delete(&self, filter: &Filter, most: usize) -> ApiResult<usize> {
        let (mut deleted, mut places) = (0, BTreeMap::new());
        while deleted < most {
            let search = Search {
                filter: filter.clone(),
                order: Order::Finished { descending: false },
                limit: LIMIT_MAX.min(most - deleted),
                with_payload: false,
                with_result: false,
            };
            let found =
                lists::search(self.shards, &self.reading, filter, Listing::new(search, places), None).await?.value;
            places = found.places;
            let mut deletions = MultiSubmit::default();
            for task in &found.tasks {
                if task.idempotency_key.is_empty() || task.created_at + self.idempotency_window <= self.before {
                    deletions.push(task.id.shard, &deletion(task));
                }
            }
            for item in deletions.submit(self.shards).await?.items {
                // A rejection means that another request has redriven or deleted the task.
                let (_, outcome) = item?;
                deleted += usize::from(outcome.is_ok());
            }
            if found.reached == Reached::End {
                break;
            }
        }
        Ok(deleted)
    }
}

fn deletion(task: &TaskView) -> Proposal<'_, ()> {
    let TaskView { tenant, command, idempotency_key, .. } = task;
    let key = (!idempotency_key.is_empty()).then(|| idempotency::scope_digest(tenant, command, idempotency_key));
    match task.state {
        State::Completed => {
            let finished_at = task.finished_at.unwrap_or(task.updated_at);
            operations::discard(Discard { tenant, task: task.id.key, finished_at, key })
        }
        _ => operations::delete(Delete { tenant, task: task.id.key, ended_at: task.ended_at, key }),
    }
}
