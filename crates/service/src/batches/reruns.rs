//! Runs a task of a batch again, or skips it.
//!
//! A batch forgets the definitions of most tasks when they start, so a rerun first returns them from the records of the
//! tasks. Only its last operation changes what runs.

use std::time::Duration;

use api::v1::resources::Batch;
use api::v1::{PartChoice, PartChoiceBody};
use api::{ApiResult, Code, Problem};
use base::Position;
use cluster::{Freshness, Unavailable};
use queue::State;
use queue::admission::Demand;
use queue::batches::{BatchOf, BatchOp, BatchState, BatchView, PartRun, PartView, Rerun, RerunPlan, Standing};

use crate::batches::changes::Change;
use crate::batches::items::{Definition, Item};
use crate::batches::reads::{CONCURRENT_READS, read_up_to};
use crate::batches::resources::batch_to_api;
use crate::batches::service::Batches;
use crate::batches::stored::{self, TASKS_PER_READ, not_found};
use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::error::{MapField, invalid_body, unavailable};

/// Size of the payloads after which an operation takes no further definition, in bytes.
const DEFINITIONS_BYTES_MAX: usize = 1 << 20;

/// Maximum number of passes over a batch whose tasks keep starting, and the pause between two.
const PASSES_MAX: usize = 20;
const PASS_INTERVAL: Duration = Duration::from_millis(20);

/// The task that a request has chosen, in its batch at `position`.
struct Chosen {
    position: Position,
    batch: BatchView,
    part: PartView,
}

impl Batches {
    /// Discards the run of an ended task and all that follows from it, and runs these tasks again.
    pub async fn rerun(&self, caller: Caller<'_>, id: &str, body: &PartChoiceBody<'_>) -> ApiResult<(Position, Batch)> {
        let change = Change { shards: &self.shards, tenant: caller.tenant(), id: self.read_id(id)? };
        let Chosen { batch, part, .. } = choose(&change, caller, body).await?;
        check_unsettled(&batch)?;
        if part.child.is_some() {
            return Err(of_task(Code::InvalidField, "this is a child batch; name the task that has added it"));
        } else if part.state.is_none() {
            return Err(of_task(Code::NotFinished, "the task has not ended; wait for it, or cancel it"));
        } else if part.standing == Standing::Blocked {
            let detail = "ifFailed has cancelled the task; redrive, rerun or skip the one that has failed";
            return Err(of_task(Code::InvalidDependency, detail));
        }
        if let Some(on) = superseded_dependency(&change, &part).await? {
            let detail = format!(
                "the task depends on task {on}, which the batch has discarded, so it cannot get that result; \
                 rerun the task that has added it, or skip it"
            );
            caller.warnings.add("task", detail);
        }
        self.shards.admit(caller.tenant(), Demand::AddsToBatch)?;
        let (own, _) =
            definition(Item { shards: &self.shards, batch: &batch, part: &part, freshness: Freshness::Linearizable })
                .await?;
        // From now on, the tasks that start after this one keep their definitions.
        submit(&change, &[own], None).await?;
        repeat(RerunPlan::new(&part), PASS_INTERVAL, |plan| self.pass(&change, plan)).await?;
        let position = submit(&change, &[], Some(PartRun { number: part.number, run: part.run })).await?;
        Ok((position, batch_to_api(&change.delivered(position, false).await?.1)))
    }

    /// Returns the plan if it needs another pass.
    async fn pass(&self, change: &Change<'_>, mut plan: RerunPlan) -> ApiResult<Option<RerunPlan>> {
        let has_lacked = self.return_definitions(change, &mut plan).await?;
        Ok((plan.needs_pass() || has_lacked).then_some(plan))
    }

