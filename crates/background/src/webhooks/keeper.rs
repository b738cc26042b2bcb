//! Copies results into the callbacks that still wait when the retention time of their tasks is over. The shard deletes
//! those tasks only afterwards.

use std::sync::Arc;

use base::ShardId;
use cluster::Freshness;
use futures_util::future::join_all;
use queue::webhooks::{Callback, CallbackOp, CallbacksOf, KEPT_BYTES_MAX};
use service::{operations, queries};

use crate::runner::Duty;
use crate::wakeup::POLL_INTERVAL;
use crate::webhooks::callbacks::result_of;
use crate::webhooks::courier::Courier;

/// Number of results that are copied at once.
const PAGE: usize = 64;

/// The duty.
pub(crate) struct Keeper(pub(crate) Arc<Courier>);

impl Duty for Keeper {
    async fn run(&mut self) {
        loop {
            let mut has_kept = false;
            for shard in self.0.shards.led() {
                has_kept |= self.keep_page(shard).await;
            }
            if !has_kept {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

impl Keeper {
    /// Returns whether it has copied a result. The next turn repeats a proposal that failed.
    async fn keep_page(&self, shard: ShardId) -> bool {
        let shards = &self.0.shards;
        let question = queries::callbacks(CallbacksOf { is_overdue: true, limit: PAGE, ..CallbacksOf::default() });
        let Ok((_, page)) = shards.read(shard, question, Freshness::STALE).await else { return false };
        if page.kept_bytes >= KEPT_BYTES_MAX {
            return false;
        }
        join_all(page.found.iter().map(|callback| self.keep(callback))).await.contains(&true)
    }

    async fn keep(&self, callback: &Callback) -> bool {
        let Ok(view) = result_of(&self.0, callback).await else { return false };
        let record = Callback::record_of(&view);
        let keep = operations::callback(CallbackOp::Keep { id: callback.id(), record: &record });
        self.0.shards.submit(callback.task.shard, &keep).await.is_ok()
    }
}
