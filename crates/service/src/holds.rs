//! The limits for which the held tasks of batches wait now.
//!
//! A batch records the limit that each task has met. Another one can apply later, and a report for each task at each
//! change would flood the log. So a read asks the queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::Freshness;
use queue::batches::{BatchView, HOLDS_SHOWN_MAX, PartView, RoomLimit, home_of};

use crate::queries;
use crate::shards::Shards;

/// Updates the limits in one response. It asks each queue once.
pub(crate) struct Holds<'a> {
    shards: &'a Shards,
    /// By tenant and queue.
    reached: BTreeMap<(Arc<str>, Arc<str>), Option<RoomLimit>>,
}

impl<'a> Holds<'a> {
    pub(crate) fn new(shards: &'a Shards) -> Holds<'a> {
        Holds { shards, reached: BTreeMap::new() }
    }

    /// Also adds the holds of its child batches.
    pub(crate) async fn update_batch(&mut self, batch: &mut BatchView) {
        for part in &mut batch.tasks {
            self.update_part(&batch.tenant, part).await;
        }
        let Some(progress) = &mut batch.progress else { return };
        // A running child batch counts as active.
        if batch.counts.active > 0 {
            let below = self.shards.read(home_of(&batch.id), queries::held_below(batch.id), Freshness::STALE).await;
            progress.held_by.extend(below.into_iter().flat_map(|(_, holds)| holds));
        }
        let mut sums: BTreeMap<(Arc<str>, RoomLimit), u64> = BTreeMap::new();
        for (command, recorded, tasks) in std::mem::take(&mut progress.held_by) {
            let limit = self.limit(&batch.tenant, &command).await.unwrap_or(recorded);
            *sums.entry((command, limit)).or_default() += tasks;
        }
        let sums = sums.into_iter().take(HOLDS_SHOWN_MAX);
        progress.held_by = sums.map(|((command, limit), tasks)| (command, limit, tasks)).collect();
    }

    pub(crate) async fn update_part(&mut self, tenant: &Arc<str>, part: &mut PartView) {
        if part.held.is_some() {
            part.held = self.limit(tenant, &part.command).await.or(part.held);
        }
    }

    /// Returns `None` if the next task is about to enter the queue, or if this node cannot read its shard.
    async fn limit(&mut self, tenant: &Arc<str>, command: &Arc<str>) -> Option<RoomLimit> {
        let queue = (tenant.clone(), command.clone());
        if let Some(known) = self.reached.get(&queue) {
            return *known;
        }
        let question = queries::reached_limit(tenant.clone(), command.clone());
        let answer = self.shards.read(self.shards.home_of(tenant, command), question, Freshness::STALE).await;
        let limit = answer.ok().and_then(|(_, limit)| limit);
        self.reached.insert(queue, limit);
        limit
    }
}
