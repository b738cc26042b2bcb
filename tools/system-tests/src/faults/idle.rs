//! Three idle nodes: they must write no entries, hold no elections and log almost nothing.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::faults::run::Run;

/// Time without a new entry after which the nodes count as idle.
const SETTLED: Duration = Duration::from_secs(5);

/// Duration of the measurement, in a quick run and in a full one.
const WATCHED: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(3_600)];

/// The lines with which a node reports a stall of itself or of another member.
const STALLS: [&str; 2] = ["node.paused", "health report"];

/// Maximum number of other new lines in a node's log.
const LINES_MAX: usize = 3;

/// What a node has done since its start.
struct Activity {
    /// Index of the last entry, and the term.
    end: [Value; 2],
    seconds: f64,
    lines: usize,
}

/// Measures the idle nodes.
pub(super) fn idle(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "idle", false)?.with_defaults().steady();
    cluster.start_all()?;
    let begun = Instant::now();
    wait_until_idle(&cluster)?;
    println!("from the start until the last entry: {} ms", (begun.elapsed() - SETTLED).as_millis());
    let watched = WATCHED[usize::from(!run.quick)];
    let before = (0..NODES).map(|place| done(&cluster, place)).collect::<Result<Vec<_>>>()?;
    std::thread::sleep(watched);
    for (place, before) in before.iter().enumerate() {
        let after = done(&cluster, place)?;
        let name = NAMES[place];
        ensure!(
            after.end == before.end,
            "{name} is idle, but its last index and term changed from {:?} to {:?}",
            before.end,
            after.end
        );
        let percent = 100.0 * (after.seconds - before.seconds) / watched.as_secs_f64();
        let lines = after.lines - before.lines;
        println!("{name} in {} s: no entries, no elections, {percent:.2} % CPU, {lines} log lines", watched.as_secs());
        ensure!(lines <= LINES_MAX, "{name} is idle, but wrote {lines} log lines, more than {LINES_MAX}");
    }
    Ok(())
}

/// Waits until the entries of the start have ended.
fn wait_until_idle(cluster: &Cluster) -> Result<()> {
    let mut last = (Vec::new(), Instant::now());
    wait_until("the nodes to become idle", || {
        let ends = (0..NODES).map(|place| Ok(done(cluster, place)?.end)).collect::<Result<Vec<_>>>()?;
        if ends != last.0 {
            last = (ends, Instant::now());
        }
        Ok(last.1.elapsed() >= SETTLED)
    })
}

fn done(cluster: &Cluster, place: usize) -> Result<Activity> {
    let seconds = harness::processor_seconds(cluster.process(place)?)?;
    let status = cluster.get(place, "/cluster/status")?.json()?;
    ensure!(status["lastIndex"].is_u64(), "{status}");
    let log = std::fs::read_to_string(cluster.log(place))?;
    Ok(Activity {
        end: [status["lastIndex"].clone(), status["term"].clone()],
        seconds,
        lines: log.lines().filter(|line| !STALLS.iter().any(|stall| line.contains(stall))).count(),
    })
}
