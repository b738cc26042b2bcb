//! Counts, states and times of the last minutes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json_enum;

/// The figures of a second or a minute, in the order of their columns. `None`: there is no value.
pub type SampleRow = Vec<Option<u64>>;

/// Counts, states and times, as this node has seen them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Overview<Name: Default = &'static str, Names = &'static [&'static str]> {
    /// The name of this node.
    pub node: String,
    /// The time of this node, in milliseconds since the Unix epoch.
    pub now: u64,
    /// Whose tasks the figures count.
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub scope: Scope,
    /// The number of queues.
    pub queues: u64,
    /// The number of paused queues.
    pub paused: u64,
    /// The time between two rows.
    pub interval_ms: u64,
    /// The names of the values in a row. The first is `at`, in milliseconds since the Unix epoch.
    pub columns: Names,
    /// The samples, oldest first.
    pub rows: Vec<SampleRow>,
    /// The health of the cluster.
    pub health: Health<Name>,
    /// The tenants with the most ready tasks. Only for operators of the cluster, on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenants: Option<Vec<TenantTasks>>,
    /// The value of `after` for the following samples.
    pub next: String,
    /// The node has more queues than it keeps figures for.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// The health of the cluster, with the alarms that a tenant sees.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Health<Name: Default = &'static str> {
    /// Whether the cluster works.
    #[schemars(extend("enum" = ["healthy", "degraded", "unavailable"]))]
    pub status: Name,
    /// The same as a sentence.
    pub summary: String,
    /// The name of the leader. Absent if a shard has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The alarms of the cluster and of the tenant's queues.
    pub alarms: Vec<Alarm<Name>>,
}

/// A condition that needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Alarm<Name: Default = &'static str> {
    /// The name of the alarm.
    pub kind: Name,
    /// The member that it is about.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub member: String,
    /// The queue that it is about.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// The condition as a sentence.
    pub text: String,
    /// When it began, in milliseconds since the Unix epoch.
    pub since: u64,
}

/// The tasks of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct TenantTasks {
    /// The tenant.
    pub tenant_id: String,
    /// The number of its queues.
    pub queues: u64,
    /// Ready tasks.
    pub ready: u64,
    /// Delayed tasks.
    pub delayed: u64,
    /// Tasks that wait for another attempt.
    pub retrying: u64,
    /// Leased tasks.
    pub leased: u64,
    /// Dead letters.
    pub dead: u64,
    /// Since when its oldest ready task waits, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_ready_at: Option<u64>,
}

json_enum! {
    /// Whose tasks an overview counts.
    #[derive(Default)]
    pub enum Scope {
        /// Those of one tenant.
        #[default]
        Tenant = "tenant",
        /// Those of all tenants.
        All = "all",
    }
}
