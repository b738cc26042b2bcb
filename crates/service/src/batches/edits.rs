//! Passes the new payload of a task to its batch, if that keeps the task's definition for another run.

use api::ApiResult;
use cluster::Freshness;
use queue::TaskView;
use queue::batches::{BatchOf, BatchOp, PartView, Rerun, batch_id};
use queue::op::Create;

use crate::batches::changes::Change;
use crate::batches::stored;
use crate::shards::Shards;
use crate::warnings::Warnings;

/// Lets the later runs of `task` have `payload`. The task has changed already, so a failure is a warning.
pub(crate) async fn keep_payload(shards: &Shards, task: &TaskView, payload: Option<&[u8]>, warnings: &Warnings) {
    let Some(payload) = payload else { return };
    let why = match replace(shards, task, payload).await {
        Ok(true) => return,
        Ok(false) => "the batch has discarded this run".to_owned(),
        Err(problem) => format!("repeat the edit, because the batch has not confirmed it: {}", problem.detail),
    };
    warnings.add("payload", format!("another run of this task in its batch can have the former payload; {why}"));
}

/// Returns false if the task is no longer the current run of its part.
async fn replace(shards: &Shards, task: &TaskView, payload: &[u8]) -> ApiResult<bool> {
    let own = task.options.as_ref().and_then(|options| options.batch.as_deref());
    let Some((own, id)) = own.and_then(|own| Some((own, batch_id(&own.id)?))) else { return Ok(true) };
    let of = BatchOf { id, from: own.number, limit: 1 };
    let Some(part) = read_part(shards, &of).await? else { return Ok(true) };
    let Some(kept) = part.creation().filter(|_| part.run == own.run) else { return Ok(part.run == own.run) };
    let definitions = vec![(own.number, Create { payload, ..kept })];
    let change = Change { shards, tenant: &task.tenant, id };
    change.repair(BatchOp::Rerun(Rerun { tenant: &task.tenant, id, definitions, from: None })).await?;
    Ok(read_part(shards, &of).await?.is_none_or(|part| part.run == own.run))
}

/// Returns `None` for a callback task, and if the batch is cancelled or gone.
async fn read_part(shards: &Shards, of: &BatchOf) -> ApiResult<Option<PartView>> {
    let batch = stored::read(shards, of, Freshness::Linearizable).await?.filter(|batch| !batch.is_cancelled);
    Ok(batch.and_then(|batch| batch.tasks.into_iter().find(|part| part.number == of.from)))
}
