//! `codeq schedule`: creates tasks at the times of a cron expression or at an interval.

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use api::json::Seconds;
use api::v1::resources::Schedule;
use clap::{Args, Subcommand, ValueEnum};
use client::{AnyRequest, Client, Missed, NewSchedule, NewTask, Repeat, path_segment};

use crate::output;
use crate::output::table::{cell, cells, columns};
use crate::tasks::call::{CallArgs, CommandError, call, print_warnings};
use crate::tasks::filter::OneQueueArgs;
use crate::tasks::input::read_json;
use crate::tasks::list::{List, PageArgs};
use crate::tasks::options::TaskOptionArgs;
use crate::tasks::spelling::warn_if_similar;

#[derive(Subcommand)]
pub(crate) enum ScheduleCommand {
    /// Create or replace a schedule.
    #[command(after_help = "Examples:\n  \
        codeq schedule set report nightly '{\"kind\":\"daily\"}' --cron '30 2 * * *' --time-zone \
        Europe/Berlin\n  \
        codeq schedule set sync pull --every 15m")]
    Set(Box<SetArgs>),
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
pub(crate) struct ScheduleArgs {
    /// Queue name.
    #[arg(value_name = "QUEUE")]
    command: String,
    /// Schedule name, unique in its queue.
    name: String,
    #[command(flatten)]
    call: CallArgs,
}

/// What happens to missed runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum MissedRuns {
    /// Run the latest one.
    Once,
    /// Run the latest 100.
    All,
    /// Run none, unless the latest one is at most a minute late.
    Skip,
}

#[derive(Args)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    target: ScheduleArgs,
    /// Payload of the tasks: any JSON value, or `-` for standard input.
    #[arg(default_value = "null")]
    payload: String,
    /// Cron expression: minute, hour, day of the month, month, day of the week. A sixth field before them means
    /// seconds.
    #[arg(long, value_name = "EXPRESSION", required_unless_present = "every", conflicts_with = "every")]
    cron: Option<String>,
    /// Time between two runs, for example 15m. It counts from --start-at. Without a start, the runs are at its
    /// multiples since 1970 in UTC, such as each quarter of an hour.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    every: Option<Duration>,
    /// Time zone of the cron expression, for example Europe/Berlin.
    #[arg(long, value_name = "NAME", default_value = "UTC")]
    time_zone: String,
    /// What to do with runs that were missed during an outage.
    #[arg(long, value_enum, default_value_t = MissedRuns::Once)]
    missed: MissedRuns,
    /// What to do with a run while the task of the last one has not ended.
    #[arg(long, value_parser = ["allow", "skip"], default_value = "allow")]
    overlap: String,
    /// Start a batch with each run, to which its task can add. --overlap then covers the whole batch.
    #[arg(long)]
    batch: bool,
    /// Time before which the schedule does not run: RFC 3339, or a date such as 2027-02-01 for its 00:00 in UTC.
    #[arg(long, value_name = "TIME", value_parser = time)]
    start_at: Option<SystemTime>,
    /// Whether --every counts from --start-at, or from 1970.
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    counts_from_start: Option<bool>,
    /// Time after which the schedule does not run, in the same forms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    end_at: Option<SystemTime>,
    #[command(flatten)]
    options: TaskOptionArgs,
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
        ScheduleCommand::Set(args) => call(&args.target.call.endpoint, |client| set(client, args)),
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
        ScheduleCommand::Delete(target) => call(&target.call.endpoint, |client| delete(client, target)),
    }
}

/// Deletes a schedule. The answer has no body that could carry a warning, so the schedule is read first.
async fn delete(client: Client, target: &ScheduleArgs) -> Result<(), CommandError> {
    let answer = client.send(AnyRequest::get(&target.path(""))).await.ok();
    let known = answer.and_then(|answer| serde_json::from_slice::<Schedule<String>>(&answer.body).ok());
    client.delete_schedule(&target.command, &target.name).await?;
    if let Some(owner) = known.and_then(|schedule| schedule.owner) {
        let advice = "remove the schedule from its code, or pause it";
        output::note(&format!("warning: {owner} declares this schedule, and creates it again while it runs; {advice}"));
    }
    Ok(())
}

impl ScheduleArgs {
    fn path(&self, rest: &str) -> String {
        format!("/v1/codeq/schedules/{}/{}{rest}", path_segment(&self.command), path_segment(&self.name))
    }
}

async fn set(client: Client, args: &SetArgs) -> Result<(), CommandError> {
    let ScheduleArgs { command, name, .. } = &args.target;
    warn_if_similar(&client, command).await;
    let task = args.options.add_to(NewTask::new(command, &read_json("payload", &args.payload)?)?);
    let mut schedule = match (&args.cron, args.every) {
        (Some(cron), _) => NewSchedule::cron(name, cron, task),
        (None, every) => NewSchedule::every(name, every.unwrap_or_default(), task),
    };
    if args.overlap == "skip" {
        schedule = schedule.skip_overlap();
    }
    if args.batch {
        schedule = schedule.batch();
    }
    let schedule = args.start_at.into_iter().fold(schedule, NewSchedule::start_at);
    let schedule = args.counts_from_start.into_iter().fold(schedule, NewSchedule::counts_from_start);
    let schedule = args.end_at.into_iter().fold(schedule, NewSchedule::end_at);
    let missed = match args.missed {
        MissedRuns::Once => Missed::Once,
        MissedRuns::All => Missed::All,
        MissedRuns::Skip => Missed::Skip,
    };
    let body = serde_json::to_vec(&schedule.time_zone(&args.time_zone).missed(missed)).map_err(anyhow::Error::from)?;
    print_warnings(&client.send(AnyRequest::put(&args.target.path("")).body(body)).await?);
    show(client, &args.target).await
}

fn time(text: &str) -> Result<SystemTime, &'static str> {
    let ms = api::time::parse(text).or_else(|| api::time::parse(&format!("{text}T00:00:00Z")));
    let ms = ms.ok_or("a time has the form 2026-01-31T23:59:59Z or 2026-01-31")?;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_millis(ms))
}

fn change_state(target: &ScheduleArgs, what: &str) -> ExitCode {
    call(&target.call.endpoint, |client| async move {
        client.send(AnyRequest::post(&target.path(what), "{}", Repeat::Always)).await?;
        show(client, target).await
    })
}

async fn show(client: Client, target: &ScheduleArgs) -> Result<(), CommandError> {
    let answer = client.send(AnyRequest::get(&target.path(""))).await?;
    target.call.print_as(&answer, |schedule| columns(&rows(schedule)).join("\n"))
}

/// The cron expression or the interval of a schedule.
fn when(schedule: &Schedule<String>) -> String {
    match schedule.interval_seconds {
        Some(Seconds(ms)) => format!("every {:?}", Duration::from_millis(ms.unsigned_abs())),
        None => cell(&schedule.cron),
    }
}

/// The lines that describe a schedule. Each run has one.
fn rows(schedule: &Schedule<String>) -> Vec<Vec<String>> {
    let mut rows = vec![
        cells!["queue", schedule.command],
        cells!["schedule", schedule.name],
        cells!["when", format!("{} {}", when(schedule), schedule.time_zone)],
        cells!["missed", schedule.missed],
        cells!["task", schedule.task],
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
