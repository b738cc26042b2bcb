//! Keeps from the `raft` crate the messages and calls at which it panics or goes wrong.

use base::Index;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_INDEX, ProgressState, StateRole};

use super::{Group, LostLog};
use crate::events::Trigger;

impl Group {
    /// Returns false if the `raft` crate must not receive a message. Corrects the others.
    pub(super) fn guard(&mut self, message: &mut Message) -> bool {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow => !self.must_not_campaign(),
            // The `raft` crate requires the leader to be a member when it commits.
            MessageType::MsgAppendResponse => !self.leads_after_removal() && self.guard_rejection(message),
            // After a request, the `raft` crate installs any snapshot from the commit index on, and drops the whole
            // log. A leader may send a copy that it made earlier, which lacks entries that this member has
            // acknowledged.
            MessageType::MsgSnapshot => message.get_snapshot().get_metadata().index >= raft.pending_request_snapshot,
            // A leader never sends a commit index beyond this member's acknowledged entries. The `raft` crate panics if
            // the log is shorter.
            MessageType::MsgHeartbeat if message.term >= raft.term && message.commit > last => {
                self.lost = Some(LostLog::Short { last: Index(last), committed: Index(message.commit) });
                false
            }
            MessageType::MsgHeartbeatResponse => {
                self.end_idle_probe(message);
                true
            }
            MessageType::MsgAppend => {
                let replaced = self.replaced_by(message);
                self.lost = replaced.map(|index| LostLog::Replaced { index }).or(self.lost);
                replaced.is_none() && !self.unsynced.is_congested
            }
            _ => true,
        }
    }

    /// Returns a committed entry that a leader's append contradicts. The `raft` crate would acknowledge the message,
    /// and this member would continue with another state than the leader.
    fn replaced_by(&self, message: &Message) -> Option<Index> {
        let log = &self.node.raft.raft_log;
        if message.term < self.node.raft.term {
            return None;
        }
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        let sent = [(message.index, message.log_term)].into_iter().chain(entries);
        let mut committed = sent.take_while(|(index, _)| *index <= log.committed);
        let differs = |(index, term): &(u64, u64)| index + 1 >= log.first_index() && !log.match_term(*index, *term);
        committed.find(differs).map(|(index, _)| Index(index))
    }

    /// Keeps a late rejection from moving a member's progress back over acknowledged entries, which could cost a
    /// snapshot. Returns false if the rejection is outdated as a whole. Later versions of the `raft` crate have this
    /// fix (tikv/raft-rs#557).
    fn guard_rejection(&self, response: &mut Message) -> bool {
        let raft = &self.node.raft;
        let counts = raft.state == StateRole::Leader && raft.term == response.term;
        let rejects = counts && response.reject && response.request_snapshot == INVALID_INDEX;
        let Some(progress) = raft.prs().get(response.from).filter(|_| rejects) else { return true };
        if response.index <= progress.matched {
            return false;
        }
        let hint = match response.log_term {
            0 => response.reject_hint,
            term => raft.raft_log.find_conflict_by_term(response.reject_hint, term).0,
        };
        if hint < progress.matched {
            (response.reject_hint, response.log_term) = (progress.matched, 0);
        }
        true
    }

    /// Ends the probing of a member that has all entries. The `raft` crate would wait for the next entry.
    fn end_idle_probe(&mut self, response: &Message) {
        let raft = &mut self.node.raft;
        let last = raft.raft_log.last_index();
        if (raft.state, raft.term) == (StateRole::Leader, response.term)
            && let Some(progress) = raft.mut_prs().get_mut(response.from)
            && progress.state == ProgressState::Probe
            && progress.matched == last
        {
            progress.become_replicate();
        }
    }

    /// Returns whether this node leads although it has applied its own removal. It commits nothing more.
    pub(super) fn leads_after_removal(&self) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.raft.prs().get(self.config.id).is_none()
    }

    /// Ends the term of a removed leader, whose heartbeats would prevent an election. The other members first get an
    /// election timeout to learn that the removal is committed.
    pub(super) fn step_down_if_removed(&mut self) {
        self.removed_ticks = if self.leads_after_removal() { self.removed_ticks + 1 } else { 0 };
        if self.removed_ticks > self.config.election_ticks {
            self.watched(&Trigger::Tick, |node| node.raft.become_follower(node.raft.term, 0));
        }
    }

    /// Returns whether the `raft` crate would panic in a campaign:
    ///
    /// - A snapshot has replaced the log, and [`Group::on_applied`] was not called for it yet. Before a campaign, the
    ///   crate searches committed entries that are not applied for changes of members. Those entries no longer exist.
    /// - A sole voter has entries that are not synced. It wins at once, and a new leader's log must be durable.
    pub(super) fn must_not_campaign(&self) -> bool {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        let is_unsynced = raft.state != StateRole::Leader && log.persisted < log.last_index();
        let is_sole = || raft.promotable() && raft.prs().conf().voters().ids().len() == 1;
        log.applied + 1 < log.first_index() || (is_unsynced && is_sole())
    }
}
