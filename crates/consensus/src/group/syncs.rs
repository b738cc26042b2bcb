//! What a group may say while its writes are not synced yet. It continues to work during a sync of any length.

use raft::StateRole;
use raft::eraftpb::MessageType;

use super::{Group, Ticket};
use crate::codec::Message;

impl Group {
    /// Sets whether the disk takes no further writes. A congested follower still answers heartbeats, but ignores
    /// entries, and drops the messages that would wait for a sync. The leader sends the entries again.
    pub fn set_congested(&mut self, is_congested: bool) {
        self.unsynced.is_congested = is_congested;
    }

    /// Takes the messages of a follower that promise nothing about its log, so that reads wait for no sync. The `raft`
    /// crate lets all messages of a follower wait.
    pub(super) fn take_passing(&mut self) -> Vec<Message> {
        if self.node.raft.state == StateRole::Leader {
            return Vec::new();
        }
        let is_vote_durable = self.unsynced.is_vote_durable(&self.node);
        let passes = |kind| matches!(kind, MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex);
        let messages = &mut self.node.raft.msgs;
        let passing = messages.extract_if(.., |message| is_vote_durable && passes(message.get_msg_type()));
        let passing = passing.map(Message).collect();
        if self.unsynced.is_congested {
            messages.clear();
        }
        passing
    }

    /// Marks all writes up to `ticket` as durable.
    pub fn on_synced(&mut self, ticket: Ticket) {
        let role = self.node.raft.state;
        if self.leads_after_removal() {
            // The `raft` crate would count the entries in this node's progress, which no longer exists.
            self.node.raft.state = StateRole::Follower;
        }
        self.node.on_persist_ready(ticket.0);
        self.node.raft.state = role;
        // An entry can be replaced and return. The `raft` crate would take its first sync for the last one.
        let log = &mut self.node.raft.raft_log;
        log.persisted = log.persisted.min(self.unsynced.on_synced(ticket.0));
        self.tame_timeout();
    }
}
