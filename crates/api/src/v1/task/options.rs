//! The members that few tasks have. A new one is a field of [`TaskOptions`]; no writer has to know it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{RawJson, Seconds};
use crate::json_enum;
use crate::time::Time;
use crate::v1::limits::{BACKOFF_SECONDS_MAX, LABEL_VALUE_BYTES_MAX, LABELS_MAX, PERCENT_MAX};

/// The members that few tasks have.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct TaskOptions<'a> {
    /// The batch that the task belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<&'a str>,
    /// The task that has added this one to its batch, or has added its child batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_task_id: Option<&'a str>,
    /// What a task in the state `WAITING` waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub waiting: Option<Box<Waiting<'a>>>,
    /// Delays between the attempts. Absent members have the values of the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub retry: Option<Backoff>,
    /// Time from which no worker gets the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Maximum duration of an attempt, including extensions of its lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt_timeout_seconds: Option<Seconds>,
    /// Names with values, for searches.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub labels: Option<Labels<'a>>,
    /// How long the idempotency key is bound. If absent, for the idempotency window.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub idempotency_mode: Option<IdempotencyMode>,
    /// Tasks of the queue with the same ordering key run one after the other.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<&'a str>,
    /// The fairness keys of a queue share its workers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fairness_key: Option<&'a str>,
    /// The completed part in percent, as the last worker reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = PERCENT_MAX))]
    pub progress: Option<u8>,
    /// The worker's remark about the progress.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub progress_text: &'a str,
    /// The tasks of the batch on which this one depends. Absent in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub depends_on: Vec<Dependency<'a>>,
    /// What the attempts have saved for later ones, by name. Absent in lists, and after the task has completed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub saved_state: BTreeMap<&'a str, RawJson<'a>>,
    /// In lists: the task has a `savedState`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub saved_state_omitted: bool,
    /// An attempt has written a log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_logs: bool,
    /// The process that holds the lease, if it has a name. Absent in the response to a claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<&'a str>,
    /// The token may not read payloads, so `payload` is null, and results and saved state are absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub redacted: bool,
}

/// What a task waits for in its batch.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Waiting<'a> {
    /// The name of the task in its batch.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub name: &'a str,
    /// The limit that keeps it out of its queue: `maxPending`, `maxTasks` or `maxBytes`. If absent, it waits for tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<&'a str>,
    /// The references of the tasks on which it depends, including those that have ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// It depends on all other tasks of its batch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub depends_on_all: bool,
}

/// The delays between attempts.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Backoff {
    /// How the delay grows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<BackoffPolicy>,
    /// The delay after the first failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = BACKOFF_SECONDS_MAX))]
    pub base_seconds: Option<Seconds>,
    /// The maximum delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = BACKOFF_SECONDS_MAX))]
    pub max_seconds: Option<Seconds>,
}

/// The labels of a task.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(inline, extend(
    "maxProperties" = LABELS_MAX,
    "additionalProperties" = {"type": "string", "minLength": 1, "maxLength": LABEL_VALUE_BYTES_MAX},
))]
pub struct Labels<'a>(pub &'a BTreeMap<Box<str>, Box<str>>);

/// A task on which another one depends.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Dependency<'a> {
    /// Its name in the batch.
    pub name: &'a str,
    /// Its id. Empty if it was cancelled before it started.
    pub task_id: &'a str,
    /// The state in which it has ended, unless it has completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", extend("enum" = ["FAILED", "DEAD", "CANCELLED"]), default)]
    pub state: Option<&'a str>,
    /// Its result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<RawJson<'a>>,
    /// The result is too large to be included. Read it from the task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub result_omitted: bool,
    /// Its error, unless it has completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<&'a str>,
    /// The batch continues without it. Its state is `CANCELLED`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    /// The child batch whose failure has started the callback task `died`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child_batch_id: Option<&'a str>,
}

json_enum! {
    /// How the delay between attempts grows.
    pub enum BackoffPolicy {
        /// It stays the same.
        Fixed = "fixed",
        /// It grows by the first delay.
        Linear = "linear",
        /// It doubles.
        Exponential = "exponential",
        /// It doubles, and half of it is random.
        ExpEqualJitter = "exp_equal_jitter",
        /// It doubles, and all of it is random.
        ExpFullJitter = "exp_full_jitter",
    }
}

json_enum! {
    /// How long an idempotency key is bound.
    pub enum IdempotencyMode {
        /// For the idempotency window.
        Window = "window",
        /// Until the task has ended.
        UntilEnded = "untilEnded",
        /// Until the task has ended. While it waits, a new task with the key replaces it.
        Replace = "replace",
        /// As `replace`, but while the task runs, a new task with the key waits for it.
        Debounce = "debounce",
    }
}
