//! Sets and removes the policies of queues. `task::limits` enforces their limits on running tasks.

use crate::task::store::TaskStore;
use crate::types::edition::Edition;
use crate::types::op::SetPolicy;
use crate::types::outcome::Outcome;
use crate::types::queue_policy::{PolicyView, QueuePolicy};
use crate::types::rejection::Rejection;

/// Sets or removes the policy of a queue. Setting the same policy again changes nothing, and neither does removing a
/// missing one.
pub(crate) fn set_policy(store: &mut TaskStore, set: &SetPolicy<'_>) -> Result<Outcome, Rejection> {
    let known = store.queue_id(set.tenant, set.command);
    let before =
        known.and_then(|queue| store.tasks().queue(queue).limiter.as_ref()).map(|limiter| limiter.view.clone());
    let current = before.as_ref().map_or(0, |before| before.version);
    if set.version.is_some_and(|expected| expected != current) {
        return Err(Rejection::VersionMismatch { current });
    }
    let Some(policy) = &set.policy else {
        if let Some(queue) = known.filter(|_| before.is_some()) {
            store.change_queue(queue);
            store.replace_policy(queue, None);
            store.emit_policy(queue, set.by, 0);
        }
        return Ok(Outcome::Done);
    };
    place_queue(store, set, policy)?;
    if let Some(same) = before.as_ref().filter(|before| before.policy == *policy) {
        return Ok(Outcome::PolicySet { policy: same.clone(), created: false });
    }
    let queue = store.open_queue(set.tenant, set.command).ok_or(Rejection::TooManyQueues)?;
    let now = store.clocks().schedule;
    let view = PolicyView {
        policy: policy.clone(),
        version: current + 1,
        created_at: before.as_ref().map_or(now, |before| before.created_at),
        updated_at: now,
    };
    store.change_queue(queue);
    store.replace_policy(queue, Some(view.clone()));
    store.emit_policy(queue, set.by, view.version);
    Ok(Outcome::PolicySet { policy: view, created: before.is_none() })
}

/// Spreads a queue or returns it to its home, as its new policy demands.
fn place_queue(store: &mut TaskStore, set: &SetPolicy<'_>, policy: &QueuePolicy) -> Result<(), Rejection> {
    let SetPolicy { tenant, command, .. } = *set;
    let shards = policy.spread.filter(|_| policy.allows_spreading());
    let Some(part) = store.parts().get(tenant, command) else {
        return shards.map_or(Ok(()), |shards| store.spread(tenant, command, shards).map(drop));
    };
    let moves = if part.spread.has_returned() { shards.is_some() } else { !policy.allows_spreading() };
    if moves && part.is_home() {
        if store.edition() < Edition::V6 {
            return Err(Rejection::IsSpread);
        }
        store.move_queue(tenant, command, part.spread);
    }
    Ok(())
}

/// Spreads a queue that has never had a task, if its policy allows it. Returns whether it did.
pub(crate) fn spread_if_new(store: &mut TaskStore, tenant: &str, command: &str, shards: u16) -> bool {
    let is_suitable = store.queue_id(tenant, command).is_none_or(|queue| {
        store.tasks().queue(queue).counters.totals.created == 0
            && store.queue_policy(queue).is_none_or(|policy| policy.allows_spreading())
    });
    is_suitable && store.spread(tenant, command, shards) == Ok(true)
}
