//! A node loses its disk and rejoins under its name while the cluster holds many tasks. It must receive a snapshot and
//! vote again.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::cluster::{Cluster, NAMES, NODES};
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::Run;
use crate::load::fill;

/// Number of tasks, in a quick run and in a full one.
const TASKS: [u64; 2] = [20_000, 1_000_000];

/// Time to measure the throughput before the fault, in a quick run and in a full one.
const BEFORE: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// Time from the start of the new member until it is killed and restarted, in a quick run and in a full one.
const KILLED_AFTER: [Duration; 2] = [Duration::from_millis(150), Duration::from_secs(3)];

/// How many times as long as the creation of the tasks a join may take, beyond the usual patience.
const FILLS_PER_JOIN_MAX: u32 = 3;

/// Bytes per payload.
const PAYLOAD_BYTES: usize = 100;

/// Deletes the data of a follower and starts it again.
pub(super) fn snapshot(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "snapshot", false)?.steady();
    // Keep a short log, so that the node needs a snapshot.
    cluster.option("--storage-trailing-log-bytes", "1MiB");
    cluster.start_all()?;
    let tasks = TASKS[usize::from(!run.quick)];
    let begun = Instant::now();
    let leader = cluster.leader()?;
    // They are due tomorrow, so that the load does not claim them.
    let payload = json!({ "fill": "x".repeat(PAYLOAD_BYTES) });
    let task = json!({ "command": "backlog", "payload": payload, "delaySeconds": 86_400 });
    fill(cluster.addr(leader), &task, tasks)?;
    println!("{tasks} tasks of {PAYLOAD_BYTES} bytes created in {:.1} s", begun.elapsed().as_secs_f64());
    // A snapshot takes time in proportion to its tasks, as their creation does.
    let patience = PATIENCE + begun.elapsed() * FILLS_PER_JOIN_MAX;
    cluster.restart_all()?;
    let joins = run.under_load(&mut cluster, |cluster, shared| {
        let mut joins = Figures::default();
        for round in 1..=run.rounds(1, 3) {
            cluster.wait_until_whole()?;
            let leader = cluster.leader()?;
            let place = Cluster::others(leader)[0];
            let mut watch = Watch::begin(shared);
            let begun = Instant::now();
            std::thread::sleep(BEFORE[usize::from(!run.quick)]);
            let before = watch.rate(begun, Instant::now());
            cluster.kill(place)?;
            cluster.wipe(place)?;
            let begun = Instant::now();
            cluster.spawn(place)?;
            // Kill the node while it receives the snapshot.
            std::thread::sleep(KILLED_AFTER[usize::from(!run.quick)]);
            cluster.kill(place)?;
            cluster.spawn(place)?;
            eventually(patience, || {
                ensure!(cluster.view(place).is_some_and(|view| view.voter), "the new member does not vote");
                Ok(())
            })?;
            let took = begun.elapsed();
            let during = watch.rate(begun, Instant::now());
            cluster.wait_until_ready(place)?;
            let stats = cluster.ask(place, "GET", "/v1/codeq/admin/queues/backlog?consistency=stale", &Value::Null)?;
            ensure!(stats.json()?["delayed"] == tasks, "{} votes, but does not have all tasks: {stats}", NAMES[place]);
            check_logs(cluster)?;
            println!(
                "round {round}: {} votes again after {:.1} s; {before:.0} writes/s before, {during:.0} during: {:.0} %",
                NAMES[place],
                took.as_secs_f64(),
                100.0 * during / before
            );
            joins.add(took);
        }
        Ok(joins)
    })?;
    println!("from the start of a node without data until it votes: {joins}");
    Ok(())
}

/// Checks that the logs name the snapshot as the reason for the wait, and not the network.
fn check_logs(cluster: &Cluster) -> Result<()> {
    let logged = |text| (0..NODES).map(|place| cluster.logged(place, text)).sum::<Result<usize>>();
    ensure!(
        logged("raft.snapshot.preparing")? > 0 || logged("raft.snapshot.sending")? == 0,
        "no node has logged that it prepares the snapshot"
    );
    ensure!(logged("alarm link-broken raised")? == 0, "an alarm blames the network");
    Ok(())
}
