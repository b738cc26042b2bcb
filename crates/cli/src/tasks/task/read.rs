//! `codeq task get|history|list`.

use clap::Args;
use client::{AnyRequest, Client};
use serde_json::Value;

use crate::output::table::{cell, error_cell};
use crate::tasks::call::{CallArgs, CommandError};
use crate::tasks::filter::{FilterArgs, StateArgs};
use crate::tasks::list::{List, PageArgs};
use crate::tasks::task::target::TaskArgs;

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
    filter: FilterArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

pub(super) async fn get(client: Client, args: &TaskArgs) -> Result<(), CommandError> {
    args.call.print(&client.send(AnyRequest::get(&args.path(""))).await?);
    Ok(())
}

pub(super) async fn history(client: Client, args: &HistoryArgs) -> Result<(), CommandError> {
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
        let who = [cell(actor, "kind"), cell(actor, "workerId")].into_iter().filter(|part| part != "-");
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
    let list = List {
        path: &args.task.path("/history"),
        query: Vec::new(),
        member: "entries",
        header: &header,
        limit: args.limit,
    };
    list.print(&client, args.task.call.format(), row).await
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
    let pairs: Vec<(&'static str, String)> = args.filter.pairs().into_iter().chain(args.states.pairs()).collect();
    let list = List { path: "/v1/codeq/tasks", query: pairs, member: "tasks", header: &header, limit: args.page.limit };
    list.print(&client, args.call.format(), row).await
}
