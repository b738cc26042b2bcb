//! The memory of waiting and of ended tasks.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use harness::Server;

use crate::bench::load::{Load, thousands};
use crate::bench::sections::CYCLES;
use crate::bench::setup::{Bench, WAITING_PAYLOAD_BYTES, note};
use crate::programs::start;

/// Time from the end of a load to the second measurement: two checkpoints later.
const SETTLED: Duration = Duration::from_secs(15);

/// A server after its load.
struct Loaded {
    name: &'static str,
    server: Server,
    tasks: u64,
    /// Resident bytes before the load.
    before: u64,
    /// Further resident bytes at the end of the load.
    at_once: u64,
}

/// Measures this version, and waiting tasks also with an earlier one.
pub(super) fn memory(bench: &Bench, earlier: Option<&Path>) -> Result<String> {
    let mut all = Vec::new();
    if let Some(earlier) = earlier {
        all.push(load(bench, earlier, "waiting, earlier version", None)?);
    }
    all.push(load(bench, &bench.codeq, "waiting", None)?);
    all.push(load(bench, &bench.codeq, "completed", Some("stream"))?);
    all.push(load(bench, &bench.codeq, "completed, by the Rust SDK", Some("sdk"))?);
    std::thread::sleep(bench.duration(SETTLED));
    let mut rows = String::new();
    for Loaded { name, server, tasks, before, at_once } in all {
        let settled = server.process.resident_bytes()?.saturating_sub(before);
        let per_task = settled / tasks;
        writeln!(
            rows,
            "| {name} | {} | {} MiB | {} MiB | {per_task} |",
            thousands(tasks),
            at_once >> 20,
            settled >> 20
        )?;
    }
    Ok(format!(
        "### Memory\n\n\
         Resident memory of one node, above that with a single task.\n\n\
         | tasks | number | after the load | at rest | bytes per task, at rest |\n|---|--:|--:|--:|--:|\n{rows}"
    ))
}

/// Starts a server. Completes tasks with this workload of `codeq bench`, or without one leaves them waiting.
fn load(bench: &Bench, codeq: &Path, name: &'static str, workload: Option<&'static str>) -> Result<Loaded> {
    note(&format!("memory: {name}"));
    let server = start(codeq, &bench.folder.within(name), &[])?;
    // The measurement excludes memory that is allocated at the first use.
    Bench::fill(&server, 1)?;
    let before = server.process.resident_bytes()?;
    let mut tasks = 0;
    if let Some(workload) = workload {
        let payload_bytes = WAITING_PAYLOAD_BYTES as u32;
        let second = Load { workload, payload_bytes, duration: Duration::from_secs(1), ..CYCLES };
        while tasks < bench.many() / 2 {
            tasks += second.run(&bench.codeq, &server.url())?.cycles()?;
        }
    } else {
        tasks = bench.many();
        Bench::fill(&server, tasks)?;
    }
    let at_once = server.process.resident_bytes()?.saturating_sub(before);
    Ok(Loaded { name, server, tasks, before, at_once })
}
