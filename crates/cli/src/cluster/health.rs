//! `codeq health`: runs a health check of a server.

use std::process::ExitCode;

use clap::Args;
use serde::Deserialize;

use crate::cluster::members::{Alarm, Alarms};
use crate::exit::CHECK_FAILED;
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

#[derive(Args)]
pub(crate) struct HealthArgs {
    /// Check that the server can handle requests (default).
    #[arg(long, group = "probe")]
    ready: bool,
    /// Check that the process is running.
    #[arg(long, group = "probe")]
    live: bool,
    /// Check the cluster.
    #[arg(long, group = "probe")]
    cluster: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Runs a health check and prints its result.
pub(crate) fn health(args: &HealthArgs) -> ExitCode {
    let path = match (args.live, args.cluster) {
        (true, _) => "/livez",
        (_, true) => "/cluster/health",
        _ => "/readyz?verbose",
    };
    let endpoint = if args.cluster { &args.endpoint } else { &args.endpoint.in_order() };
    let response = match endpoint.get(path) {
        Ok(response) => response,
        Err(error) => return report_failure(&error),
    };
    if ![200, 503].contains(&response.status) {
        return report_refusal(&response);
    }
    let is_healthy = match args.cluster {
        false => {
            output::data(response.body.trim_end());
            if !args.live {
                warn_of_refusals(endpoint);
            }
            response.status == 200
        }
        true => {
            let Some(health) = parse_or_report::<Health>(&response) else { return ExitCode::FAILURE };
            output::data(&format!("{}: {}", health.status, health.summary));
            health.reasons.iter().for_each(|reason| output::data(reason));
            response.status == 200
        }
    };
    if is_healthy { ExitCode::SUCCESS } else { ExitCode::from(CHECK_FAILED) }
}

/// A full server is ready, because workers must reach it. A token may lack the right to read the alarms.
fn warn_of_refusals(endpoint: &EndpointArgs) {
    let alarms = endpoint.get("/cluster/alarms").ok().and_then(|answer| serde_json::from_str(&answer.body).ok());
    for Alarm { kind, member } in alarms.into_iter().flat_map(|Alarms { alarms }| alarms) {
        if ["memory-critical", "space-low", "limit-reached"].contains(&&*kind) {
            output::note(&format!("warning: new tasks can be refused, because {member} has the alarm {kind}"));
        }
    }
}

/// The fields of `/cluster/health` that are printed.
#[derive(Deserialize)]
struct Health {
    status: String,
    summary: String,
    reasons: Vec<String>,
}
