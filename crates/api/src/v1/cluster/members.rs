//! Changes of the members and the leaders.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum for the timeout of a leadership transfer, the hold of a step-down, and the wait for an action.
pub const ACTION_MS_MAX: u64 = 3_600_000;

/// Maximum number of addresses in a join request.
pub const ADDRESSES_MAX: usize = 32;

const ADDRESS_PATTERN: &str = "^.+:[0-9]+$";

/// The nodes to which this node introduces itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct JoinRequest {
    /// Their peer addresses, as host:port.
    #[schemars(length(min = 1, max = ADDRESSES_MAX), inner(pattern(ADDRESS_PATTERN)))]
    pub addresses: Vec<String>,
}

/// A node to add to the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct MemberRequest {
    /// The peer address of the node, as host:port.
    #[serde(default)]
    #[schemars(!default, pattern(ADDRESS_PATTERN))]
    pub address: String,
    /// Whether the node stays a learner.
    #[serde(default)]
    pub replica: bool,
}

/// The node that replaces a member.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct ReplaceRequest {
    /// The peer address of the node, as host:port.
    #[serde(default)]
    #[schemars(!default, pattern(ADDRESS_PATTERN))]
    pub address: String,
}

/// The removal or the demotion of a voter.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct LeaveRequest {
    /// Whether to proceed even if the cluster loses its majority.
    #[serde(default)]
    pub force: bool,
}

/// A transfer of leadership.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct TransferRequest {
    /// The name of the present leader. If another member leads, the request gets `transfer_failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The name or the id of the new leader. If absent, the cluster chooses one.
    pub to: Option<String>,
    /// The zone of the new leader. Instead of `to`.
    pub zone: Option<String>,
    /// The shard. If absent, all shards.
    pub group: Option<u16>,
    /// Maximum duration of the transfer.
    #[schemars(range(max = ACTION_MS_MAX))]
    pub timeout_ms: Option<u64>,
}

/// The resignation of a leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct StepDownRequest {
    /// The name of the present leader. If another member leads, the request gets `transfer_failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// How long the node does not become leader again.
    #[schemars(range(max = ACTION_MS_MAX))]
    pub hold_ms: Option<u64>,
}

/// The decision of disputes for a member.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct TrustRequest {
    /// The shard. If absent, all shards in which the member has a dispute.
    pub shard: Option<u16>,
}

/// A finished action on the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct ActionDone {
    /// Always true.
    pub ok: bool,
    /// The name of the leader afterwards.
    pub leader: String,
    /// The term afterwards.
    pub term: u64,
    /// The log position of the change, if the action wrote one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// How long the action took.
    pub duration_ms: u64,
    /// The result as a sentence.
    pub note: String,
}

/// The cluster's time was reset.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct TimeReset {
    /// Always true.
    pub ok: bool,
    /// The cluster's time now.
    pub time: crate::time::Time,
}

/// A node that has become a member.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct AddedMember {
    /// Always true.
    pub ok: bool,
    /// Its id: 16 hexadecimal digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its peer address.
    pub raft_addr: String,
    /// The URL under which clients reach it.
    pub public_url: String,
    /// Whether it is a voter.
    pub voter: bool,
    /// The quorum and the fault tolerance of the cluster as a sentence.
    pub note: String,
}

/// The result of a join request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct Joined {
    /// Always true.
    pub ok: bool,
    /// Whether this node belonged to a cluster before. It then contacts no node.
    pub already_member: bool,
    /// What this node waits for, while it belongs to no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// The names of the nodes that answered.
    pub contacted: Vec<String>,
    /// The nodes that did not answer.
    pub failed: Vec<FailedContact>,
}

/// A node that did not answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct FailedContact {
    /// Its address.
    pub address: String,
    /// What failed.
    pub reason: String,
}

/// Whether the cluster keeps its majority without a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct QuorumCheck {
    /// Whether the node can stop.
    pub safe: bool,
    /// The result as a sentence.
    pub sentence: String,
    /// The numbers behind it.
    pub numbers: QuorumNumbers,
}

/// The voters of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct QuorumNumbers {
    /// The shard.
    pub group: u16,
    /// The number of voters.
    pub voters: usize,
    /// The number of voters that would be ready.
    pub alive: usize,
    /// The number of voters that a majority needs.
    pub needed: usize,
}

/// The result of a reload.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reloaded {
    /// Always true.
    pub ok: bool,
    /// What the node has read again.
    pub reloaded: Vec<String>,
}
