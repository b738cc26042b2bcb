//! The history of a task, and the data of events in streams.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Time;
use crate::v1::task::State;

const ACTORS: [&str; 4] = ["producer", "worker", "admin", "system"];
const KINDS: [&str; 19] = [
    "created",
    "ready",
    "claimed",
    "extended",
    "released",
    "retry",
    "expired",
    "completed",
    "failed",
    "dead",
    "cancel_requested",
    "cancelled",
    "redriven",
    "edited",
    "deleted",
    "result_refused",
    "truncated",
    "webhook_delivered",
    "webhook_failed",
];

/// A page of the history of a task.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct History {
    /// The entries, the oldest first.
    pub entries: Vec<HistoryEntry>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A change of a task. An entry of the type `truncated` stands for omitted entries, and has only `count`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct HistoryEntry<Name: Default = &'static str, StateName: Default = State> {
    /// The position of the change in the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// The time of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// The kind of the change.
    #[serde(rename = "type")]
    #[schemars(extend("enum" = KINDS))]
    pub kind: Name,
    /// The cause of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<Actor<Name>>,
    /// The state before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<StateName>,
    /// The state after.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<StateName>,
    /// The number of the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// The reason or the error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The class of the exception behind `reason`, if the worker reported it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_type: String,
    /// The stack trace of that exception. A line in its middle says if bytes are missing.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_stack: String,
    /// The time until the task becomes ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The length of the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The number of changes for which the entry stands. Absent for a single one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The cause of a change of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Actor<Name: Default = &'static str> {
    /// The kind of client, or `system` for the server.
    #[schemars(extend("enum" = ACTORS))]
    pub kind: Name,
    /// The worker that acted, or that held the task.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub worker_id: String,
    /// The process of an attempt that has ended without completing, if it has a name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub instance: String,
}

/// The data of the events `task.*`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct TaskEvent<Name: Default = &'static str, StateName: Default = State> {
    /// The change.
    #[serde(flatten)]
    pub entry: HistoryEntry<Name, StateName>,
    /// The id of the task.
    pub task_id: String,
    /// The name of the queue.
    pub command: String,
    /// The tenant.
    pub tenant_id: String,
}

/// The data of the events `queue.*` and `topic.*`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct QueueEvent<Name: Default = &'static str> {
    /// The name of the queue.
    pub command: String,
    /// The position of the change in the log.
    pub position: String,
    /// The time of the change.
    pub at: Time,
    /// The cause of the change.
    pub actor: QueueActor<Name>,
    /// The reason of a pause.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The end of a pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_until: Option<Time>,
    /// The new version of the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The tenant.
    pub tenant_id: String,
}

/// The cause of a change of a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct QueueActor<Name: Default = &'static str> {
    /// The kind of client, or `system` for the server.
    #[schemars(extend("enum" = ACTORS))]
    pub kind: Name,
    /// The subject of the client's token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
}

/// The data of the event `gap`: the node no longer has all events after the client's last one.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Gap {
    /// The event id from which the stream continues.
    pub oldest: String,
    /// Always `true`.
    pub lost: bool,
}

/// The data of the event `end`, which closes the stream of a task.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaskEnd {
    /// The final state.
    pub state: State,
    /// The position at which the node read the task.
    pub position: String,
}
