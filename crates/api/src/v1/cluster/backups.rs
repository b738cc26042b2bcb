//! Restores and checkpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A restored backup.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// Always true.
    pub ok: bool,
    /// The incarnation of the cluster after the restore.
    pub cluster_incarnation: String,
    /// When the backup was made, in milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// The number of its shards.
    pub groups: usize,
}

/// The checkpoints that the members have written.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct Checkpoints<Name: Default = &'static str> {
    /// Whether every member has written them.
    pub ok: bool,
    /// The members.
    pub members: Vec<MemberCheckpoints<Name>>,
}

/// The checkpoints of a member.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct MemberCheckpoints<Name: Default = &'static str> {
    /// The name of the member.
    pub name: String,
    /// Why it has written none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Name>,
    /// The checkpoint of each shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<ShardCheckpoint>>,
}

/// The checkpoint of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct ShardCheckpoint {
    /// The shard.
    pub group: u16,
    /// The last log index that the checkpoint includes.
    pub applied_index: u64,
}
