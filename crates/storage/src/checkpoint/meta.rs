//! What describes a checkpoint: its position, its members, and the counts of its rows.

use base::{Index, Term};

/// The position and the members of a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// The last applied entry.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The members at that entry, in the encoding of the consensus crate.
    pub configuration: Vec<u8>,
}

/// A count from the schema's view `counts`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counted {
    /// Names and values that the counted rows have in common.
    pub of: Vec<(String, String)>,
    /// Number of rows.
    pub number: u64,
}
