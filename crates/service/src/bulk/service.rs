//! Starts, reads, stops and resumes operations.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use api::v1::CleanupBody;
use api::v1::resources::{self, CleanedUp, OperationPage};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::codec::{Malformed, Reader, Write};
use base::{Position, ShardId};
use cluster::{Freshness, Unavailable};
use queue::batches::batch_text;
use queue::bulk::{BulkId, BulkKind, BulkState, Operation, operation_text};
use queue::{Edition, Rejection};
use tokio::sync::Notify;

use crate::bulk::notes::Notes;
use crate::bulk::parts::{Whole, operation_to_api, read_all};
use crate::bulk::request::{Bounds, Request, plan_of, to_store};
use crate::bulk::{cleanup, waiting};
use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::error::unavailable;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::writing::{apply, refusal};
use crate::{ids, lists, operations};

/// Starts and controls operations on many tasks.
#[derive(Clone)]
pub struct Bulk {
    shards: Shards,
    bounds: Bounds,
    wake: Arc<Notify>,
}

/// A valid request to start an operation.
pub struct NewOperation<'a> {
    request: Request,
    json: &'a [u8],
    /// The shards in which it can change tasks, as far as this node knows.
    pub shards: BTreeSet<ShardId>,
}

impl NewOperation<'_> {
    /// Describes it for the audit trail. Its conditions are left out, because they can contain parts of payloads.
    pub fn summary(&self) -> String {
        let plan = &self.request.plan;
        let queues = Some(plan.commands().join(", ")).filter(|names| !names.is_empty());
        let dry = if plan.dry_run { ", dry run" } else { "" };
        if self.request.empty_list.is_some() {
            return format!("no tasks{dry}");
        }
        format!("{}{dry}", queues.map_or_else(|| "all queues".into(), |names| format!("queues {names}")))
    }
}

/// A valid request to stop or resume an operation.
pub struct StateChange {
    id: BulkId,
    to: BulkState,
    /// The shards in which the operation has not ended.
    pub shards: Vec<ShardId>,
}

/// Selects operations.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperationFilter {
    /// Their kind.
    pub kind: Option<BulkKind>,
    /// Their state.
    pub state: Option<BulkState>,
    /// Whether they only count.
    pub dry_run: Option<bool>,
}

impl Bulk {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Bulk {
        let limits = &shared.settings.limits;
        let rate_max = limits.bulk_rate_max;
        let bounds = Bounds { names: limits.names, rate_max, default_rate_max: rate_max, delay_max: limits.delay_max };
        Bulk { shards: shards.clone(), bounds, wake: shared.wake_bulk.clone() }
    }

