//! Applies at once what is due after a test has advanced the clock of a single node.

use api::ApiResult;
use base::ShardId;
use cluster::Freshness;
use queue::schedules::{ScheduleName, ScheduleOp};
use service::shards::Shards;
use service::{operations, queries};

use crate::schedules::step_now;

/// Returns when the due delays and leases have ended, and the due schedules have run or are blocked.
///
/// # Errors
/// A shard is not available.
pub async fn catch_up(shards: &Shards) -> ApiResult<()> {
    for shard in shards.all() {
        // This entry may come from a turn of the loop that began before the clock changed.
        write_entry(shards, shard).await?;
        loop {
            write_entry(shards, shard).await?;
            let (_, is_overdue) = shards.read(shard, queries::overdue(), Freshness::STALE).await?;
            if !is_overdue && !step_now(shards, shard).await {
                break;
            }
        }
    }
    Ok(())
}

/// Makes a shard adopt the current time, with an operation that has no effect.
async fn write_entry(shards: &Shards, shard: ShardId) -> ApiResult<()> {
    let nothing = operations::schedule(ScheduleOp::Remove(ScheduleName { tenant: "", command: "", name: "" }));
    shards.submit(shard, &nothing).await.map(drop)
}