    /// Gives a batch the definitions that it lacks for a rerun. Returns whether it lacked any.
    async fn return_definitions(&self, change: &Change<'_>, plan: &mut RerunPlan) -> ApiResult<bool> {
        let (mut from, mut has_lacked) = (0, false);
        loop {
            let (_, mut batch) = read_from(change, from).await?;
            let Some(last) = batch.tasks.last() else { return Ok(has_lacked) };
            from = last.number + 1;
            if batch.tasks.iter().any(|part| part.has_unknown_parent) {
                let detail = "tasks of this batch have added others before version 0.5, and a rerun would double \
                              them; redrive or skip the task, or create another batch";
                return Err(Box::new(Problem::new(Code::BatchSealed, detail)));
            }
            batch.tasks.retain(|part| plan.visit(part));
            while !batch.tasks.is_empty() {
                let reads: Vec<_> = self.items(&batch).map(definition).collect();
                let (definitions, _) = read_up_to(reads, DEFINITIONS_BYTES_MAX, CONCURRENT_READS).await?;
                submit(change, &definitions, None).await?;
                batch.tasks = batch.tasks.split_off(definitions.len());
                has_lacked = true;
            }
        }
    }

    /// Lets a batch continue without a task that waits or has ended without completing.
    pub async fn skip(&self, caller: Caller<'_>, id: &str, body: &PartChoiceBody<'_>) -> ApiResult<(Position, Batch)> {
        let change = Change { shards: &self.shards, tenant: caller.tenant(), id: self.read_id(id)? };
        let Chosen { position, batch, part } = choose(&change, caller, body).await?;
        if part.standing == Standing::Skipped {
            return Ok((position, batch_to_api(&batch)));
        }
        check_unsettled(&batch)?;
        if part.state == Some(State::Completed) {
            return Err(of_task(Code::AlreadyFinished, "the task has completed, so there is nothing to skip"));
        } else if part.state.is_none() && part.has_started {
            return Err(of_task(Code::NotFinished, "the task has started; cancel it first"));
        } else if !part.has_started && part.held.is_none() {
            caller.warnings.add("task", "the task was waiting for others; any dependents still wait for those");
        }
        let position =
            change.repair(BatchOp::Skip { tenant: change.tenant, id: change.id, number: part.number }).await?;
        Ok((position, batch_to_api(&change.delivered(position, false).await?.1)))
    }
}

/// Repeats `pass` while it returns a plan.
async fn repeat<P, F>(mut plan: P, pause: Duration, pass: impl Fn(P) -> F) -> ApiResult<()>
where
    F: Future<Output = ApiResult<Option<P>>>,
{
    for _ in 0..PASSES_MAX {
        let next = pass(plan);
        let Some(rest) = next.await? else { return Ok(()) };
        plan = rest;
        tokio::time::sleep(pause).await;
    }
    let detail = "tasks that would run again are still on their way to their queues; repeat the request".into();
    Err(Box::new(Problem { detail, ..*unavailable(Unavailable::Overloaded) }))
}

fn of_task(code: Code, detail: &str) -> Box<Problem> {
    Box::new(Problem::new(code, detail).field("task"))
}

fn check_unsettled(batch: &BatchView) -> ApiResult<()> {
    let detail = match batch.state {
        BatchState::Succeeded => "the batch has succeeded, so it cannot change; create another one",
        BatchState::Cancelled => "the batch is cancelled, so it cannot change; create another one",
        BatchState::Open | BatchState::Running | BatchState::Failed => return Ok(()),
    };
    Err(Box::new(Problem::new(Code::BatchSealed, detail)))
}

async fn read_from(change: &Change<'_>, from: u32) -> ApiResult<(Position, BatchView)> {
    let of = BatchOf { id: change.id, from, limit: TASKS_PER_READ };
    let (position, found) = stored::find(change.shards, &of, Freshness::Linearizable, None).await?;
    let batch = stored::view(change.shards, &found.ok_or_else(not_found)?, &of).await?;
    if batch.tenant == *change.tenant { Ok((position, batch)) } else { Err(not_found()) }
}

