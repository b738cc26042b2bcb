//! `codeq wait`: waits until the cluster reaches a state.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;

use crate::exit::{CHECK_FAILED, UNAVAILABLE};
use crate::output;
use crate::output::progress::Progress;
use crate::remote::endpoint::EndpointArgs;

/// Interval between two queries of `codeq wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(crate) struct WaitArgs {
    /// Wait for a leader (default).
    #[arg(long)]
    leader: bool,
    /// Wait until the server can handle requests.
    #[arg(long)]
    ready: bool,
    /// Wait until the cluster has exactly N voters and all are reachable and have caught up.
    #[arg(long, value_name = "N")]
    voters: Option<usize>,
    /// Maximum time to wait.
    #[arg(long = "for", value_name = "DURATION", default_value = "1m", value_parser = crate::duration::duration)]
    longest: Duration,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Waits until the cluster reaches the requested state.
pub(crate) fn wait(args: &WaitArgs) -> ExitCode {
    let begun = Instant::now();
    let wants_leader = args.leader || !(args.ready || args.voters.is_some());
    let mut progress = Progress::new();
    loop {
        let missing = [
            wants_leader.then(|| lacks_leader(&args.endpoint)).flatten(),
            args.ready.then(|| is_not_ready(&args.endpoint)).flatten(),
            args.voters.and_then(|voters| lacks_voters(&args.endpoint, voters)),
        ];
        let Some((status, why)) = missing.into_iter().flatten().next() else { return ExitCode::SUCCESS };
        if begun.elapsed() >= args.longest {
            output::note(&format!("error: timeout after {:?}: {why}", args.longest));
            return ExitCode::from(status);
        }
        progress.show(&format!("waiting: {why}"));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A condition that is not met: exit status and reason.
type UnmetCondition = Option<(u8, String)>;

fn lacks_leader(endpoint: &EndpointArgs) -> UnmetCondition {
    match endpoint.get("/cluster/leader") {
        Ok(response) if response.status == 200 => None,
        Ok(response) => Some((UNAVAILABLE, response.reason())),
        Err(error) => Some((1, format!("{error:#}"))),
    }
}

fn is_not_ready(endpoint: &EndpointArgs) -> UnmetCondition {
    match endpoint.in_order().get("/readyz") {
        Ok(response) if response.status == 200 => None,
        Ok(response) => Some((CHECK_FAILED, response.body.trim().replace('\n', ", "))),
        Err(error) => Some((1, format!("{error:#}"))),
    }
}

fn lacks_voters(endpoint: &EndpointArgs, wanted: usize) -> UnmetCondition {
    let response = match endpoint.get("/cluster/nodes") {
        Ok(response) => response,
        Err(error) => return Some((1, format!("{error:#}"))),
    };
    let nodes: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
    let count = |field: &str| nodes["quorum"][field].as_u64();
    let there = count("voters") == Some(wanted as u64) && count("reachable") == Some(wanted as u64);
    let summary = || nodes["quorum"]["summary"].as_str().map_or_else(|| response.reason(), str::to_owned);
    if !there {
        return Some((UNAVAILABLE, summary()));
    }
    let mut voters = nodes["nodes"].as_array().into_iter().flatten().filter(|node| node["voter"] == true);
    let unhealthy = voters.find(|node| node["healthy"] == false)?;
    let text = |field: &str| unhealthy[field].as_str().unwrap_or_default();
    Some((UNAVAILABLE, format!("{}: {}", text("name"), text("message"))))
}
