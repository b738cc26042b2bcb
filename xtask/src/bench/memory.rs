//! The memory and disk of waiting and of ended tasks.

use std::fmt::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use harness::Server;
use serde_json::json;
use system_tests::load::{fill, fill_with};

use crate::bench::load::{CYCLES, Load, thousands};
use crate::bench::setup::{Bench, WAITING_PAYLOAD_BYTES, note};
use crate::programs::start;

/// Time from the end of a load to the second measurement: two checkpoints later.
const SETTLED: Duration = Duration::from_secs(15);

/// What a server holds.
#[derive(Clone, Copy)]
enum Tasks {
    Waiting,
    /// Each has an idempotency key of the length of a UUID.
    WaitingWithKeys,
    /// All have the same fairness key.
    WaitingInOneLane,
    /// By this workload of `codeq bench`.
    Completed(&'static str),
}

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
        all.push(load(bench, earlier, "waiting, earlier version", Tasks::Waiting)?);
    }
    all.push(load(bench, &bench.codeq, "waiting", Tasks::Waiting)?);
    all.push(load(bench, &bench.codeq, "waiting, with keys of 36 bytes", Tasks::WaitingWithKeys)?);
    all.push(load(bench, &bench.codeq, "waiting, with a fairness key", Tasks::WaitingInOneLane)?);
    all.push(load(bench, &bench.codeq, "completed", Tasks::Completed("stream"))?);
    all.push(load(bench, &bench.codeq, "completed, by the Rust SDK", Tasks::Completed("sdk"))?);
    std::thread::sleep(bench.duration(SETTLED));
    let mut rows = String::new();
    for Loaded { name, server, tasks, before, at_once } in all {
        let settled = server.process.resident_bytes()?.saturating_sub(before);
        let disk = std::fs::metadata(bench.folder.within(name).join("shard-0.sqlite"))?.blocks() * 512;
        let (number, at_once, at_rest) = (thousands(tasks), at_once >> 20, settled >> 20);
        writeln!(
            rows,
            "| {name} | {number} | {at_once} MiB | {at_rest} MiB | {} | {} |",
            settled / tasks,
            disk / tasks
        )?;
    }
    Ok(format!(
        "### Memory\n\n\
         Resident memory of one node, above that with a single task, and the size of its SQLite file. Waiting tasks\n\
         [leave memory](operate/sizing.md#backlog).\n\n\
         | tasks | number | after the load | at rest | bytes per task, at rest | bytes per task on disk |\n\
         |---|--:|--:|--:|--:|--:|\n{rows}"
    ))
}

/// Starts a server and gives it its tasks.
fn load(bench: &Bench, codeq: &Path, name: &'static str, kind: Tasks) -> Result<Loaded> {
    note(&format!("memory: {name}"));
    let server = start(codeq, &bench.folder.within(name), &[])?;
    // The measurement excludes memory that is allocated at the first use.
    Bench::fill(&server, 1)?;
    let before = server.process.resident_bytes()?;
    let tasks = match kind {
        Tasks::Waiting => Bench::fill(&server, bench.many()).map(|()| bench.many()),
        Tasks::WaitingWithKeys => fill_with_keys(&server, bench.many() / 2),
        Tasks::WaitingInOneLane => {
            let mut task = Bench::waiting_task();
            task["fairnessKey"] = json!("customer");
            fill(server.addr(), &task, bench.many() / 2).map(|()| bench.many() / 2)
        }
        Tasks::Completed(workload) => complete(bench, &server, workload),
    }?;
    let at_once = server.process.resident_bytes()?.saturating_sub(before);
    Ok(Loaded { name, server, tasks, before, at_once })
}

/// Returns `count`.
fn fill_with_keys(server: &Server, count: u64) -> Result<u64> {
    let task = |number| {
        let mut task = Bench::waiting_task();
        task["idempotencyKey"] = json!(format!("{number:036}"));
        task
    };
    fill_with(server.addr(), task, count).map(|()| count)
}

/// Returns the number of completed tasks.
fn complete(bench: &Bench, server: &Server, workload: &'static str) -> Result<u64> {
    let payload_bytes = WAITING_PAYLOAD_BYTES as u32;
    let second = Load { workload, payload_bytes, duration: Duration::from_secs(1), ..CYCLES };
    let mut tasks = 0;
    while tasks < bench.many() / 2 {
        tasks += second.run(&bench.codeq, &server.url())?.cycles()?;
    }
    Ok(tasks)
}
