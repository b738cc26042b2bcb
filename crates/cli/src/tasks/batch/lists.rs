//! `codeq batch list|tasks`.

use api::v1::resources::{Batch, BatchCounts, BatchMember};
use clap::Args;
use client::Client;

use crate::output::record::Format;
use crate::output::table::{cell, cells, error_cell};
use crate::tasks::batch::show::by_state;
use crate::tasks::batch::target::{BATCHES, BatchArgs};
use crate::tasks::call::{CallArgs, CommandError};
use crate::tasks::list::{Extras, List, PageArgs};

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
    /// Include child batches.
    #[arg(long, visible_alias = "all")]
    children: bool,
    /// Omit child batches.
    #[arg(long, conflicts_with_all = ["children", "parent"])]
    outermost: bool,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

#[derive(Args)]
pub(crate) struct TasksArgs {
    /// State of the task in its batch; can be repeated.
    #[arg(long = "state", value_name = "STATE", ignore_case = true)]
    #[arg(value_parser = ["WAITING", "ACTIVE", "COMPLETED", "FAILED", "DEAD", "CANCELLED"])]
    states: Vec<String>,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    pub(super) target: BatchArgs,
}

pub(super) async fn list(client: Client, args: &ListArgs) -> Result<(), CommandError> {
    let labels = args.labels.iter().map(|label| ("label", label.clone()));
    let others = [("name", &args.name), ("search", &args.search), ("parentId", &args.parent)];
    let others = others.into_iter().filter_map(|(name, value)| Some((name, value.clone()?)));
    let mut query: Vec<_> = labels.chain(others).collect();
    let (outermost, mut extras) = (("outermost", "true".to_owned()), Extras::default());
    if args.outermost {
        query.push(outermost);
    } else if !args.children && query.is_empty() {
        extras.of_table.push(outermost);
    }
    query.extend(args.states.iter().map(|state| ("state", state.to_ascii_uppercase())));
    let header = &["BATCH", "NAME", "STATE", "COMPLETED", "FAILED", "CREATED", "DETAILS"];
    let list = List { path: BATCHES, query, member: "batches", header, limit: args.page.limit };
    list.print_with(&client, args.call.format(), extras, batch_row).await
}

fn batch_row(batch: &Batch<String>) -> Vec<String> {
    let BatchCounts { completed, failed, dead, .. } = batch.counts;
    let all: u64 = by_state(&batch.counts).iter().map(|(count, _)| count).sum();
    let hold = batch.held_by.first().map(|hold| format!("waits for room in queue {}", cell(&hold.command)));
    let broken = batch.callbacks.iter().filter(|task| matches!(task.state.as_str(), "FAILED" | "DEAD"));
    let broken = broken.map(|task| format!("callback {:?} is {}", task.when, task.state));
    let mut row =
        cells![batch.batch_id, batch.name, batch.state, format!("{completed}/{all}"), failed + dead, batch.created_at];
    row.push(broken.chain(hold).collect::<Vec<_>>().join("; "));
    row
}

pub(super) async fn list_tasks(client: Client, args: &TasksArgs) -> Result<(), CommandError> {
    let format = args.target.call.format();
    let mut query: Vec<_> = args.states.iter().map(|state| ("state", state.to_ascii_uppercase())).collect();
    if matches!(format, Format::Fields(fields) if fields.has("payload")) {
        query.push(("include", "payload".into()));
    }
    let header = &["NUMBER", "NAME", "STATE", "TASK", "QUEUE", "PARENT", "DETAILS"];
    let list = List { path: &args.target.path("/tasks"), query, member: "tasks", header, limit: args.page.limit };
    list.print(&client, format, task_row).await
}

fn task_row(task: &BatchMember<String>) -> Vec<String> {
    let details = [
        task.skipped.then(|| "skipped".to_owned()),
        task.outdated.then(|| "outdated".to_owned()),
        task.held_by.as_ref().map(|limit| format!("waits for room ({limit})")),
        task.error.as_deref().map(|error| error_cell(&[error])),
    ];
    let details: Vec<String> = details.into_iter().flatten().collect();
    let id = task.child_batch_id.as_ref().or(task.task_id.as_ref());
    cells![task.number, task.name, task.state, id, task.command, task.parent, details.join("; ")]
}
