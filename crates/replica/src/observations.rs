//! What one node has observed about the members of its cluster. Observations are not replicated.

use std::collections::{BTreeMap, BTreeSet};

use base::{Millis, ShardId};

/// The conditions under which the cluster cannot rely on a reachable member, as far as this node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observations {
    /// The shards in which this node is behind, see [`crate::Replica::shards_behind`].
    pub shards_behind: BTreeSet<ShardId>,
    /// See [`crate::Replica::followers_behind`].
    pub followers_behind: BTreeSet<(u64, ShardId)>,
    /// See [`crate::triage::Condition::is_bloated`].
    pub is_bloated: bool,
    /// Members that have sent no report on their current connection. Their last one may be that of an earlier process.
    pub unreported: BTreeSet<u64>,
    /// This node's findings, and those in the last health report of each other member.
    pub findings: BTreeMap<u64, Findings>,
    /// The alarms of each member that are newer than its [`Findings`]: name, text and age.
    pub alarms: BTreeMap<u64, Vec<(&'static str, String, Millis)>>,
}

/// What a member has found out about itself and about its followers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Members that are behind, each with the reason: the member itself, and those that lag in a shard that it leads,
    /// or need a snapshot of it.
    pub behind: Vec<(u64, String)>,
    /// The disk space that the last offered snapshot needs, in bytes, if the member lacked it.
    pub snapshot_bytes: Option<u64>,
    /// The text and the age of the alarm for a damaged checkpoint.
    pub damage: Option<(String, Millis)>,
    /// The same for the alarm that memory is near its budget.
    pub memory_low: Option<(String, Millis)>,
    /// The same for the alarm that memory does not suffice for more state.
    pub memory_critical: Option<(String, Millis)>,
}
