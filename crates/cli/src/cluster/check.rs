//! `codeq check`: whether an action is safe.

use std::process::ExitCode;

use api::v1::cluster::members::QuorumCheck;
use clap::Subcommand;

use crate::exit::CHECK_FAILED;
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

#[derive(Subcommand)]
pub(crate) enum CheckCommand {
    /// Check that the cluster keeps its majority if a node stops. Exit status 6 if it does not.
    #[command(after_help = "Example:\n  codeq check quorum --node node-b")]
    Quorum {
        /// Name or ID of the node. Default: the server that handles the request.
        #[arg(long)]
        node: Option<String>,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
}

/// Checks whether an action is safe.
pub(crate) fn check(command: &CheckCommand) -> ExitCode {
    let CheckCommand::Quorum { node, endpoint } = command;
    let query = node.as_ref().map(|node| format!("?node={node}")).unwrap_or_default();
    let response = match endpoint.get(&format!("/cluster/check/quorum{query}")) {
        Ok(response) if response.status == 200 || (response.status == 409 && response.body.contains("\"safe\"")) => {
            response
        }
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    let Some(QuorumCheck { safe, sentence, .. }) = parse_or_report(&response) else { return ExitCode::FAILURE };
    output::data(&format!("{} {sentence}", if safe { "PASS" } else { "FAIL" }));
    if safe { ExitCode::SUCCESS } else { ExitCode::from(CHECK_FAILED) }
}
