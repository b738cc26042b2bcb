//! Computes when a shard must be woken for a deadline.

use base::machine::NextDue;
use base::{Millis, Mono, Stamps};

/// Time after the last entry at which a deadline is handled that this entry has left in the past. An operation can do
/// that, for example by shortening a retention time. Such a deadline hides the later ones of its clock.
const PAST_DEADLINE_DELAY: Millis = Millis(50);

/// A shard's clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    /// Stamps of the last proposed entry.
    pub(crate) proposed: Stamps,
    /// Stamps of the last applied entry.
    pub(crate) applied: Stamps,
    /// Stamps that an entry would get now.
    pub(crate) present: Stamps,
}

/// Returns when the leader should propose an entry to handle the next deadline. Returns `None` if there is none.
///
/// A deadline that a proposed entry will handle needs no other one.
pub(crate) fn next_proposal(due: NextDue, clocks: &Clocks, now: Mono) -> Option<Mono> {
    if due.overdue && clocks.proposed == clocks.applied {
        return Some(now);
    }
    let Clocks { proposed, applied, present } = *clocks;
    let lease = due.lease.map(|time| if time > applied.lease { time } else { applied.lease + PAST_DEADLINE_DELAY });
    let schedule =
        due.schedule.map(|time| if time > applied.schedule { time } else { applied.schedule + PAST_DEADLINE_DELAY });
    let lease = lease.filter(|time| *time > proposed.lease).map(|time| time - present.lease);
    let schedule = schedule.filter(|time| *time > proposed.schedule).map(|time| time - present.schedule);
    lease.into_iter().chain(schedule).min().map(|wait: Millis| now + wait)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{LeaseTime, ScheduleTime};

    fn stamps(lease: u64, schedule: u64) -> Stamps {
        Stamps { lease: LeaseTime(lease), schedule: ScheduleTime(schedule) }
    }

    #[test]
    fn the_earlier_of_the_two_clocks_decides() {
        let last = stamps(10, 1_000);
        let clocks = Clocks { proposed: last, applied: last, present: stamps(30, 1_005) };
        let due = NextDue { lease: Some(LeaseTime(50)), schedule: Some(ScheduleTime(1_020)), overdue: false };
        assert_eq!(next_proposal(due, &clocks, Mono(100)), Some(Mono(115)));
        assert_eq!(next_proposal(NextDue::default(), &clocks, Mono(100)), None);
        let past = NextDue { lease: Some(LeaseTime(20)), ..NextDue::default() };
        assert_eq!(next_proposal(past, &clocks, Mono(100)), Some(Mono(100)));
    }

    #[test]
    fn a_deadline_that_an_entry_has_left_in_the_past_gets_another_entry() {
        let last = stamps(100, 1_000);
        let clocks = Clocks { proposed: last, applied: last, present: stamps(110, 1_010) };
        let lease = NextDue { lease: Some(LeaseTime(100)), ..NextDue::default() };
        let schedule = NextDue { schedule: Some(ScheduleTime(7)), ..NextDue::default() };
        for due in [lease, schedule] {
            assert_eq!(next_proposal(due, &clocks, Mono(500)), Some(Mono(490) + PAST_DEADLINE_DELAY));
        }
    }

    #[test]
    fn what_an_entry_under_way_will_handle_asks_for_no_other() {
        let clocks = Clocks { proposed: stamps(50, 0), applied: stamps(40, 0), present: stamps(60, 0) };
        let due = NextDue { lease: Some(LeaseTime(50)), schedule: None, overdue: false };
        assert_eq!(next_proposal(due, &clocks, Mono(100)), None);
        let more = NextDue { overdue: true, ..due };
        assert_eq!(next_proposal(more, &clocks, Mono(100)), None);
        let settled = Clocks { applied: stamps(50, 0), ..clocks };
        assert_eq!(next_proposal(more, &settled, Mono(100)), Some(Mono(100)));
    }
}
