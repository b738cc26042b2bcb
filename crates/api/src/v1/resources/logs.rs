//! The logs of a task's attempts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// The logs of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct TaskLogs {
    /// One log for each attempt that has written one, the oldest first.
    pub logs: Vec<AttemptLog>,
    /// The number of earlier logs, which have made room for these.
    pub omitted_logs: u64,
}

/// What an attempt has logged.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct AttemptLog {
    /// The number of the attempt. It repeats after a release or a redrive.
    pub attempt: u32,
    /// The `position` of the attempt's claim in the history.
    pub position: String,
    /// The process of the worker, if it has a name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub instance: String,
    /// The time at which the first text arrived.
    pub started_at: Time,
    /// The text. A line in its middle says if bytes are missing.
    pub text: String,
    /// The number of missing bytes.
    pub omitted_bytes: u64,
}
