//! What a node knows about its cluster and the members.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::Incarnation;
use parking_lot::Mutex;
use replica::forming::{ClusterId, Greeting};
use replica::{Member, Members};
use storage::identity::Identity;
use tokio::sync::watch;

use crate::admin::action::Retired;
use crate::config::NodeConfig;
use crate::membership::discovery::DiscoveryChannel;
use crate::membership::versions::Versions;
use crate::status::Cluster;

pub(crate) struct MembershipState {
    /// The cluster that this node belongs to, with its first incarnation.
    pub(super) cluster: Mutex<Option<Cluster>>,
    /// The incarnation that the last restore began; 0: no restore yet.
    pub(crate) restored: AtomicU64,
    /// The greeting that this node sends to others.
    pub(crate) greeting: Mutex<Greeting>,
    /// Why the node has not founded or joined a cluster yet, as text.
    pub(crate) wait_reason: Mutex<String>,
    /// Messages for the task that founds or joins a cluster.
    pub(crate) discovery: DiscoveryChannel,
    /// The members of group 0, as of the last entry applied here.
    pub(super) members: Mutex<Members>,
    /// Counts changes of the members.
    pub(super) changes: watch::Sender<u64>,
    /// The versions of the other members.
    pub(crate) versions: Versions,
    /// This node has asked to leave the cluster.
    pub(crate) leaving: AtomicBool,
    pub(crate) retired: watch::Sender<Option<Retired>>,
}

impl MembershipState {
    pub(crate) fn new(config: &NodeConfig, identity: &Identity, greeting: Greeting) -> MembershipState {
        MembershipState {
            cluster: Mutex::new(cluster_of(identity)),
            restored: AtomicU64::new(0),
            greeting: Mutex::new(greeting),
            wait_reason: Mutex::default(),
            discovery: DiscoveryChannel::default(),
            members: Mutex::default(),
            changes: watch::Sender::new(0),
            versions: Versions::new(config.peers.is_none()),
            leaving: AtomicBool::new(false),
            retired: watch::Sender::new(None),
        }
    }

    /// The cluster that the node belongs to, in its present incarnation.
    pub(crate) fn cluster(&self) -> Option<Cluster> {
        let cluster = (*self.cluster.lock())?;
        match self.restored.load(Ordering::Relaxed) {
            0 => Some(cluster),
            restored => Some(Cluster { incarnation: Incarnation(restored), ..cluster }),
        }
    }

    /// Forgets the cluster, of which this node was the only member. `greeting` is sent from now on.
    pub(crate) fn leave_cluster(&self, greeting: Greeting) {
        *self.members.lock() = Members::default();
        *self.greeting.lock() = greeting;
    }

    pub(crate) fn greeting(&self) -> Greeting {
        self.greeting.lock().clone()
    }

    /// The members as this node knows them; empty for a node without a peer address.
    pub(crate) fn members(&self) -> Members {
        self.members.lock().clone()
    }

    pub(crate) fn member(&self, id: u64) -> Option<Member> {
        self.members.lock().get(id).cloned()
    }

    /// The name of a member, or its id.
    pub(crate) fn name(&self, id: u64) -> String {
        self.member(id).map_or_else(|| Incarnation(id).to_string(), |member| member.name)
    }

    /// Whether the members that `counts` selects are a majority of the voters.
    pub(crate) fn is_majority(&self, counts: impl Fn(u64) -> bool) -> bool {
        self.members.lock().configuration.is_majority(counts)
    }

    /// Waits until a member has been removed.
    pub(crate) async fn removed(&self, id: u64) {
        let is_removed = |_: &u64| self.members.lock().was_removed(id);
        // The sender lives in `self`.
        let _ = self.changes.subscribe().wait_for(is_removed).await;
    }

    /// Marks this node as no longer a member. The reason is `Left` if the node asked to leave, however it learns of its
    /// removal.
    pub(crate) fn retire(&self, how: Retired) {
        let how = if self.leaving.load(Ordering::Relaxed) { Retired::Left } else { how };
        self.retired.send_if_modified(|retired| retired.replace(how).is_none());
    }
}

/// The cluster that a data directory belongs to.
pub(super) fn cluster_of(identity: &Identity) -> Option<Cluster> {
    let cluster = Cluster { id: ClusterId(identity.cluster), incarnation: identity.cluster_incarnation };
    (identity.cluster != 0).then_some(cluster)
}
