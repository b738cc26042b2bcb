//! `codeq schedule set` and `edit`. Both send a whole schedule; `edit` takes the rest of it from the stored one.

use std::time::Duration;

use anyhow::Result;
use api::v1::resources::Schedule;
use clap::{Args, ValueEnum};
use client::{AnyRequest, Client, NewTask};
use serde::Serialize;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use crate::duration::seconds;
use crate::output;
use crate::tasks::call::{CommandError, print_warnings};
use crate::tasks::input::read_json;
use crate::tasks::options::TaskOptionArgs;
use crate::tasks::received::Members;
use crate::tasks::schedule::target::ScheduleArgs;
use crate::tasks::spelling::warn_if_similar;

/// The members of a schedule that define it, besides `task` and the one that says when it runs.
const OPTIONS: [&str; 6] = ["timeZone", "missed", "overlap", "batch", "startAt", "endAt"];

/// What happens to missed runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum MissedRuns {
    /// Run the latest one.
    Once,
    /// Run the latest 100.
    All,
    /// Run none, unless the latest one is at most a minute late.
    Skip,
}

#[derive(Args)]
pub(crate) struct DefinitionArgs {
    #[command(flatten)]
    pub(super) target: ScheduleArgs,
    /// Payload of the tasks: any JSON value, or `-` for standard input. Default: null.
    payload: Option<String>,
    /// Cron expression: minute, hour, day of the month, month, day of the week. A sixth field before them means
    /// seconds.
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "every")]
    cron: Option<String>,
    /// Time between two runs, for example 15m. It counts from --start-at. Without a start, the runs are at its
    /// multiples since 1970 in UTC, such as each quarter of an hour.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    every: Option<Duration>,
    /// Time zone of the cron expression, for example Europe/Berlin. Default: UTC.
    #[arg(long, value_name = "NAME")]
    time_zone: Option<String>,
    /// What to do with runs that were missed during an outage. Default: once.
    #[arg(long, value_enum)]
    missed: Option<MissedRuns>,
    /// What to do with a run while the task of the last one has not ended. Default: allow.
    #[arg(long, value_parser = ["allow", "skip"])]
    overlap: Option<String>,
    /// Start a batch with each run, to which its task can add. --overlap then covers the whole batch.
    #[arg(long)]
    batch: bool,
    /// Time before which the schedule does not run: RFC 3339, or a date such as 2027-02-01 for its 00:00 in UTC.
    #[arg(long, value_name = "TIME", value_parser = time)]
    start_at: Option<String>,
    /// Time after which the schedule does not run, in the same forms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    end_at: Option<String>,
    #[command(flatten)]
    options: TaskOptionArgs,
}

/// The fields of a schedule, and those of its task.
struct Definition {
    own: Members,
    task: Members,
}

pub(super) async fn set(client: &Client, args: &DefinitionArgs) -> Result<(), CommandError> {
    warn_if_similar(client, &args.target.command).await;
    let (given, before) = (args.given()?, args.target.read(client).await.ok());
    let after = Definition::of(&send(client, args, &given, None).await?)?;
    let Some(before) = before.as_ref().map(Definition::of).transpose()? else { return Ok(()) };
    let lost = |before: Members, given: &Members, after: &Members| {
        let is_kept = |name: &str, value: &RawValue| {
            find(given, name).is_some() || find(after, name).is_some_and(|now| now.get() == value.get())
        };
        Vec::from_iter(before.into_iter().filter(|(name, value)| !is_kept(name, value)).map(|(name, _)| name))
    };
    let mut dropped = lost(before.own, &given.own, &after.own);
    dropped.retain(|name| OPTIONS.contains(&name.as_str()));
    dropped.extend(lost(before.task, &given.task, &after.task));
    if !dropped.is_empty() {
        let advice = "codeq schedule edit keeps what it does not name";
        output::note(&format!("warning: the schedule has lost its former {}; {advice}", dropped.join(", ")));
    }
    Ok(())
}

