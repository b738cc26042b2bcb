//! Sections with three nodes. The nodes run on one machine and share its cores and its disk with the client.

use std::fmt::Write;
use std::path::Path;

use anyhow::Result;
use system_tests::cluster::{Cluster, NODES};

use crate::bench::load::{CYCLES, Load, median, thousands};
use crate::bench::setup::{Bench, note};

/// Runs of each kind, alternating.
pub(super) const ROUNDS: usize = 5;

pub(super) fn start(program: &Path) -> Result<Cluster> {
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
