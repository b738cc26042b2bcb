//! `codeq operation`: manages background operations on many tasks.

use std::process::ExitCode;
use std::time::Duration;

use api::v1::resources::Operation;
use clap::{Args, Subcommand};
use client::{Answer, AnyRequest, Client, Repeat, path_segment};
use serde_json::{Map, Value};

use crate::interrupt::Notice;
use crate::output;
use crate::output::escape::escaped_line;
use crate::output::progress::{Progress, bar};
use crate::output::record::{Format, Record};
use crate::output::table::{cell, cells};
use crate::tasks::call::{CallArgs, CommandError, call, print_warnings};
use crate::tasks::filter::as_object;
use crate::tasks::list::{List, PageArgs};

#[derive(Subcommand)]
pub(crate) enum OperationCommand {
    /// List operations, newest first.
    #[command(after_help = "Example:\n  codeq operation list")]
    List(ListArgs),
    /// Show the progress of an operation. Exit status 1 if the operation failed.
    #[command(alias = "show", after_help = "Example:\n  codeq operation get op-… --wait")]
    Get(GetArgs),
    /// Stop an operation after its current step.
    #[command(after_help = "Example:\n  codeq operation stop op-…")]
    Stop(OperationArgs),
    /// Resume a stopped operation.
    #[command(after_help = "Example:\n  codeq operation resume op-…")]
    Resume(OperationArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct OperationArgs {
    /// Operation ID.
    id: String,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct GetArgs {
    /// Wait until the operation ends.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    target: OperationArgs,
}

/// Help heading of the options of bulk operations.
pub(crate) const HEADING: &str = "Bulk options";

/// Options of bulk operations.
#[derive(Args)]
pub(crate) struct BulkArgs {
    /// Count the matching tasks and show examples, without changing anything.
    #[arg(long, help_heading = HEADING)]
    pub(crate) dry_run: bool,
    /// Change only the tasks that this dry run has counted: none that is newer, and no more than it has found.
    #[arg(long, help_heading = HEADING, value_name = "ID", conflicts_with = "dry_run")]
    dry_run_id: Option<String>,
    /// Tasks per second. Default: 100 for redrives, and otherwise the server's maximum.
    #[arg(long, help_heading = HEADING, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: Option<u32>,
    /// Start the operation in the background and print it, without waiting for its end.
    #[arg(long, help_heading = HEADING)]
    detach: bool,
    #[command(flatten)]
    pub(crate) call: CallArgs,
}

impl BulkArgs {
    /// Returns `what` if the command deletes it before it ends.
    pub(crate) fn deletes(&self, what: String) -> Option<String> {
        (!self.dry_run && !self.detach).then_some(what)
    }
}

/// Interval between two queries of a running operation.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn run(command: &OperationCommand) -> ExitCode {
    match command {
        OperationCommand::List(ListArgs { page, call: args }) => call(&args.endpoint, |client| async move {
            let header = ["OPERATION", "KIND", "QUEUE", "STATE", "CHANGED", "SKIPPED", "STARTED", "BY"];
            let path = "/v1/codeq/operations";
            let list = List { path, query: Vec::new(), member: "operations", header: &header, limit: page.limit };
            list.print(&client, args.format(), row).await
        }),
        OperationCommand::Get(GetArgs { wait, target }) => {
            call(&target.call.endpoint, |client| async move { follow(&client, &target.id, &target.call, *wait).await })
        }
        OperationCommand::Stop(target) => change_state(target, "/stop"),
        OperationCommand::Resume(target) => change_state(target, "/resume"),
    }
}

fn path_of(id: &str) -> String {
    format!("/v1/codeq/operations/{}", path_segment(id))
}

fn change_state(target: &OperationArgs, what: &str) -> ExitCode {
    call(&target.call.endpoint, |client| async move {
        let request = AnyRequest::post(&(path_of(&target.id) + what), "{}", Repeat::Always);
        print(&target.call, &client.send(request).await?)
    })
}

/// Starts a bulk operation and, unless `--detach` is set, waits for its end.
pub(crate) async fn run_bulk(
    client: &Client,
    path: &str,
    args: &BulkArgs,
    filter: &[(&'static str, String)],
    more: &[(&str, Value)],
) -> Result<(), CommandError> {
    let mut body: Map<String, Value> = more.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    body.insert("filter".into(), as_object(filter));
    body.extend(args.rate.map(|rate| ("ratePerSecond".to_owned(), rate.into())));
    body.extend(args.dry_run.then(|| ("dryRun".to_owned(), true.into())));
    body.extend(args.dry_run_id.as_deref().map(|id| ("dryRunId".to_owned(), id.into())));
    body.retain(|_, value| !value.is_null());
    let begun = start(client, path, &Value::Object(body)).await?;
    if args.detach {
        return print(&args.call, &begun);
    }
    print_warnings(&begun);
    let answer = wait_for_end(client, &begun.json::<Operation<String>>()?.operation_id).await?;
    let ended: Operation<String> = answer.json()?;
    match redrive_sentence(&ended).filter(|_| args.call.format() == Format::Table) {
        Some(sentence) => {
            output::data(&sentence);
            notes(&ended).iter().for_each(|note| output::note(note));
        }
        None => print(&args.call, &answer)?,
    }
    check_state(&ended, true)
}

/// The result of a redrive that has succeeded.
fn redrive_sentence(operation: &Operation<String>) -> Option<String> {
    let changed = match operation.changed {
        0 => "no task was returned to its queue".into(),
        1 => "1 task is back in its queue".into(),
        many => format!("{many} tasks are back in their queues"),
    };
    let skipped = if operation.skipped == 0 { String::new() } else { format!("; {} skipped", operation.skipped) };
    (operation.kind == "dlq.redrive" && operation.state == "SUCCEEDED" && !operation.dry_run)
        .then(|| changed + &skipped)
}

/// Starts a bulk operation and waits for its end, without printing it.
pub(crate) async fn run_to_end(client: &Client, path: &str, body: &Value) -> Result<(), CommandError> {
    let begun: Operation<String> = start(client, path, body).await?.json()?;
    let ended: Operation<String> = wait_for_end(client, &begun.operation_id).await?.json()?;
    notes(&ended).iter().for_each(|note| output::note(note));
    check_state(&ended, true)
}

async fn start(client: &Client, path: &str, body: &Value) -> Result<Answer, CommandError> {
    let _notice = Notice::new("the operation may have started; check with codeq operation list".into());
    // Not repeated after a lost response, because the server rejects a second operation of the same kind.
    Ok(client.send(AnyRequest::post(path, body.to_string(), Repeat::IfDefinite)).await?)
}

/// Prints an operation. With `to_end`, waits for its end first.
async fn follow(client: &Client, id: &str, args: &CallArgs, to_end: bool) -> Result<(), CommandError> {
    let answer =
        if to_end { wait_for_end(client, id).await? } else { client.send(AnyRequest::get(&path_of(id))).await? };
    print(args, &answer)?;
    check_state(&answer.json()?, to_end)
}

fn print(args: &CallArgs, answer: &Answer) -> Result<(), CommandError> {
    args.print_as(answer, |operation: &Operation<String>| {
        let mut record = Record::parse(&answer.body).unwrap_or_default();
        if let Some((name, _)) = record.field("changed").filter(|_| operation.dry_run) {
            *name = "wouldChange".into();
        }
        record.remove("skippedBy");
        if let Some((_, text)) = record.field("heldBy") {
            let holds = operation.held_by.iter().map(|hold| format!("{} (queue {})", hold.limit, hold.command));
            *text = holds.collect::<Vec<_>>().join(", ");
        }
        record.to_text()
    })?;
    notes(&answer.json()?).iter().for_each(|note| output::note(note));
    Ok(())
}

/// Returns what the counters of an operation do not show: why it has skipped tasks, and its effect on batches.
fn notes(operation: &Operation<String>) -> Vec<String> {
    let mut notes = Vec::new();
    for (reason, count) in &operation.skipped_by {
        let reason = match reason.as_str() {
            "stateChanged" => "their state has changed meanwhile",
            "uniqueKey" => "another task holds their unique key",
            "batch" => "their batch is cancelled, or has continued without them",
            "full" => "their queue or their tenant had no room",
            "payloadTooLarge" => "their payload exceeds the limit of their queue",
            "tooManyQueues" => "their queue was deleted, and the shard has its maximum number of queues",
            other => other,
        };
        notes.push(format!("note: tasks skipped because {}: {count}", escaped_line(reason)));
    }
    if let Some(count) = operation.in_batches.filter(|_| operation.kind.ends_with(".purge")) {
        notes.push(format!(
            "warning: the purge includes tasks of batches: {count}; their dependents follow ifFailed, or wait for \
             codeq batch skip. To find the batches, run codeq batch list --state FAILED"
        ));
    }
    notes
}

/// Returns an operation when it no longer runs, and shows its progress until then.
async fn wait_for_end(client: &Client, id: &str) -> Result<Answer, CommandError> {
    let _notice =
        Notice::new(format!("the operation continues on the server; to stop it, run codeq operation stop {id}"));
    let mut line = Progress::new();
    let mut has_waited = false;
    loop {
        let answer = client.send(AnyRequest::get(&path_of(id))).await?;
        let operation: Operation<String> = answer.json()?;
        if operation.state != "RUNNING" {
            return Ok(answer);
        }
        if let Some(hold) = operation.held_by.first().filter(|_| !has_waited) {
            let (queue, limit) = (cell(&hold.command), cell(&hold.limit));
            output::note(&format!("note: queue {queue} has reached {limit}; the redrive continues as room appears"));
            has_waited = true;
        }
        line.show(&progress(&operation));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The cells of an operation in the list.
fn row(operation: &Operation<String>) -> Vec<String> {
    let Operation { operation_id, state, skipped, started_at, started_by, .. } = operation;
    let (mut kind, mut changed) = (operation.kind.clone(), operation.changed.to_string());
    let queues = Some(operation.commands.join(",")).filter(|queues| !queues.is_empty());
    if operation.dry_run {
        (kind, changed) = (format!("{kind} (dry run)"), format!("0 of {changed}"));
    }
    cells![operation_id, kind, queues, state, changed, skipped, started_at, started_by]
}

/// Returns an error if the operation has failed, or if it was stopped although it should run `to_end`.
fn check_state(operation: &Operation<String>, to_end: bool) -> Result<(), CommandError> {
    match operation.state.as_str() {
        "FAILED" => Err(anyhow::anyhow!("the operation failed: {}", cell(&operation.error)).into()),
        "STOPPED" if to_end => {
            let id = cell(&operation.operation_id);
            Err(anyhow::anyhow!("the operation was stopped; to resume it, run codeq operation resume {id}").into())
        }
        _ => Ok(()),
    }
}

/// The progress of an operation in one line.
fn progress(operation: &Operation<String>) -> String {
    let (done, kind) = (operation.processed, cell(&operation.kind));
    match operation.estimated_total.filter(|total| *total > 0) {
        Some(total) => {
            let share = done.min(total) * 100 / total;
            format!("{kind} {} {share:3} %, {done} of {total}", bar(done, total))
        }
        None => format!("{kind} {done} tasks"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn notes_name_skipped_tasks_and_purged_batches() {
        let notes = |json: &Value| notes(&serde_json::from_value(json.clone()).unwrap());
        let redrive = json!({"kind": "dlq.redrive", "skippedBy": {"uniqueKey": 3}, "inBatches": 2});
        assert_eq!(notes(&redrive), ["note: tasks skipped because another task holds their unique key: 3"]);
        assert!(notes(&json!({"kind": "dlq.purge", "inBatches": 2}))[0].contains("tasks of batches: 2"));
    }

    #[test]
    fn progress_is_a_line() {
        let progress = |json: &Value| progress(&serde_json::from_value(json.clone()).unwrap());
        let half = json!({"kind": "dlq.redrive", "processed": 50, "estimatedTotal": 100});
        assert_eq!(progress(&half), "dlq.redrive [##########..........]  50 %, 50 of 100");
        let more = json!({"kind": "dlq.redrive", "processed": 150, "estimatedTotal": 100});
        assert_eq!(progress(&more), "dlq.redrive [####################] 100 %, 150 of 100");
        let unknown = json!({"kind": "tasks.cancel", "processed": 7});
        assert_eq!(progress(&unknown), "tasks.cancel 7 tasks");
    }
}
