//! Compares one node with four shards and one node with one shard, in alternating runs.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::bench::load::{CYCLES, Load, median, thousands};
use crate::bench::quotas::{Limited, PERIOD, QUOTA};
use crate::bench::setup::{Bench, note};
use crate::bench::threads::ThreadTimes;

const ROUNDS: usize = 5;

const SHARDS: u32 = 4;

/// With quotas, both servers have the threads that are the default on this number of cores.
const CORES: &str = "16";

const STREAMS: Load = Load { workload: "stream", connections: 64, commands: 64, payload_bytes: 100, ..CYCLES };
const SPREAD: Load = Load { commands: 1, ..STREAMS };
const HTTP: Load = Load { connections: 128, commands: 64, ..CYCLES };

/// A row of the table. The only queue of a load is spread.
struct Case {
    title: &'static str,
    load: Load,
    has_quotas: bool,
}

const CASES: [Case; 5] = [
    Case { title: "streams, 64 queues", load: STREAMS, has_quotas: true },
    Case { title: "streams, one spread queue", load: SPREAD, has_quotas: true },
    Case { title: "streams, 64 queues", load: STREAMS, has_quotas: false },
    Case { title: "streams, one spread queue", load: SPREAD, has_quotas: false },
    Case { title: "HTTP, 64 queues", load: HTTP, has_quotas: false },
];

/// The lengths of a run with and without quotas. Both include checkpoints.
const LIMITED_RUN: Duration = Duration::from_secs(10);
const FREE_RUN: Duration = Duration::from_secs(3);

/// Shares of the processor time of a server with four shards.
#[derive(Clone, Copy)]
struct Shares {
    /// What the loop does while the pool waits.
    serial: f64,
    /// The steps that run side by side.
    steps: f64,
    log: f64,
}

pub(super) fn shards(bench: &Bench) -> Result<String> {
    let rounds = if bench.quick { 1 } else { ROUNDS };
    let (mut rows, mut shares) = (String::new(), Vec::new());
    for case in &CASES {
        let quotas = if case.has_quotas { "yes" } else { "no" };
        let [mut ones, mut fours, mut ratios] = [(); 3].map(|()| Vec::new());
        for round in 1..=rounds {
            let ((one, _), (four, seconds)) = (measure(bench, case, 1)?, measure(bench, case, SHARDS)?);
            note(&format!("shards: {}, quotas: {quotas}, round {round}: {one:.0} and {four:.0}", case.title));
            shares.extend(seconds.filter(|_| case.load.commands > 1).as_ref().map(Shares::of));
            ones.push(one);
            fours.push(four);
            ratios.push(four / one);
        }
        ratios.sort_by(f64::total_cmp);
        let (low, high, ratio) = (ratios[0], ratios[rounds - 1], median(ratios));
        let [one, four] = [ones, fours].map(|rates| thousands(median(rates).round() as u64));
        writeln!(rows, "| {} | {quotas} | {one} | {four} | {ratio:.2} ({low:.2}–{high:.2}) |", case.title)?;
    }
    shares.sort_by(|one, other| one.serial.total_cmp(&other.serial));
    let shares = shares[shares.len() / 2];
    Ok(format!(
        "### Four shards against one\n\n\
         Cycles per second of one node: medians of {rounds} rounds. With quotas, the server has the threads of {CORES} \
         cores,\nand each may run for {QUOTA:?} in {PERIOD:?}.\n\n\
         | load | quotas | one shard | four shards | ratio: median (range) |\n|---|---|--:|--:|--:|\n{rows}\n\
         Quotas stand in for cores. They hide contention for locks, caches and the disk, and the wait for the slowest \
         shard of a turn.\nWith four shards and 64 queues, {:.1} % of the server's processor time remains on the loop \
         alone, and {:.1} % on the log's thread.\nWith a shard for each core, the ceiling is therefore {:.0} times the \
         rate of one core on 8 cores, and {:.0} times on 32.",
        100.0 * shares.serial,
        100.0 * shares.log,
        shares.ceiling(8.0),
        shares.ceiling(32.0),
    ))
}

/// Returns the rate of a new server, and with quotas the processor time of its threads.
fn measure(bench: &Bench, case: &Case, shards: u32) -> Result<(f64, Option<BTreeMap<String, f64>>)> {
    let (shards, spreads) = (format!("--shards={shards}"), format!("--spread-queues={}", case.load.commands == 1));
    let duration = bench.duration(if case.has_quotas { LIMITED_RUN } else { FREE_RUN });
    let rate = |url: &str| Load { duration, ..case.load.clone() }.run(&bench.codeq, url)?.cycles_per_second();
    if !case.has_quotas {
        let server = bench.start("shards", &[&shards, &spreads])?;
        return Ok((rate(&server.url())?, None));
    }
    let options = [&shards, &spreads, "--http-threads", CORES, "--shard-threads", CORES];
    let limited = Limited::new(bench.start("shards", &options)?)?;
    let times = ThreadTimes::begin(&limited.server);
    let rate = rate(&limited.server.url())?;
    ensure!(bench.quick || limited.throttled()? > duration / 2, "no quota has limited the rate; use an idle machine");
    Ok((rate, Some(times.seconds())))
}

impl Shares {
    fn of(seconds: &BTreeMap<String, f64>) -> Shares {
        let share = |name: &str| seconds.get(name).unwrap_or(&0.0) / seconds.values().sum::<f64>();
        // The loop runs as many steps as each thread of the pool.
        let of_thread = share("codeq-apply") / f64::from(SHARDS - 1);
        let serial = (share("codeq-loop") - of_thread).max(0.0);
        Shares { serial, steps: of_thread * f64::from(SHARDS), log: share("codeq-log") }
    }

    /// Returns the highest rate on `cores`, as a multiple of that on one core.
    fn ceiling(self, cores: f64) -> f64 {
        cores.min(1.0 / (self.serial + self.steps / cores).max(self.log))
    }
}

#[test]
fn the_loop_or_the_cores_bound_the_rate() {
    let seconds = [("codeq-loop", 12.0), ("codeq-apply", 24.0), ("codeq-log", 2.0), ("codeq-edge-0", 62.0)];
    let shares = Shares::of(&seconds.map(|(name, seconds)| (name.to_owned(), seconds)).into());
    assert_eq!([8.0, 32.0].map(|cores| shares.ceiling(cores).round()), [8.0, 20.0]);
}
