//! `codeq batch`: tasks that belong together, or depend on each other.

use std::io::Read;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use api::v1::resources::{Batch, BatchCounts, BatchMember, BatchResult};
use clap::{Args, Subcommand};
use client::{Answer, AnyRequest, Client, Repeat, path_segment};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::exit::usage_error;
use crate::interrupt::Notice;
use crate::output;
use crate::output::progress::Progress;
use crate::output::table::{cell, cells};
use crate::tasks::call::{CallArgs, CommandError, call};
use crate::tasks::dlq::RedriveOptions;
use crate::tasks::input::read_json;
use crate::tasks::list::{List, PageArgs};

const BATCHES: &str = "/v1/codeq/batches";

/// Number of lines in a request without `--part-size`, and their size from which it takes no further one.
const PART_LINES: u16 = 1_000;
const PART_BYTES_MAX: usize = 2 << 20;

#[derive(Subcommand)]
pub(crate) enum BatchCommand {
    /// Create a batch with all its tasks, or nothing.
    #[command(after_help = "Example:\n  \
        codeq batch create '{\"tasks\":[{\"command\":\"resize\",\"payload\":1}],\
        \"callbacks\":{\"ended\":{\"command\":\"notify\",\"payload\":1}}}'")]
    Create(CreateArgs),
    /// Add tasks to an open batch.
    #[command(after_help = "Examples:\n  \
        codeq batch add bat-… '{\"tasks\":[{\"command\":\"resize\",\"payload\":2}],\"seal\":true}'\n  \
        codeq batch add bat-… --lines < tasks.ndjson")]
    Add(AddArgs),
    /// List batches, newest first.
    #[command(after_help = "Example:\n  codeq batch list --state FAILED --label customer:acme")]
    List(ListArgs),
    /// Show a batch with the number of its tasks by state.
    #[command(alias = "show", after_help = "Example:\n  codeq batch get bat-…")]
    Get(BatchArgs),
    /// List the tasks of a batch.
    #[command(after_help = "Example:\n  codeq batch tasks bat-…")]
    Tasks(TasksArgs),
    /// List all ended tasks of a batch with their results.
    #[command(after_help = "Example:\n  codeq batch results bat-… --field result")]
    Results(ResultsArgs),
    /// Redrive the dead and failed tasks of a batch and of its child batches.
    #[command(alias = "retry", after_help = "Example:\n  codeq batch redrive bat-… --rate 1000")]
    Redrive(RedriveArgs),
    /// Seal a batch: no more tasks can be added, so that it can end.
    #[command(after_help = "Example:\n  codeq batch seal bat-…")]
    Seal(BatchArgs),
    /// Cancel a batch: waiting tasks end, and workers of leased ones are asked to stop.
    #[command(after_help = "Example:\n  codeq batch cancel bat-…")]
    Cancel(BatchArgs),
}

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// JSON object with `tasks`, `callbacks`, `name`, `labels` and `open`, or `-` for standard input.
    #[arg(value_name = "JSON", default_value = "-")]
    batch: String,
    /// Key with which a repetition of the command returns the same batch.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct BatchArgs {
    /// Batch ID.
    id: String,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    target: BatchArgs,
    /// JSON object with `tasks` and `seal`, or `-` for standard input.
    #[arg(value_name = "JSON", default_value = "-")]
    tasks: String,
    /// Read one task from each line of standard input, and add them in as many requests as they need.
    #[arg(long, conflicts_with = "tasks")]
    lines: bool,
    /// Maximum number of lines in a request. The default is 1000.
    #[arg(long, value_name = "LINES", requires = "lines", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    part_size: Option<u16>,
    /// Key with which a repetition of the command adds no task twice, and continues an interrupted list.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Batch state; can be repeated.
    #[arg(long = "state", value_name = "STATE", ignore_case = true)]
    #[arg(value_parser = ["OPEN", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED"])]
    states: Vec<String>,
    /// Exact name.
    #[arg(long)]
    name: Option<String>,
    /// Text in the name, case-insensitive.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Label, for example region:eu. If repeated, a batch must have all labels.
    #[arg(long = "label", value_name = "NAME:VALUE")]
    labels: Vec<String>,
    /// Batch whose child batches to list.
    #[arg(long, value_name = "ID")]
    parent: Option<String>,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct RedriveArgs {
    /// Batch ID.
    id: String,
    #[command(flatten)]
    options: RedriveOptions,
}

