//! The state of Raft in codeQ's format.

use schemars::JsonSchema;
use serde::Serialize;

/// The state of Raft: the fields that codeQ documents, and those that it sends.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftStatus {
    /// False in single mode.
    pub enabled: bool,
    /// The name of the leader of shard 0. Empty if it has none.
    #[serde(rename = "leaderID")]
    pub leader_id: String,
    /// The members.
    pub peers: Vec<RaftPeer>,
    /// The number of shards. 0 in single mode.
    pub num_groups: usize,
    /// The shards. Absent in single mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<RaftGroup>>,
    /// The id of the cluster. Empty if this node belongs to none.
    pub cluster_id: String,
    /// The term of shard 0.
    pub term: u64,
    /// The voters of shard 0.
    pub quorum: RaftQuorum,
}

/// A member.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftPeer {
    /// Its name.
    pub id: String,
    /// Its peer address.
    pub bind_addr: String,
    /// Host and port of its public URL. In codeQ's dialect, the whole URL.
    pub http_addr: String,
    /// The URL under which clients reach it.
    pub public_url: String,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it is reachable, has caught up and has no damaged data.
    pub healthy: bool,
    /// Whether it leads shard 0.
    pub is_leader: bool,
}

/// A shard, as this node sees it.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftGroup {
    /// The number of the shard.
    pub shard_idx: u16,
    /// Whether this node leads it.
    pub is_leader: bool,
    /// The name of this node.
    pub self_id: String,
    /// The peer address of this node.
    pub self_addr: String,
    /// The name of the leader. Empty if there is none.
    pub leader_id: String,
    /// The peer address of the leader. Empty if there is none.
    pub leader_addr: String,
    /// The public URL of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "leaderHTTPAddr")]
    pub leader_http_addr: Option<String>,
    /// Whether this node knows a leader.
    pub has_leader: bool,
    /// The current term.
    pub term: u64,
    /// The commit index.
    pub commit_index: u64,
    /// The applied index.
    pub applied_index: u64,
    /// The number of committed entries that this node has not applied.
    pub lag: u64,
}

/// The voters.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftQuorum {
    /// Their number.
    pub voters: usize,
    /// The number that a majority needs.
    pub needed: usize,
    /// The number that this node reaches.
    pub reachable: usize,
    /// The number of further voters that may fail.
    pub failure_tolerance: usize,
}
