//! Converts a schedule to its shape in the API.

use api::Problem;
use api::v1::resources::{Blocked, LastRun, NextRun, Schedule, SkippedRuns};
use auth::{Action, Principal};
use base::{Millis, ScheduleTime};
use queue::schedules::{Next, Slots, TaskSchedule, Timetable};
use serde_json::{Map, Value};

use crate::schedules::rule::{Rule, RuleText, unreadable};
use crate::wire;

/// Number of next runs in a response.
const NEXT_RUNS: usize = 5;

/// `blocked` is the reason why the task of the schedule would be refused now.
pub(super) fn to_api(schedule: &TaskSchedule, blocked: Option<Box<Problem>>) -> Schedule {
    let text = RuleText::decode(&schedule.rule).unwrap_or_default();
    // A member with another version may have accepted a rule that this one cannot read.
    let rule = text.parse().ok();
    let blocked = if rule.is_some() { blocked.filter(|_| schedule.next != Next::Ended) } else { Some(unreadable()) };
    Schedule {
        name: schedule.name.to_string(),
        command: schedule.command.to_string(),
        owner: schedule.owner.as_deref().map(str::to_owned),
        cron: text.cron,
        interval_seconds: text.interval_ms.map(|ms| wire::seconds(Millis(ms))),
        time_zone: text.time_zone,
        missed: schedule.missed.name(),
        overlap: text.skips_overlap.then_some("skip"),
        batch: schedule.task().starts_batch(),
        start_at: text.start_ms.map(ScheduleTime).map(wire::time),
        end_at: text.end_ms.map(ScheduleTime).map(wire::time),
        counts_from_start: text.counts_from_start,
        paused: schedule.is_paused,
        version: Some(schedule.content_version()),
        task: serde_json::from_str(&schedule.request).expect("the task was valid JSON when it arrived"),
        next_runs: rule
            .as_ref()
            .filter(|_| !schedule.is_paused)
            .map_or_else(Vec::new, |rule| next_runs(rule, schedule.next)),
        runs: schedule.runs,
        last_run: schedule.last.map(|(slot, task)| LastRun {
            at: wire::time(slot),
            local: rule.as_ref().map(|rule| rule.slots.local(slot)),
            task_id: task.to_string(),
        }),
        last_skipped: schedule.skipped.map(|(from, to)| SkippedRuns { from: wire::time(from), to: wire::time(to) }),
        blocked: blocked.map(|problem| Blocked { code: problem.code.name(), detail: problem.detail.to_string() }),
        created_at: wire::time(schedule.created_at),
        updated_at: wire::time(schedule.updated_at),
    }
}

/// Removes the payload of a schedule's task, and the path of its webhook, unless `principal` may read them.
pub fn redact(principal: &Principal, schedule: &mut Schedule) {
    if !principal.may_in(Action::ReadPayloads, &schedule.command) {
        // It is a checksum of the task, with which a guess could be verified.
        schedule.version = None;
        let mut task: Map<String, Value> = serde_json::from_str(schedule.task.get()).unwrap_or_default();
        // A request can spell the name in another letter case.
        task.retain(|name, _| !name.to_ascii_lowercase().starts_with("payload"));
        for (_, url) in task.iter_mut().filter(|(name, _)| name.to_ascii_lowercase().contains("hook")) {
            *url = url.as_str().map(wire::origin_of).into();
        }
        task.insert("payload".into(), Value::Null);
        schedule.task = serde_json::value::to_raw_value(&task).expect("it was JSON");
    }
}

fn next_runs(rule: &Timetable<Rule>, next: Next) -> Vec<NextRun> {
    let first = match next {
        Next::At(slot) => Some(slot),
        Next::After(time) => rule.after(time),
        Next::Ended => None,
    };
    let slots = std::iter::successors(first, |slot| rule.after(*slot)).take(NEXT_RUNS);
    slots.map(|slot| NextRun { at: wire::time(slot), local: rule.slots.local(slot) }).collect()
}
