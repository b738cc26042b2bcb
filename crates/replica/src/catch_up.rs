//! Decides whether a member is behind in a shard.
//!
//! The measure is time: how long ago the member last had everything that was committed. A follower learns this from
//! the confirmation of a read, see `reads`. A number of entries cannot tell it, because entries differ in size, and a
//! member that waits for a snapshot or cannot reach the leader does not know how many it lacks. The leader judges too,
//! by what its followers acknowledge, so a member that reports wrongly or not at all does not count either.

use std::collections::BTreeMap;

use base::{Index, Millis, Mono};
use consensus::Progress;

/// Interval at which a follower without reads asks for the leader's commit index.
pub(crate) const PROBE_INTERVAL: Millis = Millis(500);

/// A member falls behind when its state is older than this. The limit outlasts an election and a burst of load.
const BEHIND_AFTER: Millis = Millis(3_000);

/// A member has caught up when its state is at most this old. Writes that depend on it then wait no longer than that.
const CAUGHT_UP_WITHIN: Millis = Millis(1_000);

/// How current a member's state of a shard is. A member starts behind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchUp {
    /// The member has applied everything that was committed at this time.
    current_at: Option<Mono>,
    has_caught_up: bool,
}

impl CatchUp {
    /// Judges the member at the time `now`. It has applied everything that was committed at `current_at`.
    pub(crate) fn update(&mut self, now: Mono, current_at: Option<Mono>) {
        self.current_at = self.current_at.max(current_at);
        let age_max = if self.has_caught_up { BEHIND_AFTER } else { CAUGHT_UP_WITHIN };
        self.has_caught_up = self.current_at.is_some_and(|at| now - at <= age_max);
    }

    pub(crate) fn is_behind(&self) -> bool {
        !self.has_caught_up
    }
}

/// For each follower, a commit index and the time at which the leader began to wait for it.
#[derive(Default)]
pub(crate) struct Followers(BTreeMap<u64, (Index, Mono)>);

impl Followers {
    /// Follows the progress of the members, and returns those that are behind.
    pub(crate) fn behind(&mut self, now: Mono, commit: Index, progress: &[Progress]) -> Vec<u64> {
        let awaited = |member: &Progress| {
            let earlier = self.0.get(&member.id).filter(|(index, _)| member.matched < *index || !member.active);
            (member.id, earlier.copied().unwrap_or((commit, now)))
        };
        self.0 = progress.iter().map(awaited).collect();
        self.0.iter().filter(|(_, (_, since))| now - *since > BEHIND_AFTER).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a follower that stores nothing is behind, and so is a silent one. One that trails a little is not.
    #[test]
    fn a_leader_sees_who_stores_nothing() {
        let member = |id, matched| Progress {
            id,
            learner: false,
            matched: Index(matched),
            next: Index(matched + 1),
            active: id != 4,
            replicating: true,
            snapshot: None,
            full: false,
        };
        let mut followers = Followers::default();
        let behind = [1, 2, 3, 4, 5, 6, 7].map(|second| {
            let stuck = if second < 7 { 1 } else { 7 };
            let members = [member(2, second - 1), member(3, stuck), member(4, second)];
            followers.behind(Mono(second * 1_000), Index(second), &members)
        });
        assert_eq!(behind, [&[][..], &[], &[], &[], &[4], &[3, 4], &[4]]);
    }

    /// Goal: a member starts behind, and a lag between the two limits changes nothing, so that readiness does not flap.
    #[test]
    fn a_member_catches_up_at_a_lower_lag_than_it_falls_behind() {
        let mut member = CatchUp::default();
        let mut is_behind = |now: u64, current_at: Option<u64>| {
            member.update(Mono(now), current_at.map(Mono));
            member.is_behind()
        };
        assert!(is_behind(0, None));
        assert!(is_behind(5_000, Some(3_999)));
        assert!(!is_behind(6_000, Some(5_000)));
        assert!(!is_behind(8_000, None));
        assert!(is_behind(8_001, None));
        assert!(is_behind(9_000, Some(7_000)));
        assert!(!is_behind(9_100, Some(9_000)));
    }
}
