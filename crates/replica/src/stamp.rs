//! The two clocks whose values a leader stamps on entries.
//!
//! The lease clock measures elapsed time. A new leader continues from the last value that it knows, and never reads its
//! wall clock. The schedule clock follows the wall time at a rate of 0.9 to 1.1. It steps forward at the beginning of
//! a term, and when [`crate::outages`] says so. The wall time here is the one on which the voters agree, see
//! [`crate::time`].

use base::{LeaseTime, Millis, Mono, ScheduleTime, Stamps, Term};

use crate::event::Now;
use crate::outages::STEP_MIN;
use crate::time::SKEW_MAX;

/// Interval at which the rate of the schedule clock is computed again.
const ANCHOR: Millis = Millis(1_000);

/// A fresh entry can seem this old: its leader makes up a short sleep gradually, and its wall clock differs from ours.
const SEEMING_AGE_MAX: Millis = Millis(STEP_MIN.0 + SKEW_MAX.0);

/// When and by whom the last applied stamps were made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamped {
    /// On this process's clock, and never earlier than the true time.
    pub(crate) at: Mono,
    /// The term of the leader, if it is known.
    pub(crate) term: Option<Term>,
}

impl Stamped {
    /// Returns the origin of stamps that this process has found, in a checkpoint or a backup.
    pub(crate) fn found(now: Mono) -> Stamped {
        Stamped { at: now, term: None }
    }

    /// Returns the origin of `next`, which follows `last` in an entry of `term`.
    ///
    /// A member can apply an entry long after it was stamped, for example after a pause. If it is then elected, the age
    /// of that entry must count, or all leases and delays would grow by it. Too high an age would end leases early, so
    /// both clocks must show it: the leader's machine may have slept, and the wall time may have jumped. Only stamps of
    /// one leader are compared, because both clocks can fall behind at an election.
    pub(crate) fn then(self, last: Stamps, next: Stamps, term: Term, now: Now) -> Stamped {
        if next == last {
            return self;
        }
        let age = (now.mono - (self.at + (next.lease - last.lease))).min(now.wall - next.schedule);
        let is_old = self.term == Some(term) && age > SEEMING_AGE_MAX;
        Stamped { at: if is_old { Mono(now.mono.0 - age.0) } else { now.mono }, term: Some(term) }
    }
}

/// Both clocks of one shard on its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamper {
    lease: (LeaseTime, Mono),
    schedule: (ScheduleTime, Mono),
    last: Stamps,
    /// The steps of the schedule clock that no entry has yet.
    pub(crate) stepped: Millis,
}

impl Stamper {
    /// Begins a term. Both clocks continue from the last applied stamps, which date from `stamped_at`. Lease
    /// time passes since then. No lease time passes while no process is running.
    pub(crate) fn begin_term(applied: Stamps, stamped_at: Mono, now: Now) -> Stamper {
        let schedule = applied.schedule.max(now.wall);
        let lease = applied.lease + (now.mono - stamped_at);
        let last = Stamps { lease, schedule };
        let stepped = schedule - (applied.schedule + (now.mono - stamped_at));
        Stamper { lease: (lease, now.mono), schedule: (schedule, now.mono), last, stepped }
    }

    /// Lets the schedule clock step towards the wall time. `step` gets the distance, and returns how far.
    pub(crate) fn step_forward(&mut self, now: Now, step: impl FnOnce(Millis) -> Millis) {
        let (anchor, since) = self.schedule;
        let steady = anchor + (now.mono - since);
        let step = step(now.wall - steady);
        if step > Millis(0) {
            self.schedule = (steady + step, now.mono);
            self.stepped = self.stepped + step;
        }
    }

    /// Sets the schedule clock to the wall time, even if that is earlier.
    pub(crate) fn reset(&mut self, now: Now) {
        self.schedule = (now.wall, now.mono);
        self.last.schedule = now.wall;
        self.stepped = Millis(0);
    }

