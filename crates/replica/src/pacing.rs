//! Slows the writes of a shard while a new member cannot catch up with them.
//!
//! While such a member is behind, the leader proposes half as many bytes as the member stores. So it catches up in
//! twice the time that it would need without writes. A member that stores nothing slows nothing, and neither does one
//! that has caught up as a voter before.

use std::collections::{BTreeMap, VecDeque};

use base::{Index, Millis, Mono};
use consensus::Progress;

/// A slowed shard still proposes one entry after this time.
pub(crate) const PAUSE_MAX: Millis = Millis(200);

/// A member is close if it has all that was proposed this long ago.
const CLOSE_WITHIN: Millis = Millis(250);

/// Size of the entries by which a member may fall further behind, in bytes.
const SLACK_BYTES: u64 = 128 << 10;

/// A member counts as stuck after this time without progress.
const STUCK_AFTER: Millis = Millis(10_000);

/// Maximum number of marks, which last for almost an hour. A member that is further behind slows nothing.
const MARKS_MAX: usize = 1 << 16;

/// What a leader has proposed, and how much of it the new members have.
#[derive(Default)]
pub(crate) struct Pacing {
    /// Size of all proposed entries, in bytes.
    pub(crate) proposed: u64,
    /// The end of the log at the ticks since there is a new member.
    marks: VecDeque<Mark>,
    newcomers: BTreeMap<u64, Newcomer>,
}

struct Mark {
    index: Index,
    proposed: u64,
    at: Mono,
}

#[derive(Default)]
struct Newcomer {
    /// The part of [`Pacing::proposed`] that it has, and when that last grew.
    stored: u64,
    progressed: Mono,
    /// The limit for [`Pacing::proposed`], while the member is behind and makes progress.
    allowed: Option<u64>,
}

impl Pacing {
    /// Follows the progress of the members that vote or will vote. `last` is the end of the log.
    pub(crate) fn tick(&mut self, now: Mono, last: Index, members: &[Progress]) {
        if self.marks.back().is_none_or(|mark| mark.index < last) {
            self.marks.push_back(Mark { index: last, proposed: self.proposed, at: now });
        }
        let mut known = std::mem::take(&mut self.newcomers);
        for member in members {
            let newcomer = known.remove(&member.id).or_else(|| member.learner.then(Newcomer::default));
            let followed = newcomer.and_then(|newcomer| self.follow(now, member, &newcomer));
            self.newcomers.extend(followed.map(|newcomer| (member.id, newcomer)));
        }
        let kept = if self.newcomers.is_empty() { 1 } else { MARKS_MAX };
        self.marks.drain(..self.marks.len().saturating_sub(kept));
        self.marks.shrink_to(4 * kept);
    }

    /// Returns the next state of a new member. `None`: it has caught up as a voter.
    fn follow(&self, now: Mono, member: &Progress, before: &Newcomer) -> Option<Newcomer> {
        let reached = self.marks.partition_point(|mark| mark.index <= member.matched);
        let Some(last) = reached.checked_sub(1) else { return Some(Newcomer::default()) };
        let stored = self.marks[last].proposed;
        let is_close = self.marks.get(reached).is_none_or(|next| now - next.at <= CLOSE_WITHIN);
        let progressed = if stored > before.stored { now } else { before.progressed };
        let is_waited_for = !is_close && !member.full && member.snapshot.is_none() && now - progressed < STUCK_AFTER;
        let earned = before.allowed.map(|allowed| allowed + stored.saturating_sub(before.stored) / 2);
        let allowed = is_waited_for.then(|| earned.unwrap_or(self.proposed + SLACK_BYTES));
        (member.learner || !is_close).then_some(Newcomer { stored, progressed, allowed })
    }

    /// Returns a member for which writes wait.
    pub(crate) fn awaited(&self) -> Option<u64> {
        let is_awaited = |newcomer: &Newcomer| newcomer.allowed.is_some_and(|allowed| allowed < self.proposed);
        self.newcomers.iter().find(|(_, newcomer)| is_awaited(newcomer)).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the entries of the leader and of a member after a minute. Producers offer ten in each tick. The member
    /// begins after ten seconds, and then stores `speed`.
    fn after_a_minute(learner: bool, speed: u64) -> (u64, u64) {
        let (mut pacing, mut last, mut stored) = (Pacing::default(), 0, 0);
        for tick in 0..1_200 {
            stored = last.min(stored + if tick < 200 { 0 } else { speed });
            let (matched, next) = (Index(stored), Index(stored + 1));
            let snapshot = (tick < 200).then_some(matched);
            let member =
                Progress { id: 2, learner, matched, next, active: true, replicating: true, snapshot, full: false };
            pacing.tick(Mono(tick * 50), Index(last), &[member]);
            if pacing.awaited().is_none() {
                (last, pacing.proposed) = (last + 10, pacing.proposed + 100_000);
            }
        }
        (last, stored)
    }

    #[test]
    fn writes_wait_only_for_a_new_member_that_makes_progress_and_is_too_slow() {
        let (last, stored) = after_a_minute(true, 5);
        assert!(stored > 4_900 && last - stored < 100, "{stored} of {last}");
        for (learner, speed) in [(true, 25), (true, 0), (false, 5)] {
            assert_eq!(after_a_minute(learner, speed).0, 12_000, "{learner} {speed}");
        }
    }
}
