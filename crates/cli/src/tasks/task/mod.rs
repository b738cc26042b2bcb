//! `codeq task`: creates, inspects, claims and finishes tasks.

mod attempts;
mod change;
mod cleanup;
mod create;
mod file;
mod get;
mod lease;
mod lines;
mod logs;
mod read;
mod resume;
pub(super) mod target;
mod watch;

use std::cell::Cell;
use std::process::ExitCode;

use api::v1::CancelBody;
use clap::Subcommand;
use client::Repeat;

use crate::exit::usage_error;
use crate::headings::Headings;
use crate::remote::tokens::Side;
use crate::tasks::call::conclude;
use crate::tasks::call::{call, call_as, deletion};
use crate::tasks::dlq::RedriveArgs;
use crate::tasks::task::change::{CancelArgs, CancelManyArgs, EditArgs, RedriveOneArgs, cancel_many, edit, redrive};
use crate::tasks::task::cleanup::{CleanupArgs, clean_up};
use crate::tasks::task::create::{CreateArgs, create};
use crate::tasks::task::get::get;
use crate::tasks::task::lease::{
    AbandonArgs, ClaimArgs, CompleteArgs, FailArgs, HeartbeatArgs, NackArgs, abandon, claim, complete, fail, heartbeat,
    nack,
};
use crate::tasks::task::logs::{LogsArgs, logs};
use crate::tasks::task::read::{HistoryArgs, ListArgs, history, list};
use crate::tasks::task::resume::{SaveArgs, SpawnArgs, StepArgs};
use crate::tasks::task::target::{TaskArgs, post};
use crate::tasks::task::watch::{WatchArgs, fail_unless, watch};

pub(crate) const HEADINGS: Headings = &[
    ("Create and inspect", &["create", "list", "get", "logs", "history", "watch"]),
    ("Change", &["edit", "cancel", "cancel-many", "redrive", "retry-many", "cleanup"]),
    ("Act as a worker", &["claim", "heartbeat", "complete", "fail", "nack", "abandon", "save", "step", "spawn"]),
];

#[derive(Subcommand)]
pub(crate) enum TaskCommand {
    /// Create a task, or one task per record of a file or line of standard input.
    ///
    /// Without --idempotency-key, the command generates a key, so that a retry after a lost response creates no
    /// duplicate.
    #[command(after_help = "Examples:\n  \
        codeq task create mail '{\"to\":\"ada@example.com\"}' --priority 5\n  \
        id=$(codeq task create mail '{}' --field id)\n  \
        codeq task create mail --wait < payload.json\n  \
        codeq task create mail --file customers.csv --idempotency-key-column id\n  \
        codeq task create thumbnail --lines < payloads.ndjson")]
    Create(CreateArgs),
    /// Show a task with its result, and its attempts with their errors and logs.
    ///
    /// JSON output and --field have only the task.
    #[command(
        alias = "show",
        after_help = "Examples:\n  codeq task get 70001\n  codeq task get 0198c4a2-… --field state"
    )]
    Get(TaskArgs),
    /// Print the logs of the attempts of a task, oldest first.
    #[command(after_help = "Example:\n  codeq task logs 0198c4a2-… --follow")]
    Logs(LogsArgs),
    /// Show the history of a task.
    #[command(after_help = "Example:\n  codeq task history 0198c4a2-…\n  codeq task history 0198c4a2-… --field type")]
    History(HistoryArgs),
    /// List tasks, newest first, and then those that wait in batches.
    #[command(after_help = "Examples:\n  \
        codeq task list mail --state LEASED\n  \
        codeq task list --payload-field order.id:100015 --created-after 1d\n  \
        codeq task list --error-contains timeout --field id")]
    List(ListArgs),
    /// Change a task that is not leased. Options that you omit keep their values.
    #[command(after_help = "Example:\n  codeq task edit 0198c4a2-… --priority 9 --delay 0s")]
    Edit(EditArgs),
    /// Cancel all tasks that match a filter.
    #[command(after_help = "Example:\n  codeq task cancel-many mail --state READY --reason 'wrong template'")]
    CancelMany(CancelManyArgs),
    /// Wait for a task to finish and print its result. Exit status 1 if the task did not complete, 10 on timeout.
    #[command(after_help = "Example:\n  codeq task watch 0198c4a2-… --for 10m")]
    Watch(WatchArgs),
    /// Cancel a task. A worker that holds the task is notified.
    #[command(after_help = "Example:\n  codeq task cancel 0198c4a2-… --reason 'ordered twice'")]
    Cancel(CancelArgs),
    /// Run a failed, dead or cancelled task again.
    #[command(alias = "retry", after_help = "Example:\n  codeq task redrive 0198c4a2-…")]
    Redrive(RedriveOneArgs),
    /// Redrive all dead and failed tasks that match a filter, or run delayed ones now.
    #[command(after_help = "Examples:\n  \
        codeq task retry-many pay --error-contains timeout\n  \
        codeq task retry-many mail --state DELAYED --attempts-are 1-100")]
    RetryMany(RedriveArgs),
    /// Delete the completed, failed and cancelled tasks of a tenant before their retention time is over.
    ///
    /// The command asks for no confirmation. It can send many requests, and --timeout limits each of them.
    #[command(after_help = "Examples:\n  \
        codeq task cleanup --older-than 1h\n  \
        codeq task cleanup --older-than 0s --dead --keyed")]
    Cleanup(CleanupArgs),
    /// Explains how to delete tasks. Without it, clap would suggest `complete`.
    #[command(hide = true)]
    Delete(TaskArgs),
    /// Claim tasks and print them with their lease tokens. Exit status 10 if no task is ready.
    #[command(after_help = "Examples:\n  \
        codeq task claim mail --wait 20s\n  \
        codeq task claim mail sms --count 10 --field id,leaseToken")]
    Claim(ClaimArgs),
    /// Extend the lease of a claimed task.
    #[command(after_help = "Example:\n  codeq task heartbeat 0198c4a2-… --lease-token … --extend 1m")]
    Heartbeat(HeartbeatArgs),
    /// Add tasks or a child batch to the batch of a claimed task. A later attempt adds only those that are new.
    ///
    /// The server recognises each child by its content. If that differs between attempts, give the task a `key`, or
    /// the request for a child batch a `batchKey`.
    #[command(after_help = "Example:\n  \
        echo '{\"tasks\":[{\"command\":\"crawl\",\"payload\":\"/usr/share\"}]}' | codeq task spawn")]
    Spawn(SpawnArgs),
    /// Save values for later attempts of a claimed task.
    #[command(after_help = "Example:\n  codeq task save 0198c4a2-… --lease-token … '{\"line\":5000}'")]
    Save(SaveArgs),
    /// Run a program and save its output, unless an earlier attempt of the claimed task has. Print that output.
    #[command(after_help = "Example:\n  payment=$(codeq task step --name charge -- ./charge-card)")]
    Step(StepArgs),
    /// Complete a claimed task.
    #[command(after_help = "Example:\n  codeq task complete 0198c4a2-… --lease-token … '{\"sent\":true}'")]
    Complete(CompleteArgs),
    /// Fail a claimed task permanently, without retry.
    #[command(after_help = "Example:\n  codeq task fail 0198c4a2-… --lease-token … --error 'no such address'")]
    Fail(FailArgs),
    /// Fail the current attempt. The task is retried while attempts remain.
    #[command(after_help = "Example:\n  codeq task nack 0198c4a2-… --lease-token … --reason 'server busy' --delay 1m")]
    Nack(NackArgs),
    /// Return a claimed task to its queue without counting the attempt.
    #[command(after_help = "Example:\n  codeq task abandon 0198c4a2-… --lease-token … --delay 10m")]
    Abandon(AbandonArgs),
}

