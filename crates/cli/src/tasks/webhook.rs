//! `codeq webhook`: the results of tasks that the server sends to webhooks.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use client::{AnyRequest, Repeat};
use serde_json::Value;

use crate::output::table::cell;
use crate::tasks::call::{CallArgs, call};
use crate::tasks::filter::OneQueueArgs;
use crate::tasks::list::{List, PageArgs};
use crate::tasks::spelling::warn_if_unknown;
use crate::tasks::task::target::{Target, with_task};

#[derive(Subcommand)]
pub(crate) enum WebhookCommand {
    /// List results that wait for delivery, or could not be delivered.
    #[command(after_help = "Example:\n  codeq webhook list mail --state failed")]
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
    #[command(flatten)]
    queue: OneQueueArgs,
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
    /// Task IDs or short IDs.
    #[arg(required = true, value_name = "TASK")]
    tasks: Vec<String>,
    #[command(flatten)]
    call: CallArgs,
}

pub(crate) fn run(command: &WebhookCommand) -> ExitCode {
    match command {
        WebhookCommand::List(args) => call(&args.call.endpoint, |client| async move {
            if let Some(queue) = args.queue.name() {
                warn_if_unknown(&client, queue).await;
            }
            let header = ["TASK", "QUEUE", "STATE", "TRIES", "ENDED", "WEBHOOK", "ERROR"];
            let names = ["taskId", "command", "state", "tries", "endedAt", "webhook", "error"];
            let row = |one: &Value| names.iter().map(|name| cell(one, name)).collect();
            let state = args.state.map(|state| if state == DeliveryState::Failed { "FAILED" } else { "PENDING" });
            let pairs = [("state", state.map(str::to_owned)), ("command", args.queue.name().map(str::to_owned))];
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
                let redeliver = async |task: &Target| {
                    Ok(client.send(AnyRequest::post(&task.path("/redeliver"), "{}", Repeat::Always)).await?)
                };
                args.call.print(&with_task(&client, task, redeliver).await?);
            }
            Ok(())
        }),
    }
}
