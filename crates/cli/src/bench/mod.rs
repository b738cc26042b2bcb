//! `codeq bench`: a load generator that verifies the results of the server.
//!
//! Connections are distributed over threads; each thread has its own runtime. In a closed loop, a connection sends its
//! next request after the response to the last one. With `--rate`, requests are due at fixed times, and latency is
//! measured from the due time, so that it includes stalls. At the end, `codeq bench` checks that every acknowledged
//! task exists and that no task was completed twice.

mod connection;
mod http;
mod load;
mod measurement;
pub(crate) mod options;
mod report;
mod sdk;
mod stream;
mod verify;

use crate::bench::options::BenchArgs;

/// Runs the workload and prints the results.
pub(crate) fn run(args: &BenchArgs) -> Result<(), anyhow::Error> {
    let report = load::run(args)?;
    if args.json {
        crate::output::data(&report.to_json());
    } else {
        crate::output::data(&report.to_string());
    }
    for program in report.development_builds() {
        crate::output::note(&format!(
            "warning: the {program} is a development build, which is several times slower; build it with --release"
        ));
    }
    if report.is_success() { Ok(()) } else { Err(anyhow::anyhow!("{}", report.failure())) }
}
