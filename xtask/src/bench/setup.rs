//! What all benchmarks share: the program, its servers, and the size of a run.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use harness::Server;
use serde_json::{Value, json};
use system_tests::load::fill;

use crate::bench::load::median;
use crate::programs::{self, Folder};

/// Bytes per payload in sections with many waiting tasks.
pub(super) const WAITING_PAYLOAD_BYTES: usize = 100;

/// Prints progress to standard error. Standard output has only the page.
pub(super) fn note(text: &str) {
    eprintln!("{text}");
}

/// State that the sections share.
pub(super) struct Bench {
    pub(super) codeq: PathBuf,
    pub(super) folder: Folder,
    pub(super) quick: bool,
}

impl Bench {
    /// Starts a server with an empty data directory, default settings and `options`.
    pub(super) fn start(&self, name: &str, options: &[&str]) -> Result<Server> {
        let data = self.folder.within(name);
        // Delete the data of the previous run.
        let _ = std::fs::remove_dir_all(&data);
        programs::start(&self.codeq, &data, options)
    }

    /// Returns a task with a payload of `WAITING_PAYLOAD_BYTES` for the queue that the load generator also uses.
    pub(super) fn waiting_task() -> Value {
        json!({ "command": "bench-0", "payload": "x".repeat(WAITING_PAYLOAD_BYTES - 2) })
    }

    /// Creates waiting tasks.
    pub(super) fn fill(server: &Server, tasks: u64) -> Result<()> {
        fill(server.addr(), &Bench::waiting_task(), tasks)
    }

    /// Measures in several rounds; one in a quick run. A measurement is a ratio and the cells of a table. Returns the
    /// median ratio and the rows.
    pub(super) fn rounds(
        &self,
        name: &str,
        count: usize,
        mut measure: impl FnMut(usize) -> Result<(f64, String)>,
    ) -> Result<(f64, String)> {
        let (mut ratios, mut rows) = (Vec::new(), String::new());
        for number in 1..=if self.quick { 1 } else { count } {
            note(&format!("{name}: round {number}"));
            let (ratio, cells) = measure(number)?;
            ratios.push(ratio);
            rows += &format!("| {number} | {cells} |\n");
        }
        Ok((median(ratios), rows))
    }

    /// Returns the length of a measurement: `long`, or one second in a quick run.
    pub(super) fn duration(&self, long: Duration) -> Duration {
        if self.quick { Duration::from_secs(1) } else { long }
    }

    /// Returns the number of waiting tasks: a million, or few in a quick run.
    pub(super) fn many(&self) -> u64 {
        if self.quick { 20_000 } else { 1_000_000 }
    }
}
