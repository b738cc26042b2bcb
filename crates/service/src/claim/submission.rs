//! Submits the plan of a claim, so that only one shard leases tasks for it.

use std::time::{Duration, Instant};

use base::{Millis, Position, ShardId};
use cluster::{Operations, Unavailable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use queue::op::Claim;
use queue::outcome::{Grant, Outcome};

use crate::claim::ranking::Plan;
use crate::operations::{self, Proposal};
use crate::shards::Shards;

/// How many times a waiting claim is submitted again after a leader is lost.
const RESUBMITS_MAX: u32 = 3;

/// For how long a claim without a wait is submitted again while it meets only suspects that its worker cannot take.
const PASSING_MAX: Duration = Duration::from_secs(1);

/// The position of a claim, and its tasks.
pub(super) type Claimed = (Position, Vec<Grant>);

/// Asks one shard after the other for tasks that are ready now. If one fails, those with a leader can still serve the
/// claim. A second failure ends it, because each can take seconds.
pub(super) async fn claim_in_turn(shards: &Shards, plan: &Plan<'_>) -> Result<Claimed, Unavailable> {
    let mut nothing = Ok(Claimed::default());
    for (shard, claim) in plan {
        if nothing.is_err() && shards.node().leader(*shard) == 0 {
            continue;
        }
        match claim_on(shards, *shard, claim, None).await {
            Ok(claimed) if !claimed.1.is_empty() => return Ok(claimed),
            // A worker that prefetched from the next shard would never have a free slot for the tasks of this one.
            Ok(claimed) if claim.free_slots == Some(0) && plan.len() > 1 && has_task(shards, *shard, claim).await => {
                return Ok(claimed);
            }
            Err(why) if nothing.is_err() => return if why.is_definite() { nothing } else { Err(why) },
            other => nothing = nothing.and(other),
        }
    }
    nothing
}

async fn has_task(shards: &Shards, shard: ShardId, claim: &Claim<'_>) -> bool {
    let probed = Box::pin(submit(shards, shard, &operations::probe(claim.clone()), None));
    probed.await.is_ok_and(|(_, has_found)| has_found)
}

/// Waits up to `wait` for tasks in any shard of the plan.
pub(super) async fn wait_for_tasks(shards: &Shards, plan: &Plan<'_>, wait: Millis) -> Result<Claimed, Unavailable> {
    if let [(shard, claim)] = &**plan {
        return claim_on(shards, *shard, claim, Some(wait)).await;
    }
    let begun = shards.monotonic();
    let left = || Millis(wait.0.saturating_sub((shards.monotonic() - begun).0));
    // Boxed, because few claims need several shards.
    Box::pin(wait_with_probes(shards, plan, left)).await
}

/// Lets a probe wait in each shard, and claims where one has found a task. If that task remains, its shard wakes the
/// next probe.
async fn wait_with_probes(shards: &Shards, plan: &Plan<'_>, left: impl Fn() -> Millis) -> Result<Claimed, Unavailable> {
    let probe = |step: usize| {
        let probed = submit(shards, plan[step].0, &operations::probe(plan[step].1.clone()), Some(left()));
        async move { (step, probed.await) }
    };
    let mut probes: FuturesUnordered<_> = (0..plan.len()).map(probe).collect();
    let (mut nothing, mut resubmits) = (Claimed::default(), 0);
    while let Some((step, probed)) = probes.next().await {
        let (position, has_found) = probed?;
        nothing.0 = position;
        if has_found {
            match claim_on(shards, plan[step].0, &plan[step].1, None).await {
                Ok(claimed) if !claimed.1.is_empty() => return Ok(claimed),
                Ok(_) if left() > Millis(0) => probes.push(probe(step)),
                Err(Unavailable::Unknown) if left() > Millis(0) && resubmits < RESUBMITS_MAX => {
                    resubmits += 1;
                    probes.push(probe(step));
                }
                other => nothing = other?,
            }
        }
    }
    Ok(nothing)
}

/// Claims in one shard.
pub(super) fn claim_on<'s>(
    shards: &'s Shards,
    shard: ShardId,
    claim: &Claim<'_>,
    wait: Option<Millis>,
) -> impl Future<Output = Result<Claimed, Unavailable>> + use<'s> {
    submit(shards, shard, &operations::claim(claim.clone()), wait)
}

fn submit<'s, T>(
    shards: &'s Shards,
    shard: ShardId,
    proposal: &Proposal<'_, T>,
    mut wait: Option<Millis>,
) -> impl Future<Output = Result<(Position, T), Unavailable>> + use<'s, T> {
    let mut operations = Operations::with_capacity(proposal.size_hint());
    operations.push(|bytes| proposal.encode(bytes));
    let outcome_type = proposal.outcome_type();
    async move {
        let end = Instant::now() + wait.map_or(PASSING_MAX, Millis::to_std);
        let mut resubmits = 0;
        let (position, mut outcomes) = loop {
            match shards.submit_all(shard, operations.clone(), wait).await {
                // The failed leader most likely granted nothing. If it granted tasks, they return to their queue when
                // their leases expire, as with any worker that fails.
                Err(Unavailable::Unknown) if wait.is_some() && resubmits < RESUBMITS_MAX && Instant::now() < end => {
                    resubmits += 1;
                }
                // A waiting claim thereby loses its place in the line, so that other workers get the next suspects.
                Ok((_, outcomes)) if outcomes[..] == [Outcome::KeptApart] && Instant::now() < end => {}
                submitted => break submitted?,
            }
            wait = wait.map(|_| Millis(end.saturating_duration_since(Instant::now()).as_millis() as u64));
        };
        // The state machine rejects no claim.
        Ok((position, outcome_type.read(outcomes.pop())?.map_err(|_| Unavailable::Unknown)?))
    }
}
