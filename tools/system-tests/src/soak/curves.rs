//! What the measured node uses at the end of each round, and whether that levels off.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::features::client::Retrying;
use crate::nodes::Nodes;

/// The node that runs from the beginning to the end.
const MEASURED: usize = 2;

/// A quantity that must not grow with time.
struct Curve {
    name: &'static str,
    /// The last third of the rounds may reach this multiple of the first third, plus `slack`.
    factor: f64,
    slack: f64,
}

const CURVES: [Curve; 3] = [
    Curve { name: "memory, MiB", factor: 1.25, slack: 32.0 },
    Curve { name: "disk, MiB", factor: 1.25, slack: 128.0 },
    Curve { name: "descriptors", factor: 1.25, slack: 64.0 },
];

/// Tasks whose median time from creation to completion is the latency.
const PROBES: usize = 51;

const MIB: f64 = 1024.0 * 1024.0;

/// A value of each curve for each round.
pub(super) struct Curves {
    begun: Instant,
    rounds: Vec<[f64; CURVES.len()]>,
}

impl Curves {
    /// Prints the head of the table.
    pub(super) fn begin() -> Curves {
        println!("round | minutes | tasks of the flood | {} | latency, ms", CURVES.map(|curve| curve.name).join(" | "));
        Curves { begun: Instant::now(), rounds: Vec::new() }
    }

    /// Measures the node and prints a row.
    pub(super) fn sample(&mut self, nodes: &Nodes, flooded: usize) -> Result<()> {
        let process = nodes.cluster.process(MEASURED)?;
        let values = [
            harness::status_bytes(process, "VmRSS")? as f64 / MIB,
            nodes.cluster.disks[MEASURED].used_bytes()? as f64 / MIB,
            std::fs::read_dir(format!("/proc/{process}/fd"))?.count() as f64,
        ];
        let latency =
            latency_ms(&Retrying(vec![nodes.cluster.addr(MEASURED)])).context("cannot measure the latency")?;
        self.rounds.push(values);
        let minutes = self.begun.elapsed().as_secs_f64() / 60.0;
        let shown = values.map(|value| format!("{value:11.1}")).join(" | ");
        println!("{:5} | {minutes:7.1} | {flooded:18} | {shown} | {latency:11.1}", self.rounds.len());
        Ok(())
    }

    /// Prints the first and last value of each curve.
    ///
    /// # Errors
    /// Fails if a curve still rises.
    pub(super) fn check(&self) -> Result<()> {
        let mut rising = Vec::new();
        for (column, curve) in CURVES.iter().enumerate() {
            let values: Vec<f64> = self.rounds.iter().map(|round| round[column]).collect();
            println!("{}: first {:.1}, last {:.1}", curve.name, values[0], values[values.len() - 1]);
            rising.extend((!curve.levels_off(&values)).then_some(curve.name));
        }
        ensure!(rising.is_empty(), "these curves do not level off: {}", rising.join("; "));
        Ok(())
    }
}

impl Curve {
    fn levels_off(&self, values: &[f64]) -> bool {
        let third = (values.len() / 3).max(1);
        median(&values[values.len() - third..]) <= median(&values[..third]) * self.factor + self.slack
    }
}

fn latency_ms(client: &Retrying) -> Result<f64> {
    let probe = |_| -> Result<f64> {
        let begun = Instant::now();
        client.post("/v1/codeq/tasks", &json!({ "command": "probe", "payload": 1 }))?;
        client.complete(&client.claim("probe")?, &json!({}))?;
        Ok(begun.elapsed().as_secs_f64() * 1000.0)
    };
    Ok(median(&(0..PROBES).map(probe).collect::<Result<Vec<_>>>()?))
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leak_rises_and_one_peak_does_not() {
        let [memory, ..] = &CURVES;
        assert!(!memory.levels_off(&[60.0, 70.0, 80.0, 90.0, 100.0, 110.0, 120.0, 130.0, 140.0]));
        assert!(memory.levels_off(&[60.0, 70.0, 70.0, 75.0, 70.0, 70.0, 75.0, 70.0, 200.0]));
    }
}