    /// Checks a request, given as JSON. `command` is the queue to purge.
    pub fn check_start<'a>(
        &self,
        caller: Caller<'_>,
        kind: BulkKind,
        command: Option<&str>,
        json: &'a [u8],
    ) -> ApiResult<NewOperation<'a>> {
        let command = command.map(|command| self.bounds.names.check(command)).transpose()?;
        let request = Request::read(kind, caller.tenant(), command, json, &self.bounds)?;
        self.shards.check_running()?;
        if let Some(name) = &request.empty_list {
            caller.warnings.add("filter", format!("{name:?} is an empty list, so the operation selects no task"));
        }
        Ok(NewOperation { shards: self.shards.of_filter(&request.plan.filter), request, json })
    }

    /// Starts an operation in all of its shards, or in none.
    pub async fn start(
        &self,
        caller: Caller<'_>,
        new: NewOperation<'_>,
    ) -> ApiResult<(Vec<Position>, resources::Operation)> {
        let Request { plan, takes_all, waiting: covered, dry_run_id, is_stable, .. } = &new.request;
        let (tenant, commands) = (caller.tenant(), plan.commands());
        // Find a conflict in any shard before the operation starts in another one. Two operations that start at the
        // same time can still conflict; `give_up` handles that.
        let all = read_all(&self.shards, tenant, |_| Freshness::Linearizable).await?.value;
        if let Some(other) = all.iter().find(|other| other.sum.overlaps(tenant, plan.kind, &commands)) {
            return Err(refusal(&Rejection::OperationConflict { with: other.sum.id }));
        }
        let dry_run = dry_run_id.as_deref().map(|id| dry_run_of(&all, id, &new.request)).transpose()?;
        // A leader of 0.6 would fail an operation with notes.
        let reads_notes = self.shards.all().all(|shard| self.shards.has_adopted(shard, Edition::V7));
        if dry_run.is_some() && !reads_notes {
            return Err(unavailable(Unavailable::Upgrading));
        }
        let mut notes = Notes::default();
        let mut found = waiting::find(&self.shards, &plan.filter, *covered).await?;
        if let Some(Whole { sum, begun, .. }) = dry_run {
            notes = Notes { begun: Some(begun.clone()), is_stable: *is_stable, ..Notes::of(sum) };
            found.retain(|(task, _)| notes.has_member(&batch_text(&task.batch), task.number));
        }
        if plan.dry_run {
            notes.members.clear();
            notes.waiting = notes.count(found.iter().map(|(task, _)| *task));
            if notes.waiting < found.len() as u64 {
                let detail = "too many batches have waiting tasks, so the count includes only those of the first ones";
                caller.warnings.add("dryRun", detail);
            }
        } else {
            notes.waiting = waiting::cancel(&self.shards, tenant, found).await?;
        }
        let notes = if reads_notes { notes } else { Notes::default() };
        let (id, json) = (ids::random(), to_store(new.json, &notes)?);
        let start =
            operations::bulk_start(plan.begin(id, &json, *takes_all && dry_run.is_none(), &caller.principal.subject));
        let mut positions = Vec::new();
        let reading = ReadOptions::default().reading(&self.shards, Consistency::Linearizable)?;
        for shard in reading.shards_with(&plan.filter).await? {
            match apply(&self.shards, shard, &start).await {
                Ok((position, ())) => positions.push(position),
                Err(problem) => {
                    self.give_up(tenant, id, &positions).await?;
                    return Err(problem);
                }
            }
        }
        self.wake.notify_one();
        let started = self.find(tenant, id, |_| Freshness::Linearizable).await?;
        Ok((positions, operation_to_api(&started.value.sum, caller.principal)))
    }

    /// Ends the parts of an operation that did not start in all shards.
    async fn give_up(&self, tenant: &str, id: BulkId, started: &[Position]) -> ApiResult<()> {
        let error = "the operation could not start in all shards";
        let fail = operations::bulk_set_state(tenant, id, BulkState::Failed, error);
        for position in started {
            if self.shards.submit(position.shard, &fail).await.is_err() {
                let id = operation_text(&id);
                let detail = format!("operation {id} started in some shards only; stop it, or wait until it ends");
                return Err(Box::new(Problem::new(Code::OutcomeUnknown, detail)));
            }
        }
        Ok(())
    }

    /// Lists operations, the newest first.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        filter: OperationFilter,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<OperationPage>> {
        let after = page.start(decode_place)?;
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let is_selected = |operation: &Operation| {
            filter.kind.is_none_or(|kind| operation.kind == kind)
                && filter.state.is_none_or(|state| operation.state == state)
                && filter.dry_run.is_none_or(|dry_run| operation.dry_run == dry_run)
                && after.is_none_or(|after| place_of(operation) < after)
        };
        Ok(read_all(&self.shards, caller.tenant(), |shard| reading.freshness(shard)).await?.map(|all| {
            let mut found: Vec<Operation> = all.into_iter().map(|whole| whole.sum).filter(is_selected).collect();
            found.sort_by_key(|operation| Reverse(place_of(operation)));
            let next_cursor = page.cut(&mut found, |last, place| {
                place.put_u64(last.started_at.0);
                place.extend(last.id);
            });
            let operations = found.iter().map(|one| operation_to_api(one, caller.principal)).collect();
            OperationPage { operations, next_cursor }
        }))
    }

    /// Returns all operations of a tenant, as this node has them.
    pub async fn recent(&self, tenant: &Arc<str>) -> ApiResult<Vec<Operation>> {
        let all = read_all(&self.shards, tenant, |_| Freshness::STALE).await?;
        Ok(all.value.into_iter().map(|whole| whole.sum).collect())
    }

    /// Reads an operation.
    pub async fn read(
        &self,
        caller: Caller<'_>,
        id: &str,
        options: &ReadOptions,
    ) -> ApiResult<Observed<resources::Operation>> {
        let id = read_id(id)?;
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        let found = self.find(caller.tenant(), id, |shard| reading.freshness(shard)).await?;
        Ok(found.map(|whole| operation_to_api(&whole.sum, caller.principal)))
    }

    /// Checks a request to stop or resume an operation.
    pub async fn check_change(&self, caller: Caller<'_>, id: &str, to: BulkState) -> ApiResult<StateChange> {
        let id = read_id(id)?;
        self.shards.check_running()?;
        let Whole { sum, parts, .. } = self.find(caller.tenant(), id, |_| Freshness::Linearizable).await?.value;
        if matches!(sum.kind, BulkKind::DeadPurge | BulkKind::QueuePurge) {
            caller.principal.check(Action::Administer)?;
        }
        let open = parts.into_iter().filter(|(_, state)| !matches!(state, BulkState::Succeeded | BulkState::Failed));
        let shards: Vec<ShardId> = open.map(|(shard, _)| shard).collect();
        if shards.is_empty() {
            return Err(refusal(&Rejection::OperationState));
        }
        Ok(StateChange { id, to, shards })
    }

    /// Stops or resumes an operation, and returns it.
    pub async fn change(&self, caller: Caller<'_>, change: StateChange) -> ApiResult<Observed<resources::Operation>> {
        let set_state = operations::bulk_set_state(caller.tenant(), change.id, change.to, "");
        for shard in change.shards {
            match self.shards.submit(shard, &set_state).await? {
                // The part may have ended after it was read.
                (_, Ok(()) | Err(Rejection::OperationState)) => {}
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
        }
        self.wake.notify_one();
        let changed = self.find(caller.tenant(), change.id, |_| Freshness::Linearizable).await?;
        Ok(changed.map(|whole| operation_to_api(&whole.sum, caller.principal)))
    }

    /// Stops the running redrives whose filter names the batch with the id `batch`.
    pub(crate) async fn stop_redrives_of(&self, caller: Caller<'_>, batch: &str) -> ApiResult<()> {
        for Whole { sum, parts, .. } in
            read_all(&self.shards, caller.tenant(), |_| Freshness::Linearizable).await?.value
        {
            let request: serde_json::Value = serde_json::from_slice(&sum.request).unwrap_or_default();
            let is_running_redrive = sum.kind == BulkKind::DeadRedrive && sum.state == BulkState::Running;
            if is_running_redrive && request["filter"]["batchId"] == batch {
                let shards = parts.into_iter().map(|(shard, _)| shard).collect();
                self.change(caller, StateChange { id: sum.id, to: BulkState::Stopped, shards }).await?;
            }
        }
        Ok(())
    }

    /// Starts to cancel the tasks of a closed batch that are live, which only a forced redrive brings about.
    pub(crate) async fn cancel_detached(&self, caller: Caller<'_>, batch: &str) -> ApiResult<()> {
        let json = serde_json::json!({"filter": {"batchId": batch}}).to_string();
        let new = self.check_start(caller, BulkKind::Cancel, None, json.as_bytes())?;
        if lists::oldest_match(&self.shards, &new.request.plan.filter).await?.is_some() {
            self.start(caller, new).await?;
        }
        Ok(())
    }

    /// Deletes ended tasks of a given age, or those whose retention is over at a given time.
    pub async fn clean_up(
        &self,
        caller: Caller<'_>,
        body: &CleanupBody<'_>,
        options: &ReadOptions,
    ) -> ApiResult<CleanedUp> {
        cleanup::run(&self.shards, caller, body, options).await
    }

    async fn find(
        &self,
        tenant: &Arc<str>,
        id: BulkId,
        freshness: impl Fn(ShardId) -> Freshness,
    ) -> ApiResult<Observed<Whole>> {
        let Observed { value: all, positions, age, room } = read_all(&self.shards, tenant, freshness).await?;
        let value = all.into_iter().find(|whole| whole.sum.id == id).ok_or_else(|| refusal(&Rejection::NoOperation))?;
        Ok(Observed { value, positions, age, room })
    }
}

