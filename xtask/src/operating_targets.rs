//! `cargo xtask operating-targets`: measures cluster operations and compares each figure with its target. Exits with an
//! error if a target is missed.
//!
//! Each figure is the worst of several rounds with the release build on this machine.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::Value;
use system_tests::cluster::{Cluster, NODES, wait_until};
use system_tests::faults::{self, Scenario, Size};

use crate::docker::{Engine, docker, printed};
use crate::image::{self, IMAGE_BYTES_MAX, TAGS};
use crate::programs::{self, Folder, Program};

#[derive(Args)]
pub(crate) struct OperatingTargetsArgs {
    #[command(flatten)]
    program: Program,
    /// Rounds per measurement.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Elections to run with one group and again with four. Leaders are killed, paused or asked to transfer leadership,
    /// while every node is asked every 10 ms whether it leads.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    elections: u32,
    /// Skip the image size, which requires Docker.
    #[arg(long)]
    no_image: bool,
}

/// From `codeq join` on a node without a cluster until all three nodes vote.
const JOIN_TARGET: Duration = Duration::from_secs(3);

/// From the start of a node with an empty data directory until it votes.
const VOTER_TARGET: Duration = Duration::from_secs(10);

/// From an election until its timeline is complete on every running node, also while one node hangs.
const TIMELINE_TARGET: Duration = Duration::from_secs(1);

/// From a backup of `RESTORED_TASKS` tasks until nodes serve them.
const RESTORE_TARGET: Duration = Duration::from_secs(60);
const RESTORED_TASKS: u64 = 1_000_000;

/// Runs the measurements and prints one line per target.
///
/// # Errors
/// Fails if a target is missed.
pub(crate) fn run(args: &OperatingTargetsArgs) -> Result<()> {
    let codeq = args.program.path()?;
    let mut all = report("codeq join of two nodes, until all three vote", JOIN_TARGET, &joins(&codeq, args.rounds)?);
    all &= report(
        "start of a node with an empty data directory under load, until it votes",
        VOTER_TARGET,
        &faults::measure(&codeq, Scenario::Wipe, args.rounds, Size::Full)?,
    );
    let [offline, online] = restores(&codeq)?;
    all &= report(
        "codeq snapshot restore of 1000000 tasks into an empty directory, until ready",
        RESTORE_TARGET,
        &[offline],
    );
    all &= report(
        "codeq snapshot restore --yes of 1000000 tasks into three nodes, until ready",
        RESTORE_TARGET,
        &[online],
    );
    // Returns an error if two nodes ever claim leadership at the same time.
    let timelines = faults::measure(&codeq, Scenario::Elections, args.elections, Size::Full)?;
    println!("PASS {} elections each with one group and with four: never two leaders at the same time", args.elections);
    all &= report("election, until its timeline is complete on every running node", TIMELINE_TARGET, &timelines);
    if !args.no_image {
        let _engine = Engine::running()?;
        image::build(&codeq)?;
        let bytes: u64 = docker(&["image", "inspect", "--format", "{{.Size}}", TAGS[0]])?.trim().parse()?;
        let met = bytes <= IMAGE_BYTES_MAX;
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        println!("{} image: {:.1} MiB, target {:.0} MiB", word(met), mib(bytes), mib(IMAGE_BYTES_MAX));
        all &= met;
    }
    ensure!(all, "at least one target is missed; see the FAIL lines above");
    Ok(())
}

fn word(met: bool) -> &'static str {
    if met { "PASS" } else { "FAIL" }
}

fn report(what: &str, target: Duration, took: &[Duration]) -> bool {
    let worst = took.iter().max().copied().unwrap_or_default();
    let all: Vec<String> = took.iter().map(|took| took.as_millis().to_string()).collect();
    println!("{} {what}: {} ms, target {} ms", word(worst <= target), all.join(", "), target.as_millis());
    worst <= target
}

fn joins(codeq: &Path, rounds: u32) -> Result<Vec<Duration>> {
    let join = |_| {
        let mut cluster = Cluster::new(codeq, "targets-join", false)?.not_listed();
        for place in 0..NODES {
            cluster.spawn(place)?;
            wait_until("a node to answer", || Ok(cluster.get(place, "/healthz").is_ok()))?;
        }
        let [b, c] = [1, 2].map(|place| cluster.peer_addrs(place).1.to_string());
        let begun = Instant::now();
        cluster.command(0, &["join", &b, &c])?;
        cluster.wait_until_whole()?;
        Ok(begun.elapsed())
    };
    (0..rounds).map(join).collect()
}

/// Backs up three nodes and restores the backup into an empty data directory and into the three nodes.
fn restores(codeq: &Path) -> Result<[Duration; 2]> {
    let mut cluster = Cluster::new(codeq, "targets-restore", false)?;
    cluster.start_all()?;
    let run = |arguments: &[&str]| printed(Command::new(codeq).args(arguments).env_clear());
    let url = format!("http://{}", cluster.addr(0));
    let count = RESTORED_TASKS.to_string();
    let fill = ["bench", "--url", &url, "--workload", "read", "--prefill", &count, "--commands", "64"];
    run(&[&fill[..], &["--duration", "100ms", "--no-verify"]].concat())?;
    let folder = Folder::new("targets-restored")?;
    let [file, again, data] = ["backup.tar", "again.tar", "data"].map(|name| folder.within(name).display().to_string());
    let is_whole = |saved: &str| -> Result<()> {
        // The measurement reads one task of its own, so the count may differ from the number created.
        let tasks: u64 = saved.split(' ').nth(2).unwrap_or_default().parse()?;
        ensure!(tasks >= RESTORED_TASKS, "{saved}");
        Ok(())
    };
    is_whole(&cluster.command(0, &["snapshot", "save", &file])?)?;
    let manifest: Value = serde_json::from_str(&run(&["snapshot", "inspect", &file, "-o", "json"])?)?;
    let shards = manifest["groups"].as_array().map_or(0, Vec::len).to_string();

    let begun = Instant::now();
    cluster.command(0, &["snapshot", "restore", &file, "--yes"])?;
    (0..NODES).try_for_each(|place| cluster.wait_until_ready(place))?;
    let online = begun.elapsed();
    is_whole(&cluster.command(0, &["snapshot", "save", &again])?)?;
    drop(cluster);

    let begun = Instant::now();
    run(&["snapshot", "restore", &file, "--node-id", "restored", "--data-dir", &data])?;
    let server = programs::start(codeq, Path::new(&data), &["--node-id", "restored", "--shards", &shards])?;
    let offline = begun.elapsed();
    server.process.kill()?;
    Ok([offline, online])
}
