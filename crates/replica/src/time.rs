//! The time on which the voters of a group agree. A leader stamps this time, so one wrong clock moves nothing.
//!
//! Health reports carry each member's wall time. A node keeps it as an offset from its own monotonic clock, which no
//! setting of a wall clock affects. The agreed time is the latest one that the clocks of a majority have reached: with
//! three voters, the middle one. If the first voters to start disagree, a clock that is far behind the log does not
//! count, unless the next one is even further ahead of it.

use std::collections::BTreeMap;

use base::{Millis, Mono, ScheduleTime};

use crate::event::Now;

/// Clocks agree if they differ by at most this time.
pub const SKEW_MAX: Millis = Millis(1_000);

/// A clock that seems to go back by at most this time may only have sent a report that was delayed.
const DELAY_MAX: i64 = 5_000;

/// A clock is wrong if it is behind the log by more than this time. The log itself can be a little ahead.
pub(crate) const BEHIND_LOG_MAX: Millis = Millis(3_600_000);

fn offset(wall: ScheduleTime, mono: Mono) -> i64 {
    (wall.0 as i64).saturating_sub(mono.0 as i64)
}

/// Notices the steps of a node's own wall clock.
pub(crate) struct OwnClock {
    offset: i64,
    slept: Millis,
}

impl OwnClock {
    pub(crate) fn new(now: Now) -> OwnClock {
        OwnClock { offset: offset(now.wall, now.mono), slept: now.slept }
    }

    /// If the clock has stepped since the last call, returns for how long the machine has slept.
    pub(crate) fn step(&mut self, now: Now) -> Option<Millis> {
        let before = std::mem::replace(self, OwnClock::new(now));
        let slept = Millis(now.slept.0.saturating_sub(before.slept.0));
        (slept > SKEW_MAX || before.offset.abs_diff(self.offset) > SKEW_MAX.0).then_some(slept)
    }
}

/// What a node knows about the clock of another member.
#[derive(Clone, Copy)]
struct Reading {
    at: Mono,
    reported: i64,
    believed: i64,
}

/// The clocks of the other members.
pub(crate) struct WallClocks {
    readings: BTreeMap<u64, Reading>,
    /// Time after which a reading no longer counts.
    valid_for: Millis,
}

impl WallClocks {
    pub(crate) fn new(valid_for: Millis) -> WallClocks {
        WallClocks { readings: BTreeMap::new(), valid_for }
    }

    /// Records the wall time in a report that has arrived `at` this time.
    pub(crate) fn on_report(&mut self, member: u64, at: Mono, wall: ScheduleTime) {
        self.readings.retain(|_, reading| at - reading.at <= self.valid_for);
        let reported = offset(wall, at);
        let before = self.readings.get(&member).map(|before| before.reported);
        let undelayed = before.filter(|before| (0..=DELAY_MAX).contains(&before.saturating_sub(reported)));
        self.readings.insert(member, Reading { at, reported, believed: undelayed.unwrap_or(reported) });
    }

    fn offset_of(&self, member: u64, now: Mono) -> Option<i64> {
        self.readings.get(&member).filter(|reading| now - reading.at <= self.valid_for).map(|reading| reading.believed)
    }
}

/// The time on which the voters of a group agree, as one node knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Agreement(Basis);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Basis {
    /// The node has not heard from a majority yet.
    #[default]
    Unknown,
    /// The node is the only voter.
    OwnClock(i64),
    /// The clocks of a majority differ, and the others might confirm a later time. It has the offset of the slowest
    /// clock that can be right, and the distance to the fastest.
    AtLeast(i64, Millis),
    Settled(i64),
}