/// Returns the dry run `id`, if it has counted the tasks of `request`.
fn dry_run_of<'a>(all: &'a [Whole], id: &str, request: &Request) -> ApiResult<&'a Whole> {
    let refused = |why: &str| {
        Box::new(Problem::new(Code::InvalidField, format!("{why}; start another dry run")).field("dryRunId"))
    };
    let found = all.iter().find(|whole| whole.sum.dry_run && operation_text(&whole.sum.id) == id);
    let found =
        found.ok_or_else(|| refused("there is no such dry run, and the server keeps one for only 10 minutes"))?;
    let (counted, plan) = (plan_of(&found.sum, u64::MAX)?, &request.plan);
    match found.sum.state {
        _ if (counted.kind, &counted.filter) != (plan.kind, &plan.filter) => {
            Err(refused("the dry run has other conditions"))
        }
        BulkState::Succeeded => Ok(found),
        _ => Err(refused("the dry run has not counted all tasks")),
    }
}

fn read_id(text: &str) -> ApiResult<BulkId> {
    ids::parse("op-", text).ok_or_else(|| refusal(&Rejection::NoOperation))
}

/// Returns the sort key of an operation in lists.
fn place_of(operation: &Operation) -> (u64, BulkId) {
    (operation.started_at.0, operation.id)
}

fn decode_place(bytes: &[u8]) -> Result<(u64, BulkId), Malformed> {
    let mut reader = Reader::new(bytes);
    Ok((reader.u64()?, reader.array()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_read_back_and_others_are_unknown() {
        let id: BulkId = [0xab; 16];
        assert_eq!(read_id(&operation_text(&id)).ok(), Some(id));
        for other in ["", "op-", "op-1", "abababababababababababababababababab", &format!("op-+{}", "a".repeat(31))] {
            assert_eq!(read_id(other).map_err(|problem| problem.code), Err(Code::OperationNotFound), "{other}");
        }
    }
}
