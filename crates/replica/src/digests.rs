//! The [digests](base::machine::StateMachine::digest) by which members compare their states, see [`crate::disputes`].
//!
//! Members report at different moments, so each keeps the digests of entries that all of them choose: the first one in
//! each second of the lease clock. The last applied entry serves an idle shard. A digest covers all earlier entries,
//! so any common entry after a difference shows it.

use std::collections::{BTreeMap, VecDeque};

use base::{Index, LeaseTime, Millis};

/// Time between two digests that a member keeps, and between its reports while another member differs.
pub(crate) const INTERVAL: Millis = Millis(1_000);

/// Number of digests of a shard that a member keeps and reports. They outlast two reports at the default interval.
const KEPT: usize = 12;

/// A member's latest digests of one shard, by entry.
pub type Digests = BTreeMap<Index, u64>;

/// The digests of this member.
#[derive(Default)]
pub(crate) struct DigestLog(VecDeque<(Index, u64)>);

impl DigestLog {
    /// Records an entry that has moved the lease clock from `before` to `after`.
    pub(crate) fn on_applied(&mut self, index: Index, [before, after]: [LeaseTime; 2], digest: Option<u64>) {
        if let Some(digest) = digest.filter(|_| before.0 / INTERVAL.0 != after.0 / INTERVAL.0) {
            self.0.truncate(KEPT - 1);
            self.0.push_front((index, digest));
        }
    }

    /// Returns the kept digests, and that of the last entry.
    pub(crate) fn with_last(&self, index: Index, digest: Option<u64>) -> Digests {
        self.0.iter().copied().chain(digest.map(|digest| (index, digest))).collect()
    }
}
