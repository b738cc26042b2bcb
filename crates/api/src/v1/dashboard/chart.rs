//! The activity of a queue or a tenant over up to 30 days.

use schemars::JsonSchema;
use serde::Serialize;

use crate::json_enum;

/// The activity in a range of time, as this node has seen it. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Chart {
    /// The name of this node.
    pub node: String,
    /// The start of the range.
    pub from: u64,
    /// The end of the range: the time of this node.
    pub to: u64,
    /// The length of the interval of a point.
    pub interval_ms: u64,
    /// The intervals in which this node ran, oldest first.
    pub points: Vec<ChartPoint>,
    /// The whole range as one point. Its percentiles are those of all tasks in the range.
    pub total: ChartPoint,
    /// Present if the range lacks data because of a limit or of damage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingHistory>,
    /// False if a restart loses the chart: the node stores its data in memory, or cannot use its file of charts.
    pub saved: bool,
}

/// What happened in an interval.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct ChartPoint {
    /// The end of the interval, or the present if it has not ended.
    pub at: u64,
    /// For how long this node observed the interval. Divide a count by it to get a rate.
    pub observed_ms: u64,
    /// Tasks that were created.
    pub created: u64,
    /// Attempts that began.
    pub claimed: u64,
    /// Tasks that were completed.
    pub completed: u64,
    /// Attempts that failed or whose lease expired: those that were retried, plus `failed` and `dead`.
    pub failed_attempts: u64,
    /// Tasks that a worker ended as failed.
    pub failed: u64,
    /// Tasks that became dead letters.
    pub dead: u64,
    /// Tasks that were cancelled.
    pub cancelled: u64,
    /// Leases that expired.
    pub expired: u64,
    /// The time from ready to claimed. Absent if no task was claimed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<ChartPercentiles>,
    /// The time from the last claim to the end of a task. Absent if no leased task ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_ms: Option<ChartPercentiles>,
    /// The live tasks. Absent if the node did not count them in the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog: Option<ChartBacklog>,
}

/// The highest number of tasks in each state during an interval. The node counts them every 5 seconds.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ChartBacklog {
    /// Ready tasks.
    pub ready: u64,
    /// Delayed tasks, including `retrying`.
    pub delayed: u64,
    /// The delayed tasks that wait for their next attempt.
    pub retrying: u64,
    /// Leased tasks.
    pub leased: u64,
}

/// Percentiles of durations. Each differs by at most an eighth from the exact value.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ChartPercentiles {
    /// The median.
    pub p50: u64,
    /// The 95th percentile.
    pub p95: u64,
    /// The 99th percentile.
    pub p99: u64,
}

/// The part of a range that lacks data although the node may have run.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct MissingHistory {
    /// Data is missing up to this time.
    pub until: u64,
    /// The cause.
    pub reason: MissingReason,
    /// The limit that was reached: a number of queues, tenants or bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

json_enum! {
    /// Why a chart lacks data.
    pub enum MissingReason {
        /// The node keeps the histories of too many other queues.
        Queues = "queues",
        /// The node keeps the histories of too many other tenants.
        Tenants = "tenants",
        /// The charts have reached their maximum size.
        Bytes = "bytes",
        /// The file of the charts was damaged.
        Damage = "damage",
    }
}

json_enum! {
    /// The range of a chart.
    pub enum ChartRange {
        /// 15 minutes by 10 seconds.
        QuarterHour = "15m",
        /// An hour by minute.
        Hour = "1h",
        /// A day by 10 minutes.
        Day = "24h",
        /// 7 days by hour.
        Week = "7d",
        /// 30 days by 4 hours.
        Month = "30d",
    }
}
