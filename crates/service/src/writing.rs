//! Writes whose rejection is the client's error, and the wait for their effects in other shards.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ShardId};
use cluster::Freshness;
use queue::Rejection;
use queue::outbox::Mark;

use crate::error::{LegacyErrorText, after_effect, rejected};
use crate::operations::Proposal;
use crate::queries;
use crate::reading::after_write;
use crate::shards::Shards;

/// Proposes an operation, and returns its outcome.
pub(crate) async fn apply<T>(shards: &Shards, shard: ShardId, proposal: &Proposal<'_, T>) -> ApiResult<(Position, T)> {
    let (position, outcome) = shards.submit(shard, proposal).await?;
    Ok((position, outcome.map_err(|rejection| refusal(&rejection))?))
}

/// Returns the problem for a rejected operation that does not concern a lease.
pub(crate) fn refusal(rejection: &Rejection) -> Box<Problem> {
    rejected(rejection, LegacyErrorText::Tasks, None)
}

/// Waits until the outbox of `from` has delivered its operations up to `mark`. Returns false if it delivers none for
/// the time `patience`.
pub(crate) async fn wait_for_delivery(
    shards: &Shards,
    from: ShardId,
    mark: Mark,
    freshness: Freshness,
    patience: Millis,
) -> ApiResult<bool> {
    let mut before = u64::MAX;
    loop {
        let wait = (before < u64::MAX).then_some(patience);
        match shards.read_or_wait(from, queries::undelivered(mark), freshness, wait).await? {
            (_, 0) => return Ok(true),
            (_, left) if left < before => before = left,
            _ => return Ok(false),
        }
    }
}

/// Waits until all parts of a queue have the change that its home has applied at `position`.
pub(crate) async fn wait_for_parts(
    shards: &Shards,
    tenant: &Arc<str>,
    command: &str,
    position: Position,
) -> ApiResult<()> {
    let (home, freshness) = (position.shard, after_write(shards, position));
    let delivered = async {
        let question = queries::queue(tenant.clone(), command.into());
        if shards.count() == 1 || !shards.read(home, question, freshness).await?.1.is_spread {
            return Ok(());
        }
        for mark in shards.read(home, queries::unconfirmed(), freshness).await?.1 {
            if !wait_for_delivery(shards, home, mark, freshness, shards.propose_timeout()).await? {
                let detail = format!("shard {} will adopt the change when it has a leader and room", mark.to);
                return Err(Box::new(Problem::new(Code::OutcomeUnknown, detail)));
            }
        }
        Ok(())
    };
    delivered.await.map_err(|why| after_effect("the queue was changed", &why))
}
