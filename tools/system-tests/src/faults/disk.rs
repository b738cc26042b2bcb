//! Disks are full, fail or do not respond. Each node has a small disk of its own, and mounting it requires root.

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

/// Fills the leader's disk, and then all disks, to the last byte. No node may exit, and all must continue by themselves
/// when they have space again. At last, the leader's writes fail with another error, which must end it.
pub(super) fn disk_full(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "disk-full", false)?;
    cluster.mount_disks(DISK_BYTES)?;
    let mut rng = run.rng();
    for place in 0..NODES {
        spawn(&mut cluster, place)?;
    }
    run.under_load(&mut cluster, |cluster, shared| {
        for round in 1..=run.rounds(1, 5) {
            for has_majority in [true, false] {
                cluster.wait_until_whole()?;
                calm(&mut rng);
                let leader = cluster.leader()?;
                let places = if has_majority { vec![leader] } else { Vec::from_iter(0..NODES) };
                let mut watch = Watch::begin(shared);
                fill_until_waiting(cluster, &places)?;
                if has_majority {
                    cluster.leader_of(&Cluster::others(leader))?;
                } else {
                    cluster.kill(leader)?;
                    spawn(cluster, leader)?;
                    wait_until("the killed node to load its data", || {
                        Ok(cluster.get(leader, "/v1/codeq/usage").is_ok_and(|usage| usage.status == 200))
                    })?;
                }
                let make_room = || places.iter().try_for_each(|place| cluster.disks[*place].make_room());
                let (since, outage) = if has_majority {
                    let outage = watch.first_after(Instant::now())?;
                    make_room().map(|()| ("the change of the leader", outage))?
                } else {
                    make_room()?;
                    ("the return of space", watch.first_after(Instant::now())?)
                };
                cluster.check_running()?;
                println!("round {round}: {} full disks; first write {outage:.1?} after {since}", places.len());
            }
        }
        cluster.wait_until_whole()?;
        fail_writes(cluster)
    })
}

/// Fills disks until each of their nodes has said that it waits for space. That includes the space that it releases.
fn fill_until_waiting(cluster: &Cluster, places: &[usize]) -> Result<()> {
    wait_until("the nodes to wait for space", || {
        places.iter().try_fold(true, |all_wait, place| {
            cluster.disks[*place].fill(0)?;
            Ok(cluster.get(*place, "/cluster/status")?.json()?["alarms"].to_string().contains("waits with its writes")
                && all_wait)
        })
    })
}

/// Makes the leader's writes fail, checks how it exits, and starts it again.
fn fail_writes(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader()?;
    forbid_growth(cluster.process(leader)?)?;
    let (status, printed) = cluster.wait_until_ended(leader)?;
    let lines = printed.lines().filter(|line| says_why(line, cluster.data(leader))).count();
    ensure!(
        status == Some(STORAGE_FAILED) && lines == 1,
        "expected {} to exit with one error about its disk; it exited with status {status:?}:\n{printed}",
        NAMES[leader]
    );
    spawn(cluster, leader)?;
    cluster.wait_until_ready(leader)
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

/// Starts a node that ignores SIGXFSZ, so that a write beyond the limit fails instead of killing the process.
fn spawn(cluster: &mut Cluster, place: usize) -> Result<()> {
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
