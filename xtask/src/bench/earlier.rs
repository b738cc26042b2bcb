//! Compares the cycles per second of this version with those of an earlier one, in alternating runs.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::bench::load::{CYCLES, Load};
use crate::bench::setup::Bench;
use crate::bench::three::{ROUNDS, start, url};
use crate::programs;

/// A shared machine changes its speed within seconds, so a small difference needs many short pairs.
const PAIRS: usize = 101;

pub(super) fn earlier(bench: &Bench, earlier: &Path) -> Result<String> {
    Ok(format!("### Against an earlier version\n\n{}\n{}", one_node(bench, earlier)?, three_nodes(bench, earlier)?))
}

fn one_node(bench: &Bench, earlier: &Path) -> Result<String> {
    let servers = [programs::start(earlier, &bench.folder.within("earlier"), &[])?, bench.start("this", &[])?];
    let load = Load { duration: Duration::from_secs(1), ..CYCLES };
    compare(bench, "one node", PAIRS, |which| load.run(&bench.codeq, &servers[which].url())?.cycles_per_second())
}

/// The client connects to the leader.
fn three_nodes(bench: &Bench, earlier: &Path) -> Result<String> {
    let load = Load { duration: bench.duration(CYCLES.duration), ..CYCLES };
    compare(bench, "three nodes", ROUNDS, |which| {
        let cluster = start([earlier, &bench.codeq][which])?;
        load.run(&bench.codeq, &url(&cluster, cluster.leader()?))?.cycles_per_second()
    })
}

/// `rate` measures the earlier version with 0, and this one with 1.
fn compare(bench: &Bench, nodes: &str, pairs: usize, rate: impl Fn(usize) -> Result<f64>) -> Result<String> {
    let (ratio, rows) = bench.rounds(nodes, pairs, |number| {
        let (first, second) = (rate(number % 2)?, rate(1 - number % 2)?);
        let (before, now) = if number % 2 == 0 { (first, second) } else { (second, first) };
        Ok((100.0 * now / before, format!("{before:.0} | {now:.0} | {:.0} %", 100.0 * now / before)))
    })?;
    Ok(format!(
        "With {nodes}, in cycles/s. Median ratio: **{ratio:.0} %**.\n\n\
         | pair | earlier | this | ratio |\n|---|---|---|---|\n{rows}"
    ))
}
