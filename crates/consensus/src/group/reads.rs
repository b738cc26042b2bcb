//! Confirmations of reads.
//!
//! The `raft` crate names a round of heartbeats by the context of its request. If a context occurs twice, a late
//! response to the first round counts for the second one, and confirms all reads that were requested in between
//! (etcd-io/raft#397). A request can arrive twice, so the leader appends a serial number to each context, and removes
//! it from the answer. Followers only return a heartbeat's context, whatever their version.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::{Group, NotLeader};

const SERIAL_BYTES: usize = size_of::<u64>();

impl Group {
    /// Requests a confirmation of the commit index from a quorum, through the leader. The result is in
    /// [`Work::reads`](super::Work::reads) with the same context. Messages can be lost, so repeat the request after a
    /// while.
    ///
    /// # Errors
    /// No leader is known, or this node leads but has not committed an entry of its term yet.
    pub fn confirm_read(&mut self, context: Vec<u8>) -> Result<(), NotLeader> {
        let raft = &self.node.raft;
        let context = match raft.state {
            StateRole::Leader if raft.commit_to_current_term() && !self.has_left_one_voter() => self.marked(&context),
            StateRole::Leader => return Err(NotLeader),
            _ if raft.leader_id == 0 => return Err(NotLeader),
            _ => context,
        };
        self.node.read_index(context);
        Ok(())
    }

    /// Returns whether this node leads but another member is the only voter and may lead already. The `raft` crate
    /// assumes that the leader is the sole voter of such a group, and confirms reads without asking it.
    fn has_left_one_voter(&self) -> bool {
        let voters = self.node.raft.prs().conf().voters().ids();
        voters.len() == 1 && !voters.contains(self.config.id)
    }

    fn marked(&mut self, context: &[u8]) -> Vec<u8> {
        self.read_serial += 1;
        [context, &self.read_serial.to_le_bytes()].concat()
    }

    /// Appends a serial number to the context of a request, and to that of an answer, so that every confirmed read has
    /// one. Returns false if this member must ignore the message.
    pub(super) fn mark_read(&mut self, message: &mut Message) -> bool {
        let takes_requests = self.node.raft.state == StateRole::Leader && !self.has_left_one_voter();
        match (message.get_msg_type(), message.entries.first_mut()) {
            // A follower would pass the request on in the name of its sender, which the next node refuses.
            (MessageType::MsgReadIndex, _) if !takes_requests => false,
            (MessageType::MsgReadIndex | MessageType::MsgReadIndexResp, entry) => {
                entry.map(|entry| entry.data = self.marked(&entry.data).into()).is_some()
            }
            _ => true,
        }
    }

    /// Removes the serial numbers from the confirmations that are about to leave the `raft` crate.
    pub(super) fn unmark_reads(&mut self) {
        let raft = &mut self.node.raft;
        for read in &mut raft.read_states {
            read.request_ctx.truncate(read.request_ctx.len() - SERIAL_BYTES);
        }
        let answers = raft.msgs.iter_mut().filter(|message| message.get_msg_type() == MessageType::MsgReadIndexResp);
        for entry in answers.flat_map(|answer| answer.entries.iter_mut()) {
            entry.data.truncate(entry.data.len() - SERIAL_BYTES);
        }
    }
}