    /// Returns the current values of the clocks. They decrease only by a reset.
    pub(crate) fn stamp(&mut self, now: Now) -> Stamps {
        let (lease, since) = self.lease;
        let lease = lease + (now.mono - since);
        let (anchor, since) = self.schedule;
        let elapsed = now.mono - since;
        let slowest = anchor + Millis(elapsed.0 - elapsed.0 / 10);
        let fastest = anchor + Millis(elapsed.0 + elapsed.0 / 10);
        let schedule = now.wall.clamp(slowest, fastest);
        self.last = Stamps { lease: lease.max(self.last.lease), schedule: schedule.max(self.last.schedule) };
        if elapsed >= ANCHOR {
            self.schedule = (self.last.schedule, now.mono);
        }
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now(mono: u64, wall: u64) -> Now {
        Now { mono: Mono(mono), wall: ScheduleTime(wall), ..Now::default() }
    }

    fn applied(lease: u64, schedule: u64) -> Stamps {
        Stamps { lease: LeaseTime(lease), schedule: ScheduleTime(schedule) }
    }

    #[test]
    fn a_term_goes_on_from_the_last_lease_stamp_and_steps_to_the_wall_clock() {
        let mut stamper = Stamper::begin_term(applied(480, 10_000), Mono(87), now(107, 90_000));
        assert_eq!(stamper.stamp(now(107, 90_000)), applied(500, 90_000));
        assert_eq!(stamper.stamp(now(117, 90_010)), applied(510, 90_010));
    }

    #[test]
    fn an_entry_is_old_only_if_both_clocks_say_so() {
        let last = Stamped { at: Mono(0), term: Some(Term(1)) };
        let at = |next, now| last.then(applied(0, 100_000), next, Term(1), now).at.0;
        assert_eq!(at(applied(5_000, 105_000), now(60_000, 160_000)), 5_000, "this member was paused");
        assert_eq!(at(applied(5_000, 160_000), now(60_000, 160_000)), 60_000, "the other members were stopped");
        assert_eq!(at(applied(59_900, 159_900), now(60_000, 900_000)), 60_000, "the wall time has jumped");
        assert_eq!(at(applied(5_000, 105_000), now(6_900, 106_900)), 6_900, "the leader has slept for a moment");
    }

    #[test]
    fn entries_of_a_new_leader_whose_clocks_have_fallen_behind_are_not_old() {
        let first = Stamped { at: Mono(0), term: Some(Term(1)) };
        let last = applied(0, 100_000);
        let repeated = first.then(last, last, Term(2), now(6_000, 106_000));
        assert_eq!(repeated, first, "a new leader first repeats the last stamps");
        let behind = repeated.then(last, applied(1_000, 101_000), Term(2), now(6_000, 106_000));
        assert_eq!(behind.at, Mono(6_000));
        let later = behind.then(applied(1_000, 101_000), applied(3_000, 103_000), Term(2), now(8_000, 108_000));
        assert_eq!(later.at, Mono(8_000));
    }

    #[test]
    fn a_wall_clock_that_is_behind_is_caught_up_with_slowly() {
        let mut stamper = Stamper::begin_term(applied(0, 10_000), Mono(0), now(0, 4_000));
        assert_eq!(stamper.stamp(now(100, 4_100)).schedule, ScheduleTime(10_090));
        assert_eq!(stamper.stamp(now(1_000, 5_000)).schedule, ScheduleTime(10_900));
        assert_eq!(stamper.stamp(now(2_000, 6_000)).schedule, ScheduleTime(11_800));
    }

    #[test]
    fn a_jump_of_the_wall_clock_moves_no_lease_and_the_schedule_clock_by_a_tenth_at_most() {
        let mut stamper = Stamper::begin_term(applied(0, 1_000), Mono(0), now(0, 1_000));
        let hour = 3_600_000;
        let mut last = Stamps::default();
        for second in 1..=10 {
            last = stamper.stamp(now(second * 1_000, 1_000 + second * 1_000 + hour));
        }
        assert_eq!(last, applied(10_000, 12_000));
        for second in 11..=20 {
            last = stamper.stamp(now(second * 1_000, 1_000 + second * 1_000 - 1_000));
        }
        assert_eq!(last, applied(20_000, 21_000), "and drifts back at the same rate");
    }

    #[test]
    fn the_clocks_never_go_back_and_keep_their_rate_when_they_are_read_often() {
        let mut stamper = Stamper::begin_term(applied(0, 1_000), Mono(0), now(0, 1_000));
        let mut before = Stamps::default();
        for tick in 0..50_000u64 {
            let stamps = stamper.stamp(now(tick / 5, 1_000 + tick / 5));
            assert!(stamps.lease >= before.lease && stamps.schedule >= before.schedule);
            before = stamps;
        }
        assert_eq!(before, applied(9_999, 10_999));
    }
}
