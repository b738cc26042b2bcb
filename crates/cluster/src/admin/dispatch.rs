//! Operators' actions on a running cluster, such as removing a member, transferring the leadership or creating a join
//! token. Any node accepts an action and forwards it to the leader of the group that it concerns, which performs it
//! (`execute`). An action returns when it is complete or has failed and changed nothing. An action that would cost a
//! group its quorum is refused with the numbers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::machine::StateMachine;
use base::{Incarnation, Millis, ScheduleTime, ShardId};
use replica::leadership::RECORDS;
use replica::{JoinToken, Member, TokenStep};
use tokio::time::timeout;

use crate::admin::action::{Action, Actor, Done, Refused, Retired, Right, Target};
use crate::admin::execute::{admitted, find, perform, voters};
use crate::admin::quorum_check::{Numbers, Step, after};
use crate::handle::Handle;
use crate::membership::tokens::{Grant, JoinSecret, Meeting, TOKEN_TTL_MAX};
use crate::membership::versions::{Version, parse};
use crate::requests::calls::LeaderWait;

/// Longest time until a removed member learns of its removal.
const NEWS_MAX: Duration = Duration::from_secs(5);

/// The first version that knows [`Action::Trust`].
const TRUSTS_SINCE: Version = (0, 7);

impl<S: StateMachine> Handle<S> {
    /// Returns a handle that performs actions in the name of `actor`, and only those that `actor` may perform.
    #[must_use]
    pub fn on_behalf_of(&self, actor: Actor) -> Handle<S> {
        let mut handle = self.clone();
        handle.actor = Arc::new(actor);
        handle
    }

    /// Removes a member, given by its name or its 16-digit id, from every group permanently. The member first transfers
    /// its leaderships. It learns of its removal, and its [`Handle::retired`] returns. Without `force`, a removal that
    /// would cost a group its quorum is refused; with `force`, it is performed and logged. The last voter cannot be
    /// removed.
    ///
    /// # Errors
    /// The member was not removed.
    pub async fn remove(&self, member: &str, force: bool) -> Result<Done, Refused> {
        let is_me = member == self.identity().node || member == Incarnation(self.id()).to_string();
        match self.act(Action::Remove { member: member.into(), force }).await {
            // The connection to a removed member may end before the answer arrives; `retired` then confirms the
            // removal.
            Err(Refused::Unknown) if is_me => match timeout(NEWS_MAX, self.retired()).await {
                Ok(_) => Ok(Done { leader: self.state.membership.name(self.leader(RECORDS)), ..Done::default() }),
                Err(_) => Err(Refused::Unknown),
            },
            outcome => outcome,
        }
    }

    /// Makes a voter, given by its name or id, a learner: it receives the log but does not vote until an operator
    /// promotes it. Needs `force` if a group would lose its quorum.
    ///
    /// # Errors
    /// The member was not demoted.
    pub async fn demote(&self, member: &str, force: bool) -> Result<Done, Refused> {
        self.act(Action::Demote { member: member.into(), force }).await
    }

    /// Makes a member, given by its name or id, a voter as soon as it has caught up. Waits for that as long as for an
    /// admission.
    ///
    /// # Errors
    /// The member was not promoted.
    pub async fn promote(&self, member: &str) -> Result<Done, Refused> {
        self.act(Action::Promote { member: member.into() }).await
    }

    /// Removes this node from the cluster. Stop the node afterwards.
    ///
    /// # Errors
    /// This node was not removed; it is still a member.
    pub async fn leave(&self, force: bool) -> Result<Done, Refused> {
        self.state.membership.leaving.store(true, Ordering::Relaxed);
        let outcome = self.remove(&Incarnation(self.id()).to_string(), force).await;
        match outcome {
            Ok(_) => self.state.membership.retire(Retired::Left),
            Err(_) => self.state.membership.leaving.store(false, Ordering::Relaxed),
        }
        outcome
    }

