//! `codeq queue`: inspects, pauses, purges and deletes queues. Their policies are in `policy`.

use std::process::ExitCode;
use std::time::Duration;

use api::json::{Seconds, to_vec};
use api::v1::PauseBody;
use api::v1::resources::{Queue, Schedule};
use clap::{Args, Subcommand};
use client::{AnyRequest, Client, Repeat, path_segment};
use serde::Serialize;
use serde_json::{Value, json};

use crate::interrupt::Notice;
use crate::output::table::{cell, cells};
use crate::tasks::call::{CallArgs, CommandError, call, deletion};
use crate::tasks::filter::FilterArgs;
use crate::tasks::list::{Extras, List, PageArgs};
use crate::tasks::operation::{BulkArgs, run_bulk, run_to_end};
use crate::tasks::pages::Pages;
use crate::tasks::policy::{self, PolicyCommand};
use crate::tasks::spelling::warn_if_unknown;

#[derive(Subcommand)]
pub(crate) enum QueueCommand {
    /// List queues and their task counts.
    #[command(after_help = "Example:\n  codeq queue list --non-empty")]
    List(ListArgs),
    /// Show the task counts of a queue.
    #[command(alias = "show", after_help = "Example:\n  codeq queue get mail --field ready")]
    Get(QueueArgs),
    /// Set the policies of queues: limits, retries, leases and retention.
    #[command(subcommand, after_help = "Example:\n  codeq queue policy set mail --max-in-flight 10")]
    Policy(PolicyCommand),
    /// Pause a queue: workers claim no more tasks from it. Leased tasks can still complete, and producers can still
    /// create tasks.
    #[command(after_help = "Example:\n  codeq queue pause mail --reason 'relay is down' --for 1h")]
    Pause(PauseArgs),
    /// Resume a paused queue.
    #[command(after_help = "Example:\n  codeq queue resume mail")]
    Resume(QueueArgs),
    /// Delete the ready and delayed tasks of a queue permanently. Leased tasks are not deleted.
    #[command(after_help = "Example:\n  codeq queue purge mail --yes")]
    Purge(Box<PurgeArgs>),
    /// Delete a queue with its policy, pause and counters. The queue must have no live tasks, dead letters or
    /// schedules.
    #[command(after_help = "Examples:\n  codeq queue delete mail\n  codeq queue delete mail --purge --yes")]
    Delete(DeleteArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Only queues whose names start with this prefix.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Only queues that hold tasks.
    #[arg(long)]
    non_empty: bool,
    /// Only queues that are paused.
    #[arg(long)]
    paused: bool,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct QueueArgs {
    /// Queue name.
    #[arg(value_name = "QUEUE")]
    command: String,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct PauseArgs {
    /// Reason, shown with the queue.
    #[arg(long, default_value = "")]
    reason: String,
    /// Resume automatically after this time, at most 30 days.
    #[arg(long = "for", value_name = "DURATION", value_parser = crate::duration::duration)]
    length: Option<Duration>,
    #[command(flatten)]
    target: QueueArgs,
}

#[derive(Args)]
pub(crate) struct PurgeArgs {
    /// Queue name.
    #[arg(value_name = "QUEUE")]
    command: String,
    /// Confirm the deletion, which cannot be undone.
    #[arg(long)]
    yes: bool,
    /// Only tasks in this state.
    #[arg(long = "state", value_name = "STATE", ignore_case = true, value_parser = ["READY", "DELAYED"])]
    state: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    bulk: BulkArgs,
}

#[derive(Args)]
pub(crate) struct DeleteArgs {
    /// First delete the schedules, the ready and delayed tasks and the dead letters of the queue. Requires --yes.
    #[arg(long, requires = "yes")]
    purge: bool,
    /// Confirm the deletion of tasks, which cannot be undone.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: QueueArgs,
}

pub(crate) fn run(command: &QueueCommand) -> ExitCode {
    match command {
        QueueCommand::List(args) => list(args),
        QueueCommand::Get(target) => call(&target.call.endpoint, |client| async move {
            warn_if_unknown(&client, &target.command).await;
            target.call.print(&client.send(AnyRequest::get(&target.path(""))).await?);
            Ok(())
        }),
        QueueCommand::Policy(command) => policy::run(command),
        QueueCommand::Pause(PauseArgs { reason, length, target }) => {
            let (reason, duration) = (Some(reason.as_str().into()), length.map(Seconds::from));
            target.post("/pause", &PauseBody { reason, duration, ..PauseBody::default() })
        }
        QueueCommand::Resume(target) => target.post("/resume", &json!({})),
        QueueCommand::Purge(args) => deletion(
            &args.bulk.call.endpoint,
            args.bulk.deletes(format!("waiting tasks of the queue {}", args.command)),
            |client| async move {
                warn_if_unknown(&client, &args.command).await;
                let confirm = if args.yes { args.command.as_str().into() } else { Value::Null };
                let states = args.state.as_ref().map_or(Value::Null, |state| json!([state.to_ascii_uppercase()]));
                let path = format!("/v1/codeq/queues/{}/purge", path_segment(&args.command));
                let filter = args.filter.conditions(&client).await?;
                run_bulk(&client, &path, &args.bulk, &filter, &[("confirm", confirm), ("states", states)]).await
            },
        ),
        QueueCommand::Delete(DeleteArgs { purge, target, .. }) => {
            deletion(&target.call.endpoint, Some(format!("the queue {}", target.command)), |client| async move {
                warn_if_unknown(&client, &target.command).await;
                let delete = || client.send(AnyRequest::delete(&target.path(""), Repeat::Always));
                // The first try reveals any other obstacle before a task is purged.
                match delete().await {
                    Err(error) if *purge && error.code() == "queue_not_empty" => purge_all(&client, target).await?,
                    // Tasks that wait in batches are no obstacle, but would create the queue again.
                    Ok(_) if *purge => return purge_waiting(&client, target).await,
                    deleted => return Ok(deleted.map(drop)?),
                }
                delete().await?;
                Ok(())
            })
        }
    }
}

/// Deletes everything that prevents the deletion of a queue. Deletes nothing while workers hold tasks of it.
async fn purge_all(client: &Client, queue: &QueueArgs) -> Result<(), CommandError> {
    let command = &queue.command;
    let stats: Queue = client.send(AnyRequest::get(&queue.path(""))).await?.json()?;
    if let leased @ 1.. = stats.in_progress {
        let advice = "pause the queue, then wait for them or cancel them";
        return Err(anyhow::anyhow!("workers hold {leased} of the tasks of {command}; {advice}").into());
    }
    let _notice = Notice::new(format!("queue {command} is not deleted yet; to continue, repeat the command"));
    let schedules = Pages::new("/v1/codeq/schedules", "schedules", vec![("command", command.clone())]);
    for schedule in schedules.all::<Schedule<String>>(client).await? {
        client.delete_schedule(command, &schedule.name).await?;
    }
    purge_waiting(client, queue).await?;
    let dead = json!({"confirm": "purge", "filter": {"command": command}});
    run_to_end(client, "/v1/codeq/dlq/purge", &dead).await
}

async fn purge_waiting(client: &Client, queue: &QueueArgs) -> Result<(), CommandError> {
    run_to_end(client, &queue.path("/purge"), &json!({"confirm": queue.command})).await
}

fn list(args: &ListArgs) -> ExitCode {
    let flags = [("nonEmpty", args.non_empty), ("paused", args.paused)];
    let mut pairs = vec![("prefix", args.prefix.clone())];
    pairs.extend(flags.into_iter().filter(|(_, given)| *given).map(|(name, _)| (name, "true".to_owned())));
    call(&args.call.endpoint, |client| async move {
        let header = ["QUEUE", "READY", "DELAYED", "LEASED", "DEAD", "PAUSED"];
        let row = |queue: &Queue| {
            let pause = if queue.pause_reason.is_empty() { "yes" } else { &queue.pause_reason };
            cells![
                queue.command,
                queue.ready,
                queue.delayed,
                queue.in_progress,
                queue.dlq,
                queue.paused.then_some(pause)
            ]
        };
        let list =
            List { path: "/v1/codeq/queues", query: pairs, member: "queues", header: &header, limit: args.page.limit };
        let extras = Extras { names_tenants: args.call.endpoint.tenant() == Some("*"), ..Extras::default() };
        list.print_with(&client, args.call.format(), extras, row).await
    })
}

impl QueueArgs {
    fn path(&self, rest: &str) -> String {
        format!("/v1/codeq/queues/{}{rest}", path_segment(&self.command))
    }

    fn post(&self, rest: &str, body: &impl Serialize) -> ExitCode {
        call(&self.call.endpoint, |client| async move {
            warn_if_unknown(&client, &self.command).await;
            let request = AnyRequest::post(&self.path(rest), to_vec(body), Repeat::Always);
            self.call.print_as(&client.send(request).await?, describe_pause)
        })
    }
}

fn describe_pause(queue: &Queue) -> String {
    let state = match (queue.paused, queue.paused_until) {
        (false, _) => "is not paused".into(),
        (true, None) => "is paused".into(),
        (true, Some(until)) => format!("is paused until {until}"),
    };
    format!("queue {} {state}: {} ready, {} leased", cell(&queue.command), queue.ready, queue.in_progress)
}
