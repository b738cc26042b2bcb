//! One lease: when it is due for an extension, and when it is lost. All functions are pure.
//!
//! A lease counts as lost if the server says so, or if the worker could not extend it within nine tenths of its length.
//! A worker without a connection must not assume that it still holds the task. The length counts from the receipt of
//! the claim's answer, or from the sending of the last granted extension.

use std::time::Duration;

use tokio::time::Instant;

/// A lease needs at most this number of checks within its length. A check may come late by one such step, so that
/// leases of different ages share their checks and their extensions.
const CHECKS_MAX: u32 = 12;
/// Minimum length of such a step.
const STEP_MIN: Duration = Duration::from_millis(20);

/// The lease of a task in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    since: Instant,
    pub(super) length: Duration,
    pub(super) state: LeaseState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseState {
    Held,
    /// An extension is in flight.
    Extending,
    Lost,
}

impl Lease {
    pub(super) fn new(since: Instant, length: Duration) -> Lease {
        Lease { since, length, state: LeaseState::Held }
    }

    /// Enters the state that the lease has at `now`. Returns that state if it is a new one.
    pub(super) fn check(&mut self, now: Instant) -> Option<LeaseState> {
        self.state = match self.state {
            LeaseState::Held | LeaseState::Extending if now >= self.lost_at() => LeaseState::Lost,
            LeaseState::Held if now >= self.due_at() => LeaseState::Extending,
            _ => return None,
        };
        Some(self.state)
    }

    /// Returns the time by which the lease needs its next check, or `None` if it is lost.
    pub(super) fn next_check(&self, now: Instant) -> Option<Instant> {
        let step = (self.length / CHECKS_MAX).max(STEP_MIN);
        match self.state {
            LeaseState::Held => Some(self.due_at().max(now + step).min(self.lost_at())),
            LeaseState::Extending => Some(self.lost_at()),
            LeaseState::Lost => None,
        }
    }

    fn due_at(&self) -> Instant {
        self.since + self.length / 3
    }

    fn lost_at(&self) -> Instant {
        self.since + self.length / 10 * 9
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows a lease of 30 s whose extension fails, from check to check.
    #[test]
    fn a_lease_is_checked_only_when_something_is_due() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut lease = Lease::new(begun, Duration::from_secs(30));
        assert_eq!(lease.next_check(begun), Some(at(10_000)));
        // The check of another lease comes just too early for this one.
        assert_eq!((lease.check(at(9_999)), lease.next_check(at(9_999))), (None, Some(at(12_499))));
        assert_eq!(lease.check(at(12_499)), Some(LeaseState::Extending));
        assert_eq!((lease.check(at(20_000)), lease.next_check(at(20_000))), (None, Some(at(27_000))));
        lease.state = LeaseState::Held;
        assert_eq!(lease.next_check(at(26_000)), Some(at(27_000)));
        assert_eq!((lease.check(at(27_000)), lease.next_check(at(27_000))), (Some(LeaseState::Lost), None));
    }
}
