//! Settings and hooks of a node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use base::machine::StateMachine;
use base::{Millis, ShardId};
use replica::forming::Plan;
use replica::{Operations, Reply};

use crate::clock::Clock;
use crate::membership::tokens::JoinSecret;

/// Storage location of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    /// Stores data in this directory.
    Directory(PathBuf),
    /// Stores data in memory. It is lost when the process ends.
    Memory,
}

/// When the node acknowledges an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After the operation is synced to disk.
    Fsync,
    /// After the operation is written. The node syncs at least once per interval. A power failure loses the operations
    /// acknowledged since the last sync. The node always syncs terms and votes before it sends them.
    Buffered(Millis),
}

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's name, 1-63 of `[A-Za-z0-9._-]`.
    pub name: String,
    /// Whether `name` is configured. If so, the node rejects a data directory with another name; if not, it uses the
    /// name in the data directory.
    pub name_is_given: bool,
    /// Storage location.
    pub data: Data,
    /// Peer settings. Absent: the node runs without peers.
    pub peers: Option<PeerConfig>,
    /// Whether the node reports itself as a standalone node. Otherwise a single node is a cluster of one that can grow.
    pub is_single: bool,
    /// URL under which clients reach the node.
    pub url: String,
    /// Number of shards, 1 to `limits::SHARDS_MAX`. Fixed when the data directory is created.
    pub shards: u16,
    /// When the node acknowledges an operation.
    pub durability: Durability,
    /// Size of a log segment, in bytes.
    pub segment_bytes: u64,
    /// Longest time between checkpoints while the state changes.
    pub checkpoint_interval: Millis,
    /// Log size since the last checkpoint that triggers the next one, in bytes.
    pub checkpoint_log_bytes: u64,
    /// Maximum number of waiting requests per shard. The node rejects further ones.
    pub inbox_depth: usize,
    /// Longest time that a request waits for a leader before the node rejects it.
    pub leader_wait: Millis,
    /// Log size that the node retains after a checkpoint for members that are behind, in bytes per shard.
    pub trailing_log_bytes: u64,
    /// Longest time that a request waits until its entry is applied. After that its outcome is unknown.
    pub propose_timeout: Millis,
    /// Minimum time without a leader before the node starts an election. The actual time is random, up to twice this
    /// value.
    pub election_timeout: Millis,
    /// Interval between heartbeats of the leader.
    pub heartbeat: Millis,
    /// Free space below which this node raises the alarm `space-low`. 0 disables the check.
    pub disk_low: Room,
    /// Free space below which this node raises the alarm `space-critical` and gives up leadership. 0 disables the
    /// check.
    pub disk_critical: Room,
    /// Interval at which the node logs its status. 0 disables these log lines.
    pub status_log: Millis,
    /// Maximum number of events that the node keeps. It drops the oldest first.
    pub events_max: usize,
    /// Maximum number of operations in one entry.
    pub entry_operations_max: usize,
    /// Maximum size of the operations in one entry, in bytes.
    pub entry_bytes_max: usize,
    /// Time source.
    pub clock: Clock,
}

impl NodeConfig {
    /// Default settings for a node without peers and with one shard. The node syncs every operation and starts an
    /// election after 500 ms to 1 s without a leader.
    pub fn new(name: &str, data: Data) -> NodeConfig {
        NodeConfig {
            name: name.into(),
            name_is_given: true,
            data,
            peers: None,
            is_single: false,
            url: String::new(),
            shards: 1,
            durability: Durability::Fsync,
            segment_bytes: 64 << 20,
            checkpoint_interval: Millis(5_000),
            checkpoint_log_bytes: 64 << 20,
            inbox_depth: 4_096,
            leader_wait: Millis(2_000),
            trailing_log_bytes: 256 << 20,
            propose_timeout: Millis(10_000),
            election_timeout: Millis(500),
            heartbeat: Millis(100),
            disk_low: Room::Percent(10),
            disk_critical: Room::Percent(3),
            status_log: Millis(0),
            events_max: 10_000,
            entry_operations_max: 512,
            entry_bytes_max: 256 << 10,
            clock: Clock::default(),
        }
    }
}

