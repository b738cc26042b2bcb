//! Runs the load generator and reads its figures.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Options of `codeq bench`.
#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) workload: &'static str,
    pub(crate) connections: u32,
    pub(crate) commands: u32,
    pub(crate) payload_bytes: u32,
    pub(crate) duration: Duration,
    /// Total requests per second, independent of the responses. `None`: each connection waits for its response.
    pub(crate) rate: Option<u64>,
}

/// The default load of the sections.
pub(crate) const CYCLES: Load = Load {
    workload: "cycle",
    connections: 32,
    commands: 1,
    payload_bytes: 16,
    duration: Duration::from_secs(5),
    rate: None,
};

/// The figures of a run.
pub(crate) struct Figures(Value);

impl Load {
    /// Runs the load generator against a server.
    ///
    /// # Errors
    /// Fails if a request fails.
    pub(crate) fn run(&self, codeq: &Path, url: &str) -> Result<Figures> {
        let mut command = Command::new(codeq);
        command.args(["bench", "--json", "--no-verify", "--url", url, "--workload", self.workload]);
        command.arg(format!("--connections={}", self.connections)).arg(format!("--commands={}", self.commands));
        command.arg(format!("--payload={}", self.payload_bytes));
        command.arg(format!("--duration={}ms", self.duration.as_millis()));
        command.args(self.rate.map(|rate| format!("--rate={rate}")));
        let output = command.output().context("cannot run codeq bench")?;
        ensure!(output.status.success(), "{command:?} failed:\n{}", String::from_utf8_lossy(&output.stderr));
        let figures = Figures(serde_json::from_slice(&output.stdout).context("codeq bench does not print JSON")?);
        ensure!(figures.0["errors"] == 0, "requests failed: {}", figures.0["firstError"]);
        Ok(figures)
    }
}

impl Figures {
    pub(crate) fn cycles_per_second(&self) -> Result<f64> {
        self.0["cyclesPerSecond"].as_f64().context("the figures have no cyclesPerSecond")
    }

    pub(crate) fn cycles(&self) -> Result<u64> {
        self.0["cycles"].as_u64().context("the figures have no cycles")
    }

    /// Returns a latency in milliseconds. `kind`: `create`, `claim`, `complete`, `read` or `hand_over`. `at`: `p50`,
    /// `p99`, `p999` or `max`.
    pub(crate) fn millis(&self, kind: &str, at: &str) -> Result<f64> {
        let micros = self.0["latencyMicros"][kind][at].as_f64();
        Ok(micros.with_context(|| format!("the figures have no {at} of {kind}"))? / 1000.0)
    }
}

/// Returns the median; the upper one of the two middle values if their number is even.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns a number with commas between its thousands.
pub(super) fn thousands(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
    }
}

#[test]
fn thousands_are_separated() {
    assert_eq!([0, 999, 1000, 47_018, 1_000_000].map(thousands), ["0", "999", "1,000", "47,018", "1,000,000"]);
}

#[test]
fn the_median_is_the_middle_value() {
    assert_eq!([vec![3.0, 1.0, 2.0], vec![1.0], vec![4.0, 1.0]].map(median), [2.0, 1.0, 4.0]);
}
