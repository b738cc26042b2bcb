//! `codeq webhook`: the results of tasks that the server sends to webhooks.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use client::{AnyRequest, Repeat, path_segment};
use serde_json::Value;

use crate::output::table::cell;
use crate::tasks::call::{CallArgs, call};
use crate::tasks::list::{List, PageArgs};

#[derive(Subcommand)]
pub(crate) enum WebhookCommand {
    /// List results that wait for delivery, or could not be delivered.
    #[command(after_help = "Example:\n  codeq webhook list --state failed --queue mail")]
    List(ListArgs),
    /// Send the results of ended tasks to their webhooks again.
    #[command(after_help = "Example:\n  codeq webhook redeliver 0192f3c4-…")]
    Redeliver(RedeliverArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Only deliveries in this state.
    #[arg(long, value_enum)]
    state: Option<DeliveryState>,
    /// Only tasks of this queue.
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DeliveryState {
    /// The next try will follow.
    Pending,
    /// All tries failed.
    Failed,
}

#[derive(Args)]
pub(crate) struct RedeliverArgs {
    /// Task IDs.
    #[arg(required = true, value_name = "TASK")]
    tasks: Vec<String>,
    #[command(flatten)]
    call: CallArgs,
}

pub(crate) fn run(command: &WebhookCommand) -> ExitCode {
    match command {
        WebhookCommand::List(args) => call(&args.call.endpoint, |client| async move {
            let header = ["TASK", "QUEUE", "STATE", "TRIES", "ENDED", "WEBHOOK", "ERROR"];
            let names = ["taskId", "command", "state", "tries", "endedAt", "webhook", "error"];
            let row = |one: &Value| names.iter().map(|name| cell(one, name)).collect();
            let state = args.state.map(|state| if state == DeliveryState::Failed { "FAILED" } else { "PENDING" });
            let pairs = [("state", state.map(str::to_owned)), ("command", args.queue.clone())];
            let pairs = pairs.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
            let list = List {
                path: "/v1/codeq/webhooks",
                query: pairs,
                member: "webhooks",
                header: &header,
                limit: args.page.limit,
            };
            list.print(&client, args.call.format(), row).await
        }),
        WebhookCommand::Redeliver(args) => call(&args.call.endpoint, |client| async move {
            for task in &args.tasks {
                let path = format!("/v1/codeq/tasks/{}/redeliver", path_segment(task));
                args.call.print(&client.send(AnyRequest::post(&path, "{}", Repeat::Always)).await?);
            }
            Ok(())
        }),
    }
}
