//! `codeq task history|list`.

use clap::Args;
use client::Client;
use serde_json::Value;

use crate::output::table::{cell, error_cell};
use crate::tasks::call::{CallArgs, CommandError};
use crate::tasks::filter::{SelectionArgs, StateArgs};
use crate::tasks::list::{List, PageArgs, included};
use crate::tasks::task::target::{Target, TaskArgs};

#[derive(Args)]
pub(crate) struct HistoryArgs {
    /// Maximum number of entries.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    limit: u32,
    #[command(flatten)]
    pub(super) task: TaskArgs,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    states: StateArgs,
    #[command(flatten)]
    filter: SelectionArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

pub(super) async fn history(client: &Client, task: &Target, args: &HistoryArgs) -> Result<(), CommandError> {
    let header = ["AT", "TYPE", "WHO", "ATTEMPT", "STATE", "DETAILS"];
    let row = |entry: &Value| {
        let named = |name: &str, unit: &str| entry[name].as_u64().map(|number| format!("{unit}{number}"));
        let details = [
            named("count", "times="),
            named("leaseMs", "lease_ms="),
            named("delayMs", "delay_ms="),
            entry["errorType"].as_str().map(|_| format!("type={}", cell(entry, "errorType"))),
            entry["reason"].as_str().map(|_| cell(entry, "reason")),
        ];
        let details: Vec<String> = details.into_iter().flatten().collect();
        let actor = &entry["actor"];
        let who = ["kind", "workerId", "instance"].map(|name| cell(actor, name)).into_iter().filter(|part| part != "-");
        let who: Vec<String> = who.collect();
        vec![
            cell(entry, "at"),
            cell(entry, "type"),
            who.join(" "),
            cell(entry, "attempt"),
            cell(entry, "to"),
            details.join(" "),
        ]
    };
    let list =
        List { path: &task.path("/history"), query: Vec::new(), member: "entries", header: &header, limit: args.limit };
    list.print(client, args.task.call.format(), row).await
}

pub(super) async fn list(client: Client, args: &ListArgs) -> Result<(), CommandError> {
    let header = ["TASK", "QUEUE", "STATE", "PRIORITY", "ATTEMPTS", "UPDATED", "ERROR"];
    let row = |task: &Value| {
        let mut cells: Vec<String> = ["id", "command", "state", "priority", "attempts", "updatedAt"]
            .iter()
            .map(|name| cell(task, name))
            .chain([error_cell(task)])
            .collect();
        if cells[3] == "-" {
            cells[3] = "0".into();
        }
        cells
    };
    let mut pairs = args.filter.conditions(&client).await?;
    pairs.extend(args.states.pairs());
    pairs.extend(included(args.call.format()));
    let list = List { path: "/v1/codeq/tasks", query: pairs, member: "tasks", header: &header, limit: args.page.limit };
    list.print(&client, args.call.format(), row).await
}
