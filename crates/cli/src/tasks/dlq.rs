//! `codeq dlq`: dead letters.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;

use crate::duration::seconds;
use crate::output;
use crate::output::fields::items;
use crate::output::record::Format;
use crate::output::table::{cell, columns, error_cell};
use crate::tasks::call::{CallArgs, call, print_warnings};
use crate::tasks::filter::FilterArgs;
use crate::tasks::list::{List, PageArgs, get_latest};
use crate::tasks::operation::{BulkArgs, run_bulk};

#[derive(Subcommand)]
pub(crate) enum DlqCommand {
    /// List dead letters, most recent first.
    #[command(after_help = "Example:\n  codeq dlq list --queue mail --error-contains timeout")]
    List(ListArgs),
    /// Group dead letters by error, most frequent first.
    #[command(after_help = "Example:\n  codeq dlq groups --queue mail")]
    Groups(ListArgs),
    /// Return dead letters to their queues, oldest first.
    #[command(after_help = "Examples:\n  \
        codeq dlq redrive --queue mail --error-contains timeout --dry-run\n  \
        codeq dlq redrive --fingerprint 9f86d081884c7d65 --rate 50")]
    Redrive(RedriveArgs),
    /// Delete dead letters permanently.
    #[command(after_help = "Example:\n  codeq dlq purge --queue mail --finished-before 2026-01-01T00:00:00Z --yes")]
    Purge(PurgeArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    options: RedriveOptions,
}

/// How tasks are redriven.
#[derive(Args)]
pub(crate) struct RedriveOptions {
    /// Reset or keep the number of attempts.
    #[arg(long, value_enum, default_value_t = Attempts::Reset)]
    attempts: Attempts,
    /// New priority, 0 to 9.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=9))]
    priority: Option<u8>,
    /// Delay before the tasks become ready.
    #[arg(long, value_parser = crate::duration::duration)]
    delay: Option<Duration>,
    #[command(flatten)]
    bulk: BulkArgs,
}

impl RedriveOptions {
    /// Starts the redrive of the route `path`.
    pub(crate) fn run(&self, path: &str, filter: &[(&'static str, String)]) -> ExitCode {
        let attempts = if self.attempts == Attempts::Keep { "keep" } else { "reset" };
        let more = [
            ("attempts", attempts.into()),
            ("priority", self.priority.map_or(Value::Null, Value::from)),
            ("delaySeconds", self.delay.map_or(Value::Null, |delay| seconds(delay).into())),
        ];
        run_bulk(path, &self.bulk, filter, &more)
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
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    bulk: BulkArgs,
}

pub(crate) fn run(command: &DlqCommand) -> ExitCode {
    match command {
        DlqCommand::List(args) => call(&args.call.endpoint, |client| async move {
            let header = ["TASK", "QUEUE", "ATTEMPTS", "DIED", "ERROR"];
            let names = ["id", "command", "attempts", "finishedAt"];
            let row = |task: &Value| names.iter().map(|name| cell(task, name)).chain([error_cell(task)]).collect();
            let list = List {
                path: "/v1/codeq/dlq",
                query: args.filter.pairs(),
                member: "tasks",
                header: &header,
                limit: args.page.limit,
            };
            list.print(&client, args.call.format(), row).await
        }),
        DlqCommand::Groups(args) => call(&args.call.endpoint, |client| async move {
            let mut pairs = args.filter.pairs();
            pairs.push(("limit", args.page.limit.min(200).to_string()));
            let answer = get_latest(&client, "/v1/codeq/dlq/groups", &pairs, &mut true).await?;
            if args.call.format() == Format::Json {
                args.call.print(&answer);
                return Ok(());
            }
            print_warnings(&answer);
            let body: Value = answer.json()?;
            if let Format::Fields(fields) = args.call.format() {
                fields.print(&items(&String::from_utf8_lossy(&answer.body), "groups"));
            } else {
                let names = ["fingerprint", "count", "command", "lastAt"];
                let header = ["FINGERPRINT", "COUNT", "QUEUE", "LAST", "ERROR"].map(str::to_owned).to_vec();
                let groups = body["groups"].as_array().into_iter().flatten();
                let rows =
                    groups.map(|group| names.iter().map(|name| cell(group, name)).chain([error_cell(group)]).collect());
                let rows: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
                columns(&rows).iter().for_each(|line| output::data(line));
            }
            if body["partial"].as_bool().unwrap_or(false) {
                output::note(
                    "the list is incomplete: the time limit was reached; narrow the filter, for example with --queue",
                );
            }
            Ok(())
        }),
        DlqCommand::Redrive(args) => args.options.run("/v1/codeq/dlq/redrive", &args.filter.pairs()),
        DlqCommand::Purge(args) => {
            let confirm = if args.yes { "purge".into() } else { Value::Null };
            run_bulk("/v1/codeq/dlq/purge", &args.bulk, &args.filter.pairs(), &[("confirm", confirm)])
        }
    }
}
