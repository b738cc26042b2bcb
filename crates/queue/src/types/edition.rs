//! The edition of a shard: the release whose rules it follows.
//!
//! Members of two releases apply the same log, and a node replays the log of the release before it. So a rule of apply
//! changes only at an entry: [`Op::Adopt`](crate::Op::Adopt), which a leader proposes when every member can follow.

/// The rules of a release. Its number is the minor version of that release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// Every log begins with it. Only replay follows these rules, because a leader's first entry ends them.
    V5 = 5,
    /// The rules of 0.6, while a member still runs that version.
    V6 = 6,
    /// The rules of 0.7: the digest covers batches, and claims keep suspects apart.
    V7 = 7,
}

impl Edition {
    /// The edition of this release.
    pub const NEWEST: Edition = Edition::V7;

    /// Returns the edition that [`Op::Adopt`](crate::Op::Adopt) or a checkpoint names with `number`.
    pub(crate) fn adopted(number: u64) -> Option<Edition> {
        [Edition::V7].into_iter().find(|edition| *edition as u64 == number)
    }

    /// Returns the first program version, major and minor, that knows these rules.
    pub const fn version(self) -> (u32, u32) {
        (0, self as u32)
    }
}
