//! The results of a run.

use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::bench::measurement::Samples;
use crate::bench::options::{BenchArgs, Workload};
use crate::bench::verify::Verdict;

/// What the servers report about themselves. The counts are sums since their starts.
#[derive(Clone, Copy, Default)]
pub(super) struct Metrics {
    pub(super) syncs: u64,
    pub(super) operations: u64,
    pub(super) has_development_build: bool,
}

/// The measurements of a run.
pub(super) struct Results {
    pub(super) samples: Samples,
    pub(super) elapsed: Duration,
    pub(super) before: Option<Metrics>,
    pub(super) after: Option<Metrics>,
    pub(super) verdict: Option<Verdict>,
}

/// The results of a run, as text or JSON.
pub(crate) struct Report {
    args: BenchArgs,
    measured: Results,
}

impl Report {
    pub(super) fn new(args: &BenchArgs, measured: Results) -> Report {
        Report { args: args.clone(), measured }
    }

    /// Cycles of the workload per second.
    fn per_second(&self) -> f64 {
        self.measured.samples.cycles as f64 / self.measured.elapsed.as_secs_f64()
    }

    fn kinds(&self) -> Vec<(&'static str, &Histogram<u64>)> {
        let samples = &self.measured.samples;
        let all = [
            ("create", &samples.create),
            ("claim", &samples.claim),
            ("complete", &samples.complete),
            ("read", &samples.read),
            ("hand over", &samples.hand_over),
        ];
        all.into_iter().filter(|(_, histogram)| !histogram.is_empty()).collect()
    }

    /// Syncs of the server's log per operation.
    fn syncs_per_operation(&self) -> Option<f64> {
        let (before, after) = (self.measured.before?, self.measured.after?);
        let operations = after.operations.checked_sub(before.operations).filter(|operations| *operations > 0)?;
        Some(after.syncs.checked_sub(before.syncs)? as f64 / operations as f64)
    }

    /// The programs of the run that are known to be development builds.
    pub(super) fn development_builds(&self) -> Vec<&'static str> {
        let server = self.measured.before.is_some_and(|metrics| metrics.has_development_build).then_some("server");
        server.into_iter().chain(observe::metrics::is_development_build().then_some("load generator")).collect()
    }

    /// Whether at least one cycle completed and no task was lost or completed twice.
    pub(crate) fn is_success(&self) -> bool {
        let sound = |verdict: &Verdict| verdict.missing + verdict.completed_twice + verdict.not_completed == 0;
        self.measured.samples.cycles > 0 && self.measured.verdict.as_ref().is_none_or(sound)
    }

    /// The reason why the run is not good, in one line.
    pub(crate) fn failure(&self) -> String {
        match (&self.measured.verdict, &self.measured.samples.first_error) {
            (Some(verdict), _) if verdict.missing + verdict.completed_twice + verdict.not_completed > 0 => format!(
                "{} of {} acknowledged tasks are missing, {} were completed twice, {} completed tasks have another \
                 status; example: {}",
                verdict.missing,
                verdict.acknowledged,
                verdict.completed_twice,
                verdict.not_completed,
                verdict.example.as_deref().unwrap_or("unknown"),
            ),
            (_, Some(error)) => format!("no cycle completed; first error: {error}"),
            _ => "no cycle completed".into(),
        }
    }

    /// The results as a JSON object. Latencies are in microseconds.
    pub(crate) fn to_json(&self) -> String {
        let samples = &self.measured.samples;
        let mut latencies = serde_json::Map::new();
        for (kind, histogram) in self.kinds() {
            let at = |quantile| histogram.value_at_quantile(quantile);
            latencies.insert(
                kind.replace(' ', "_"),
                serde_json::json!({
                    "count": histogram.len(), "mean": histogram.mean(),
                    "p50": at(0.5), "p90": at(0.9), "p99": at(0.99), "p999": at(0.999), "max": histogram.max(),
                }),
            );
        }
        let verdict = self.measured.verdict.as_ref().map(|verdict| {
            serde_json::json!({
                "acknowledged": verdict.acknowledged, "missing": verdict.missing,
                "completedTwice": verdict.completed_twice, "notCompleted": verdict.not_completed,
            })
        });
        let report = serde_json::json!({
            "workload": name(self.args.workload),
            "connections": self.args.connections,
            "payloadBytes": self.args.payload,
            "commands": self.args.commands,
            "rate": self.args.rate,
            "seconds": self.measured.elapsed.as_secs_f64(),
            "cycles": samples.cycles,
            "cyclesPerSecond": self.per_second(),
            "emptyClaims": samples.empty_claims,
            "errors": samples.errors,
            "firstError": samples.first_error,
            "unknownCreations": samples.ledger.maybe_created,
            "syncsPerOperation": self.syncs_per_operation(),
            "latencyMicros": latencies,
            "verdict": verdict,
            "developmentBuilds": self.development_builds(),
        });
        report.to_string()
    }
}

fn name(workload: Workload) -> &'static str {
    match workload {
        Workload::Create => "create",
        Workload::Work => "work",
        Workload::Cycle => "cycle",
        Workload::Read => "read",
        Workload::LongPoll => "long-poll",
        Workload::Sdk => "sdk",
        Workload::Stream => "stream",
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let samples = &self.measured.samples;
        let loops = self.args.rate.map_or("closed loop".into(), |rate| format!("{rate} requests/s"));
        writeln!(
            f,
            "{}: {} connections, {} bytes of payload, {} queues, {loops}, {:.1} s",
            name(self.args.workload),
            self.args.connections,
            self.args.payload,
            self.args.commands,
            self.measured.elapsed.as_secs_f64()
        )?;
        writeln!(
            f,
            "{:.0} per second, {} errors, {} empty claims",
            self.per_second(),
            samples.errors,
            samples.empty_claims
        )?;
        if let Some(syncs) = self.syncs_per_operation() {
            writeln!(f, "{syncs:.4} syncs of the log per operation")?;
        }
        writeln!(f, "{:<10} {:>9} {:>9} {:>9} {:>9} {:>9}  ms", "", "p50", "p90", "p99", "p99.9", "max")?;
        for (kind, histogram) in self.kinds() {
            let at = |quantile: f64| histogram.value_at_quantile(quantile) as f64 / 1000.0;
            let max = histogram.max() as f64 / 1000.0;
            writeln!(
                f,
                "{kind:<10} {:>9.2} {:>9.2} {:>9.2} {:>9.2} {max:>9.2}",
                at(0.5),
                at(0.9),
                at(0.99),
                at(0.999)
            )?;
        }
        if let Some(error) = &samples.first_error {
            writeln!(f, "first error: {error}")?;
        }
        match &self.measured.verdict {
            None => write!(f, "not verified"),
            Some(verdict) => write!(
                f,
                "verified: {} tasks acknowledged, {} missing, {} completed twice, {} completed with another status",
                verdict.acknowledged, verdict.missing, verdict.completed_twice, verdict.not_completed
            ),
        }
    }
}
