//! Batches.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::time::Time;

/// Tasks that belong together.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Batch<Name: Default = &'static str> {
    /// The id of the batch.
    pub batch_id: String,
    /// Its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Names with values, for searches.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<Box<str>, Box<str>>,
    /// The batch of which it is a child.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_id: Option<String>,
    /// `OPEN` until it is sealed. `FAILED`: no task runs or can start, and not all have completed.
    #[schemars(extend("enum" = ["OPEN", "RUNNING", "SUCCEEDED", "FAILED", "CANCELLED"]))]
    pub state: Name,
    /// Whether producers can no longer add tasks.
    pub sealed: bool,
    /// Whether the batch was cancelled.
    pub cancelled: bool,
    /// Its tasks by state. A child batch counts as one task.
    pub counts: BatchCounts,
    /// The callback tasks that it has started.
    pub called: Vec<BatchCallback<Name>>,
    /// All its callback tasks. Absent if the batch has not changed since version 0.4.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub callbacks: Vec<BatchCallbackState<Name>>,
    /// The first 100 queues in which its tasks, or those of its child batches, wait for room.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held_by: Vec<BatchHold<Name>>,
    /// Why its tasks cannot add children now. Only the read of one batch has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["memory", "disk", "storageQuota", "maxLiveTasks"]))]
    pub children_refused: Option<Name>,
    /// The number of its last task with `dependsOnAll`, whose result is that of the batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub final_task: Option<u32>,
    /// When the batch was created.
    pub created_at: Time,
    /// When it last changed.
    pub updated_at: Time,
    /// When it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
}

/// Tasks of a batch that wait for room in a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct BatchHold<Name: Default = &'static str> {
    /// The name of the queue.
    pub command: String,
    /// The limit of the queue or the quota of the tenant that is reached.
    #[schemars(extend("enum" = ["maxPending", "maxTasks", "maxBytes"]))]
    pub limit: Name,
    /// The number of tasks.
    pub tasks: u64,
}

/// A callback task of a batch, whether it has started or not.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct BatchCallbackState<Name: Default = &'static str> {
    /// The condition that starts it.
    #[schemars(extend("enum" = ["ended", "succeeded", "died"]))]
    pub when: Name,
    /// The name of its queue.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// `WAITING`, `ACTIVE`, or the state in which it has ended.
    pub state: Name,
    /// The id of the task, as soon as it is in its queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<String>,
}

/// A page of batches.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BatchPage {
    /// The batches, newest first.
    pub batches: Vec<Batch>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Whether the page is short because the search ran out of time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// The numbers of tasks in a batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct BatchCounts {
    /// Tasks that wait for other tasks, or for room in their queues.
    pub waiting: u64,
    /// Tasks that are in their queues, or that workers hold.
    pub active: u64,
    /// Completed tasks.
    pub completed: u64,
    /// Failed tasks.
    pub failed: u64,
    /// Dead letters.
    pub dead: u64,
    /// Cancelled tasks.
    pub cancelled: u64,
    /// Skipped tasks, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<u64>,
}

/// A callback task that a batch has started.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct BatchCallback<Name: Default = &'static str> {
    /// The condition that started it.
    #[schemars(extend("enum" = ["ended", "succeeded", "died"]))]
    pub when: Name,
    /// The id of the task, as soon as it is in its queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<String>,
}

/// A task of a batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct BatchMember<Name: Default = &'static str> {
    /// Its number in the batch.
    pub number: u32,
    /// The name by which other tasks depend on it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// `WAITING`, `ACTIVE`, or the state in which it has ended.
    pub state: Name,
    /// The id of the task, as soon as it is in its queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<String>,
    /// The child batch for which it stands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child_batch_id: Option<String>,
    /// The numbers of the tasks on which it depends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<u32>,
    /// Whether it depends on all other tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub depends_on_all: bool,
    /// The name of its queue.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// The number of the task that has added it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<u32>,
    /// The limit for which it waits: `maxPending`, `maxTasks` or `maxBytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_by: Option<String>,
    /// The error of a task that has not completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The batch continues without it. Its state is `CANCELLED`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// Its inputs have changed since its start. An active task then runs again, and an ended one needs a rerun.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// The number of its discarded runs, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reruns: Option<u32>,
    /// When it last entered its queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// Its payload, with `include=payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub payload: Option<Box<RawValue>>,
    /// The payload was requested, but is not available or belongs to a queue that the token does not read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub payload_omitted: bool,
}

/// A page of the tasks of a batch.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BatchTaskPage {
    /// The tasks, by number. A page can be short or empty.
    pub tasks: Vec<BatchMember>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A task of a batch that has ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct BatchResult<Name: Default = &'static str> {
    /// Its number in the batch.
    pub number: u32,
    /// The name by which other tasks depend on it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The state in which it has ended.
    #[schemars(extend("enum" = ["COMPLETED", "FAILED", "DEAD", "CANCELLED"]))]
    pub state: Name,
    /// The id of the task, if it was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<String>,
    /// Its queue. A child batch has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// The number of the task that has added it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<u32>,
    /// The child batch for which it stands. It has a result with `include=children`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child_batch_id: Option<String>,
    /// The result of a completed task.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub result: Option<Box<RawValue>>,
    /// The task has completed, but its result is no longer kept.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub result_omitted: bool,
    /// The child batch has succeeded without a task with `dependsOnAll`, so it has no result.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_result: bool,
    /// The error of a task that has not completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The batch continues without it. Its state is `CANCELLED`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
}

/// A page of the results of a batch.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BatchResultPage {
    /// The ended tasks by number. Those that wait for all need `include=final`. A page can be short or empty.
    pub results: Vec<BatchResult>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}
