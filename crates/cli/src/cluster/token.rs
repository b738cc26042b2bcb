//! `codeq token`: manages join tokens, with which nodes become members. `explain` is about access tokens.

use std::process::ExitCode;
use std::time::Duration;

use api::v1::cluster::members::ActionDone;
use api::v1::cluster::tokens::{CreatedJoinToken, JoinToken, JoinTokenRequest, JoinTokens};
use clap::Subcommand;
use client::{AnyRequest, Repeat};
use serde_json::Value;

use crate::cluster::action::{ACTION_TIMEOUT, act, post};
use crate::cluster::explain;
use crate::output;
use crate::output::fields::{FieldArgs, items};
use crate::output::table::columns;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    /// Show why the server refuses an access token, or what the token may do.
    ///
    /// The command explains the token that other commands would send. It exits with 5 if the token is refused, and with
    /// 3 if the server cannot fetch the keys of its issuer.
    #[command(after_help = "Example:\n  codeq token explain --token-file token")]
    Explain(explain::ExplainArgs),
    /// Create a join token and print the command that starts a new node with it. The secret is shown only once.
    #[command(
        after_help = "Examples:\n  codeq token create --once --ttl 30m\n  token=$(codeq token create --field token)"
    )]
    Create {
        /// Lifetime of the token, at most 30 days. Default: 1 hour.
        #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
        ttl: Option<Duration>,
        /// Admit only one node.
        #[arg(long)]
        once: bool,
        /// Admit nodes as replicas, which do not vote until they are promoted.
        #[arg(long)]
        replica: bool,
        #[command(flatten)]
        fields: FieldArgs,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// List the join tokens, without their secrets.
    List {
        #[command(flatten)]
        fields: FieldArgs,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Revoke a join token.
    #[command(after_help = "Example:\n  codeq token revoke 00000000000000a1")]
    Revoke {
        /// Token ID, as shown by `codeq token list`.
        id: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
}

pub(crate) fn run(command: &TokenCommand) -> ExitCode {
    match command {
        TokenCommand::Create { ttl, once, replica, fields, endpoint } => {
            let ttl = ttl.map(|ttl| ttl.as_millis() as u64);
            let body = JoinTokenRequest { ttl_ms: ttl, once: *once, replica: *replica };
            let request = post("/cluster/tokens", &body);
            if fields.are_given() {
                return act(endpoint, request, ACTION_TIMEOUT, |created: &Value| {
                    let created = created.to_string();
                    fields.warn_about_absent(&[&created]);
                    fields.line(&created)
                });
            }
            let describe = |new: &CreatedJoinToken| format!("{}\n{}", sentence(&new.created), new.command);
            act(endpoint, request, ACTION_TIMEOUT, describe)
        }
        TokenCommand::Explain(args) => explain::run(args),
        TokenCommand::List { fields, endpoint } => list(fields, endpoint),
        TokenCommand::Revoke { id, endpoint } => {
            let path = format!("/cluster/tokens/{id}");
            let describe = |_: &ActionDone| format!("token {id} is revoked");
            act(endpoint, AnyRequest::delete(&path, Repeat::IfDefinite), ACTION_TIMEOUT, describe)
        }
    }
}

fn sentence(token: &JoinToken) -> String {
    let whom = match (token.once, token.replica) {
        (true, false) => "one node",
        (true, true) => "one replica",
        (false, false) => "any number of nodes",
        (false, true) => "any number of replicas",
    };
    format!("token {} admits {whom} for {} s", token.id, token.expires_in_ms / 1_000)
}

fn list(fields: &FieldArgs, endpoint: &EndpointArgs) -> ExitCode {
    let response = match endpoint.get("/cluster/tokens") {
        Ok(response) if response.status == 200 => response,
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    if fields.are_given() {
        fields.print(&items(&response.body, "tokens"));
        return ExitCode::SUCCESS;
    }
    let Some(JoinTokens { tokens }) = parse_or_report(&response) else { return ExitCode::FAILURE };
    let mut rows = vec![["Id", "Expires", "Admits", "Type", "Uses"].map(str::to_owned).to_vec()];
    rows.extend(tokens.iter().map(row));
    output::data(&columns(&rows).join("\n"));
    ExitCode::SUCCESS
}

fn row(token: &JoinToken) -> Vec<String> {
    let expires = match token.expires_in_ms {
        0 => "expired".into(),
        left => format!("{}s", left.div_ceil(1_000)),
    };
    let admits = match (token.once, token.uses) {
        (true, 0) => "one",
        (true, _) => "none",
        (false, _) => "many",
    };
    let kind = if token.replica { "replica" } else { "voter" };
    vec![token.id.clone(), expires, admits.into(), kind.into(), token.uses.to_string()]
}
