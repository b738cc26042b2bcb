//! What the simulator knows about replicas with a wrong state. `disputes` creates and judges them.

use std::collections::BTreeSet;

use base::ShardId;

/// Why a state is wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A fault of the program, or a copy of a wrong state. Only a comparison shows it.
    Hidden,
    /// A row has vanished. A verification finds that, and so does a snapshot.
    LostRow,
    /// The node has found that a row has vanished.
    Found,
}

/// A wrong state of a shard in a data directory.
pub(crate) struct Wrong {
    pub cause: Cause,
    /// An intact voter with which the node has saved a dispute.
    pub opponent: Option<u64>,
}

/// What the simulator knows about wrong states.
#[derive(Default)]
pub(crate) struct Divergences {
    /// The members that have ever had one, with its shard.
    pub members: BTreeSet<(ShardId, u64)>,
    /// The digests of the snapshots that they have sent.
    pub snapshots: BTreeSet<(ShardId, Option<u64>)>,
    /// The shards in which a wrong state may prevail: no voter was intact, or the operator has trusted it.
    pub overrun: BTreeSet<ShardId>,
    /// Since when some member has had a dispute.
    pub disputed_since: Option<u64>,
}
