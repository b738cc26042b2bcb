//! What the tenants take of a node's memory and disk.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of tenants in a report.
pub const TENANTS_MAX: usize = 1_000;

/// Estimates of what the tenants take of the node that answers, including what their tasks have reserved.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct UsageReport<Name: Default = &'static str> {
    /// The node, if the token may view the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeUsage>,
    /// The tenant of the request if it stores anything, or with the tenant `*` the largest 1,000. The largest first.
    pub tenants: Vec<TenantUsage<Name>>,
    /// The number of additional tenants.
    pub omitted_tenants: u64,
}

/// The measured memory and disk of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct NodeUsage {
    /// Its name.
    pub name: String,
    /// The memory of its process. Absent without a budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_used_bytes: Option<u64>,
    /// Its memory budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_budget_bytes: Option<u64>,
    /// The free space of its disk. Absent without a data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The size of its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_total_bytes: Option<u64>,
}

/// What one tenant takes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct TenantUsage<Name: Default = &'static str> {
    /// Its name. Empty for values from before version 0.6, and for idempotency keys from before 0.7.
    pub tenant_id: String,
    /// The memory of all rows.
    pub memory_bytes: u64,
    /// The disk space of all rows.
    pub disk_bytes: u64,
    /// What a lack of memory or disk space refuses it now: `newWork`, or with `growth` also what its leased tasks add.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["newWork", "growth"]))]
    pub refused: Option<Name>,
    /// By kind and queue, the largest first.
    pub rows: Vec<UsageRow<Name>>,
}

/// What a tenant has of one kind of data.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct UsageRow<Name: Default = &'static str> {
    /// The kind.
    #[schemars(extend("enum" = [
        "tasks", "results", "deadLetters", "keys", "batches", "values", "schedules", "policies", "webhooks",
    ]))]
    pub kind: Name,
    /// The queue of the tasks or the policy. Beyond 100 such rows, the smallest are added to a row without a queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Its memory.
    pub memory_bytes: u64,
    /// Its disk space.
    pub disk_bytes: u64,
}
