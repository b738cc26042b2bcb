//! The contents of a shard's log, created by consensus and persisted by storage.

use bytes::Bytes;

use crate::{Index, Term};

/// An entry of a shard's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The index of the entry.
    pub index: Index,
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The content, in the encoding of the consensus crate.
    pub data: Bytes,
}

/// The Raft state that must be persisted in addition to entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that the node has seen.
    pub term: Term,
    /// The candidate that received the node's vote in this term. 0 if the node has not voted.
    pub vote: u64,
    /// An index known to be committed.
    pub commit: Index,
}

/// A job for a shard's spill: a temporary list of chunks of entries, which a leader keeps on disk for the members that
/// are slow or receive a snapshot. Its result is `None` after a failure, and otherwise the entries that it has read.
#[derive(Debug)]
pub enum SpillJob {
    /// Append a chunk.
    Append(Vec<Entry>),
    /// Read the chunk with this number. The first one has 0.
    Read(usize),
    /// Remove all chunks.
    Clear,
}