impl Agreement {
    /// Follows the clocks of the `voters`. `me`: this node. `logged`: the time that the group's log has reached.
    pub(crate) fn update(&mut self, now: Now, me: u64, voters: &[u64], clocks: &WallClocks, logged: ScheduleTime) {
        let own = offset(now.wall, now.mono);
        if voters == [me] {
            self.0 = Basis::OwnClock(own);
            return;
        }
        let of = |id: &u64| if *id == me { Some(own) } else { clocks.offset_of(*id, now.mono) };
        let mut known: Vec<i64> = voters.iter().filter_map(of).collect();
        known.sort_unstable_by(|a, b| b.cmp(a));
        let needed = voters.len() / 2 + 1;
        let before = match self.0 {
            Basis::OwnClock(offset) | Basis::Settled(offset) => Some(offset),
            Basis::Unknown | Basis::AtLeast(..) => None,
        };
        let Some(&reached) = known.get(needed - 1) else {
            self.0 = before.map_or(self.0, Basis::Settled);
            return;
        };
        let are_close = known.windows(needed).any(|clocks| clocks[0].abs_diff(clocks[needed - 1]) <= SKEW_MAX.0);
        let has_middle = known.len() == voters.len() && voters.len() % 2 == 1;
        self.0 = match before {
            _ if are_close || has_middle => Basis::Settled(reached),
            // Any of the clocks may have jumped. The monotonic clock continues what was agreed.
            Some(before) => Basis::Settled(before.clamp(known[known.len() - 1], known[0])),
            None => {
                let (logged, behind_max) = (offset(logged, now.mono), BEHIND_LOG_MAX.0 as i64);
                let slowest_from = |earliest| known[..needed].iter().copied().rfind(|clock| *clock >= earliest);
                // Wrong clocks may have moved the log ahead, and a step forward cannot be undone.
                let ahead = slowest_from(logged - behind_max).map_or(0, |clock| clock - logged);
                let slowest = slowest_from(logged - behind_max.max(ahead)).unwrap_or(reached);
                Basis::AtLeast(slowest, Millis(known[0].abs_diff(slowest)))
            }
        };
    }

    /// Returns the agreed time. It is the node's own wall time if that agrees, because reports take time to arrive.
    pub fn time(self, now: Now) -> Option<ScheduleTime> {
        match self.0 {
            Basis::Unknown => None,
            Basis::OwnClock(_) => Some(now.wall),
            Basis::AtLeast(offset, _) | Basis::Settled(offset) => {
                let agreed = now.mono.0.saturating_add_signed(offset);
                Some(if agreed.abs_diff(now.wall.0) <= SKEW_MAX.0 { now.wall } else { ScheduleTime(agreed) })
            }
        }
    }

    /// Returns how far the node's clock is ahead of the agreed time, in milliseconds. It is 0 while they agree, and
    /// while there is no agreement. Both times come from one reading, because the clock can step between two.
    pub fn clock_ahead(self, now: Now) -> i64 {
        self.time(now).map_or(0, |agreed| now.wall.0 as i64 - agreed.0 as i64)
    }

    /// Returns by how much the time may be behind, because a voter has a later one and no majority contradicts it.
    pub(crate) fn doubt(self) -> Millis {
        if let Basis::AtLeast(_, doubt) = self.0 { doubt } else { Millis(0) }
    }

