//! Keeps a worker's process listed while it holds tasks. A process without a free slot sends only heartbeats, which do
//! not name it, so its node would forget its host and how to drain it.

use std::sync::Arc;
use std::time::Duration;

use cluster::Freshness;
use observe::workers::{Process, Workers};
use service::queries;
use service::shards::Shards;

use crate::runner::Duty;

/// Interval between checks. A process stays listed for an hour without one.
const INTERVAL: Duration = Duration::from_secs(600);

/// Looks up which processes of this node hold tasks.
pub(super) struct BusyWorkers {
    pub(super) shards: Shards,
    pub(super) workers: Arc<Workers>,
}

impl Duty for BusyWorkers {
    async fn run(&mut self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            for tenant in self.workers.tenants() {
                for shard in self.shards.all() {
                    let read = self.shards.read(shard, queries::holdings(tenant.clone()), Freshness::STALE).await;
                    // After a failure, the next check is early enough.
                    for holding in read.map(|(_, holdings)| holdings).unwrap_or_default() {
                        let process = Process { tenant: &tenant, name: &holding.worker, instance: &holding.instance };
                        self.workers.on_holding(process, holding.seen_at.0);
                    }
                }
            }
        }
    }
}
