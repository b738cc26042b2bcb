//! The declaration of an owner's schedules.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::json::{self, Seconds, Text};
use crate::json_object;
use crate::time::Time;
use crate::v1::limits::{DECLARED_SCHEDULES_MAX, INTERVAL_SECONDS_MAX};
use crate::v1::requests::{MissedRuns, OverlappingRuns, ScheduleBody, ScheduledTask};
use crate::v1::task::QueueName;

json_object! {
    /// All schedules of an owner.
    #[schemars(rename = "DeclaredSchedules", deny_unknown_fields)]
    pub struct DeclarationBody<'a> {
        /// The schedules, in any order. An empty list deletes all schedules of the owner.
        #[schemars(required, length(max = DECLARED_SCHEDULES_MAX))]
        schedules: Vec<DeclaredSchedule<'a>> = "schedules",
        ..unknown
    }
}

json_object! {
    /// A schedule with its queue and its name.
    #[schemars(rename = "DeclaredSchedule", deny_unknown_fields)]
    pub struct DeclaredSchedule<'a> {
        /// Name of the queue.
        #[schemars(with = "QueueName")]
        command: Text<'a> = "command",
        /// Name of the schedule, which is unique in its queue.
        #[schemars(required)]
        name: Text<'a> = "name",
        /// Cron expression.
        cron: Text<'a> = "cron",
        /// Time between two runs. Instead of `cron`.
        #[schemars(range(min = 1, max = INTERVAL_SECONDS_MAX))]
        interval: Seconds = "intervalSeconds",
        /// Name of the time zone of `cron`.
        time_zone: Text<'a> = "timeZone",
        /// What happens to runs that were due while the cluster was down.
        #[schemars(with = "Option<MissedRuns>")]
        missed: Text<'a> = "missed",
        /// What happens to a run while the task of the last one has not ended.
        #[schemars(with = "Option<OverlappingRuns>")]
        overlap: Text<'a> = "overlap",
        /// Whether each run starts a batch, to which its task can add. `overlap` then covers the whole batch.
        batch: bool = "batch",
        /// No run is earlier. The interval of a new schedule counts from this time.
        #[schemars(with = "Option<Time>")]
        start_at: Text<'a> = "startAt",
        /// An interval always counts from `startAt`, so `false` is refused.
        counts_from_start: bool = "countsFromStart",
        /// No run is later.
        #[schemars(with = "Option<Time>")]
        end_at: Text<'a> = "endAt",
        /// The task to create.
        #[schemars(with = "ScheduledTask")]
        task: &'a RawValue = "task",
        ..unknown
    }
}

impl json::Item for DeclaredSchedule<'_> {}

impl<'a> DeclaredSchedule<'a> {
    /// Returns the body of a request that sets only this schedule.
    pub fn body(&self) -> ScheduleBody<'a> {
        ScheduleBody {
            cron: self.cron.clone(),
            interval: self.interval,
            time_zone: self.time_zone.clone(),
            missed: self.missed.clone(),
            overlap: self.overlap.clone(),
            batch: self.batch,
            start_at: self.start_at.clone(),
            counts_from_start: self.counts_from_start,
            end_at: self.end_at.clone(),
            task: self.task,
            unknown: self.unknown.clone(),
            mistakes: self.mistakes.clone(),
            lifetime: self.lifetime,
        }
    }
}

/// The effect of a declaration of schedules.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScheduleDeclaration {
    /// The name of the owner.
    pub owner: String,
    /// Whether the list is in effect. If not, a later list has superseded it.
    pub in_effect: bool,
    /// The time after which a running program repeats the declaration.
    pub renew_after_seconds: u64,
}
