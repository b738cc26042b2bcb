//! Three idle nodes: they must write no entries, hold no elections, log almost nothing and use almost no CPU time.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::is_timed;
use serde_json::Value;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::faults::run::Run;

/// Time without a new entry after which the nodes count as idle.
const SETTLED: Duration = Duration::from_secs(5);

/// Duration of the measurement, in a quick run and in a full one.
const WATCHED: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(3_600)];

/// Maximum CPU time, in percent of one processor. Only a full, timed run checks it: 15 s are too short.
const BUSY_MAX_PERCENT: f64 = 1.0;

/// Maximum number of new lines in a node's log, in a timed run. A node logs the stalls of a busy machine.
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
    wait_until_idle(&cluster)?;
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
        ensure!(
            !is_timed() || lines <= LINES_MAX,
            "{name} is idle, but wrote {lines} log lines, more than {LINES_MAX}"
        );
        ensure!(
            run.quick || !is_timed() || percent < BUSY_MAX_PERCENT,
            "{name} is idle, but used {percent:.2} % CPU, more than {BUSY_MAX_PERCENT}"
        );
    }
    Ok(())
}

/// Waits until the entries of the start have ended. A timed run allows one period of [`SETTLED`] for them.
fn wait_until_idle(cluster: &Cluster) -> Result<()> {
    let mut last = (Vec::new(), Instant::now());
    wait_until("the nodes to become idle", || {
        let ends = (0..NODES).map(|place| Ok(done(cluster, place)?.end)).collect::<Result<Vec<_>>>()?;
        if ends != last.0 && !is_timed() {
            last = (ends, Instant::now());
        }
        Ok(last.1.elapsed() >= SETTLED)
    })
}

fn done(cluster: &Cluster, place: usize) -> Result<Activity> {
    let seconds = harness::processor_seconds(cluster.process(place)?)?;
    let status = cluster.get(place, "/cluster/status")?.json()?;
    ensure!(status["lastIndex"].is_u64(), "{status}");
    let log = Cluster::logs("idle").join(NAMES[place]).with_extension("log");
    Ok(Activity {
        end: [status["lastIndex"].clone(), status["term"].clone()],
        seconds,
        lines: std::fs::read_to_string(log)?.lines().count(),
    })
}
