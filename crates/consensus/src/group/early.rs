//! Early elections: the followers of a leader whose connections have closed do not wait for a timeout.
//!
//! - Each follower decides for itself. One that still reaches the leader ignores requests for votes, so a single
//!   member that is cut off deposes no leader.
//! - All followers campaign at once, and the pre-vote orders them: by their logs, then by a rank that differs between
//!   shards and terms. A follower yields to a better one, so the votes do not split.
//! - The leader may be alive behind a firewall, and trust its lease for an election timeout. So requests for early
//!   votes carry a mark, and a member that has seen one claims no lease for that time. Candidates without the mark
//!   get no vote before the timeout.

use base::rng::mix_all;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use crate::events::Trigger;
use crate::group::Group;
use crate::vacancy::Vacancy;

/// The context of a request for an early vote.
const EARLY: &[u8] = b"early";

impl Group {
    /// Handles a member whose connections have closed and that accepts no new one. If it leads, begins an election.
    /// Call this after [`Group::step`] for all its messages.
    pub fn on_closed(&mut self, member: u64) {
        let raft = &self.node.raft;
        let left = self.config.election_ticks.saturating_sub(raft.election_elapsed) as u64;
        if raft.state != StateRole::Follower || raft.leader_id != member || left == 0 {
            return;
        }
        self.early.vacancy = Some(Vacancy { term: raft.term, until: self.ticks + left, has_yielded: false });
        self.watched(&Trigger::Closed, |node| node.raft.leader_id = 0);
        self.campaign_early();
    }

    /// Returns whether a leader that was replaced in an early election may still trust its lease.
    pub fn is_contested(&self) -> bool {
        self.early.last_vote.is_some_and(|(_, tick)| self.ticks - tick <= self.config.election_ticks as u64)
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.early.vacancy.is_some_and(|vacancy| self.ticks < vacancy.until)
    }

    fn is_eligible(&self) -> bool {
        self.node.raft.promotable() && !self.out && !self.must_not_campaign()
    }

    /// Begins or repeats the pre-vote during a vacancy. A member that had not noticed the vacancy has ignored it.
    pub(super) fn campaign_early(&mut self) {
        let is_open = |vacancy: Vacancy| vacancy.term == self.node.raft.term && !vacancy.has_yielded;
        if !(self.is_vacant() && self.early.vacancy.is_some_and(is_open) && self.is_eligible()) {
            return;
        }
        // The only error of a campaign is for local messages from outside, which does not apply here.
        if self.node.raft.state == StateRole::PreCandidate {
            // A repetition is no further attempt, and has no events.
            drop(self.node.campaign());
            self.follow_vacancy();
            self.tame_timeout();
        } else {
            self.watched(&Trigger::Closed, |node| drop(node.campaign()));
        }
    }

    /// Applies the rules above to a message. Returns false if this member must ignore it.
    pub(super) fn screen(&mut self, message: &Message) -> bool {
        let is_early = *message.context == *EARLY;
        let counts = match message.get_msg_type() {
            MessageType::MsgRequestPreVote if is_early => return !self.is_vacant() || self.order(message),
            MessageType::MsgRequestVote if is_early => true,
            // The only other context is that of a transfer, for which the leader has given up its office.
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => {
                return !self.is_vacant() || !message.context.is_empty();
            }
            MessageType::MsgRequestVoteResponse => self.early.last_vote.is_some_and(|(term, _)| term == message.term),
            _ => false,
        };
        if counts && message.term >= self.node.raft.term {
            self.early.last_vote = Some((message.term, self.ticks));
        }
        true
    }

    /// Compares this member with the sender of an early pre-vote. Returns false if this member goes first.
    fn order(&mut self, message: &Message) -> bool {
        let raft = &self.node.raft;
        if message.term != raft.term + 1 || !self.is_eligible() {
            return true;
        }
        let rank = |id: u64| (mix_all(&[u64::from(self.config.shard.0), message.term, id]), id);
        let own = (raft.raft_log.last_term(), raft.raft_log.last_index(), rank(raft.id));
        if own > (message.log_term, message.index, rank(message.from)) {
            self.campaign_early();
            return false;
        }
        self.early.vacancy.iter_mut().for_each(|vacancy| vacancy.has_yielded = true);
        if raft.state == StateRole::PreCandidate {
            self.watched(&Trigger::Closed, |node| {
                // The timeout continues, in case the other member does not win.
                let elapsed = node.raft.election_elapsed;
                node.raft.become_follower(node.raft.term, 0);
                node.raft.election_elapsed = elapsed;
            });
        }
        true
    }

    /// Ends the vacancy if it is over. Otherwise marks the requests for votes that are about to be sent.
    pub(super) fn follow_vacancy(&mut self) {
        if !self.is_vacant() || self.node.raft.leader_id != 0 {
            self.early.vacancy = None;
            return;
        }
        for message in self.node.raft.msgs.iter_mut().filter(|message| message.context.is_empty()) {
            match message.get_msg_type() {
                MessageType::MsgRequestVote => self.early.last_vote = Some((message.term, self.ticks)),
                MessageType::MsgRequestPreVote => {}
                _ => continue,
            }
            message.context = EARLY.into();
        }
    }
}