/// Returns the number of a superseded task on which `part` depends. Such a task never completes.
async fn superseded_dependency(change: &Change<'_>, part: &PartView) -> ApiResult<Option<u32>> {
    let mut next = part.depends_on.first();
    while let Some(&from) = next {
        let tasks = read_from(change, from).await?.1.tasks;
        let mut superseded = tasks.iter().filter(|task| task.standing == Standing::Superseded).map(|task| task.number);
        if let Some(number) = superseded.find(|number| part.depends_on.binary_search(number).is_ok()) {
            return Ok(Some(number));
        }
        next = tasks.last().and_then(|last| part.depends_on.iter().find(|on| **on > last.number));
    }
    Ok(None)
}

/// Checks a request, and finds its task. Of several with the name, only that of the producer can be meant.
async fn choose(change: &Change<'_>, caller: Caller<'_>, body: &PartChoiceBody<'_>) -> ApiResult<Chosen> {
    caller.principal.check_all(caller.action)?;
    no_unknown_field(body.unknown.as_deref())?;
    let choice = body.task.and_then(|json| serde_json::from_str::<PartChoice>(json.get()).ok());
    let invalid = || invalid_body("task must be the name or the number of a task of the batch").map_field("task");
    let choice = choice.ok_or_else(invalid)?;
    change.shards.check_running()?;
    let number = if let PartChoice::Number(number) = choice { Some(number) } else { None };
    let (mut next, mut chosen, mut matches) = (Some(number.unwrap_or(0)), None, 0);
    while let Some(from) = next {
        let (position, mut batch) = read_from(change, from).await?;
        next = batch.tasks.last().map(|last| last.number + 1).filter(|_| number.is_none());
        for part in std::mem::take(&mut batch.tasks) {
            let is_it = match &choice {
                PartChoice::Name(name) => !name.is_empty() && *part.name == **name,
                PartChoice::Number(number) => part.number == *number,
            };
            if is_it && part.standing != Standing::Superseded {
                if part.parent.is_none() {
                    return Ok(Chosen { position, batch, part });
                }
                matches += 1;
                chosen.get_or_insert_with(|| Chosen { position, batch: batch.clone(), part });
            }
        }
    }
    if matches > 1 {
        return Err(of_task(Code::InvalidField, &format!("{matches} tasks have this name; use the number of one")));
    }
    chosen.ok_or_else(|| of_task(Code::TaskNotFound, "the batch has no such task; `codeq batch tasks` lists them"))
}

/// Returns the number and the definition of a task, with its size. A task on its way to its queue has none yet.
async fn definition(item: Item<'_>) -> ApiResult<((u32, Option<Definition>), usize)> {
    let (number, found) = (item.part.number, item.definition().await?);
    if found.is_none() && item.part.state.is_some() {
        let why = match item.part.task {
            Some(_) => "it was purged or its retention time is over",
            None => "it has ended before it entered its queue, and the batch has not kept its definition",
        };
        let advice = "skip the failed tasks, or create another batch";
        let detail = format!("task {number} of the batch would run again, but {why}; {advice}");
        return Err(of_task(Code::TaskNotFound, &detail));
    }
    let bytes = found.as_ref().and_then(Definition::creation).map_or(0, |task| task.payload.len());
    Ok(((number, found), bytes))
}

async fn submit(
    change: &Change<'_>,
    found: &[(u32, Option<Definition>)],
    from: Option<PartRun>,
) -> ApiResult<Position> {
    let definitions = found.iter().filter_map(|(number, found)| Some((*number, found.as_ref()?.creation()?))).collect();
    change.repair(BatchOp::Rerun(Rerun { tenant: change.tenant, id: change.id, definitions, from })).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_passes_of_a_rerun_are_bounded() {
        let pass = |further: usize| std::future::ready(ApiResult::Ok(further.checked_sub(1)));
        assert!(repeat(PASSES_MAX - 1, Duration::ZERO, pass).await.is_ok());
        assert_eq!(repeat(PASSES_MAX, Duration::ZERO, pass).await.unwrap_err().code, Code::Overloaded);
    }
}
