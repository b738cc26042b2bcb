//! Workers.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// A page of the workers that hold tasks or have sent a request within the last hour.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Workers {
    /// The workers, by id.
    pub workers: Vec<Worker>,
    /// The members that have not reported all of their workers.
    pub missing: BTreeSet<String>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Worker {
    /// The id of the worker.
    pub worker_id: String,
    /// The number of tasks that it holds.
    pub tasks: u64,
    /// The number of its claims that wait for a task.
    pub waiting: u64,
    /// The queues from which it claims.
    pub commands: BTreeSet<String>,
    /// The nodes to which it has sent requests.
    pub nodes: BTreeSet<String>,
    /// The program that sent its last claim.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// The time of its last claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_claim_at: Option<Time>,
    /// The time of its last heartbeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_extend_at: Option<Time>,
    /// The processes that have named themselves in their claims, ordered by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<WorkerInstance>,
}

/// A process of a worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct WorkerInstance {
    /// The `instance` of its claims. The SDKs send `HOST:PID`.
    pub instance: String,
    /// The name of its machine, if it has sent one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The number of tasks that it runs at once, if it has sent that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// The number of tasks that it holds.
    pub tasks: u64,
    /// The number of its claims that wait for a task.
    pub waiting: u64,
    /// The queues from which it claims.
    pub commands: BTreeSet<String>,
    /// The program that sent its last claim.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// The time of its last claim.
    pub last_claim_at: Time,
    /// The last time at which it claimed, waited for a task or extended a lease.
    pub last_seen_at: Time,
    /// The nodes to which it has sent claims.
    pub nodes: BTreeSet<String>,
    /// Whether an administrator has drained it. It gets no more tasks.
    pub draining: bool,
    /// Whether it can be drained: its claims have `run` in the header `Codeq-Worker`.
    pub can_drain: bool,
}