    /// Waits until this node is no longer a member. It must then be stopped.
    pub async fn retired(&self) -> Retired {
        let mut retired = self.state.membership.retired.subscribe();
        // The sender lives in `self`.
        let retired = retired.wait_for(Option::is_some).await.expect("the sender is there");
        retired.expect("it was waited for")
    }

    /// Introduces the node at a peer address to this cluster, and waits until it is a member. It becomes a voter when
    /// it has caught up; a replica only when an operator promotes it. The node must be waiting for a cluster and be
    /// allowed to join this one.
    ///
    /// # Errors
    /// The node was not admitted.
    pub async fn add(&self, address: &str, replica: bool) -> Result<Member, Refused> {
        self.actor.check(Right::Operate)?;
        self.in_cluster()?;
        if self.leader(RECORDS) == 0 {
            return Err(Refused::NoLeader);
        }
        let member = admitted(&self.state, address).await?;
        if replica {
            self.demote(&Incarnation(member.id).to_string(), false).await?;
        }
        Ok(member)
    }

    /// Replaces a member, given by its name or id, by the node at a peer address. The node must be waiting for a
    /// cluster, as for [`Handle::add`]. It first joins as a learner. When it has caught up, one change makes it a voter
    /// and removes the other member permanently. Waits for that as long as for an admission; the replacement continues
    /// after that.
    ///
    /// # Errors
    /// The replacement has not started.
    pub async fn replace(&self, member: &str, address: &str) -> Result<Done, Refused> {
        self.act(Action::Replace { member: member.into(), address: address.into() }).await
    }

    /// Transfers the leadership of one group, or of every group, to a voter. Waits until the new leader has committed
    /// an entry, at most `longest` for each group. Requests that arrive meanwhile are delayed, not refused.
    ///
    /// # Errors
    /// The leader of a group has not changed.
    pub async fn hand_over(&self, group: Option<ShardId>, to: &Target, longest: Millis) -> Result<Done, Refused> {
        let groups: Vec<ShardId> = match group {
            Some(group) if !self.state.inbox.has(group) => return Err(Refused::UnknownGroup(group.0)),
            Some(group) => vec![group],
            None => (0..self.identity().shards).map(ShardId).collect(),
        };
        let mut last = Done::default();
        for group in groups.into_iter().rev() {
            let done = self.act(Action::Transfer { group, to: to.clone(), longest }).await?;
            last = Done { took: last.took + done.took, ..done };
        }
        Ok(last)
    }

    /// Makes the leader of group 0 transfer all its leaderships and take none for `hold`.
    ///
    /// # Errors
    /// No other voter can take over.
    pub async fn step_down(&self, hold: Millis) -> Result<Done, Refused> {
        self.act(Action::StepDown { hold }).await
    }

    /// Decides the dispute of one shard, or all disputes, for a member, given by its name or id. The members that
    /// differ from it discard their states, and are rebuilt.
    ///
    /// # Errors
    /// Nothing was decided.
    pub async fn trust(&self, member: &str, shard: Option<ShardId>) -> Result<Done, Refused> {
        let action = Action::Trust(shard);
        self.actor.check(action.needs())?;
        self.in_cluster()?;
        if let Some(unknown) = shard.filter(|shard| !self.state.inbox.has(*shard)) {
            return Err(Refused::UnknownGroup(unknown.0));
        }
        let Member { id, name, .. } =
            find(&self.members(), member).ok_or_else(|| Refused::UnknownMember(member.into()))?;
        if id == self.id() {
            return perform(&self.state, &self.actor, &action).await;
        }
        let unreachable = || Refused::NotTrusted(format!("{name} cannot be reached; start it"));
        let link = self.state.peers.links.get(id).filter(|link| link.is_up()).ok_or_else(unreachable)?;
        // An older member would not answer.
        if self.state.reports().get(&id).is_some_and(|(_, report)| parse(&report.build) < TRUSTS_SINCE) {
            return Err(Refused::NotTrusted(format!("{name} runs an older version; upgrade it")));
        }
        link.act(&self.actor, &action).await.map_err(|why| if why == Refused::NoLeader { unreachable() } else { why })
    }

