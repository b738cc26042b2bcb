//! `codeq schedule`: creates tasks at the times of a cron expression or at an interval.

mod definition;
mod target;

use std::process::ExitCode;
use std::time::Duration;

use api::json::Seconds;
use api::v1::resources::Schedule;
use clap::{ArgGroup, Args, Subcommand};
use client::{AnyRequest, Client, Repeat};

use crate::output;
use crate::output::table::{cell, cells, columns, json_cell};
use crate::tasks::call::{CallArgs, CommandError, call, deletion};
use crate::tasks::filter::OneQueueArgs;
use crate::tasks::list::{List, PageArgs};
use crate::tasks::received::Members;
use crate::tasks::schedule::definition::DefinitionArgs;
use crate::tasks::schedule::target::ScheduleArgs;

#[derive(Subcommand)]
pub(crate) enum ScheduleCommand {
    /// Create or replace a schedule. Omitted options get their defaults; `edit` keeps them.
    #[command(group(ArgGroup::new("when").args(["cron", "every"]).required(true)))]
    #[command(after_help = "Examples:\n  \
        codeq schedule set report nightly '{\"kind\":\"daily\"}' --cron '30 2 * * *' --time-zone \
        Europe/Berlin\n  \
        codeq schedule set sync pull --every 15m")]
    Set(Box<DefinitionArgs>),
    /// Change a schedule, and keep everything that the command does not name. To remove an option, use `set`.
    #[command(after_help = "Example:\n  codeq schedule edit report nightly --cron '30 3 * * *'")]
    Edit(Box<DefinitionArgs>),
    /// List schedules with their next runs.
    #[command(after_help = "Example:\n  codeq schedule list report")]
    List(ListArgs),
    /// Show a schedule with its next runs in local time and UTC.
    #[command(alias = "show", after_help = "Example:\n  codeq schedule get report nightly")]
    Get(ScheduleArgs),
    /// Pause a schedule. It creates no tasks until it is resumed, and does not make up for them later.
    #[command(after_help = "Example:\n  codeq schedule pause report nightly")]
    Pause(ScheduleArgs),
    /// Resume a schedule with its next run.
    #[command(after_help = "Example:\n  codeq schedule resume report nightly")]
    Resume(ScheduleArgs),
    /// Create a task of a schedule now, also if it is paused.
    #[command(after_help = "Example:\n  codeq schedule run report nightly")]
    Run(ScheduleArgs),
    /// Delete a schedule. Its tasks stay.
    #[command(after_help = "Example:\n  codeq schedule delete report nightly")]
    Delete(ScheduleArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    queue: OneQueueArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

pub(crate) fn run(command: &ScheduleCommand) -> ExitCode {
    match command {
        ScheduleCommand::Set(args) => call(&args.target.call.endpoint, |client| async move {
            definition::set(&client, args).await?;
            show(client, &args.target).await
        }),
        ScheduleCommand::Edit(args) => call(&args.target.call.endpoint, |client| async move {
            definition::edit(&client, args).await?;
            show(client, &args.target).await
        }),
        ScheduleCommand::List(ListArgs { queue, page, call: given }) => call(&given.endpoint, |client| async move {
            let header = ["QUEUE", "SCHEDULE", "WHEN", "TIME ZONE", "NEXT RUN", "RUNS"];
            let row = |schedule: &Schedule<String>| {
                let next = match &schedule.blocked {
                    _ if schedule.paused => "paused".into(),
                    Some(blocked) => format!("blocked: {}", blocked.code),
                    None => schedule.next_runs.first().map_or("ended".into(), |next| next.local.clone()),
                };
                cells![schedule.command, schedule.name, when(schedule), schedule.time_zone, next, schedule.runs]
            };
            let pairs = queue.name().into_iter().map(|queue| ("command", queue.to_owned())).collect();
            let list = List {
                path: "/v1/codeq/schedules",
                query: pairs,
                member: "schedules",
                header: &header,
                limit: page.limit,
            };
            list.print(&client, given.format(), row).await
        }),
        ScheduleCommand::Get(target) => call(&target.call.endpoint, |client| show(client, target)),
        ScheduleCommand::Pause(target) => change_state(target, "/pause"),
        ScheduleCommand::Resume(target) => change_state(target, "/resume"),
        ScheduleCommand::Run(target) => call(&target.call.endpoint, |client| async move {
            let request = AnyRequest::post(&target.path("/run"), "{}", Repeat::Always);
            let answer = client.send(request.header("idempotency-key", &client::idempotency_key())).await?;
            target.call.print(&answer);
            Ok(())
        }),
        ScheduleCommand::Delete(target) => deletion(
            &target.call.endpoint,
            Some(format!("the schedule {} of the queue {}", target.name, target.command)),
            |client| delete(client, target),
        ),
    }
}

/// Deletes a schedule. The answer has no body that could carry a warning, so the schedule is read first.
async fn delete(client: Client, target: &ScheduleArgs) -> Result<(), CommandError> {
    let known = target.read(&client).await.ok();
    client.delete_schedule(&target.command, &target.name).await?;
    if let Some(owner) = known.and_then(|schedule| schedule.owner) {
        let advice = "remove the schedule from its code, or pause it";
        output::note(&format!("warning: {owner} declares this schedule, and creates it again while it runs; {advice}"));
    }
    Ok(())
}

fn change_state(target: &ScheduleArgs, what: &str) -> ExitCode {
    call(&target.call.endpoint, |client| async move {
        client.send(AnyRequest::post(&target.path(what), "{}", Repeat::Always)).await?;
        show(client, target).await
    })
}

async fn show(client: Client, target: &ScheduleArgs) -> Result<(), CommandError> {
    let answer = client.send(AnyRequest::get(&target.path(""))).await?;
    // The parsed task has rounded its large numbers.
    let task = answer.json::<Members>()?.get("task").map(|task| json_cell(task)).unwrap_or_default();
    target.call.print_as(&answer, |schedule| columns(&rows(schedule, task)).join("\n"))
}

/// The cron expression or the interval of a schedule.
fn when(schedule: &Schedule<String>) -> String {
    match schedule.interval_seconds {
        Some(Seconds(ms)) => format!("every {:?}", Duration::from_millis(ms.unsigned_abs())),
        None => cell(&schedule.cron),
    }
}

/// The lines that describe a schedule. Each run has one.
fn rows(schedule: &Schedule<String>, task: String) -> Vec<Vec<String>> {
    let mut rows = vec![
        cells!["queue", schedule.command],
        cells!["schedule", schedule.name],
        cells!["when", format!("{} {}", when(schedule), schedule.time_zone)],
        cells!["missed", schedule.missed],
        vec!["task".into(), task],
        cells!["runs", schedule.runs],
    ];
    rows.extend(schedule.owner.iter().map(|owner| cells!["owner", owner]));
    rows.extend(schedule.overlap.iter().map(|overlap| cells!["overlap", overlap]));
    if schedule.batch {
        rows.push(cells!["batch", "one for each run"]);
    }
    rows.extend(schedule.start_at.map(|start| cells!["start", start]));
    rows.extend(schedule.end_at.map(|end| cells!["end", end]));
    if let Some(last) = &schedule.last_run {
        rows.push(cells!["last run", format!("{} = {} as {}", cell(&last.local), last.at, cell(&last.task_id))]);
    }
    if let Some(skipped) = &schedule.last_skipped {
        rows.push(cells!["last skipped", format!("{} to {}", skipped.from, skipped.to)]);
    }
    if let Some(blocked) = &schedule.blocked {
        rows.push(cells!["blocked", format!("{} ({})", blocked.detail, blocked.code)]);
    }
    if schedule.paused {
        rows.push(cells!["next run", "paused"]);
    } else if schedule.next_runs.is_empty() {
        rows.push(cells!["next run", "none"]);
    }
    rows.extend(schedule.next_runs.iter().map(|next| cells!["next run", format!("{} = {}", next.local, next.at)]));
    rows
}
