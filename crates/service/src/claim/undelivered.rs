//! Loads the tasks of a claim, and releases the leases that do not reach their worker, so that the tasks are ready
//! again before the leases expire.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ShardId};
use cluster::Operations;
use queue::op::{Credential, End, LeaseRef};
use queue::outcome::Grant;
use queue::{LeaseToken, Outcome, TaskId};

use crate::error::after_effect;
use crate::find::{is_whole, with_payload_at};
use crate::multi_submit::MultiSubmit;
use crate::operations::{self, AttemptEnd};
use crate::room::Room;
use crate::shards::Shards;

/// Time for which a task with a damaged payload leaves its queue, so that claims get the tasks behind it.
const DAMAGED_DELAY: Millis = Millis(30_000);

/// Loads the payloads of the grants into memory. Delays the tasks whose payloads are damaged, and returns the others.
/// After any other failure, releases all leases.
pub(super) async fn with_payloads(
    shards: &Shards,
    room: &Room,
    position: Position,
    grants: Vec<Grant>,
) -> ApiResult<Vec<Grant>> {
    if grants.iter().all(|grant| is_whole(&grant.task)) {
        return Ok(grants);
    }
    // Boxed, because most payloads are in memory, and the future of every claim contains this one.
    Box::pin(load(shards, room, position, grants)).await
}

async fn load(shards: &Shards, room: &Room, position: Position, grants: Vec<Grant>) -> ApiResult<Vec<Grant>> {
    let mut guard = ReleaseOnDrop { shards, shard: position.shard, releases: releases(&grants) };
    let stored = grants.iter().filter(|grant| !is_whole(&grant.task));
    let _room = room.wait_for(stored.map(|grant| grant.task.payload.len()).sum()).await;
    let mut whole = Vec::with_capacity(grants.len());
    let mut delays = MultiSubmit::<AttemptEnd>::default();
    let mut damaged = None;
    for grant in grants {
        let (tenant, id) = (grant.task.tenant.clone(), grant.task.id);
        match with_payload_at(shards, position, Arc::new(grant.task)).await {
            Ok(task) => whole.push(Grant { task: Arc::unwrap_or_clone(task), ..grant }),
            Err(why) if why.code == Code::DataDamaged => {
                delays.push(
                    id.shard,
                    &operations::end_attempt(lease(&tenant, id, grant.token), End::Release { delay: DAMAGED_DELAY }),
                );
                damaged = Some(id);
            }
            Err(why) => return Err(after_effect("the claim leased tasks, which now return to the queue", &why)),
        }
    }
    // If the cluster refuses the delays, the leases keep these tasks out of their queues until they expire.
    let _ = delays.submit(shards).await;
    guard.releases = Operations::default();
    match damaged {
        Some(id) if whole.is_empty() => {
            let detail = format!(
                "the payload or an input of task {id} is damaged on this server; claim again for the next task"
            );
            Err(Box::new(Problem::new(Code::DataDamaged, detail).retry_after(100)))
        }
        _ => Ok(whole),
    }
}

/// Releases leases if the claim fails or is cancelled.
struct ReleaseOnDrop<'a> {
    shards: &'a Shards,
    shard: ShardId,
    releases: Operations,
}

impl Drop for ReleaseOnDrop<'_> {
    fn drop(&mut self) {
        if !self.releases.is_empty() {
            // The call queues the operations. If the node refuses them, the leases expire.
            drop(self.shards.submit_all(self.shard, std::mem::take(&mut self.releases), None));
        }
    }
}

/// Releases leases of a tenant, without waiting for the outcome. If the node refuses the operations, the leases expire.
pub fn release(shards: &Shards, tenant: &str, leases: impl IntoIterator<Item = (TaskId, LeaseToken)>) {
    let mut releases = MultiSubmit::<AttemptEnd>::default();
    for (id, token) in leases {
        releases.push(id.shard, &operations::end_attempt(lease(tenant, id, token), End::Release { delay: Millis(0) }));
    }
    drop(releases.submit(shards));
}

/// Returns the operations that the node submits if the client of a claim has disconnected.
pub fn give_back(position: Position, outcomes: &[Outcome]) -> Vec<(ShardId, Operations)> {
    let grants = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Claimed(grants) => Some(grants),
        _ => None,
    });
    let operations = releases(grants.flatten());
    if operations.is_empty() { Vec::new() } else { vec![(position.shard, operations)] }
}

fn releases<'a>(grants: impl IntoIterator<Item = &'a Grant>) -> Operations {
    let mut releases = Operations::default();
    for Grant { task, token, .. } in grants {
        let release = operations::end_attempt::<AttemptEnd>(
            lease(&task.tenant, task.id, *token),
            End::Release { delay: Millis(0) },
        );
        releases.push(|bytes| release.encode(bytes));
    }
    releases
}

fn lease(tenant: &str, id: TaskId, token: LeaseToken) -> LeaseRef<'_> {
    LeaseRef { tenant, task: id.key, credential: Credential::Token(token) }
}
