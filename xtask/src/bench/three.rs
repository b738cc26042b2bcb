//! Sections with three nodes. The nodes run on one machine and share its cores and its disk with the client.

use std::fmt::Write;
use std::path::Path;

use anyhow::Result;
use system_tests::cluster::{Cluster, NODES};

use crate::bench::load::{Load, median, thousands};
use crate::bench::sections::CYCLES;
use crate::bench::setup::{Bench, note};

/// Runs of each kind, alternating.
const ROUNDS: usize = 5;

/// Connections of the reading clients.
const READERS: u32 = 8;

fn start(program: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::new(program, "bench", false)?.with_defaults();
    cluster.start_all()?;
    Ok(cluster)
}

pub(super) fn url(cluster: &Cluster, place: usize) -> String {
    format!("http://{}", cluster.addr(place))
}

pub(super) fn all_urls(cluster: &Cluster) -> String {
    (0..NODES).map(|place| url(cluster, place)).collect::<Vec<_>>().join(",")
}

/// Compares three nodes of this version with three of an earlier one. The client connects to the leader.
pub(super) fn against_earlier(bench: &Bench, earlier: &Path) -> Result<String> {
    let load = Load { duration: bench.duration(CYCLES.duration), ..CYCLES };
    let rate = |program: &Path| {
        let cluster = start(program)?;
        load.run(&bench.codeq, &url(&cluster, cluster.leader()?))?.cycles_per_second()
    };
    let (ratio, rows) = bench.rounds("three nodes against earlier ones", ROUNDS, |_| {
        let (before, now) = (rate(earlier)?, rate(&bench.codeq)?);
        Ok((100.0 * now / before, format!("{before:.0} | {now:.0} | {:.0} %", 100.0 * now / before)))
    })?;
    Ok(format!(
        "With three nodes, in cycles/s. Median ratio: **{ratio:.0} %** (target: at least 100 %).\n\n\
         | round | earlier | this | ratio |\n|---|---|---|---|\n{rows}"
    ))
}

/// Compares three nodes with one node. The client connects to the leader only, or to all nodes.
pub(super) fn against_one(bench: &Bench) -> Result<String> {
    let mut rows = String::new();
    let rounds = if bench.quick { 1 } else { ROUNDS };
    for connections in [32, 128] {
        let load = Load { connections, duration: bench.duration(CYCLES.duration), ..CYCLES };
        let [mut alone, mut at_leader, mut spread] = [(); 3].map(|()| Vec::new());
        for number in 1..=rounds {
            note(&format!("three nodes: {connections} connections, round {number}"));
            let server = bench.start("one", &[])?;
            let one = load.run(&bench.codeq, &server.url())?.cycles_per_second()?;
            server.process.kill()?;
            let cluster = start(&bench.codeq)?;
            let leader = load.run(&bench.codeq, &url(&cluster, cluster.leader()?))?.cycles_per_second()?;
            let all = load.run(&bench.codeq, &all_urls(&cluster))?.cycles_per_second()?;
            alone.push(one);
            at_leader.push(100.0 * leader / one);
            spread.push(100.0 * all / one);
        }
        let one = thousands(median(alone).round() as u64);
        writeln!(rows, "| {connections} | {one} | {:.0} % | {:.0} % |", median(at_leader), median(spread))?;
    }
    Ok(format!(
        "### Three nodes against one, over HTTP\n\n\
         `codeq bench` with one task per request: medians of {rounds} rounds of {:?}, and of their ratios.\n\n\
         | connections | one node, cycles/s | three nodes, clients at the leader | clients at all nodes |\n\
         |--:|--:|--:|--:|\n{rows}",
        bench.duration(CYCLES.duration),
    ))
}

/// Compares linearizable reads by id at a follower with reads at the leader.
pub(super) fn follower_reads(bench: &Bench) -> Result<String> {
    let cluster = start(&bench.codeq)?;
    let leader = cluster.leader()?;
    let follower = Cluster::others(leader)[0];
    let load = Load { workload: "read", connections: READERS, duration: bench.duration(CYCLES.duration), ..CYCLES };
    // The median latency, and the cells of the table.
    let measure = |place| -> Result<(f64, String)> {
        let figures = load.run(&bench.codeq, &url(&cluster, place))?;
        let (median, slow) = (figures.millis("read", "p50")?, figures.millis("read", "p99")?);
        Ok((median, format!("{median:.2} / {slow:.2} | {:.0}", figures.cycles_per_second()?)))
    };
    let (ratio, rows) = bench.rounds("follower reads", ROUNDS, |_| {
        let ((near, at_leader), (far, at_follower)) = (measure(leader)?, measure(follower)?);
        Ok((far / near, format!("{at_leader} | {at_follower} | {:.1}", far / near)))
    })?;
    Ok(format!(
        "### Reads at a follower\n\n\
         Linearizable reads of a task by id with {READERS} connections, at the leader and at a follower, in runs of \
         {:?}. Latencies are p50 / p99 in ms. Median ratio of p50: **{ratio:.1}** (target: at most 3).\n\n\
         | round | leader | reads/s | follower | reads/s | ratio |\n|---|---|---|---|---|---|\n{rows}",
        load.duration,
    ))
}
