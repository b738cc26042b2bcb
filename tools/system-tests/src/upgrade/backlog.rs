//! A long queue of a release stays in memory while a member is older, and leaves it afterwards.

use anyhow::{Result, ensure};
use harness::{PATIENCE, eventually};

use crate::backlog::{Queue, Shape, paged_tasks, wait_until_paged};
use crate::cluster::NAMES;
use crate::upgrade::nodes::{Nodes, shorten_log};

/// With this budget, each of the four shards keeps 8 MiB of waiting tasks in memory.
const MEMORY_BUDGET: &str = "512MiB";
const TASKS: u64 = (10 << 20) / Shape::HEAVY_BYTES;

pub(super) fn upgrade(nodes: &mut Nodes<'_>) -> Result<()> {
    let servers = nodes.cluster.addrs();
    let queue = Queue::new(servers.clone(), "backlog", Shape::heavy());
    queue.fill(TASKS, None)?;
    nodes.cluster.option("--memory-budget", MEMORY_BUDGET);
    nodes.cluster.option("--limits-batch-claim", "100");
    // An upgraded node leads, and so has the whole upgrade of another one in which to begin paging too early.
    for place in 0..2 {
        nodes.upgrade(place)?;
        nodes.lead(0)?;
    }
    eventually(PATIENCE, || nodes.codeq(0, &["snapshot", "trigger"]))?;
    queue.check_counts()?;
    for (server, name) in servers.iter().zip(NAMES).take(2) {
        let paged = paged_tasks(*server)?;
        ensure!(paged == 0, "{name} has {paged} tasks only on disk while a member is older");
    }
    shorten_log(&mut nodes.cluster);
    nodes.upgrade(2)?;
    wait_until_paged(&servers, TASKS / 2)?;
    // This start reads only the first of the rows that the release has written.
    nodes.upgrade(0)?;
    queue.check_counts()?;
    queue.drain().map(drop)
}
