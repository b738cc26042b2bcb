//! Deletes ended tasks during the request: by their retention times, as codeQ does, or by their age.

use std::collections::{BTreeMap, BTreeSet};

use api::json::Seconds;
use api::v1::CleanupBody;
use api::v1::resources::CleanedUp;
use api::{ApiResult, Code, Problem};
use base::codec::{Malformed, Reader, Write};
use base::{Millis, ScheduleTime, ShardId};
use cluster::Freshness;
use queue::listing::{Listing, Order, Place, Reached, Search, decode_places, encode_places};
use queue::op::{Delete, Discard};
use queue::search::{Filter, RetainedBy};
use queue::{Edition, Policy, State, TaskKey, TaskView, idempotency};

use crate::caller::Caller;
use crate::cursor::{LIMIT_MAX, ListId, PageRequest};
use crate::multi_submit::MultiSubmit;
use crate::operations::{self, Proposal};
use crate::reading::{Consistency, ReadOptions, Reading};
use crate::shards::Shards;
use crate::{lists, queries};

/// Number of tasks that a cleanup deletes: by default, and at most.
const CLEANED_DEFAULT: usize = 1_000;
const CLEANED_MAX: usize = 10_000;

/// Number of tasks that one search returns. Each search opens all slices again.
const SEARCHED_MAX: usize = 2_500;

/// How long a cleanup waits for a current checkpoint by default. That includes the deletions of the previous request.
const WAIT_DEFAULT: Millis = Millis(30_000);

type Places = BTreeMap<ShardId, Place>;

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
    let parse = |text: &str| {
        api::time::parse(text).map(ScheduleTime).ok_or_else(|| {
            let problem = Problem::new(Code::InvalidField, "before must be an RFC 3339 time");
            Box::new(problem.error("invalid 'before' (use RFC3339)").field("before"))
        })
    };
    let (before, age) = (given.map(parse).transpose()?, check_age(body)?);
    let options = ReadOptions { wait: options.wait.or(Some(WAIT_DEFAULT)), ..options.clone() };
    let reading = options.reading(shards, Consistency::Linearizable)?;
    let all = Filter::of(caller.tenant());
    let selected = lists::make_visible(shards, &reading, &all).await?;
    let (_, policy) = shards.read(ShardId(0), queries::policy(), Freshness::STALE).await?;
    let before = before.unwrap_or_else(|| shards.now());
    let frees_keys = body.keyed == Some(true);
    let mut cleanup =
        Cleanup { shards, reading, selected, all, policy: &policy, before, frees_keys, most, deleted: 0, kept: 0 };
    let next_cursor = match age {
        Some(age) => cleanup.by_age(age, body).await?,
        None => {
            cleanup.by_retention().await?;
            None
        }
    };
    let before = given.map_or_else(|| String::from_utf8_lossy(&api::time::format(before.0)).into(), str::to_owned);
    Ok(CleanedUp { deleted: cleanup.deleted, before, limit, kept: age.and(Some(cleanup.kept)), next_cursor })
}

/// Returns the age that replaces the retention times, if the request has one.
fn check_age(body: &CleanupBody<'_>) -> ApiResult<Option<Millis>> {
    let detail = match body.older_than {
        None if body.dead.or(body.keyed).is_none() && body.cursor.is_none() => return Ok(None),
        None => "dead, keyed and cursor require olderThanSeconds",
        Some(_) if body.before.is_some() => "send either olderThanSeconds or before",
        Some(Seconds(ms @ 0..)) => return Ok(Some(Millis(ms.cast_unsigned()))),
        Some(_) => "olderThanSeconds must not be negative",
    };
    Err(Box::new(Problem::new(Code::InvalidField, detail).field("olderThanSeconds")))
}

/// One request in progress.
struct Cleanup<'a> {
    shards: &'a Shards,
    reading: Reading<'a>,
    selected: Vec<ShardId>,
    /// Matches all tasks of the tenant.
    all: Filter,
    policy: &'a Policy,
    before: ScheduleTime,
    /// Whether it also deletes tasks whose idempotency keys are bound.
    frees_keys: bool,
    most: usize,
    deleted: usize,
    kept: usize,
}

