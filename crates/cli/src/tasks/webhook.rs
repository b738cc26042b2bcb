//! `codeq webhook`: the results of tasks that the server sends to webhooks.

use std::process::ExitCode;

use api::v1::resources::Callback;
use clap::{Args, Subcommand, ValueEnum};
use client::{AnyRequest, Repeat};
use serde_json::json;

use crate::output::table::cells;
use crate::tasks::call::{CallArgs, call, deletion};
use crate::tasks::filter::{Conditions, OneQueueArgs, as_object, past_time};
use crate::tasks::list::{List, PageArgs};
use crate::tasks::spelling::warn_if_unknown;
use crate::tasks::task::target::{Target, with_task};

#[derive(Subcommand)]
pub(crate) enum WebhookCommand {
    /// List results that wait for delivery, or could not be delivered.
    #[command(after_help = "Example:\n  codeq webhook list mail --state failed")]
    List(ListArgs),
    /// Send the results of ended tasks to their webhooks again.
    #[command(after_help = "Example:\n  codeq webhook redeliver 0192f3c4-…\n  codeq webhook redeliver --state failed")]
    Redeliver(RedeliverArgs),
    /// Delete subscriptions, and results that wait for delivery or could not be delivered. The tasks stay.
    #[command(after_help = "Example:\n  codeq webhook purge --url-prefix https://old.example/\n  \
                            codeq webhook purge --all --dry-run")]
    Purge(PurgeArgs),
    /// Show the secret that signs the webhooks of your tenant.
    #[command(after_help = "Example:\n  codeq webhook secret --field secret")]
    Secret(CallArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    filter: DeliveryFilterArgs,
    #[command(flatten)]
    queue: OneQueueArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
struct DeliveryFilterArgs {
    /// Only deliveries in this state.
    #[arg(long, value_enum)]
    state: Option<DeliveryState>,
    /// Only URLs that begin with this text.
    #[arg(long, value_name = "TEXT")]
    url_prefix: Option<String>,
    /// Only tasks that finished at or after this time: RFC 3339, a date, or a duration such as 1h for that long ago.
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    finished_after: Option<String>,
    /// Only tasks that finished before this time.
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    finished_before: Option<String>,
}

impl DeliveryFilterArgs {
    fn conditions(&self, queue: Option<&str>) -> Conditions {
        let pairs = [
            ("state", self.state.map(|state| if state == DeliveryState::Failed { "FAILED" } else { "PENDING" })),
            ("command", queue),
            ("urlPrefix", self.url_prefix.as_deref()),
            ("finishedAfter", self.finished_after.as_deref()),
            ("finishedBefore", self.finished_before.as_deref()),
        ];
        pairs.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect()
    }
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
    /// Task IDs or short IDs. Without them, the filters select the results: failed ones, unless --state is given.
    #[arg(required_unless_present_any = ["state", "url_prefix", "finished_after", "finished_before", "queue"])]
    #[arg(value_name = "TASK")]
    #[arg(conflicts_with_all = ["state", "url_prefix", "finished_after", "finished_before", "queue", "dry_run"])]
    tasks: Vec<String>,
    #[command(flatten)]
    filter: DeliveryFilterArgs,
    /// Only results of this queue.
    #[arg(long, value_name = "QUEUE")]
    queue: Option<String>,
    /// Only count the results that match.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct PurgeArgs {
    /// Only URLs that begin with this text.
    #[arg(long, value_name = "TEXT", required_unless_present = "all", conflicts_with = "all")]
    url_prefix: Option<String>,
    /// Delete them for all URLs.
    #[arg(long)]
    all: bool,
    /// Only count what would be deleted.
    #[arg(long)]
    dry_run: bool,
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
            let row = |one: &Callback<String>| {
                cells![one.task_id, one.command, one.state, one.tries, one.ended_at, one.webhook, one.error]
            };
            let list = List {
                path: "/v1/codeq/webhooks",
                query: args.filter.conditions(args.queue.name()),
                member: "webhooks",
                header: &header,
                limit: args.page.limit,
            };
            list.print(&client, args.call.format(), row).await
        }),
        WebhookCommand::Purge(args) => {
            deletion(&args.call.endpoint, (!args.dry_run).then(|| "webhooks".into()), |client| async move {
                let body = json!({ "urlPrefix": args.url_prefix, "all": args.all, "dryRun": args.dry_run }).to_string();
                args.call
                    .print(&client.send(AnyRequest::post("/v1/codeq/webhooks/purge", body, Repeat::Always)).await?);
                Ok(())
            })
        }
        WebhookCommand::Secret(args) => call(&args.endpoint, |client| async move {
            args.print(&client.send(AnyRequest::post("/v1/codeq/webhooks/secret", "{}", Repeat::Always)).await?);
            Ok(())
        }),
        WebhookCommand::Redeliver(args) if args.tasks.is_empty() => call(&args.call.endpoint, |client| async move {
            if let Some(queue) = &args.queue {
                warn_if_unknown(&client, queue).await;
            }
            let mut body = as_object(&args.filter.conditions(args.queue.as_deref()));
            body["dryRun"] = args.dry_run.into();
            let body = body.to_string();
            args.call
                .print(&client.send(AnyRequest::post("/v1/codeq/webhooks/redeliver", body, Repeat::Always)).await?);
            Ok(())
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
