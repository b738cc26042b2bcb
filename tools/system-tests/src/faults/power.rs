//! All nodes lose power at once. Each has a real file system, which drops the writes that it has not stored.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use harness::install;
use serde_json::json;

use crate::cluster::{Cluster, NODES};
use crate::disks::{CUTS_POWER, Disk};
use crate::faults::disk::mounted;
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::{Run, calm};

/// Size of a node's disk, in bytes. Only the written part takes up space.
const DISK_BYTES: u64 = 3 << 30;

/// Tasks that the cluster without syncs acknowledges before each cut.
const UNSYNCED_TASKS: usize = 20;

/// The nodes that run without syncs. Of two nodes, the one that has kept more leads after a cut. A third could keep
/// committed entries that the next leader has lost, and would stop.
const UNSYNCED_NODES: [usize; 2] = [0, 1];

/// Cuts of the cluster without syncs. One cut loses nothing if the nodes happen to sync just before it.
const UNSYNCED_CUTS_MAX: u32 = 10;

/// Cuts the power under load and checks what the nodes had acknowledged.
pub(super) fn power_loss(run: &Run) -> Result<()> {
    install(&[CUTS_POWER])?;
    check_that_cuts_lose_unsynced_tasks(run)?;

    let mut cluster = Cluster::new(run.codeq(), "power-loss", false)?;
    cluster.option("--shards", "4");
    let disks = mounted(&mut cluster, DISK_BYTES)?;
    let mut rng = run.rng();
    let mut recoveries = Figures::default();
    run.under_load(&mut cluster, |cluster, shared| {
        for round in 1..=run.rounds(5, 50) {
            calm(&mut rng);
            // The latest acknowledged writes are the ones at risk, so the cut follows one closely.
            Watch::begin(shared).first_after(Instant::now())?;
            cut(cluster, &[0, 1, 2], &disks)?;
            let begun = Instant::now();
            cluster.start_all().with_context(|| format!("round {round}"))?;
            recoveries.add(begun.elapsed());
        }
        Ok(())
    })?;
    println!("from power on until the cluster is whole: {recoveries}");
    Ok(())
}

/// Shows that the scenario can fail on this machine: nodes that acknowledge before they sync must lose tasks.
fn check_that_cuts_lose_unsynced_tasks(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "power-loss", false)?.with_defaults();
    let disks = mounted(&mut cluster, DISK_BYTES)?;
    // The cluster forms with syncs, so that the cut cannot take its members.
    cluster.start_all()?;
    (0..NODES).try_for_each(|place| cluster.kill(place))?;
    cluster.option("--storage-durability", "buffered");
    let start = |cluster: &mut Cluster| {
        UNSYNCED_NODES.iter().try_for_each(|place| cluster.spawn(*place))?;
        UNSYNCED_NODES.iter().try_for_each(|place| cluster.wait_until_ready(*place))
    };
    start(&mut cluster)?;
    for _ in 0..UNSYNCED_CUTS_MAX {
        let leader = cluster.leader_of(&UNSYNCED_NODES)?;
        let mut ids = Vec::new();
        for payload in 0..UNSYNCED_TASKS {
            let answer =
                cluster.post(leader, "/v1/codeq/tasks", &json!({ "command": "unsynced", "payload": payload }))?;
            ensure!(answer.status == 202, "creating a task returned {answer}");
            ids.push(answer.json()?["id"].as_str().context("the task has no id")?.to_owned());
        }
        cut(&mut cluster, &UNSYNCED_NODES, &disks)?;
        start(&mut cluster)?;
        let mut lost = 0;
        for id in &ids {
            lost += usize::from(cluster.get(leader, &format!("/v1/codeq/tasks/{id}"))?.status == 404);
        }
        if lost > 0 {
            println!(
                "with durability buffered, the cut lost {lost} of {UNSYNCED_TASKS} acknowledged tasks, as expected"
            );
            return Ok(());
        }
    }
    bail!("{UNSYNCED_CUTS_MAX} cuts lost no task with durability buffered: the cut has no effect on this machine")
}

/// Ends the running nodes and drops what their disks have not stored. The disks are usable again afterwards.
fn cut(cluster: &mut Cluster, running: &[usize], disks: &[Disk]) -> Result<()> {
    // A kill waits for the end of its process, and the other nodes would use this time to sync.
    running.iter().try_for_each(|place| cluster.pause(*place))?;
    running.iter().try_for_each(|place| cluster.kill(*place))?;
    disks.iter().try_for_each(Disk::cut_power)?;
    disks.iter().try_for_each(Disk::restore_power)
}
