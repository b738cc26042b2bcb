//! Checks the fields of a new schedule.

use api::json::{Object, Seconds, Text};
use api::v1::{CreateBody, ScheduleBody};
use api::{ApiResult, Code, Problem};
use queue::schedules::{Missed, TASK_BYTES_MAX};

use crate::caller::Caller;
use crate::create::check_outside_batch;
use crate::dialect;
use crate::error::{MapField, invalid_body};
use crate::schedules::cron::{self, Stated};
use crate::schedules::problem::invalid;
use crate::schedules::rule::RuleText;
use crate::warnings::Warnings;

/// The fields of a schedule. The values of its task are not checked yet.
pub struct ScheduleFields<'a> {
    /// The rule as the state machine stores it.
    pub(super) rule: String,
    pub(super) missed: Missed,
    pub(super) starts_batch: bool,
    /// The task as the client has written it.
    pub(super) json: &'a str,
    pub(super) task: CreateBody<'a>,
}

pub(super) fn read<'a>(caller: Caller<'_>, command: &'a str, body: &ScheduleBody<'a>) -> ApiResult<ScheduleFields<'a>> {
    let rule = read_rule(body, caller.warnings)?;
    rule.parse()?;
    let missed = Missed::from_name(body.missed.as_deref().unwrap_or(Missed::Once.name()));
    let missed = missed.ok_or_else(|| invalid("missed", "missed must be once, all or skip"))?;
    let json = body.task.map(|task| task.get()).ok_or_else(|| invalid_body("task is required").map_field("task"))?;
    let mut task = parse_task(caller, json).map_err(|problem| problem.map_field("task"))?;
    check_task(&task, command)?;
    if json.len() > TASK_BYTES_MAX {
        let detail = format!("the task of a schedule has at most {TASK_BYTES_MAX} bytes");
        return Err(Box::new(Problem::new(Code::PayloadTooLarge, detail).field("task")));
    }
    task.command = Some(Text(command.into()));
    let starts_batch = body.batch.unwrap_or(false);
    Ok(ScheduleFields { rule: rule.encode(), missed, starts_batch, json, task })
}

fn read_rule(body: &ScheduleBody<'_>, warnings: &Warnings) -> ApiResult<RuleText> {
    if body.cron.is_some() && body.interval.is_some() {
        return Err(invalid("cron", "set either cron or intervalSeconds"));
    }
    let stated = body.cron.as_deref().map(|text| cron::read(text, warnings)).transpose()?;
    let Stated { cron, interval, time_zone } = stated.unwrap_or_default();
    // Clients send UTC as their default.
    let own_zone = body.time_zone.as_deref().filter(|zone| *zone != "UTC");
    if time_zone.zip(own_zone).is_some_and(|(one, other)| !one.eq_ignore_ascii_case(other)) {
        return Err(invalid("timeZone", "timeZone differs from the zone in the cron expression; remove one of them"));
    }
    let time = |field: &str, text: &Option<Text<'_>>| {
        let malformed = || invalid(field, format!("{field} must be a time such as 2026-01-31T23:59:59Z"));
        text.as_deref().map(|text| api::time::parse(text).ok_or_else(malformed)).transpose()
    };
    let rule = RuleText {
        cron,
        interval_ms: interval.map(|ms| ms.0).or(body.interval.map(|Seconds(ms)| ms.max(0) as u64)),
        time_zone: time_zone.or(own_zone).unwrap_or("UTC").to_owned(),
        start_ms: time("startAt", &body.start_at)?,
        end_ms: time("endAt", &body.end_at)?,
        skips_overlap: match body.overlap.as_deref() {
            None | Some("allow") => false,
            Some("skip") => true,
            Some(_) => return Err(invalid("overlap", "overlap must be allow or skip")),
        },
        counts_from_start: false,
    };
    if body.counts_from_start == Some(false) && rule.interval_ms.is_some() && rule.start_ms.is_some() {
        let detail = "an interval always counts from startAt; remove countsFromStart, and for the same runs as before \
                      give a startAt that is a multiple of the interval since 1970";
        return Err(invalid("countsFromStart", detail));
    }
    Ok(RuleText { counts_from_start: rule.starts_between_multiples(), ..rule })
}

fn parse_task<'a>(caller: Caller<'_>, json: &'a str) -> ApiResult<CreateBody<'a>> {
    let task: CreateBody<'_> =
        serde_json::from_str(json).map_err(|error| invalid_body(format!("invalid task: {error}")))?;
    task.mistakes().iter().try_for_each(|mistake| dialect::check(caller.dialect, mistake, caller.warnings))?;
    check_outside_batch(&task, caller.warnings)?;
    Ok(task)
}

/// Refuses the fields of a task that the schedule decides.
fn check_task(task: &CreateBody<'_>, command: &str) -> ApiResult<()> {
    if task.command.as_deref().is_some_and(|own| own != command) {
        return Err(invalid("task.command", "the queue of the task must be the one in the path"));
    }
    if task.run_at.is_some() || task.delay.is_some() {
        return Err(invalid("task.runAt", "the schedule decides when its tasks run; remove runAt and delaySeconds"));
    }
    if task.idempotency_key.is_some() {
        return Err(invalid("task.idempotencyKey", "each run is a new task; remove idempotencyKey"));
    }
    if task.expires_at.as_deref().is_some_and(|time| !time.is_empty()) {
        return Err(invalid("task.expiresAt", "tasks of later runs would have expired already; use expiresInSeconds"));
    }
    Ok(())
}
