//! All nodes lose power at once. Each has a real file system, which drops the writes that it has not stored.

use std::sync::mpsc::channel;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use harness::{Client, PATIENCE, install};
use serde_json::{Value, json};

use crate::cluster::{Cluster, NODES};
use crate::disks::{CUTS_POWER, Disk};
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::{Run, calm};

/// Size of a node's disk, in bytes. Only the written part takes up space.
const DISK_BYTES: u64 = 3 << 30;

/// Tasks that the cluster without syncs acknowledges before each cut, at least.
const UNSYNCED_TASKS: usize = 20;

/// Connections that create these tasks.
const UNSYNCED_CONNECTIONS: usize = 8;

/// The nodes that run without syncs. Of two nodes, the one that has kept more leads after a cut. A third could keep
/// committed entries that the next leader has lost, and would stop.
const UNSYNCED_NODES: [usize; 2] = [0, 1];

/// Cuts the power under load and checks what the nodes had acknowledged.
pub(super) fn power_loss(run: &Run) -> Result<()> {
    install(&[CUTS_POWER])?;
    check_that_cuts_lose_unsynced_tasks(run)?;

    let mut cluster = Cluster::new(run.codeq(), "power-loss", false)?;
    cluster.option("--shards", "4");
    cluster.option("--spread-queues", "true");
    cluster.mount_disks(DISK_BYTES)?;
    let mut rng = run.rng();
    let mut recoveries = Figures::default();
    run.under_load(&mut cluster, |cluster, shared| {
        for round in 1..=run.rounds(5, 50) {
            calm(&mut rng);
            // The latest acknowledged writes are the ones at risk, so the cut follows one closely.
            Watch::begin(shared).first_after(Instant::now())?;
            cut(cluster, &[0, 1, 2])?;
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
    cluster.mount_disks(DISK_BYTES)?;
    // The cluster forms with syncs, so that the cut cannot take its members.
    cluster.start_all()?;
    (0..NODES).try_for_each(|place| cluster.kill(place))?;
    cluster.option("--storage-durability", "buffered");
    let start = |cluster: &mut Cluster| {
        UNSYNCED_NODES.iter().try_for_each(|place| cluster.spawn(*place))?;
        UNSYNCED_NODES.iter().try_for_each(|place| cluster.wait_until_ready(*place))
    };
    start(&mut cluster)?;
    // A cut loses nothing if the nodes happen to sync just before it.
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        let leader = cluster.leader_of(&UNSYNCED_NODES)?;
        let ids = cut_while_creating(&mut cluster, leader)?;
        start(&mut cluster)?;
        let mut lost = 0;
        for id in &ids {
            lost +=
                usize::from(cluster.ask(leader, "GET", &format!("/v1/codeq/tasks/{id}"), &Value::Null)?.status == 404);
        }
        if lost > 0 {
            println!("with durability buffered, the cut lost {lost} of {} acknowledged tasks, as expected", ids.len());
            return Ok(());
        }
    }
    bail!("the cuts lost no task with durability buffered: they have no effect on this machine")
}

/// Cuts the power while clients create tasks, and returns the ids of the acknowledged ones. The nodes sync every 50 ms,
/// so on a slow machine a cut after the last creation would come too late.
fn cut_while_creating(cluster: &mut Cluster, leader: usize) -> Result<Vec<String>> {
    let addr = cluster.addr(leader);
    let (sender, acknowledged) = channel();
    for _ in 0..UNSYNCED_CONNECTIONS {
        let (sender, mut client) = (sender.clone(), Client::connect(addr)?);
        // The thread ends when the node closes the connection.
        std::thread::spawn(move || {
            let task = json!({ "command": "unsynced", "payload": 1 }).to_string();
            while let Ok(answer) = client.post("/v1/codeq/tasks", &task) {
                let id = answer.json().ok().and_then(|task| Some(task["id"].as_str()?.to_owned()));
                if id.is_some_and(|id| sender.send(id).is_err()) {
                    return;
                }
            }
        });
    }
    drop(sender);
    let next = |_| acknowledged.recv_timeout(PATIENCE).context("the cluster acknowledges no task");
    let mut ids = (0..UNSYNCED_TASKS).map(next).collect::<Result<Vec<String>>>()?;
    cut(cluster, &UNSYNCED_NODES)?;
    ids.extend(acknowledged);
    Ok(ids)
}

/// Ends the running nodes and drops what their disks have not stored. The disks are usable again afterwards.
fn cut(cluster: &mut Cluster, running: &[usize]) -> Result<()> {
    // A kill waits for the end of its process, and the other nodes would use this time to sync.
    running.iter().try_for_each(|place| cluster.pause(*place))?;
    running.iter().try_for_each(|place| cluster.kill(*place))?;
    cluster.disks.iter().try_for_each(Disk::cut_power)?;
    cluster.disks.iter().try_for_each(Disk::restore_power)
}
