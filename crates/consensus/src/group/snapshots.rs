//! Requests for snapshots, and the end of their transfers.
//!
//! A member with a request stores no entries, and answers every message of the leader with that request. The `raft`
//! crate expects that a snapshot follows. Here the leader's checkpoint may be damaged, so the member can withdraw its
//! request, and the leader must then return to sending entries.

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_INDEX, ProgressState, SnapshotStatus};

use super::Group;

impl Group {
    /// Requests a snapshot from the leader, although the leader could send entries. Returns false if the request is
    /// currently impossible.
    pub fn request_snapshot(&mut self) -> bool {
        let asked = self.node.request_snapshot().is_ok();
        self.wants_snapshot &= !asked;
        self.tame_timeout();
        asked
    }

    /// Requests a snapshot like [`Group::request_snapshot`], or withdraws that request. Call it with every tick. This
    /// member stores no entries until the snapshot arrives or the request is withdrawn.
    pub fn want_snapshot(&mut self, is_wanted: bool) {
        if is_wanted && self.request_snapshot() {
            self.wants_snapshot = true;
        } else if !is_wanted && std::mem::take(&mut self.wants_snapshot) {
            self.node.raft.pending_request_snapshot = INVALID_INDEX;
        }
    }

    /// Forgets the request of a member that answers a heartbeat without repeating it.
    pub(super) fn follow_withdrawal(&mut self, message: &Message) {
        let raft = &mut self.node.raft;
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse
            && message.term == raft.term
            && let Some(progress) = raft.mut_prs().get_mut(message.from)
            && progress.state != ProgressState::Snapshot
        {
            progress.pending_request_snapshot = INVALID_INDEX;
        }
    }

    /// Returns the end of a member's log, within this leader's, while the member is sent a snapshot at its request.
    pub(super) fn requested_end(&self, member: u64) -> Option<u64> {
        let progress = self.node.raft.prs().get(member)?;
        let requested = progress.pending_request_snapshot;
        let is_sent = progress.state == ProgressState::Snapshot && requested != INVALID_INDEX;
        is_sent.then(|| requested.min(self.node.raft.raft_log.last_index()))
    }

    /// Handles the end of a snapshot transfer to a member.
    pub fn on_snapshot_sent(&mut self, member: u64, arrived: bool) {
        let end = self.requested_end(member);
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(member, status);
        // After a failure, the `raft` crate probes from the last acknowledgement. A new leader may have none, and would
        // conclude that the member needs a snapshot in any case.
        if !arrived
            && let Some(end) = end
            && let Some(progress) = self.node.raft.mut_prs().get_mut(member)
        {
            progress.next_idx = progress.next_idx.max(end + 1);
        }
        self.tame_timeout();
    }
}