pub(crate) fn run(command: TaskCommand) -> ExitCode {
    match command {
        TaskCommand::Create(args) if args.records.file.is_some() => conclude(file::create(&args)),
        TaskCommand::Create(args) => {
            let completed = Cell::new(args.wait.is_none());
            let created = call(&args.call.endpoint, |client| create(client, &args, &completed));
            fail_unless(completed.get(), created)
        }
        TaskCommand::Get(args) => args.run(Side::Producer, async |client, task| get(client, task, &args.call).await),
        TaskCommand::Logs(args) => args.task.run(Side::Producer, async |client, task| logs(client, task, &args).await),
        TaskCommand::History(args) => {
            args.task.run(Side::Producer, async |client, task| history(client, task, &args).await)
        }
        TaskCommand::List(args) => call(&args.call.endpoint, |client| list(client, &args)),
        TaskCommand::Edit(args) => edit(&args),
        TaskCommand::CancelMany(args) => call(&args.bulk.call.endpoint, |client| cancel_many(client, &args)),
        TaskCommand::Watch(args) => watch(&args),
        TaskCommand::Cancel(CancelArgs { reason, force, task }) => {
            let body = CancelBody { reason: Some(reason.as_str().into()), force: Some(force), ..CancelBody::default() };
            post(Side::Producer, &task, "/cancel", &body, Repeat::Always)
        }
        TaskCommand::Redrive(args) => redrive(&args),
        TaskCommand::RetryMany(args) => args.run("/v1/codeq/tasks/retry"),
        TaskCommand::Cleanup(args) => {
            deletion(&args.call.endpoint, Some("finished tasks of all queues".into()), |client| clean_up(client, &args))
        }
        TaskCommand::Delete(_) => usage_error(
            "to stop a task, run codeq task cancel ID; to delete it permanently, run codeq queue purge QUEUE --id ID \
             --yes, or for a dead letter codeq dlq purge --id ID --yes",
        ),
        TaskCommand::Claim(args) => call_as(Side::Worker, &args.call.endpoint, |client| claim(client, &args)),
        TaskCommand::Heartbeat(args) => heartbeat(&args),
        TaskCommand::Spawn(args) => resume::spawn(&args),
        TaskCommand::Save(args) => resume::save(&args),
        TaskCommand::Step(args) => resume::step(&args),
        TaskCommand::Complete(args) => complete(&args),
        TaskCommand::Fail(args) => fail(&args),
        TaskCommand::Nack(args) => nack(&args),
        TaskCommand::Abandon(args) => abandon(&args),
    }
}
