//! What the loop publishes about its replica for the other threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use base::{Mono, ShardId};
use parking_lot::Mutex;
use replica::Elections;
use tokio::sync::watch;

use crate::status::{NodeStatus, Stage};

pub(crate) struct PublishedState {
    pub(crate) status: watch::Sender<NodeStatus>,
    /// The shards in which this node is behind. The loop sets them before it publishes a status.
    pub(crate) shards_behind: Mutex<BTreeSet<ShardId>>,
    /// See [`replica::Replica::followers_behind`].
    pub(crate) followers_behind: Mutex<BTreeSet<(u64, ShardId)>>,
    /// The shards in which this node claims no leader's lease yet. Set before the status that it belongs to.
    pub(crate) shards_contested: Mutex<BTreeSet<ShardId>>,
    /// Whether a group is in a joint configuration. Set before the status that it belongs to.
    pub(crate) is_joint: AtomicBool,
    /// The recorded elections of the groups, as of the last entry applied here.
    pub(crate) elections: Mutex<BTreeMap<ShardId, Elections>>,
}

impl PublishedState {
    pub(crate) fn new(now: Mono) -> PublishedState {
        PublishedState {
            status: watch::Sender::new(NodeStatus::new(Stage::Starting("starting".into()), now)),
            shards_behind: Mutex::default(),
            followers_behind: Mutex::default(),
            shards_contested: Mutex::default(),
            is_joint: AtomicBool::new(false),
            elections: Mutex::default(),
        }
    }
}
