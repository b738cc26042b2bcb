//! Three nodes whose syncs are delayed.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use system_tests::cluster::{Ailments, Cluster, NODES};

use crate::bench::load::{CYCLES, Load, thousands};
use crate::bench::setup::{Bench, note};
use crate::bench::three::{all_urls, url};

/// Time that is added to each sync of one slow disk, and of disks that are all slow, in milliseconds.
const ONE_SLOW_MS: i64 = 200;
const ALL_SLOW_MS: i64 = 50;

/// Length of each measurement while the cluster recovers.
const SLICE: Duration = Duration::from_secs(1);

/// Time after which the benchmark stops waiting for the recovery.
const RECOVERY_MAX: Duration = Duration::from_secs(120);

/// Measures the recovery from a slow disk of the leader, and the latencies with three slow disks.
pub(super) fn slow_disks(bench: &Bench) -> Result<String> {
    Ok(format!("### Slow disks\n\n{}\n\n{}", slow_leader(bench)?, all_slow(bench)?))
}

fn start(bench: &Bench) -> Result<Cluster> {
    let mut cluster = Cluster::new(&bench.codeq, "bench", false)?.with_defaults().with_ailments()?;
    cluster.start_all()?;
    Ok(cluster)
}

fn slow_leader(bench: &Bench) -> Result<String> {
    note("slow disks: the leader's");
    let cluster = start(bench)?;
    let rate = |duration| Load { duration, ..CYCLES }.run(&bench.codeq, &all_urls(&cluster))?.cycles_per_second();
    let before = rate(bench.duration(CYCLES.duration))?;
    cluster.afflict(cluster.leader()?, Ailments { sync_ms: ONE_SLOW_MS, ..Ailments::default() })?;
    let begun = Instant::now();
    while rate(SLICE)? < before / 2.0 && !bench.quick {
        ensure!(begun.elapsed() < RECOVERY_MAX, "the rate has not recovered after {RECOVERY_MAX:?}");
    }
    let recovery = begun.elapsed();
    let after = rate(bench.duration(CYCLES.duration))?;
    Ok(format!(
        "Three nodes, {} connections at all of them, {} cycles/s. With {ONE_SLOW_MS} ms added to each sync of the \
         leader,\nhalf of that rate was back after **{:.0} s**. The rate was then {:.0} % of the first.",
        CYCLES.connections,
        thousands(before.round() as u64),
        recovery.as_secs_f64(),
        100.0 * after / before,
    ))
}

fn all_slow(bench: &Bench) -> Result<String> {
    note("slow disks: all");
    let cluster = start(bench)?;
    (0..NODES)
        .try_for_each(|place| cluster.afflict(place, Ailments { sync_ms: ALL_SLOW_MS, ..Ailments::default() }))?;
    let leader = cluster.leader()?;
    let writes = Load { duration: bench.duration(2 * CYCLES.duration), ..CYCLES };
    let reads = Load { workload: "read", connections: 4, rate: Some(200), ..writes };
    let mut rows = String::new();
    for (name, place) in [("the leader", leader), ("a follower", Cluster::others(leader)[0])] {
        let run = |load: &Load| load.run(&bench.codeq, &url(&cluster, place));
        let (written, read) = std::thread::scope(|scope| {
            let reader = scope.spawn(|| run(&reads));
            (run(&writes), reader.join())
        });
        let (read, written) = (read.map_err(|_| anyhow!("the reader panicked"))??, written?);
        let cells = [(&read, "read"), (&written, "create")].map(|(figures, kind)| -> Result<String> {
            let in_syncs = |at| Ok::<_, anyhow::Error>(figures.millis(kind, at)? / ALL_SLOW_MS as f64);
            Ok(format!("{:.2} / {:.2}", in_syncs("p50")?, in_syncs("p99")?))
        });
        let [read, written] = cells;
        rows += &format!("| {name} | {} | {} |\n", read?, written?);
    }
    Ok(format!(
        "With {ALL_SLOW_MS} ms added to each sync of all nodes, under the same load. Latencies are p50 / p99, in \
         units of {ALL_SLOW_MS} ms.\n\n| clients at | linearizable read | creation |\n|---|--:|--:|\n{rows}"
    ))
}