    /// Returns whether the clocks that this node has not heard could not change the time much.
    pub fn is_settled(self) -> bool {
        matches!(self.0, Basis::OwnClock(_) | Basis::Settled(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUE: u64 = 1_000_000_000;
    const AHEAD: u64 = TRUE + 864_000_000;
    const BEHIND: u64 = TRUE - 864_000_000;

    /// Updates the agreement of member 1. `walls` are the clocks of the voters; 0: not heard.
    fn agree(agreement: &mut Agreement, walls: &[u64]) -> Option<(u64, bool)> {
        agree_after(0, agreement, walls)
    }

    /// Like [`agree`], with a log that has reached the time `logged`.
    fn agree_after(logged: u64, agreement: &mut Agreement, walls: &[u64]) -> Option<(u64, bool)> {
        let mut clocks = WallClocks::new(Millis(15_000));
        let voters: Vec<u64> = (1..=walls.len() as u64).collect();
        for (id, wall) in voters.iter().zip(walls).filter(|(_, wall)| **wall > 0) {
            clocks.on_report(*id, Mono(0), ScheduleTime(*wall));
        }
        let now = Now { mono: Mono(0), wall: ScheduleTime(walls[0]), ..Now::default() };
        agreement.update(now, 1, &voters, &clocks, ScheduleTime(logged));
        agreement.time(now).map(|time| (time.0, agreement.is_settled()))
    }

    #[test]
    fn a_minority_of_clocks_moves_nothing() {
        let fresh = |walls: &[u64]| agree(&mut Agreement::default(), walls);
        for wrong in [AHEAD, BEHIND] {
            assert_eq!(fresh(&[wrong, TRUE, TRUE]), Some((TRUE, true)));
            assert_eq!(fresh(&[TRUE, wrong, TRUE]), Some((TRUE, true)));
            assert_eq!(fresh(&[wrong, TRUE, TRUE, wrong, TRUE]), Some((TRUE, true)));
        }
        assert_eq!(fresh(&[AHEAD, 0, 0]), None);
        assert_eq!(fresh(&[AHEAD, TRUE, 0]), Some((TRUE, false)));
        assert_eq!(fresh(&[TRUE, BEHIND, 0]), Some((BEHIND, false)), "too early, but never too late");
        assert_eq!(fresh(&[TRUE, TRUE - 300, 0]), Some((TRUE, true)), "a report takes time");
        assert_eq!(fresh(&[AHEAD]), Some((AHEAD, true)));
    }

    /// Goal: after an outage of a day, two voters know the time although one clock is far behind.
    #[test]
    fn a_clock_behind_the_log_does_not_count() {
        let after = |logged, walls: &[u64]| agree_after(logged, &mut Agreement::default(), walls);
        let yesterday = TRUE - 86_400_000;
        for walls in [&[TRUE, BEHIND, 0][..], &[BEHIND, TRUE, 0], &[AHEAD, TRUE, 0], &[AHEAD, BEHIND, TRUE, 0, 0]] {
            assert_eq!(after(yesterday, walls), Some((TRUE, false)), "{walls:?}");
        }
        assert_eq!(after(TRUE + 60_000, &[AHEAD, TRUE, 0]), Some((TRUE, false)), "the log is a little ahead");
        assert_eq!(
            after(TRUE + 7_200_000, &[AHEAD, TRUE, 0]),
            Some((TRUE, false)),
            "the other is further from the log"
        );
        assert_eq!(after(AHEAD, &[TRUE, BEHIND, 0]), Some((BEHIND, false)), "both are behind the log");
    }

    #[test]
    fn only_a_clock_that_disagrees_is_ahead() {
        let ahead = |walls: &[u64]| {
            let mut agreement = Agreement::default();
            agree(&mut agreement, walls);
            agreement.clock_ahead(Now { mono: Mono(0), wall: ScheduleTime(walls[0]), ..Now::default() })
        };
        assert_eq!([ahead(&[AHEAD, TRUE, TRUE]), ahead(&[BEHIND, TRUE, TRUE])], [864_000_000, -864_000_000]);
        assert_eq!([ahead(&[TRUE + 300, TRUE, TRUE]), ahead(&[TRUE, AHEAD, TRUE]), ahead(&[AHEAD, 0, 0])], [0; 3]);
    }

    /// Goal: while one voter is down and another one's clock jumps, the time continues.
    #[test]
    fn an_agreement_outlasts_a_tie() {
        let mut agreement = Agreement::default();
        for walls in [[TRUE, TRUE, 0], [TRUE, BEHIND, 0], [AHEAD, TRUE, 0], [BEHIND, 0, 0]] {
            assert_eq!(agree(&mut agreement, &walls), Some((TRUE, true)), "{walls:?}");
        }
        assert_eq!(agree(&mut agreement, &[AHEAD, AHEAD, 0]), Some((AHEAD, true)), "a majority decides");
    }

    #[test]
    fn one_delayed_report_does_not_count_and_an_old_one_expires() {
        let mut clocks = WallClocks::new(Millis(15_000));
        let believed = [(0, 0), (8_000, 5_000), (13_000, 10_000)].map(|(at, wall)| {
            clocks.on_report(2, Mono(at), ScheduleTime(TRUE + wall));
            clocks.offset_of(2, Mono(at)).map(|offset| offset - TRUE as i64)
        });
        assert_eq!(believed, [Some(0), Some(0), Some(-3_000)]);
        assert_eq!(clocks.offset_of(2, Mono(28_001)), None);
    }
}
