//! How long the operations of a cluster take, and what an idle one costs.

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use system_tests::cluster::{Cluster, NODES, wait_until};
use system_tests::faults::{self, Scenario, Size};

use crate::bench::failover::printing_to_stderr;
use crate::bench::load::thousands;
use crate::bench::setup::Bench;
use crate::bench::three;
use crate::docker::printed;
use crate::programs::{self, Folder};

pub(super) fn operations(bench: &Bench) -> Result<String> {
    let (rounds, elections, size) = if bench.quick { (1, 2, Size::Small) } else { (5, 100, Size::Full) };
    let fault = |scenario, rounds| printing_to_stderr(|| faults::measure(&bench.codeq, scenario, rounds, size));
    let [offline, online] = restores(&bench.codeq, bench.many())?;
    let mut rows = String::new();
    for (operation, times) in [
        ("`codeq join` of two nodes, until all three vote", joins(&bench.codeq, rounds)?),
        ("start with an empty data directory under load, until the node votes", fault(Scenario::Wipe, rounds)?),
        ("restore into an empty directory, until the node is ready", vec![offline]),
        ("restore into three running nodes, until they are ready", vec![online]),
        ("election, until every running node has its timeline", fault(Scenario::Elections, elections)?),
    ] {
        let longest = times.iter().max().copied().unwrap_or_default();
        writeln!(rows, "| {operation} | {} | {} ms |", times.len(), thousands(longest.as_millis() as u64))?;
    }
    Ok(format!(
        "### Operations\n\n\
         The backup has {} tasks. The busiest of three idle nodes uses {:.2} % of a core.\n\n\
         | operation | rounds | longest |\n|---|--:|--:|\n{rows}",
        thousands(bench.many()),
        idle_percent(bench)?,
    ))
}

fn idle_percent(bench: &Bench) -> Result<f64> {
    let (cluster, watched) = (three::start(&bench.codeq)?, bench.duration(Duration::from_secs(120)));
    // The first period contains the work of the start.
    let seconds = || -> Result<Vec<f64>> {
        std::thread::sleep(watched);
        (0..NODES).map(|place| harness::processor_seconds(cluster.process(place)?)).collect()
    };
    let used = seconds()?.into_iter().zip(seconds()?).map(|(before, after)| after - before);
    Ok(100.0 * used.fold(0.0, f64::max) / watched.as_secs_f64())
}

fn joins(codeq: &Path, rounds: u32) -> Result<Vec<Duration>> {
    let join = |_| {
        let mut cluster = Cluster::new(codeq, "bench-join", false)?.not_listed();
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
fn restores(codeq: &Path, created: u64) -> Result<[Duration; 2]> {
    let mut cluster = Cluster::new(codeq, "bench-restore", false)?;
    cluster.start_all()?;
    let run = |arguments: &[&str]| printed(Command::new(codeq).args(arguments).env_clear());
    let url = format!("http://{}", cluster.addr(0));
    let count = created.to_string();
    let fill = ["bench", "--url", &url, "--workload", "read", "--prefill", &count, "--commands", "64"];
    run(&[&fill[..], &["--duration", "100ms", "--no-verify"]].concat())?;
    let folder = Folder::new("bench-restored")?;
    let [file, again, data] = ["backup.tar", "again.tar", "data"].map(|name| folder.within(name).display().to_string());
    let is_whole = |saved: &str| -> Result<()> {
        // The measurement reads one task of its own, so the count may differ from the number created.
        let tasks: u64 = saved.split(' ').nth(2).unwrap_or_default().parse()?;
        ensure!(tasks >= created, "{saved}");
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
