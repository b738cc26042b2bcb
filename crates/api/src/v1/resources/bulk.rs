//! Operations on many tasks, and the requests that start them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::json::Member;
use crate::json_object;
use crate::time::Time;
use crate::v1::limits::PRIORITY_MAX;
use crate::v1::requests::{RedriveAttempts, SavedStateChoice, WhenFull};

/// An operation on many tasks.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Operation<Name: Default = &'static str> {
    /// The id of the operation.
    pub operation_id: String,
    /// What it does. Every redrive or retry of many tasks is a `dlq.redrive`.
    #[schemars(extend("enum" = ["dlq.redrive", "dlq.purge", "queue.purge", "tasks.cancel"]))]
    pub kind: Name,
    /// Its state.
    #[schemars(extend("enum" = ["RUNNING", "STOPPED", "SUCCEEDED", "FAILED"]))]
    pub state: Name,
    /// The tenant.
    pub tenant_id: String,
    /// The queues. Empty for all queues of the tenant.
    pub commands: Vec<String>,
    /// The body of the request that started it.
    #[schemars(extend("type" = ["object", "null"]))]
    pub request: Box<RawValue>,
    /// Whether it only counts the tasks.
    pub dry_run: bool,
    /// The number of tasks that it has examined.
    pub processed: u64,
    /// The number of tasks that it has changed.
    pub changed: u64,
    /// The number of tasks that it could not change.
    pub skipped: u64,
    /// The skipped tasks by reason: `stateChanged`, `uniqueKey`, `batch`, `full`,
    /// `payloadTooLarge` or `tooManyQueues`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub skipped_by: BTreeMap<String, u64>,
    /// The number of changed tasks that belong to a batch, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_batches: Option<u64>,
    /// The limits at which a running redrive waits for room.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held_by: Vec<OperationHold>,
    /// The expected number of tasks, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated_total: Option<u64>,
    /// The ids of some tasks that a dry run has found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sample_ids: Option<Vec<String>>,
    /// When it started.
    pub started_at: Time,
    /// When it last made progress.
    pub updated_at: Time,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The subject of the token that started it.
    pub started_by: String,
    /// Why it has failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A limit that leaves no room for the next task of a redrive.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct OperationHold {
    /// The queue of the task.
    pub command: String,
    /// `maxPending` of the queue, or `maxTasks` or `maxBytes` of the tenant.
    pub limit: String,
}

/// A page of operations.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OperationPage {
    /// The operations, the newest first.
    pub operations: Vec<Operation>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A field that is `None` if its value has another type than `T`, so that the error can name the field.
#[derive(Clone, Debug, Serialize)]
pub struct Lenient<T>(pub Option<T>);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Lenient<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Lenient<T>, D::Error> {
        Ok(Lenient(serde_json::from_value(Value::deserialize(deserializer)?).ok()))
    }
}

impl<T: DeserializeOwned> Member<'_> for Lenient<T> {}

impl<T: JsonSchema> JsonSchema for Lenient<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

json_object! {
    /// The redrive or retry of many tasks.
    #[schemars(deny_unknown_fields)]
    pub struct RedriveMany<'a> {
        /// Selects the tasks by the parameters of `GET /tasks`. A list stands for a repeated parameter.
        /// An empty list of alternatives selects no task.
        /// Only `POST /tasks/retry` accepts `state` and `status`, in place of `states`.
        filter: Lenient<Map<String, Value>> = "filter",
        /// The states of the tasks. The default is `DEAD` for dead letters, and otherwise `DEAD` and `FAILED`.
        #[schemars(length(min = 1))]
        #[schemars(extend("items" = {"type": "string", "enum": ["DEAD", "FAILED", "CANCELLED", "DELAYED"]}))]
        states: Lenient<Vec<String>> = "states",
        /// The maximum number of tasks per second. The default is 100.
        #[schemars(range(min = 1))]
        rate: Lenient<u64> = "ratePerSecond",
        /// Whether only to count the tasks.
        dry_run: Lenient<bool> = "dryRun",
        /// The id of a finished dry run with the same conditions. The operation then changes only tasks that the dry
        /// run has counted.
        dry_run_id: Lenient<String> = "dryRunId",
        /// Whether to `reset` or `keep` the number of attempts. A delayed task always keeps it.
        #[schemars(with = "Option<RedriveAttempts>")]
        attempts: Lenient<String> = "attempts",
        /// Whether to `keep` or `clear` the saved state. The default is `keep`.
        #[schemars(with = "Option<SavedStateChoice>")]
        saved_state: Lenient<String> = "savedState",
        /// Whether to ignore unique keys, ordering keys, the size of payloads and the state of batches.
        force: Lenient<bool> = "force",
        /// Whether to `wait` for room in a full queue, or to `refuse` and so skip the task.
        #[schemars(with = "Option<WhenFull>")]
        when_full: Lenient<String> = "whenFull",
        /// The delay until the tasks become ready.
        #[schemars(range(min = 0))]
        delay: Lenient<f64> = "delaySeconds",
        /// The new priority.
        #[schemars(range(max = PRIORITY_MAX))]
        priority: Lenient<u64> = "priority",
        ..unknown
    }
}

