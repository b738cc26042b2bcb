//! Gives all parts of a spread queue the policy and the pause of its home.
//!
//! The entry that changes the home also puts the copies into the outbox, so no crash leaves the parts different.

use std::sync::Arc;

use base::ShardId;

use crate::features::outbox::Outbox;
use crate::format::codec;
use crate::rules::policy::set_policy;
use crate::task::store::TaskStore;
use crate::types::op::{Op, SetPolicy};
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::spread::{Mirror, MirroredPause};

/// Sends the state of a queue to the other shards, if it is spread and this shard is its home.
pub(crate) fn send(store: &TaskStore, outbox: &mut Outbox, tenant: &str, command: &str) {
    let Some(part) = store.parts().get(tenant, command).filter(|part| part.is_home()) else { return };
    let queue = store.queue_id(tenant, command);
    let pause = queue.and_then(|queue| store.tasks().queue(queue).pause.as_deref()).map(|pause| MirroredPause {
        remaining: pause.deadline.map(|deadline| deadline - store.clocks().lease),
        reason: &pause.view.reason,
        by: &pause.view.by,
    });
    let policy = queue.and_then(|queue| store.queue_policy(queue)).cloned();
    let mirror = Op::Mirror(Mirror { tenant, command, spread: part.spread, policy, pause });
    // A part that has received a task meanwhile rejects the deletion, as if that task had come after it.
    let deletion = queue.is_none().then_some(Op::DeleteQueue { tenant, command, by: "" });
    for op in [mirror].iter().chain(&deletion) {
        let bytes: Arc<[u8]> = codec::encoded(op).into();
        let others = (0..part.spread.shards).map(ShardId).filter(|shard| *shard != part.shard);
        others.for_each(|shard| outbox.send(shard, bytes.clone()));
    }
}

/// Adopts the state that the home has sent.
pub(crate) fn adopt(store: &mut TaskStore, mirror: &Mirror<'_>) -> Result<Outcome, Rejection> {
    let Mirror { tenant, command, spread, pause, .. } = *mirror;
    store.keep_part(tenant, command, spread);
    set_policy(store, &SetPolicy { tenant, command, policy: mirror.policy.clone(), version: None, by: "" })?;
    match pause {
        Some(MirroredPause { remaining, reason, by }) => store.pause(tenant, command, remaining, reason, by),
        None => Ok(store.resume(tenant, command)),
    }
}