/// Further settings of a node, for [`Node::start_with`](crate::Node::start_with). Later versions can add fields, so
/// begin with the default.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StartOptions {
    /// Time between the starts of two passes of the scrub, which verifies all rows of the checkpoints. 0 disables it.
    /// Default: 6 hours.
    pub scrub_interval: Millis,
    /// A secret that peers may prove instead of [`PeerConfig::secret`]. See
    /// [`Builder::accepted_secret`](crate::Builder::accepted_secret).
    pub accepted_secret: Option<Arc<[u8]>>,
    /// Number of shards that can apply entries, write checkpoints and read rows at the same time. Default: the number
    /// of cores.
    pub shard_threads: Option<usize>,
}

impl Default for StartOptions {
    fn default() -> StartOptions {
        StartOptions { scrub_interval: Millis(6 * 3_600_000), accepted_secret: None, shard_threads: None }
    }
}

/// Receives the signals of applied entries.
pub(crate) type Observe<S> = Box<dyn FnMut(&mut Vec<<S as StateMachine>::Signal>) + Send>;

/// Returns the operations to submit when a reply cannot be delivered because the client has disconnected.
pub(crate) type Compensate<S> = Box<dyn Fn(Reply<S>) -> Vec<(ShardId, Operations)> + Send + Sync>;

/// Callbacks of a node. They run on the node's threads and must not block.
pub struct Hooks<S: StateMachine> {
    /// Applies local settings to a state machine after a restore.
    pub prepare: Box<dyn Fn(&mut S) + Send>,
    /// Receives the signals of applied entries.
    pub observe: Observe<S>,
    /// Returns the operations to submit when a reply cannot be delivered because the client has disconnected.
    pub undelivered: Compensate<S>,
}

/// Hooks that do nothing.
impl<S: StateMachine> Default for Hooks<S> {
    fn default() -> Self {
        Hooks {
            prepare: Box::new(|_| {}),
            // The node drops the signals that the observer leaves.
            observe: Box::new(|_| {}),
            undelivered: Box::new(|_| Vec::new()),
        }
    }
}

/// Peer settings of a node.
#[derive(Clone, Debug)]
pub struct PeerConfig {
    /// Address on which the node accepts peer connections. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// Peer address that the node announces: `host:port`. Port 0 stands for the port of `listen`.
    pub advertise: String,
    /// Label of the cluster. Nodes with different labels do not connect.
    pub label: String,
    /// Shared secret with which peers authenticate each other.
    pub secret: Option<Arc<[u8]>>,
    /// TLS settings for peer connections. Absent: peer connections are not encrypted.
    pub tls: Option<Arc<tls::PeerTls>>,
    /// Join token. The node proves that it has the token when it requests admission.
    pub token: Option<JoinSecret>,
    /// Whether the node stays a learner after admission until an operator promotes it.
    pub replica: bool,
    /// How the node forms or joins a cluster if it is not a member of one.
    pub plan: Plan,
    /// Addresses of other nodes: `host:port`. The list may include the node's own address.
    pub addresses: Vec<String>,
    /// Whether the node proposes the cluster and starts an election immediately.
    pub bootstrap: bool,
    /// Names of nodes that are admitted without a secret or a join token.
    pub listed: BTreeSet<String>,
    /// Whether every node is admitted. Otherwise a node must be in `listed`, or prove that it has the secret or a join
    /// token.
    pub admits_anybody: bool,
    /// Maximum number of entries that a learner may be behind when it becomes a voter.
    pub promote_lag: u64,
    /// Time for which a learner must stay within `promote_lag` before it becomes a voter.
    pub promote_after: Millis,
    /// Interval between health reports. Must be greater than 0.
    pub health_interval: Millis,
    /// Zone label of the node, for example its data centre.
    pub zone: String,
}

impl PeerConfig {
    /// Settings for a node without peers.
    pub(crate) fn alone() -> PeerConfig {
        PeerConfig {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertise: String::new(),
            label: String::new(),
            secret: None,
            tls: None,
            token: None,
            replica: false,
            plan: Plan::Join,
            addresses: Vec::new(),
            bootstrap: false,
            listed: BTreeSet::new(),
            admits_anybody: false,
            promote_lag: 0,
            promote_after: Millis(0),
            health_interval: Millis(0),
            zone: String::new(),
        }
    }
}

/// An amount of disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// Percentage of the disk size.
    Percent(u8),
    /// Number of bytes.
    Bytes(u64),
}

impl Room {
    pub(crate) fn of(self, total: u64) -> u64 {
        match self {
            Room::Percent(percent) => (u128::from(total) * u128::from(percent) / 100) as u64,
            Room::Bytes(bytes) => bytes,
        }
    }
}
