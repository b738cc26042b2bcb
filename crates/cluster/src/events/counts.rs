//! Counts the elections in which a node was a candidate, by result. One thread updates the counters, and any thread can
//! read them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use base::ShardId;
use replica::{EventKind, Role};

use crate::events::raft::{CAUSE_NAMES, cause_name};

/// Number of elections by cause, over all groups.
#[derive(Debug, Default)]
pub struct ElectionCounts {
    won: [AtomicU64; CAUSE_NAMES.len()],
    /// Another candidate won, or none did.
    lost: [AtomicU64; CAUSE_NAMES.len()],
}

impl ElectionCounts {
    /// Returns the count for each cause and result (`won` or `lost`).
    pub fn all(&self) -> Vec<(&'static str, &'static str, u64)> {
        let of = |result, counts: &[AtomicU64; CAUSE_NAMES.len()]| {
            let named = CAUSE_NAMES.iter().zip(counts);
            named.map(|(cause, count)| (*cause, result, count.load(Ordering::Relaxed))).collect::<Vec<_>>()
        };
        [of("won", &self.won), of("lost", &self.lost)].concat()
    }

    fn add(counts: &[AtomicU64; CAUSE_NAMES.len()], cause: &str) {
        let place = CAUSE_NAMES.iter().position(|known| *known == cause).expect("all are listed");
        counts[place].fetch_add(1, Ordering::Relaxed);
    }
}

/// Cause of this node's current candidacy, by group.
#[derive(Debug, Default)]
pub(crate) struct Candidacies(BTreeMap<ShardId, &'static str>);

impl Candidacies {
    /// Counts a candidacy when it ends.
    pub(crate) fn on_group_event(&mut self, group: ShardId, event_kind: &EventKind, counts: &ElectionCounts) {
        match event_kind {
            EventKind::Candidate { cause, is_early, .. } => {
                self.0.insert(group, cause_name(*cause, *is_early));
            }
            EventKind::Won(won) => {
                self.0.remove(&group);
                ElectionCounts::add(&counts.won, cause_name(won.cause, won.is_early));
            }
            EventKind::ElectionTimeout { .. } | EventKind::Role { from: Role::Candidate, .. } => {
                if let Some(cause) = self.0.remove(&group) {
                    ElectionCounts::add(&counts.lost, cause);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{Index, Term};
    use replica::Cause;

    /// Goal: each candidacy counts once, under its own cause, whichever event reports its end.
    #[test]
    fn each_candidacy_counts_once() {
        let mut candidacies = Candidacies::default();
        let counts = ElectionCounts::default();
        let stands = |cause| EventKind::Candidate {
            cause,
            is_early: false,
            attempt: 1,
            needed: 2,
            last: Index(1),
            last_term: Term(1),
        };
        let timeout = || EventKind::ElectionTimeout { tally: 1, needed: 2, split: false };
        let mut observe = |event_kind| candidacies.on_group_event(ShardId(0), &event_kind, &counts);
        observe(EventKind::Role { from: Role::Follower, to: Role::Candidate });
        observe(stands(Cause::Timeout));
        observe(timeout());
        observe(EventKind::Role { from: Role::Candidate, to: Role::PreCandidate });
        observe(stands(Cause::Retry));
        observe(EventKind::Role { from: Role::Candidate, to: Role::Follower });
        observe(EventKind::Role { from: Role::Follower, to: Role::PreCandidate });
        let counted: Vec<_> = counts.all().into_iter().filter(|(.., count)| *count > 0).collect();
        assert_eq!(counted, [("timeout", "lost", 1), ("retry", "lost", 1)]);
    }
}
