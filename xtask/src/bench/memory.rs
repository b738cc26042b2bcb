//! The memory of waiting and of ended tasks.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::bench::load::Load;
use crate::bench::sections::CYCLES;
use crate::bench::{Bench, WAITING_PAYLOAD_BYTES};
use crate::programs::start;

/// Time from the end of a load to the second measurement: two checkpoints later.
const SETTLED: Duration = Duration::from_secs(15);

/// Measures this version, and waiting tasks also with an earlier one.
pub(super) fn memory(bench: &Bench, earlier: Option<&Path>) -> Result<String> {
    let (tasks, wait, mut rows) = (bench.many(), bench.duration(SETTLED), String::new());
    let ending = Load { payload_bytes: WAITING_PAYLOAD_BYTES as u32, duration: Duration::from_secs(1), ..CYCLES };
    let own = [("waiting", None), ("ended, streams", Some("stream")), ("ended, Rust SDK", Some("sdk"))];
    let own = own.map(|(name, workload)| (name, workload, &*bench.codeq));
    for (name, workload, codeq) in earlier.map(|codeq| ("waiting, earlier version", None, codeq)).into_iter().chain(own)
    {
        let server = start(codeq, &bench.folder.within(name), &[])?;
        // The measurement excludes memory that is allocated at the first use.
        Bench::fill(&server, 1)?;
        let (before, mut count) = (server.process.resident_bytes()?, if workload.is_some() { 0 } else { tasks });
        Bench::fill(&server, count)?;
        while let Some(workload) = workload.filter(|_| count < tasks / 2) {
            count += Load { workload, ..ending }.run(&bench.codeq, &server.url())?.cycles()?;
        }
        let at_once = server.process.resident_bytes()?.saturating_sub(before) >> 20;
        std::thread::sleep(wait);
        let settled = server.process.resident_bytes()?.saturating_sub(before);
        rows += &format!("| {name} | {count} | {at_once} | {} | {} |\n", settled >> 20, settled / count);
    }
    Ok(format!(
        "### Memory\n\n\
         Resident memory above that of a server with one task. Payloads have {WAITING_PAYLOAD_BYTES} bytes. Targets: at most 200 bytes beside \
         the payload for a waiting task, and 64 MiB after 500,000 ended tasks.\n\n\
         | tasks | number | at once, MiB | {wait:?} later, MiB | bytes per task |\n|---|---|---|---|---|\n{rows}"
    ))
}