impl Cleanup<'_> {
    /// Deletes up to `most` tasks whose retention time and idempotency window are over at `before`.
    async fn by_retention(&mut self) -> ApiResult<()> {
        let (policy, before) = (self.policy, self.before);
        for (states, retention) in [
            (&[State::Completed][..], policy.retention.completed),
            (&[State::Failed, State::Cancelled], policy.retention.failed),
            (&[State::Dead], policy.retention.dead),
        ] {
            let sources = [
                (RetainedBy::Settings, before.0.saturating_sub(retention.0)),
                (RetainedBy::PolicyUntil(before), before.0),
            ];
            for (source, latest) in sources {
                let filter = Filter { retained_by: Some(source), ..self.ended_by(states, latest) };
                let mut next = Some(Places::new());
                while let Some(places) = next.filter(|_| self.deleted < self.most) {
                    next = self.delete_page(&filter, places, self.most - self.deleted).await?;
                }
            }
        }
        Ok(())
    }

    /// Deletes or keeps up to `most` tasks. Returns a cursor if more may follow, so that no request reads a kept task
    /// again.
    async fn by_age(&mut self, age: Millis, body: &CleanupBody<'_>) -> ApiResult<Option<String>> {
        let now = self.before;
        let (dead, keyed) = (body.dead == Some(true), self.frees_keys);
        let mut list = ListId::new("cleanup", &self.all.tenant);
        list.parameter("selection", &format!("{} {dead} {keyed}", age.0));
        let page = PageRequest { list, limit: LIMIT_MAX, cursor: body.cursor.as_deref().map(str::to_owned) };
        let (latest, mut places) = page.start(decode_cursor)?.unwrap_or((now.0.saturating_sub(age.0), Places::new()));
        let mut states = vec![State::Completed, State::Failed, State::Cancelled];
        states.extend(dead.then_some(State::Dead));
        let filter = self.ended_by(&states, latest);
        while self.deleted + self.kept < self.most {
            let left = self.most - self.deleted - self.kept;
            let Some(next) = self.delete_page(&filter, places, left).await? else { return Ok(None) };
            places = next;
        }
        let mut cursor: Vec<u8> = Vec::new();
        cursor.put_u64(latest);
        cursor.extend(encode_places(&places));
        Ok(Some(page.cursor_at(&cursor)))
    }

    fn ended_by(&self, states: &[State], latest: u64) -> Filter {
        Filter { states: states.iter().copied().collect(), finished: Some(0..=latest), ..self.all.clone() }
    }

    /// Deletes or keeps up to `limit` tasks after `places`, the oldest first. Returns where the next page begins.
    async fn delete_page(&mut self, filter: &Filter, places: Places, limit: usize) -> ApiResult<Option<Places>> {
        self.shards.check_running()?;
        let search = Search {
            filter: filter.clone(),
            order: Order::Finished { descending: false },
            limit: limit.min(SEARCHED_MAX),
            with_payload: false,
            with_result: false,
        };
        let listing = Listing::new(search, places);
        let mut found = lists::search_visible(self.shards, &self.reading, &self.selected, listing, None).await?.value;
        if !self.frees_keys {
            let keyed = self.with_bound_keys(&found.tasks).await?;
            self.kept += found.tasks.extract_if(.., |task| keyed.contains(&(task.id.shard, task.id.key))).count();
        }
        for tasks in found.tasks.chunks(LIMIT_MAX) {
            let mut deletions = MultiSubmit::default();
            for task in tasks {
                deletions.push(task.id.shard, &deletion(self.shards, task));
            }
            for item in deletions.submit(self.shards).await?.items {
                // A rejection means that another request has redriven or deleted the task.
                let (_, outcome) = item?;
                self.deleted += usize::from(outcome.is_ok());
            }
        }
        Ok((found.reached != Reached::End).then_some(found.places))
    }

    /// Returns the tasks whose idempotency keys are still bound at `before`.
    async fn with_bound_keys(&self, tasks: &[TaskView]) -> ApiResult<BTreeSet<(ShardId, TaskKey)>> {
        let mut bound = BTreeSet::new();
        for shard in self.selected.iter().copied() {
            let of_shard = tasks.iter().filter(|task| task.id.shard == shard);
            let keys: Vec<_> = of_shard.filter_map(|task| Some((task.id.key, key_scope(task)?))).collect();
            let (_, ends) = self.shards.read(shard, queries::key_ends(keys.clone()), Freshness::STALE).await?;
            let lasting = keys.iter().zip(ends).filter(|(_, end)| *end > Some(self.before));
            bound.extend(lasting.map(|((task, _), _)| (shard, *task)));
        }
        Ok(bound)
    }
}

fn key_scope(TaskView { tenant, command, idempotency_key, .. }: &TaskView) -> Option<[u8; 16]> {
    (!idempotency_key.is_empty()).then(|| idempotency::scope_digest(tenant, command, idempotency_key))
}

/// Returns the latest end of the tasks to delete, and where the search continues.
fn decode_cursor(bytes: &[u8]) -> Result<(u64, Places), Malformed> {
    let mut reader = Reader::new(bytes);
    Ok((reader.u64()?, decode_places(reader.rest())?))
}

fn deletion<'a>(shards: &Shards, task: &'a TaskView) -> Proposal<'a, ()> {
    let (tenant, key) = (&task.tenant, key_scope(task));
    match task.state {
        State::Completed => {
            let finished_at = task.finished_at.unwrap_or(task.updated_at);
            let command = shards.has_adopted(task.id.shard, Edition::V7).then_some(&*task.command);
            operations::discard(Discard { tenant, task: task.id.key, finished_at, key, command })
        }
        _ => operations::delete(Delete { tenant, task: task.id.key, ended_at: task.ended_at, key }),
    }
}
