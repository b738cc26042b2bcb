//! `codeq join`: connects a node that has no cluster to other nodes.

use std::process::ExitCode;

use api::v1::cluster::members::{FailedContact, JoinRequest, Joined};
use clap::Args;

use crate::cluster::action::{ACTION_TIMEOUT, post};
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

/// Default peer port.
const PEER_PORT: u16 = 7000;

#[derive(Args)]
pub(crate) struct JoinArgs {
    /// Peer addresses of the other nodes: host:port or host. The default port is 7000.
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Connects the server to other nodes, so that they can form a cluster.
pub(crate) fn join(args: &JoinArgs) -> ExitCode {
    let addresses: Vec<String> = args.addresses.iter().map(|address| with_default_port(address)).collect();
    let request = post("/cluster/join", &JoinRequest { addresses: addresses.clone() });
    let response = match args.endpoint.in_order().act(request, ACTION_TIMEOUT) {
        Ok(response) if response.status == 200 => response,
        // 503 `not_joined`: no address responded.
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    let Some(joined) = parse_or_report::<Joined>(&response) else { return ExitCode::FAILURE };
    if joined.already_member {
        output::data("joined already: the node is a member of a cluster");
        return ExitCode::SUCCESS;
    }
    let names = joined.contacted.join(", ");
    output::data(&format!("joined: {} of {} addresses answered ({names})", joined.contacted.len(), addresses.len()));
    if let Some(what) = joined.waits_for {
        output::data(&format!("no cluster yet: {what}"));
    }
    for FailedContact { address, reason } in joined.failed {
        output::note(&format!("{address}: {reason}"));
    }
    ExitCode::SUCCESS
}

/// The address with its port, or with the default peer port.
pub(crate) fn with_default_port(address: &str) -> String {
    if has_port(address) { address.into() } else { format!("{address}:{PEER_PORT}") }
}

fn has_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(_, port)| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()))
}