#[derive(Args)]
pub(crate) struct TasksArgs {
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    target: BatchArgs,
}

#[derive(Args)]
pub(crate) struct ResultsArgs {
    /// Maximum number of results. Without it, all are listed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: Option<u32>,
    #[command(flatten)]
    target: BatchArgs,
}

pub(crate) fn run(command: &BatchCommand) -> ExitCode {
    match command {
        BatchCommand::Create(args) => post(BATCHES, &args.batch, args.idempotency_key.as_deref(), &args.call),
        BatchCommand::Add(args) if args.lines => call(&args.target.call.endpoint, |client| add_lines(client, args)),
        BatchCommand::Add(AddArgs { target, tasks, idempotency_key, .. }) => {
            post(&target.path("/tasks"), tasks, idempotency_key.as_deref(), &target.call)
        }
        BatchCommand::List(args) => call(&args.call.endpoint, |client| list(client, args)),
        BatchCommand::Redrive(RedriveArgs { id, options }) => call(&options.bulk.call.endpoint, |client| async move {
            options.run(&client, &path_of(id, "/redrive"), &[]).await?;
            // The redrive has succeeded, whatever becomes of this read.
            let batch = client.send(AnyRequest::get(&path_of(id, ""))).await;
            let batch: Batch<String> = batch.ok().and_then(|answer| answer.json().ok()).unwrap_or_default();
            if batch.state == "FAILED" && batch.counts.cancelled > 0 {
                output::note(&format!(
                    "note: cancelled and expired tasks are not included; for them, run codeq batch redrive {id} \
                     --state CANCELLED"
                ));
            }
            Ok(())
        }),
        BatchCommand::Seal(target) => post(&target.path("/tasks"), r#"{"seal": true}"#, None, &target.call),
        BatchCommand::Cancel(target) => post(&target.path("/cancel"), "{}", None, &target.call),
        BatchCommand::Get(target) => call(&target.call.endpoint, |client| async move {
            target.call.print(&client.send(AnyRequest::get(&target.path(""))).await?);
            Ok(())
        }),
        BatchCommand::Tasks(TasksArgs { page, target }) => {
            target.print("tasks", page.limit, &["NUMBER", "NAME", "STATE", "TASK"], |task: &BatchMember<String>| {
                cells![task.number, task.name, task.state, task.child_batch_id.as_ref().or(task.task_id.as_ref())]
            })
        }
        BatchCommand::Results(ResultsArgs { limit, target }) => {
            let header = ["NUMBER", "NAME", "STATE", "RESULT"];
            target.print("results", limit.unwrap_or(u32::MAX), &header, |task: &BatchResult<String>| {
                let result = task.child_batch_id.clone().unwrap_or_else(|| cell(&task.result));
                cells![task.number, task.name, task.state, result]
            })
        }
    }
}

fn path_of(id: &str, rest: &str) -> String {
    format!("{BATCHES}/{}{rest}", path_segment(id))
}

impl BatchArgs {
    fn path(&self, rest: &str) -> String {
        path_of(&self.id, rest)
    }

    /// Prints up to `limit` items of the list `member` of the batch.
    fn print<T: DeserializeOwned>(
        &self,
        member: &str,
        limit: u32,
        header: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> ExitCode {
        call(&self.call.endpoint, |client| async move {
            let path = &self.path(&format!("/{member}"));
            List { path, query: Vec::new(), member, header, limit }.print(&client, self.call.format(), row).await
        })
    }
}

async fn list(client: Client, args: &ListArgs) -> Result<(), CommandError> {
    let states = args.states.iter().map(|state| ("state", state.to_ascii_uppercase()));
    let labels = args.labels.iter().map(|label| ("label", label.clone()));
    let others = [("name", &args.name), ("search", &args.search), ("parentId", &args.parent)];
    let others = others.into_iter().filter_map(|(name, value)| Some((name, value.clone()?)));
    let row = |batch: &Batch<String>| {
        let BatchCounts { waiting, active, completed, failed, dead, cancelled, .. } = batch.counts;
        let all = waiting + active + completed + failed + dead + cancelled;
        cells![batch.batch_id, batch.name, batch.state, format!("{completed}/{all}"), failed + dead, batch.created_at]
    };
    let header = &["BATCH", "NAME", "STATE", "COMPLETED", "FAILED", "CREATED"];
    let query = states.chain(labels).chain(others).collect();
    let list = List { path: BATCHES, query, member: "batches", header, limit: args.page.limit };
    list.print(&client, args.call.format(), row).await
}

fn post(path: &str, body: &str, key: Option<&str>, given: &CallArgs) -> ExitCode {
    let body = match read_json(body) {
        Ok(body) => body,
        Err(error) => return usage_error(&format!("{error:#}")),
    };
    call(&given.endpoint, |client| async move {
        let key = key.map_or_else(client::idempotency_key, str::to_owned);
        given.print(&change(&client, path, body.get().to_owned(), &key).await?);
        Ok(())
    })
}

/// Sends a change. With its key, a repetition after a lost answer has no further effect.
async fn change(client: &Client, path: &str, body: String, key: &str) -> Result<Answer, CommandError> {
    let request = AnyRequest::post(path, body, Repeat::Always);
    client.send(request.header("idempotency-key", key)).await.map_err(CommandError::JsonRequest)
}

/// Adds the tasks on standard input. It reads them all first, so that a line that is not JSON adds none.
async fn add_lines(client: Client, args: &AddArgs) -> Result<(), CommandError> {
    let (target, part_size) = (&args.target, args.part_size.unwrap_or(PART_LINES).into());
    let key = args.idempotency_key.clone().unwrap_or_else(client::idempotency_key);
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
    let text = base::text::decode(&bytes).context("cannot decode standard input")?;
    let lines: Vec<(usize, &str)> = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()).collect();
    for (number, line) in &lines {
        serde_json::from_str::<&RawValue>(line).map_err(|why| anyhow!("line {number}: invalid JSON: {why}"))?;
    }
    let mut rest = &lines[..];
    let mut progress = Progress::new();
    let _notice = Notice::new(format!(
        "the batch may have a part of the tasks; to continue, repeat the command with --idempotency-key {key}"
    ));
    while let Some((first, _)) = rest.first() {
        progress.show(&format!("adding tasks: {} of {}", lines.len() - rest.len(), lines.len()));
        let mut bytes = 0;
        let has_room = |line: &&str| {
            let has_room = bytes < PART_BYTES_MAX;
            bytes += line.len();
            has_room
        };
        let tasks: Vec<&str> = rest.iter().map(|(_, line)| *line).take(part_size).take_while(has_room).collect();
        let body = format!("{{\"tasks\":[{}]}}", tasks.join(","));
        let key_of_part = format!("{key}/{}", lines.len() - rest.len());
        change(&client, &target.path("/tasks"), body, &key_of_part).await.inspect_err(|_| {
            output::note(&format!(
                "the tasks before line {first} are in the batch, and tasks[0] below is that line; to continue, repeat \
                 the command with --idempotency-key {key}"
            ));
        })?;
        rest = &rest[tasks.len()..];
    }
    target.call.print(&client.send(AnyRequest::get(&target.path(""))).await?);
    Ok(())
}