    /// The quorum numbers of the cluster if this member stopped, as this node knows them. A member that is behind, has
    /// damaged data or a slow or hung disk does not count as available, and of two that cannot reach each other only
    /// one does.
    ///
    /// # Errors
    /// The member does not exist, or this node has no groups yet.
    pub fn if_stopped(&self, member: &str) -> Result<Numbers, Refused> {
        self.in_cluster()?;
        let member = find(&self.members(), member).ok_or_else(|| Refused::UnknownMember(member.into()))?;
        let mut groups = voters(&self.status());
        if groups.is_empty() {
            return Err(Refused::NoLeader);
        }
        let look = self.inspect();
        // Until a change of the voters has ended, the former voters need their quorum too. Group 0 changes last.
        let former = &look.members.configuration.voters_outgoing;
        groups.extend((!former.is_empty()).then(|| (RECORDS, former.clone())));
        let reliable = look.reliable(Some(member.id));
        Ok(after(&groups, Step::Stop(member.id), |id| reliable.contains(&id)))
    }

    fn in_cluster(&self) -> Result<(), Refused> {
        if self.state.is_alone { Err(Refused::SingleMode) } else { Ok(()) }
    }

    /// Has an action performed by the leader of its group.
    pub(crate) async fn act(&self, action: Action) -> Result<Done, Refused> {
        self.in_cluster()?;
        let mut leader_wait = LeaderWait::new(self);
        loop {
            let leader = self.leader(action.group());
            let outcome = match self.state.peers.links.get(leader) {
                _ if leader == self.id() => perform(&self.state, &self.actor, &action).await,
                Some(link) => link.act(&self.actor, &action).await,
                None => Err(Refused::NoLeader),
            };
            if outcome != Err(Refused::NoLeader) || !leader_wait.wait().await {
                return outcome;
            }
        }
    }

    /// Creates a join token. The leader checks the permission. Only the caller receives the token's secret.
    ///
    /// # Errors
    /// The token was not created.
    pub async fn create_token(&self, grant: Grant) -> Result<(JoinSecret, JoinToken, Done), Refused> {
        self.in_cluster()?;
        let authority = self.state.peers.config.tls.as_ref().and_then(|tls| tls.fingerprints().first().copied());
        let secret = JoinSecret::new(authority);
        let at = self.state.time();
        let token = JoinToken {
            id: secret.id(),
            key: secret.key(),
            expires: ScheduleTime(at.0.saturating_add(grant.ttl.min(TOKEN_TTL_MAX).0)),
            once: grant.once,
            replica: grant.replica,
            uses: 0,
        };
        let done = self.act(Action::Token(TokenStep::Create { token: token.clone(), at })).await?;
        Ok((secret, token, done))
    }

    /// Revokes a join token: no node can join with it any more.
    ///
    /// # Errors
    /// The token was not revoked, or does not exist.
    pub async fn revoke_token(&self, id: u64) -> Result<Done, Refused> {
        self.act(Action::Token(TokenStep::Revoke(id))).await
    }

    /// The join tokens that this node knows, and the current time, for their expiry.
    pub fn tokens(&self) -> (Vec<JoinToken>, ScheduleTime) {
        (self.state.membership.members().tokens().iter().cloned().collect(), self.state.time())
    }

    /// The settings with which a new node joins this cluster.
    ///
    /// # Errors
    /// This node has no peer address.
    pub fn meeting(&self) -> Result<Meeting, Refused> {
        self.in_cluster()?;
        let greeting = self.state.membership.greeting();
        let mut addresses: Vec<String> = self.members().iter().map(|member| member.peer.clone()).collect();
        addresses.retain(|address| !address.is_empty());
        Ok(Meeting {
            addresses,
            label: greeting.label,
            shards: greeting.shards,
            encrypted: self.state.peers.config.tls.is_some(),
            has_secret: self.state.peers.config.secret.is_some(),
        })
    }
}
