//! A long queue is on disk in every state of an upgrade, and drains in order.

use anyhow::Result;
use harness::{PATIENCE, eventually};

use crate::backlog::{Queue, Shape, wait_until_paged};
use crate::cluster::NODES;
use crate::upgrade::operator::Operator;

/// With this budget, each of the four shards keeps 8 MiB of waiting tasks in memory.
const MEMORY_BUDGET: &str = "512MiB";
const TASKS: u64 = (10 << 20) / Shape::HEAVY_BYTES;

pub(super) fn upgrade(operator: &mut Operator<'_>) -> Result<()> {
    let servers = operator.cluster.addrs();
    let queue = Queue::new(servers.clone(), "backlog", Shape::heavy());
    queue.fill(TASKS, None)?;
    operator.cluster.option("--memory-budget", MEMORY_BUDGET);
    operator.cluster.option("--limits-batch-claim", "100");
    // The release starts again with the small budget.
    (0..NODES).try_for_each(|place| operator.go_back(place))?;
    wait_until_paged(&servers, TASKS / 2)?;
    for place in 0..2 {
        operator.upgrade(place)?;
        operator.lead(0)?;
    }
    eventually(PATIENCE, || operator.cluster.command(0, &["snapshot", "trigger"]))?;
    queue.check_counts()?;
    wait_until_paged(&servers, TASKS / 2)?;
    operator.upgrade(2)?;
    wait_until_paged(&servers, TASKS / 2)?;
    // This start reads only the first of the rows that the release has written.
    operator.upgrade(0)?;
    queue.check_counts()?;
    queue.drain().map(drop)
}
