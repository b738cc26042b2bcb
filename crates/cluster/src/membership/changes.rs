//! Passes changes of the cluster and of its members to the links, the health reports and the event log.

use std::sync::Arc;

use base::machine::StateMachine;
use replica::{Member, Members, NodeControl, Operations, Unavailable};
use storage::identity::Identity;

use crate::events::{Draft, Level};
use crate::membership::state::cluster_of;
use crate::membership::versions::{OLDEST_SUPPORTED, Version};
use crate::peer::handshake::Refusal;
use crate::peer::links::Link;
use crate::state::State;

impl<S: StateMachine> State<S> {
    /// Sets the cluster to the one in the data directory's identity, or to none.
    pub(crate) fn set_cluster(&self, identity: &Identity) {
        let cluster = cluster_of(identity);
        *self.membership.cluster.lock() = cluster;
        if let Some(cluster) = cluster {
            self.events.joined(cluster.id);
        }
    }

    /// Updates the members. While this node knows none, it keeps the nodes that have connected to it.
    pub(crate) fn set_members(&self, members: Members) {
        // A newly admitted node knows only the nodes that have connected to it.
        if self.is_alone || members.configuration.members().is_empty() {
            return;
        }
        let mut own = self.membership.greeting.lock();
        own.acquaintances =
            members.iter().filter(|member| !member.peer.is_empty()).map(|member| member.peer.clone()).collect();
        let stated = own.me.clone();
        drop(own);
        // Other members confirm an address by reaching it. A single member needs no confirmation.
        let me = self.me;
        if members.iter().all(|member| member.id == me) && members.get(me).is_some_and(|recorded| *recorded != stated) {
            self.inbox.control(NodeControl::Heard(stated));
        }
        let others = members.iter().filter(|member| member.id != me && !member.peer.is_empty());
        self.peers.links.follow(others, |id| members.was_removed(id));
        self.health.reports.lock().retain(|id, _| members.get(*id).is_some());
        let before = std::mem::replace(&mut *self.membership.members.lock(), members);
        // A node can reach a member at a new address while it starts, before it has a record to compare with.
        for moved in self.moved().into_iter().filter(|moved| before.get(moved.id).is_none()) {
            self.inbox.control(NodeControl::Heard(moved));
        }
        self.update_versions();
        self.membership.changes.send_modify(|count| *count += 1);
    }

    /// Members that answered at another address than the recorded one, or whose announcement differs from their record.
    pub(crate) fn moved(&self) -> Vec<Member> {
        let members = self.membership.members();
        let moved = |link: Arc<Link<S>>| link.whereabouts().news(members.get(link.id)?).cloned();
        self.peers.links.all().into_iter().filter_map(moved).collect()
    }

    /// Updates the members' versions after a change of the members or their reports. Every member counts, also one that
    /// is down: it can return with an older program.
    pub(crate) fn update_versions(&self) {
        let members = self.membership.members();
        // A node that was just admitted does not know the members yet.
        if self.is_alone || members.iter().next().is_none() {
            return;
        }
        let reports = self.health.reports.lock();
        let others = members.iter().filter(|member| member.id != self.me);
        self.membership.versions.set(others.map(|member| reports.get(&member.id).map(|(_, report)| &*report.build)));
    }

    /// Returns the version that every member must have: the oldest supported one, or the one that a shard requires.
    pub(crate) fn required_version(&self) -> Version {
        let status = self.published.status.borrow();
        status.shards.iter().map(|shard| shard.members_since).fold(OLDEST_SUPPORTED, Version::max)
    }

    /// Refuses operations that some member may be unable to apply, even if that member is down.
    pub(crate) fn check_versions(&self, operations: &Operations) -> Result<(), Unavailable> {
        let oldest = self.membership.versions.oldest().max(OLDEST_SUPPORTED);
        let is_known = |since: Version| since <= oldest || since <= self.required_version();
        let are_known = oldest >= S::newest() || operations.iter().map(S::since).all(is_known);
        if are_known { Ok(()) } else { Err(Unavailable::Upgrading) }
    }

    /// Logs why this node is not admitted, once per reason.
    pub(crate) fn log_join_refusal(&self, refusal: &Refusal) {
        let mut waiting = self.membership.wait_reason.lock();
        if *waiting != refusal.text {
            let refused = Draft::new(Level::Warn, "raft.join.refused", &*refusal.text);
            self.events.emit(refused.with("reason", refusal.code));
            waiting.clone_from(&refusal.text);
        }
    }
}
