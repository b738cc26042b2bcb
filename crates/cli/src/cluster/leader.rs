//! `codeq leader`: shows the leader and transfers leadership.

use std::process::ExitCode;
use std::time::Duration;

use api::v1::cluster::members::{ActionDone, StepDownRequest, TransferRequest};
use clap::{Args, Subcommand};
use serde::Deserialize;

use crate::cluster::action::{ACTION_TIMEOUT, act, post};
use crate::cluster::format::OutputFormat;
use crate::output;
use crate::output::fields::FieldArgs;
use crate::output::table::columns;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct LeaderArgs {
    #[command(subcommand)]
    action: Option<LeaderAction>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table, conflicts_with = "fields")]
    output: OutputFormat,
    #[command(flatten)]
    fields: FieldArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Subcommand)]
enum LeaderAction {
    /// Transfer leadership to a voter. Default: the voter with the most complete log.
    #[command(after_help = "Examples:\n  codeq leader transfer node-c\n  codeq leader transfer --zone dc2")]
    Transfer {
        /// Name or ID of the new leader.
        name: Option<String>,
        /// Transfer to a voter in this zone.
        #[arg(long, conflicts_with = "name")]
        zone: Option<String>,
        /// Transfer only this shard. Default: all shards.
        #[arg(long = "shard", alias = "group", value_name = "SHARD")]
        group: Option<u16>,
        /// Time limit for each shard.
        #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
        within: Option<Duration>,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Make the leader transfer all shards and not lead for a while.
    #[command(after_help = "Example:\n  codeq leader step-down --hold 5m")]
    StepDown {
        /// Time during which the node does not lead. Default: 1 minute.
        #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
        hold: Option<Duration>,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
}

/// The fields of `/cluster/leader` that are printed.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Leader {
    pub(super) name: String,
    public_url: String,
    term: u64,
    since_ms: u64,
    groups: Vec<u16>,
}

/// Shows the leader or transfers leadership.
pub(crate) fn leader(args: &LeaderArgs) -> ExitCode {
    match &args.action {
        None => show_leader(args),
        Some(LeaderAction::Transfer { name, zone, group, within, endpoint }) => {
            let within = within.map(|within| within.as_millis() as u64);
            let body =
                TransferRequest { from: None, to: name.clone(), zone: zone.clone(), group: *group, timeout_ms: within };
            let extra = ACTION_TIMEOUT + Duration::from_millis(within.unwrap_or_default());
            act(endpoint, post("/cluster/leader/transfer", &body), extra, describe_leader)
        }
        Some(LeaderAction::StepDown { hold, endpoint }) => {
            let body = StepDownRequest { from: None, hold_ms: hold.map(|hold| hold.as_millis() as u64) };
            act(endpoint, post("/cluster/leader/step-down", &body), ACTION_TIMEOUT, describe_leader)
        }
    }
}

fn describe_leader(ActionDone { leader, term, duration_ms, .. }: &ActionDone) -> String {
    format!("{leader} is the leader in term {term} ({duration_ms} ms)")
}

fn show_leader(args: &LeaderArgs) -> ExitCode {
    let response = match args.endpoint.get("/cluster/leader") {
        Ok(response) if response.status == 200 => response,
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    if args.output == OutputFormat::Json {
        output::data(&response.body);
        return ExitCode::SUCCESS;
    }
    if args.fields.are_given() {
        args.fields.print(&[&response.body]);
        return ExitCode::SUCCESS;
    }
    let Some(leader) = parse_or_report::<Leader>(&response) else { return ExitCode::FAILURE };
    let since = format!("{}s", leader.since_ms / 1000);
    let mut rows = vec![vec!["Leader", "Term", "Since", "Public URL"], vec![&leader.name]];
    let term = leader.term.to_string();
    rows[1].extend([&*term, &since, &leader.public_url]);
    let groups: Vec<String> = leader.groups.iter().map(u16::to_string).collect();
    let groups = groups.join(",");
    if args.output == OutputFormat::Wide {
        rows[0].push("Leads");
        rows[1].push(&groups);
    }
    let rows: Vec<Vec<String>> = rows.into_iter().map(|row| row.into_iter().map(str::to_owned).collect()).collect();
    output::data(&columns(&rows).join("\n"));
    ExitCode::SUCCESS
}
