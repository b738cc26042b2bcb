//! `codeq batch`: tasks that belong together, or depend on each other.

mod add;
pub(super) mod definition;
mod file;
mod lists;
mod repair;
mod results;
pub(super) mod show;
mod target;
mod task_check;

use std::process::ExitCode;

use clap::Subcommand;
use client::Repeat;

use crate::tasks::batch::add::{AddArgs, CreateArgs, add_lines, post};
use crate::tasks::batch::file::add_file;
use crate::tasks::batch::lists::{ListArgs, TasksArgs, list, list_tasks};
use crate::tasks::batch::repair::{ChoiceArgs, RedriveArgs, redrive};
use crate::tasks::batch::results::{ResultsArgs, list_results};
use crate::tasks::batch::show::get;
use crate::tasks::batch::target::{BATCHES, BatchArgs};
use crate::tasks::call::{call, conclude};

#[derive(Subcommand)]
pub(crate) enum BatchCommand {
    /// Create a batch with all its tasks, or nothing.
    #[command(after_help = "Examples:\n  \
        codeq batch create flow.json\n  \
        codeq batch create '{\"tasks\":[{\"command\":\"resize\",\"payload\":1}],\
        \"callbacks\":{\"ended\":{\"command\":\"notify\",\"payload\":1}}}'")]
    Create(CreateArgs),
    /// Add tasks to an open batch.
    #[command(after_help = "Examples:\n  \
        codeq batch add bat-… '{\"tasks\":[{\"command\":\"resize\",\"payload\":2}],\"seal\":true}'\n  \
        codeq batch add bat-… --file videos.csv --queue transcode\n  \
        codeq batch add bat-… --lines < tasks.ndjson")]
    Add(AddArgs),
    /// List batches, newest first.
    ///
    /// The table omits child batches, unless you search by name, label or parent. JSON output and --field have them.
    #[command(after_help = "Example:\n  codeq batch list --state FAILED --label customer:acme")]
    List(ListArgs),
    /// Show a batch with the number of its tasks by state.
    #[command(alias = "show", after_help = "Example:\n  codeq batch get bat-…")]
    Get(BatchArgs),
    /// List the tasks of a batch.
    #[command(after_help = "Example:\n  codeq batch tasks bat-… --state DEAD")]
    Tasks(TasksArgs),
    /// List all ended tasks of a batch with their results or errors.
    ///
    /// With --field result, the exit status is 1 if a result is missing: it is no longer kept, its task was skipped, or
    /// an included child batch has none. The table and JSON show that a result is missing, and exit with status 0.
    #[command(after_help = "Example:\n  codeq batch results bat-… --field result")]
    Results(ResultsArgs),
    /// Redrive the dead and failed tasks of a batch and of its child batches.
    #[command(alias = "retry", after_help = "Example:\n  codeq batch redrive bat-… --rate 1000")]
    Redrive(RedriveArgs),
    /// Run an ended task of a batch again, with all tasks that follow from it.
    #[command(after_help = "Example:\n  codeq batch rerun bat-… transcode")]
    Rerun(ChoiceArgs),
    /// Continue a batch without a task that waits, or has ended without completing.
    #[command(after_help = "Example:\n  codeq batch skip bat-… 7")]
    Skip(ChoiceArgs),
    /// Seal a batch: no more tasks can be added, so that it can end.
    #[command(after_help = "Example:\n  codeq batch seal bat-…")]
    Seal(BatchArgs),
    /// Cancel a batch: waiting tasks end, and workers of leased ones are asked to stop.
    #[command(after_help = "Example:\n  codeq batch cancel bat-…")]
    Cancel(BatchArgs),
}

pub(crate) fn run(command: &BatchCommand) -> ExitCode {
    match command {
        BatchCommand::Create(args) => post(BATCHES, &args.batch, args.idempotency_key.as_deref(), &args.call),
        BatchCommand::Add(args) if args.records.file.is_some() => conclude(add_file(args)),
        BatchCommand::Add(args) if args.lines => call(&args.target.call.endpoint, |client| add_lines(client, args)),
        BatchCommand::Add(AddArgs { target, tasks, idempotency_key, .. }) => {
            post(&target.path("/tasks"), tasks, idempotency_key.as_deref(), &target.call)
        }
        BatchCommand::List(args) => call(&args.call.endpoint, |client| list(client, args)),
        BatchCommand::Get(target) => call(&target.call.endpoint, |client| get(client, target)),
        BatchCommand::Tasks(args) => call(&args.target.call.endpoint, |client| list_tasks(client, args)),
        BatchCommand::Results(args) => call(&args.target.call.endpoint, |client| list_results(client, args)),
        BatchCommand::Redrive(args) => call(&args.options.bulk.call.endpoint, |client| redrive(client, args)),
        BatchCommand::Rerun(args) => args.post("/rerun", Repeat::IfDefinite),
        BatchCommand::Skip(args) => args.post("/skip", Repeat::Always),
        BatchCommand::Seal(target) => post(&target.path("/tasks"), r#"{"seal": true}"#, None, &target.call),
        BatchCommand::Cancel(target) => post(&target.path("/cancel"), "{}", None, &target.call),
    }
}
