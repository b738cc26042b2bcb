//! The state of early elections. `group/early.rs` has their rules.

/// A group's part in early elections.
#[derive(Default)]
pub(crate) struct EarlyElection {
    pub(crate) vacancy: Option<Vacancy>,
    /// The term of the last early vote, and the tick of its last message.
    pub(crate) last_vote: Option<(u64, u64)>,
}

/// The time from the closing of the leader's connections until another leader is known or the timeout is over.
#[derive(Clone, Copy)]
pub(crate) struct Vacancy {
    /// The term of that leader.
    pub(crate) term: u64,
    /// The tick at which the election timeout is over.
    pub(crate) until: u64,
    /// Whether a better follower campaigns.
    pub(crate) has_yielded: bool,
}
