//! A long queue stays in memory while a member runs version 0.4, and is on disk in all other states of an upgrade.

use anyhow::{Result, ensure};
use harness::{PATIENCE, eventually};

use crate::backlog::{Queue, Shape, paged_tasks, wait_until_paged};
use crate::cluster::{NAMES, NODES};
use crate::features::tasks::Features;
use crate::upgrade::operator::{Operator, shorten_log};
use crate::upgrade::releases::Release;

/// With this budget, each of the four shards keeps 8 MiB of waiting tasks in memory.
const MEMORY_BUDGET: &str = "512MiB";
const TASKS: u64 = (10 << 20) / Shape::HEAVY_BYTES;

pub(super) fn upgrade(operator: &mut Operator<'_>, release: Release) -> Result<()> {
    let servers = operator.cluster.addrs();
    let queue = Queue::new(servers.clone(), "backlog", Shape::heavy());
    queue.fill(TASKS, None)?;
    operator.cluster.option("--memory-budget", MEMORY_BUDGET);
    operator.cluster.option("--limits-batch-claim", "100");
    let is_paged = release.features >= Features::Reruns;
    if is_paged {
        // The release starts again with the small budget.
        (0..NODES).try_for_each(|place| operator.go_back(place))?;
        wait_until_paged(&servers, TASKS / 2)?;
    }
    // An upgraded node leads, and so has the whole upgrade of another one in which to begin paging too early.
    for place in 0..2 {
        operator.upgrade(place)?;
        operator.lead(0)?;
    }
    eventually(PATIENCE, || operator.cluster.command(0, &["snapshot", "trigger"]))?;
    queue.check_counts()?;
    if is_paged {
        wait_until_paged(&servers, TASKS / 2)?;
    } else {
        for (server, name) in servers.iter().zip(NAMES).take(2) {
            let paged = paged_tasks(*server)?;
            ensure!(paged == 0, "{name} has {paged} tasks only on disk while a member is older");
        }
    }
    shorten_log(&mut operator.cluster);
    operator.upgrade(2)?;
    wait_until_paged(&servers, TASKS / 2)?;
    // This start reads only the first of the rows that the release has written.
    operator.upgrade(0)?;
    queue.check_counts()?;
    queue.drain().map(drop)
}
