//! The quotas of tenants.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::v1::topic::LIMIT_MAX;

/// Maximum quota in bytes: 1 PiB.
pub const QUOTA_BYTES_MAX: u64 = 1 << 50;

/// How much the live tasks of a tenant may occupy. For an absent field, the default for all tenants applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TenantQuota {
    /// Maximum number of delayed, ready and leased tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_tasks: Option<i64>,
    /// Maximum size of their payloads together, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = QUOTA_BYTES_MAX))]
    pub max_bytes: Option<i64>,
}

/// What the live tasks of a tenant occupy, and its quota.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct QuotaUsage {
    /// The number of delayed, ready and leased tasks.
    pub tasks: u64,
    /// The quota of tasks in force: that of the tenant, or the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_tasks: Option<i64>,
    /// The size of their payloads together, in bytes.
    pub bytes: u64,
    /// The quota of bytes in force: that of the tenant, or the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<i64>,
    /// The quota that was set for this tenant.
    pub own: TenantQuota,
    /// The same figures for each shard. A shard refuses tasks when it has reached its part of the quota.
    pub shards: Vec<ShardUsage>,
}

/// What the live tasks of a tenant occupy in one shard, and the shard's part of the quota.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct ShardUsage {
    /// The number of the shard.
    pub shard: u16,
    /// The number of delayed, ready and leased tasks.
    pub tasks: u64,
    /// The part of the quota of tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_tasks: Option<u64>,
    /// The size of their payloads together, in bytes.
    pub bytes: u64,
    /// The part of the quota of bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
}

/// The tenants that have a queue, a schedule, a limit or a quota.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default, deny_unknown_fields)]
pub struct TenantList {
    /// Ordered by name.
    pub tenants: Vec<Tenant>,
}

/// A tenant of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Tenant {
    /// Its name.
    pub tenant_id: String,
}

/// How much a tenant may store, including its ended tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct StorageQuota {
    /// Maximum number of stored bytes. If absent, the default for all tenants applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = QUOTA_BYTES_MAX))]
    pub max_bytes: Option<i64>,
}

/// What a tenant stores, and its quota of stored bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct StorageUsage {
    /// All stored bytes.
    pub bytes: u64,
    /// The bytes of live tasks, and of those that wait in batches.
    pub live_bytes: u64,
    /// The bytes of ended tasks and dead letters, with their results and artifacts.
    pub ended_bytes: u64,
    /// The quota in force: that of the tenant, or the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// The quota that was set for this tenant.
    pub own: StorageQuota,
    /// The same figures for each shard. A shard refuses tasks when it has reached its part of the quota.
    pub shards: Vec<ShardStorage>,
}

/// What a tenant stores in one shard, and the shard's part of the quota.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct ShardStorage {
    /// The number of the shard.
    pub shard: u16,
    /// All stored bytes.
    pub bytes: u64,
    /// The bytes of live tasks, and of those that wait in batches.
    pub live_bytes: u64,
    /// The bytes of ended tasks and dead letters, with their results and artifacts.
    pub ended_bytes: u64,
    /// The part of the quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
}
