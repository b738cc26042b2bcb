//! Compares the states of the members by their [digests](base::machine::StateMachine::digest).
//!
//! Members report at different moments, so each keeps the digests of entries that all of them choose: the first one in
//! each second of the lease clock. The last applied entry serves an idle shard. A digest covers all earlier entries,
//! so any common entry after a difference shows it.

use std::collections::{BTreeMap, VecDeque};

use base::{Index, LeaseTime, Millis};
use consensus::Configuration;

/// Time between two digests that a member keeps, and between its reports while another member differs.
pub(crate) const INTERVAL: Millis = Millis(1_000);

/// Number of digests of a shard that a member keeps and reports. They outlast two reports at the default interval.
const KEPT: usize = 12;

/// A member's latest digests of one shard, by entry.
pub type Digests = BTreeMap<Index, u64>;

/// How a member's state of a shard compares with the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Comparison {
    /// No member is known to differ.
    #[default]
    Equal,
    /// Another member differs from a majority with this state.
    Confirmed,
    /// This member differs from another one, and neither has a majority.
    Disputed {
        /// The other member.
        with: u64,
    },
    /// A majority of the voters has another state. This lasts until the state is replaced.
    Outvoted {
        /// An entry after which it differs.
        at: Index,
    },
}

/// The digests of this member.
#[derive(Default)]
pub(crate) struct DigestLog(VecDeque<(Index, u64)>);

impl DigestLog {
    /// Records an entry that has moved the lease clock from `before` to `after`.
    pub(crate) fn on_applied(&mut self, index: Index, [before, after]: [LeaseTime; 2], digest: Option<u64>) {
        if let Some(digest) = digest.filter(|_| before.0 / INTERVAL.0 != after.0 / INTERVAL.0) {
            self.keep(index, digest);
        }
    }

    /// Keeps the last of the `own` digests if a member that disputes the state has that entry too. It can be their only
    /// common entry, and the dispute must not end when the next one is applied.
    pub(crate) fn on_disputed(&mut self, own: &Digests, theirs: &Digests) {
        if let Some((index, digest)) = own.last_key_value().filter(|(index, _)| theirs.contains_key(index)) {
            self.keep(*index, *digest);
        }
    }

    fn keep(&mut self, index: Index, digest: u64) {
        if self.0.front() != Some(&(index, digest)) {
            self.0.truncate(KEPT - 1);
            self.0.push_front((index, digest));
        }
    }

    /// Returns the kept digests, and that of the last entry.
    pub(crate) fn with_last(&self, index: Index, digest: Option<u64>) -> Digests {
        self.0.iter().copied().chain(digest.map(|digest| (index, digest))).collect()
    }
}

/// Compares the digests of the member `me` with those of the others.
pub(crate) fn compare(me: u64, own: &Digests, others: &BTreeMap<u64, &Digests>, group: &Configuration) -> Comparison {
    let mut comparison = Comparison::Equal;
    for (index, digest) in own {
        let of = |id: u64| if id == me { Some(digest) } else { others.get(&id)?.get(index) };
        let has_majority = |digest| group.is_majority(|id| of(id) == digest);
        for other in others.keys().copied().filter(|other| of(*other).is_some_and(|theirs| theirs != digest)) {
            if has_majority(of(other)) {
                return Comparison::Outvoted { at: *index };
            } else if has_majority(Some(digest)) {
                comparison = Comparison::Confirmed;
            } else if comparison == Comparison::Equal {
                comparison = Comparison::Disputed { with: other };
            }
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares member 1 of three voters. Each member has one entry with its digest, and a fourth one does not vote.
    fn compared(members: &[(u64, u64)]) -> Comparison {
        let all: Vec<Digests> = members.iter().map(|(index, digest)| [(Index(*index), *digest)].into()).collect();
        let group = Configuration { voters: vec![1, 2, 3], learners: vec![4], ..Configuration::default() };
        compare(1, &all[0], &(2..).zip(&all[1..]).collect(), &group)
    }

    #[test]
    fn only_a_majority_at_the_same_entry_outvotes_a_member() {
        assert_eq!(compared(&[(5, 7), (5, 8), (5, 8)]), Comparison::Outvoted { at: Index(5) });
        assert_eq!(compared(&[(5, 7), (5, 7), (5, 8)]), Comparison::Confirmed);
        assert_eq!(compared(&[(5, 7), (6, 8), (6, 8)]), Comparison::Equal);
        for members in [&[(5, 7), (5, 8)][..], &[(5, 7), (5, 8), (5, 9)], &[(5, 7), (5, 8), (6, 8), (5, 8)]] {
            assert_eq!(compared(members), Comparison::Disputed { with: 2 }, "{members:?}");
        }
    }

    #[test]
    fn a_dispute_about_the_last_entry_outlasts_the_next_one() {
        let (mut log, theirs) = (DigestLog::default(), Digests::from([(Index(5), 8)]));
        log.on_applied(Index(2), [LeaseTime(0), LeaseTime(1_000)], Some(3));
        for _ in 0..KEPT {
            log.on_disputed(&log.with_last(Index(5), Some(7)), &theirs);
        }
        let own = log.with_last(Index(6), Some(9));
        assert_eq!(own, Digests::from([(Index(2), 3), (Index(5), 7), (Index(6), 9)]));
        let group = Configuration { voters: vec![1, 2, 3], ..Configuration::default() };
        assert_eq!(compare(1, &own, &[(2, &theirs)].into(), &group), Comparison::Disputed { with: 2 });
    }
}
