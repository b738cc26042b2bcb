//! The processor time of a server's threads.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use harness::Server;

use crate::bench::load::{CYCLES, Load, median, thousands};
use crate::bench::setup::{Bench, note};

const ROUNDS: usize = 3;

const LOADS: [(&str, Load); 2] = [
    ("gRPC streams", Load { workload: "stream", payload_bytes: 100, ..CYCLES }),
    ("HTTP, one task in a request", Load { payload_bytes: 100, ..CYCLES }),
];

/// Measures which part of a cycle the thread of a shard does.
pub(super) fn processor(bench: &Bench) -> Result<String> {
    let rounds = if bench.quick { 1 } else { ROUNDS };
    let mut rows = String::new();
    for (title, load) in LOADS {
        note(&format!("processor: {title}"));
        let load = Load { duration: bench.duration(2 * load.duration), ..load };
        let (mut wholes, mut loops) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            let server = bench.start("processor", &[])?;
            let times = ThreadTimes::begin(&server);
            let millions = load.run(&bench.codeq, &server.url())?.cycles()? as f64 / 1e6;
            let seconds = times.seconds();
            wholes.push(seconds.values().sum::<f64>() / millions);
            loops.push(seconds.get("codeq-loop").context("the server has no loop")? / millions);
        }
        let (whole, of_loop) = (median(wholes), median(loops));
        let ceiling = thousands((1e3 / of_loop).round() as u64 * 1_000);
        writeln!(rows, "| {title} | {whole:.1} µs | {of_loop:.1} µs | {ceiling} | {:.0} |", whole / of_loop)?;
    }
    Ok(format!(
        "### Processor time\n\n\
         The time for a cycle on one node with one shard: medians of {rounds} runs of `codeq bench`. The last two \
         columns are extrapolated,\nand do not count the cores of the clients.\n\n\
         | client | whole server | the shard's thread | it is the limit at, cycles/s | with this many cores |\n\
         |---|--:|--:|--:|--:|\n{rows}"
    ))
}

/// A measurement of the threads of a process.
pub(super) struct ThreadTimes {
    folder: PathBuf,
    /// Seconds at the beginning, by the folder of the thread.
    before: BTreeMap<PathBuf, f64>,
}

impl ThreadTimes {
    pub(super) fn begin(server: &Server) -> ThreadTimes {
        let folder = PathBuf::from(format!("/proc/{}/task", server.process.id()));
        let before = threads(&folder).map(|(thread, _, seconds)| (thread, seconds)).collect();
        ThreadTimes { folder, before }
    }

    /// Returns the time since the beginning, by the name of the threads. It omits threads that have ended.
    pub(super) fn seconds(&self) -> BTreeMap<String, f64> {
        let mut all = BTreeMap::new();
        for (thread, name, seconds) in threads(&self.folder) {
            *all.entry(name).or_default() += seconds - self.before.get(&thread).unwrap_or(&0.0);
        }
        all
    }
}

/// Returns the folder, the name and the seconds of each thread.
fn threads(folder: &Path) -> impl Iterator<Item = (PathBuf, String, f64)> + use<> {
    read_dir(folder).into_iter().flatten().filter_map(|entry| {
        let thread = entry.ok()?.path();
        let name = read_to_string(thread.join("comm")).ok()?.trim_end().to_owned();
        let nanos: f64 = read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
        Some((thread, name, nanos / 1e9))
    })
}
