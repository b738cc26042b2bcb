//! The leader's disk is full or does not respond. The node must stop or wait and report the reason, while the other
//! nodes continue.
//!
//! If this process may mount file systems, each node gets a small disk of its own and the test fills the leader's.
//! Otherwise the test limits the file size of the leader's process, so that its writes fail with another error code.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::faults::figures::Watch;
use crate::faults::run::{Run, calm};

/// Size of a node's disk, in bytes.
const DISK_BYTES: u64 = 192 << 20;

/// Exit status of `codeq serve` after a disk failure.
const STORAGE_FAILED: i32 = 9;

/// Fills the leader's disk, then frees the space and restarts the leader.
pub(super) fn disk_full(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "disk-full", false)?;
    if let Err(why) = cluster.mount_disks(DISK_BYTES) {
        println!("limiting the file size instead: {why:#}");
    }
    let mut rng = run.rng();
    for place in 0..NODES {
        spawn(&mut cluster, place)?;
    }
    run.under_load(&mut cluster, |cluster, shared| {
        for round in 1..=run.rounds(1, 5) {
            cluster.wait_until_whole()?;
            calm(&mut rng);
            let leader = cluster.leader()?;
            let mut watch = Watch::begin(shared);
            let full = Instant::now();
            match cluster.disks.get(leader) {
                Some(disk) => disk.fill(0)?,
                None => forbid_growth(cluster.process(leader)?)?,
            }
            let (status, printed) = cluster.wait_until_ended(leader)?;
            let ended = Instant::now();
            let lines: Vec<&str> = printed.lines().filter(|line| says_why(line, cluster.data(leader))).collect();
            ensure!(
                status == Some(STORAGE_FAILED) && lines.len() == 1,
                "expected {} to exit with one error about its disk; it exited with status {status:?}:\n{printed}",
                NAMES[leader]
            );
            let outage = watch.first_after(ended)?;
            println!(
                "round {round}: {} exited after {} ms, first acknowledged write {} ms later; its error: {}",
                NAMES[leader],
                (ended - full).as_millis(),
                outage.as_millis(),
                lines[0]
            );
            if let Some(disk) = cluster.disks.get(leader) {
                disk.make_room()?;
            }
            spawn(cluster, leader)?;
            cluster.wait_until_ready(leader)?;
        }
        Ok(())
    })
}

/// Freezes the leader's disk. Another node must take over, and the old leader must report that it is not alive until
/// the disk responds.
pub(super) fn disk_frozen(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "disk-frozen", false)?;
    cluster.mount_disks(DISK_BYTES)?;
    run.under_load(&mut cluster, |cluster, shared| {
        for round in 1..=run.rounds(1, 10) {
            cluster.wait_until_whole()?;
            let leader = cluster.leader()?;
            let mut watch = Watch::begin(shared);
            let frozen = Instant::now();
            let disk = cluster.disks[leader].freeze()?;
            let next = cluster.leader_of(&Cluster::others(leader))?;
            let outage = watch.first_after(frozen)?;
            wait_until("the node with the frozen disk to fail its liveness check", || {
                Ok(cluster.get(leader, "/livez")?.status == 503)
            })?;
            drop(disk);
            println!(
                "round {round}: froze the disk of {}, first acknowledged write after {} ms, new leader {}",
                NAMES[leader],
                outage.as_millis(),
                NAMES[next]
            );
        }
        Ok(())
    })
}

/// Whether a log line reports that the server failed because of a file in `data`.
fn says_why(line: &str, data: &Path) -> bool {
    line.contains("server.failed") && line.contains(&*data.to_string_lossy())
}

/// Starts a node. Without a disk of its own, the node ignores SIGXFSZ, so that a write beyond the limit fails instead
/// of killing the process.
fn spawn(cluster: &mut Cluster, place: usize) -> Result<()> {
    if !cluster.disks.is_empty() {
        return cluster.spawn(place);
    }
    let mut command = Command::new("sh");
    command.args(["-c", "trap '' XFSZ; exec \"$0\" \"$@\""]).arg(cluster.program(place));
    cluster.spawn_as(place, command, &[])
}

/// Prevents the files of a process from growing.
fn forbid_growth(process: u32) -> Result<()> {
    let mut limit = Command::new("prlimit");
    let status = limit.args(["--pid", &process.to_string(), "--fsize=4096"]).status().context("cannot run prlimit")?;
    ensure!(status.success(), "prlimit failed");
    Ok(())
}
