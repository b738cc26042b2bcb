//! Schedules.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::json::Seconds;
use crate::time::Time;

/// A task that the server creates at the times of a cron expression or at an interval.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Schedule<Name: Default = &'static str> {
    /// The name of the schedule, which is unique in its queue.
    pub name: String,
    /// The name of the queue.
    pub command: String,
    /// The owner that has declared the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time between two runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_seconds: Option<Seconds>,
    /// The time zone of `cron`.
    pub time_zone: String,
    /// Which runs the server makes up for after an outage.
    #[schemars(extend("enum" = ["once", "all", "skip"]))]
    pub missed: Name,
    /// Present if a run is skipped while the task of the last one has not ended.
    #[schemars(extend("enum" = ["skip"]))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Name>,
    /// Whether each run starts a batch, to which its task can add. `overlap` then covers the whole batch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub batch: bool,
    /// No run is earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Time>,
    /// No run is later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_at: Option<Time>,
    /// Whether the interval counts from a `startAt` that is not one of its multiples since 1970.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counts_from_start: bool,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// Changes with the rule and the task. To replace only this version, send it in the header `If-Match`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// A `NewTask` without `command`, `runAt`, `delaySeconds`, `expiresAt` and `idempotencyKey`.
    #[schemars(extend("type" = "object"))]
    pub task: Box<RawValue>,
    /// The next five runs. A schedule that is paused or has ended has none.
    pub next_runs: Vec<NextRun>,
    /// The number of runs so far.
    pub runs: u64,
    /// The last run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<LastRun>,
    /// The last runs that were skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_skipped: Option<SkippedRuns>,
    /// Why the schedule could not create its task now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked<Name>>,
    /// When the schedule was created.
    pub created_at: Time,
    /// When it was last changed.
    pub updated_at: Time,
}

/// A future run of a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct NextRun {
    /// The time in UTC.
    pub at: Time,
    /// The time in the time zone of the schedule.
    #[schemars(extend("format" = "date-time"))]
    pub local: String,
}

/// A past run of a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct LastRun {
    /// The scheduled time in UTC.
    pub at: Time,
    /// The scheduled time in the time zone of the schedule.
    #[schemars(extend("format" = "date-time"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<String>,
    /// The id of its task.
    pub task_id: String,
}

/// Consecutive runs that were skipped.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct SkippedRuns {
    /// The time of the first one.
    pub from: Time,
    /// The time of the last one.
    pub to: Time,
}

/// The error that the task of a schedule would get.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Blocked<Name: Default = &'static str> {
    /// The error code.
    pub code: Name,
    /// The explanation.
    pub detail: String,
}

/// A page of schedules.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SchedulePage {
    /// The schedules, by queue and name.
    pub schedules: Vec<Schedule>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}
