//! Tasks in lists and groups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Time;
use crate::v1::task::{ResultRecord, Task};

/// A page of tasks.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaskPage<'a> {
    /// The tasks.
    pub tasks: Vec<Task<'a>>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Whether the page is short because the search ran out of time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The number of tasks that the search has examined for this page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scanned: Option<u64>,
}

/// An ended task with its result.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaskAndResult<'a> {
    /// The task.
    pub task: Task<'a>,
    /// Its result.
    pub result: ResultRecord<'a>,
}

/// Dead letters or failed tasks, grouped by queue and error.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct DeadGroups {
    /// The groups, the largest first.
    pub groups: Vec<DeadGroup>,
    /// Whether the groups count only a part of the tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// Tasks of one queue that ended with the same error.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct DeadGroup {
    /// The value of the filter `fingerprint` that selects the group.
    pub fingerprint: String,
    /// The tenant.
    pub tenant_id: String,
    /// The name of the queue.
    pub command: String,
    /// The error of the task that died last.
    pub error: String,
    /// The class of the exception, if the workers reported it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_type: String,
    /// The type and the message of the error in one line, if that differs from `error`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_summary: Option<Box<str>>,
    /// The type and the message in one line, with `<*>` for each value that differs between the tasks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// The application's innermost frame, if the error has a stack trace.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub location: String,
    /// If the messages differ: the 10 most recent ones, the most frequent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub variants: Vec<ErrorVariant>,
    /// The number of tasks with further messages, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_count: Option<u64>,
    /// The number of tasks.
    pub count: u64,
    /// When the first of them died.
    pub first_at: Time,
    /// When the last of them died.
    pub last_at: Time,
    /// The ids of some of them.
    pub sample_ids: Vec<String>,
}

/// The tasks of a group that have the same message.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct ErrorVariant {
    /// The value of the filter `fingerprint` that selects these tasks.
    pub fingerprint: String,
    /// The message in one line.
    pub message: String,
    /// The number of tasks.
    pub count: u64,
}

/// The result of a deletion of ended tasks.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CleanedUp {
    /// The number of deleted tasks.
    pub deleted: usize,
    /// `before` of the request, or the time of the request.
    pub before: String,
    /// `limit` of the request, or 0.
    pub limit: i64,
    /// With `olderThanSeconds`: the number of tasks that were kept because their idempotency keys are still bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept: Option<usize>,
    /// With `olderThanSeconds`: the `cursor` of the next request. The last response has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}