json_object! {
    /// The deletion of many dead letters.
    #[schemars(deny_unknown_fields)]
    pub struct PurgeDead<'a> {
        /// Selects the tasks by the parameters of `GET /dlq`. A list stands for a repeated parameter.
        /// An empty list of alternatives selects no task.
        filter: Lenient<Map<String, Value>> = "filter",
        /// The maximum number of tasks per second. The default is the server's `operations.maxRate`.
        #[schemars(range(min = 1))]
        rate: Lenient<u64> = "ratePerSecond",
        /// Whether only to count the tasks.
        dry_run: Lenient<bool> = "dryRun",
        /// The id of a finished dry run with the same conditions. The operation then changes only tasks that the dry
        /// run has counted.
        dry_run_id: Lenient<String> = "dryRunId",
        /// Must be `purge`, except in a dry run.
        confirm: Lenient<String> = "confirm",
        /// Must be `true` to delete the dead letters of all queues, without a condition. A dry run does not need it.
        all: Lenient<bool> = "all",
        ..unknown
    }
}

json_object! {
    /// The deletion of the waiting tasks of a queue.
    #[schemars(deny_unknown_fields)]
    pub struct PurgeQueue<'a> {
        /// Selects the tasks by the parameters of `GET /tasks`. A list stands for a repeated parameter.
        /// An empty list of alternatives selects no task.
        filter: Lenient<Map<String, Value>> = "filter",
        /// The maximum number of tasks per second. The default is the server's `operations.maxRate`.
        #[schemars(range(min = 1))]
        rate: Lenient<u64> = "ratePerSecond",
        /// Whether only to count the tasks.
        dry_run: Lenient<bool> = "dryRun",
        /// The id of a finished dry run with the same conditions. The operation then changes only tasks that the dry
        /// run has counted.
        dry_run_id: Lenient<String> = "dryRunId",
        /// Must be the name of the queue, except in a dry run.
        confirm: Lenient<String> = "confirm",
        /// `READY`, `DELAYED` or both. The default is both, and the tasks that wait in batches.
        #[schemars(length(min = 1), extend("items" = {"type": "string", "enum": ["READY", "DELAYED"]}))]
        states: Lenient<Vec<String>> = "states",
        ..unknown
    }
}

json_object! {
    /// The cancellation of many tasks.
    #[schemars(deny_unknown_fields)]
    pub struct CancelMany<'a> {
        /// Selects the tasks by at least one parameter of `GET /tasks`. A list stands for a repeated parameter.
        /// An empty list of alternatives selects no task.
        filter: Lenient<Map<String, Value>> = "filter",
        /// The maximum number of tasks per second. The default is the server's `operations.maxRate`.
        #[schemars(range(min = 1))]
        rate: Lenient<u64> = "ratePerSecond",
        /// Whether only to count the tasks.
        dry_run: Lenient<bool> = "dryRun",
        /// The id of a finished dry run with the same conditions. The operation then changes only tasks that the dry
        /// run has counted.
        dry_run_id: Lenient<String> = "dryRunId",
        /// The reason of the cancellation.
        reason: Lenient<String> = "reason",
        /// Whether to cancel a task even if a worker holds it.
        force: Lenient<bool> = "force",
        ..unknown
    }
}