pub(super) async fn edit(client: &Client, args: &DefinitionArgs) -> Result<(), CommandError> {
    let (given, stored) = (args.given()?, args.target.read(client).await?);
    let mut whole = Definition::of(&stored)?;
    if args.cron.is_some() {
        whole.own.remove("intervalSeconds");
    } else if args.every.is_some() {
        whole.own.remove("cron");
    }
    whole.own.extend(given.own);
    for (name, mut value) in given.task {
        if let Some(stored) = find(&whole.task, &name).filter(|_| name == "retry" || name == "labels") {
            let mut parts = members_of(stored).unwrap_or_default();
            parts.extend(members_of(&value)?);
            value = raw(&parts);
        }
        whole.task.retain(|known, _| !is_same(known, &name));
        whole.task.insert(name, value);
    }
    send(client, args, &whole, stored.version).await.map(drop)
}

/// With `version`, the server refuses to undo a change that another client has made since.
async fn send(
    client: &Client,
    args: &DefinitionArgs,
    whole: &Definition,
    version: Option<u64>,
) -> Result<Schedule<String>, CommandError> {
    let (mut body, mut task) = (whole.own.clone(), whole.task.clone());
    if find(&task, "payload").is_none() {
        task.insert("payload".into(), raw(&()));
    }
    body.insert("task".into(), raw(&task));
    let request = AnyRequest::put(&args.target.path("")).body(raw(&body).to_string().into_bytes());
    let request =
        version.into_iter().fold(request, |request, version| request.header("if-match", &version.to_string()));
    let answer = client.send(request).await?;
    print_warnings(&answer);
    let schedule = answer.json()?;
    for (flag, date) in [("--start-at", &args.start_at), ("--end-at", &args.end_at)] {
        date.iter()
            .filter(|text| api::time::parse(text).is_none())
            .for_each(|date| warn_of_zone(flag, date, &schedule));
    }
    Ok(schedule)
}

/// Warns that a date does not begin at the midnight of the schedule's time zone.
fn warn_of_zone(flag: &str, date: &str, schedule: &Schedule<String>) {
    let local = schedule.next_runs.first().map_or("", |next| &next.local);
    let offset = &local[local.len().saturating_sub("+09:00".len())..];
    if offset.starts_with(['+', '-']) && offset != "+00:00" {
        let zone = &schedule.time_zone;
        output::note(&format!("warning: {flag} {date} is 00:00 in UTC; for {zone}, write {date}T00:00:00{offset}"));
    }
}

impl DefinitionArgs {
    /// Returns the fields that the command line names.
    fn given(&self) -> Result<Definition> {
        let mut own = members_of(&json!({
            "cron": self.cron,
            "intervalSeconds": self.every.map(seconds),
            "timeZone": self.time_zone,
            "missed": self.missed,
            "overlap": self.overlap,
            "batch": self.batch.then_some(true),
            "startAt": self.start_at.as_deref().and_then(with_time_of_day),
            "endAt": self.end_at.as_deref().and_then(with_time_of_day),
        }))?;
        own.retain(|_, value| value.get() != "null");
        let payload = read_json("payload", self.payload.as_deref().unwrap_or("null"))?;
        let mut task = members_of(&self.options.add_to(NewTask::new(&self.target.command, &payload)?))?;
        task.retain(|name, _| name != "payload" || self.payload.is_some());
        Ok(Definition { own, task })
    }
}

impl Definition {
    fn of(schedule: &Schedule<String>) -> Result<Definition> {
        let mut own = members_of(schedule)?;
        own.retain(|name, _| OPTIONS.contains(&name.as_str()) || name == "cron" || name == "intervalSeconds");
        Ok(Definition { own, task: members_of(&schedule.task)? })
    }
}

/// The server stores a task as its client has written it, and accepts several spellings of a name.
fn is_same(one: &str, other: &str) -> bool {
    one.replace('_', "").eq_ignore_ascii_case(&other.replace('_', ""))
}

fn find<'a>(members: &'a Members, name: &str) -> Option<&'a RawValue> {
    members.iter().find(|(known, _)| is_same(known, name)).map(|(_, value)| &**value)
}

fn members_of(object: &(impl Serialize + ?Sized)) -> Result<Members> {
    Ok(serde_json::from_str(&serde_json::to_string(object)?)?)
}

fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("the names of members are text")
}

/// Returns a time in RFC 3339.
fn with_time_of_day(text: &str) -> Option<String> {
    [text.to_owned(), format!("{text}T00:00:00Z")].into_iter().find(|time| api::time::parse(time).is_some())
}

fn time(text: &str) -> Result<String, &'static str> {
    with_time_of_day(text).map(|_| text.into()).ok_or("a time has the form 2026-01-31T23:59:59Z or 2026-01-31")
}
