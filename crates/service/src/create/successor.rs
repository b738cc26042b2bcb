//! Recognises the tasks with which a leased task continues its work. A full server refuses them last.

use std::sync::Arc;

use cluster::Freshness;
use queue::op::Create;

use crate::caller::Caller;
use crate::queries;
use crate::report::Lease;
use crate::shards::Shards;

/// The header that names the leased task and its lease token.
pub const SUCCESSOR_HEADER: &str = "Codeq-Successor-Of";

/// Whether the tasks of a request are successors. The default: they are new work.
#[derive(Clone, Copy, Default)]
pub struct Succession(bool);

impl Succession {
    /// Checks the value of [`SUCCESSOR_HEADER`]. Without a valid lease, the tasks are new work.
    pub async fn of(shards: &Shards, caller: Caller<'_>, header: &str) -> Succession {
        let parsed = header.trim().split_once(' ').and_then(|(id, token)| Some((id.parse().ok()?, token.trim())));
        let Some((id, token)) = parsed.filter(|(id, _)| shards.is_ours(id)) else {
            caller.warnings.add(SUCCESSOR_HEADER, "it must be the id of a task, a space, and the task's lease token");
            return Succession(false);
        };
        // This node has usually applied the claim.
        for freshness in [Freshness::STALE, Freshness::Linearizable] {
            let question =
                queries::lease(caller.tenant().clone(), id, Lease::new(id, Some(token), "").owned_credential());
            if matches!(shards.read(id.shard, question, freshness).await, Ok((_, Ok(())))) {
                return Succession(true);
            }
        }
        caller
            .warnings
            .add(SUCCESSOR_HEADER, "the lease has ended, so a full server refuses these tasks like new ones");
        Succession(false)
    }

    /// Marks a checked task.
    pub fn mark(self, mut create: Create<'_>) -> Create<'_> {
        if self.0 {
            Arc::make_mut(create.options.get_or_insert_default()).is_successor = true;
        }
        create
    }
}
