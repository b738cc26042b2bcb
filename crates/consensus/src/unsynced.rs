//! The writes of a group that are not durable yet.

use raft::RawNode;
use raft::eraftpb::Entry;

use crate::log::Log;

/// Each write is named by the number of its ticket.
pub(crate) struct Unsynced {
    /// The last term and vote that were handed out for writing.
    vote: (u64, u64),
    /// The write with that vote, until it is synced.
    vote_ticket: Option<u64>,
    /// Writes that replace entries, each with the last index that it keeps.
    replacements: Vec<(u64, u64)>,
    /// The disk takes no further writes.
    pub(crate) is_congested: bool,
}

impl Unsynced {
    pub(crate) fn new(node: &RawNode<Log>) -> Unsynced {
        let vote = (node.raft.term, node.raft.vote);
        Unsynced { vote, vote_ticket: None, replacements: Vec::new(), is_congested: false }
    }

    /// Adds the write of the current vote and of `entries`, which the log does not contain yet.
    pub(crate) fn add(&mut self, node: &RawNode<Log>, ticket: u64, entries: &[Entry]) {
        let vote = (node.raft.term, node.raft.vote);
        if std::mem::replace(&mut self.vote, vote) != vote {
            self.vote_ticket = Some(ticket);
        }
        let replacing = entries.first().filter(|first| first.index <= node.store().last());
        self.replacements.extend(replacing.map(|first| (ticket, first.index - 1)));
    }

    /// Returns whether the current term and vote are durable.
    pub(crate) fn is_vote_durable(&self, node: &RawNode<Log>) -> bool {
        self.vote_ticket.is_none() && self.vote == (node.raft.term, node.raft.vote)
    }

    /// Marks all writes up to `ticket` as durable. Returns the last index that the remaining ones do not replace.
    pub(crate) fn on_synced(&mut self, ticket: u64) -> u64 {
        self.vote_ticket.take_if(|awaited| *awaited <= ticket);
        self.replacements.retain(|(awaited, _)| *awaited > ticket);
        self.replacements.iter().map(|(_, kept)| *kept).min().unwrap_or(u64::MAX)
    }
}
