//! `codeq dlq`: dead letters.

use std::num::NonZero;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use client::Client;
use serde_json::Value;

use crate::duration::seconds;
use crate::output::table::cells;
use crate::tasks::call::{CallArgs, CommandError, call, deletion};
use crate::tasks::filter::SelectionArgs;
use crate::tasks::groups::{GroupsArgs, groups};
use crate::tasks::list::{List, PageArgs, included};
use crate::tasks::operation::{BulkArgs, run_bulk};
use crate::tasks::received::ReceivedTask;

#[derive(Subcommand)]
pub(crate) enum DlqCommand {
    /// List dead letters, most recent first.
    #[command(after_help = "Example:\n  codeq dlq list mail --error-contains timeout")]
    List(ListArgs),
    /// Group dead letters or failed tasks by error, most frequent first.
    ///
    /// If the messages of a group differ, indented rows show its variants. Each has a fingerprint of its own.
    #[command(after_help = "Examples:\n  codeq dlq groups mail\n  codeq dlq groups mail --state FAILED")]
    Groups(GroupsArgs),
    /// Return dead letters to their queues, oldest first.
    #[command(
        alias = "retry",
        after_help = "Examples:\n  \
        codeq dlq redrive mail --error-contains timeout --dry-run\n  \
        codeq dlq redrive --fingerprint 9f86d081884c7d65 --rate 50"
    )]
    Redrive(RedriveArgs),
    /// Delete dead letters permanently.
    #[command(after_help = "Example:\n  codeq dlq purge mail --finished-before 2026-01-01 --yes")]
    Purge(PurgeArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    filter: SelectionArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    filter: SelectionArgs,
    #[command(flatten)]
    options: RedriveOptions,
}

impl RedriveArgs {
    /// Runs the redrive of the route `path`.
    pub(crate) fn run(&self, path: &str) -> ExitCode {
        call(&self.options.bulk.call.endpoint, |client| async move {
            self.options.run(&client, path, &self.filter.conditions(&client).await?).await
        })
    }
}

/// How tasks are redriven.
#[derive(Args)]
pub(crate) struct RedriveOptions {
    /// Take tasks in this state instead of the default ones; can be repeated.
    #[arg(long = "state", value_name = "STATE", ignore_case = true)]
    #[arg(value_parser = ["DEAD", "FAILED", "CANCELLED", "DELAYED"])]
    states: Vec<String>,
    /// Keep or clear the saved steps. Default: keep.
    #[arg(long, value_name = "CHOICE", value_parser = ["keep", "clear"])]
    saved_state: Option<String>,
    /// Ignore unique keys, ordering keys, the size of payloads and the state of batches.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    force: Option<bool>,
    /// Wait for room in a full queue, or refuse and so skip the task.
    #[arg(long, value_name = "CHOICE", value_parser = ["wait", "refuse"])]
    when_full: Option<String>,
    /// Reset or keep the number of attempts. A delayed task always keeps it.
    #[arg(long, value_enum, default_value_t = Attempts::Reset)]
    attempts: Attempts,
    /// New priority, 0 to 9.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=9))]
    priority: Option<u8>,
    /// Delay before the tasks become ready.
    #[arg(long, value_parser = crate::duration::duration)]
    delay: Option<Duration>,
    #[command(flatten)]
    pub(crate) bulk: BulkArgs,
}

impl RedriveOptions {
    /// Starts the redrive of the route `path`.
    pub(crate) async fn run(
        &self,
        client: &Client,
        path: &str,
        filter: &[(&'static str, String)],
    ) -> Result<(), CommandError> {
        let attempts = if self.attempts == Attempts::Keep { "keep" } else { "reset" };
        let states = self.states.iter().map(|state| state.to_ascii_uppercase());
        let more = [
            ("states", if self.states.is_empty() { Value::Null } else { states.collect() }),
            ("savedState", self.saved_state.as_deref().into()),
            ("force", self.force.into()),
            ("whenFull", self.when_full.as_deref().into()),
            ("attempts", attempts.into()),
            ("priority", self.priority.map_or(Value::Null, Value::from)),
            ("delaySeconds", self.delay.map_or(Value::Null, |delay| seconds(delay).into())),
        ];
        run_bulk(client, path, &self.bulk, filter, &more).await
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Attempts {
    /// Start counting at zero.
    Reset,
    /// Keep the count. A task without remaining attempts gets one more.
    Keep,
}

#[derive(Args)]
pub(crate) struct PurgeArgs {
    /// Confirm the deletion, which cannot be undone.
    #[arg(long)]
    yes: bool,
    /// Delete the dead letters of all queues. Without it, the command needs a queue or another filter.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filter: SelectionArgs,
    #[command(flatten)]
    bulk: BulkArgs,
}

pub(crate) fn run(command: &DlqCommand) -> ExitCode {
    match command {
        DlqCommand::List(args) => call(&args.call.endpoint, |client| async move {
            let header = ["TASK", "QUEUE", "ATTEMPTS", "DIED", "ERROR"];
            let row = |received: &ReceivedTask| {
                let task = received.task();
                cells![task.id, task.command, NonZero::new(task.attempts), task.finished_at, received.error_cell()]
            };
            let mut query = args.filter.conditions(&client).await?;
            query.extend(included(args.call.format()));
            let list = List { path: "/v1/codeq/dlq", query, member: "tasks", header: &header, limit: args.page.limit };
            list.print(&client, args.call.format(), row).await
        }),
        DlqCommand::Groups(args) => call(&args.call.endpoint, |client| groups(client, args)),
        DlqCommand::Redrive(args) => args.run("/v1/codeq/dlq/redrive"),
        DlqCommand::Purge(args) => deletion(
            &args.bulk.call.endpoint,
            args.bulk.deletes(format!("dead letters of {}", args.filter.queues())),
            |client| async move {
                let confirm = if args.yes { "purge".into() } else { Value::Null };
                let filter = args.filter.conditions(&client).await?;
                let more = [("confirm", confirm), ("all", args.all.then_some(true).into())];
                run_bulk(&client, "/v1/codeq/dlq/purge", &args.bulk, &filter, &more).await
            },
        ),
    }
}
