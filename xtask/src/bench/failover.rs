//! How long writes pause when a cluster loses its leader. The scenarios of `cargo xtask faults` do the work, and fail
//! if an acknowledged operation is lost.

use std::fmt::Write;

use anyhow::Result;
use nix::unistd::{dup, dup2_stdout};
use system_tests::faults::{self, Scenario, Size};

use crate::bench::load::thousands;
use crate::bench::setup::Bench;

/// Each scenario with its rounds and its name in the table.
const FAULTS: [(Scenario, u32, &str); 3] = [
    (Scenario::KillLeader, 100, "killed (SIGKILL)"),
    (Scenario::KillLeaderOfShards, 100, "killed, with four shards"),
    (Scenario::StopLeader, 11, "stopped (SIGTERM)"),
];

pub(super) fn failover(bench: &Bench) -> Result<String> {
    let mut rows = String::new();
    for (scenario, rounds, fault) in FAULTS {
        let rounds = if bench.quick { 1 } else { rounds };
        let mut gaps = printing_to_stderr(|| faults::measure(&bench.codeq, scenario, rounds, Size::Full))?;
        gaps.sort_unstable();
        let percentile = |percent: usize| gaps[(gaps.len() * percent).div_ceil(100) - 1];
        let [middle, slow, longest] = [50, 99, 100].map(|percent| thousands(percentile(percent).as_millis() as u64));
        writeln!(rows, "| {fault} | {rounds} | {middle} ms | {slow} ms | {longest} ms |")?;
    }
    Ok(format!(
        "### Failover\n\n\
         The longest gap between acknowledged writes of three nodes under load, with the default timeouts. After a \
         kill, it is that of\nthe slowest queue. \
         No acknowledged operation was lost or took effect twice.\n\n\
         | the leader is | rounds | median | 99th percentile | longest |\n|---|--:|--:|--:|--:|\n{rows}"
    ))
}

/// Runs `work` with its standard output sent to standard error. The scenarios print each round, which is progress here
/// and not a part of the page.
pub(super) fn printing_to_stderr<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let page = dup(std::io::stdout())?;
    dup2_stdout(std::io::stderr())?;
    let result = work();
    dup2_stdout(page)?;
    result
}
