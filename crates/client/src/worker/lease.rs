//! One lease: when it is due for an extension, and when it is lost. All functions are pure.
//!
//! A lease counts as lost if the server says so, or if the worker could not extend it within nine tenths of its length.
//! A worker without a connection must not assume that it still holds the task. The length counts from the receipt of
//! the claim's answer, or from the sending of the last granted extension.
//!
//! An extension that does not move the end of the lease reveals the time limit of the attempt. The lease then counts as
//! lost shortly before that end, so that the worker can still report the cause.

use std::time::Duration;

use api::Code;
use tokio::time::Instant;

use crate::error::Error;

/// A lease needs at most this number of checks within its length. A check may come late by one such step, so that
/// leases of different ages share their checks and their extensions.
const CHECKS_MAX: u32 = 12;
/// Minimum length of such a step.
const STEP_MIN: Duration = Duration::from_millis(20);

/// Longest time before the limit of an attempt in which its handler stops and the worker reports that.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

/// The lease of a task in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    since: Instant,
    pub(super) length: Duration,
    pub(super) state: LeaseState,
    /// When the handler must stop because of the time limit of the attempt, if that is known.
    stop_at: Option<Instant>,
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
        Lease { since, length, state: LeaseState::Held, stop_at: None }
    }

    /// Returns the lease after an extension to `length` that was sent at `sent`.
    pub(super) fn extended(self, sent: Instant, length: Duration) -> Lease {
        let (end, tenth) = (sent + length, self.length / 10);
        // Near the limit, the delays of the requests can exceed a tenth of the lease.
        let tolerance = if self.stop_at.is_some() { tenth.max(length / 4) } else { tenth };
        let is_at_limit = length < self.length && end <= self.since + self.length + tolerance;
        let stop_at = is_at_limit.then(|| self.stop_at.unwrap_or(end - tenth.min(REPORT_TIME_MAX).min(length)));
        Lease { stop_at, ..Lease::new(sent, length) }
    }

    /// Returns whether the attempt has reached its time limit.
    pub(super) fn is_timed_out(&self, now: Instant) -> bool {
        self.stop_at.is_some_and(|stop_at| now >= stop_at)
    }

    /// Returns the time until the lease ends, unless it is extended.
    pub(super) fn left(&self, now: Instant) -> Duration {
        (self.since + self.length).saturating_duration_since(now)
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
        let unextended = self.since + self.length / 10 * 9;
        self.stop_at.map_or(unextended, |stop_at| stop_at.min(unextended))
    }
}

/// Whether the server refused a request because the lease has ended.
pub(super) fn is_lost(error: &Error) -> bool {
    [Code::LeaseLost, Code::NotInProgress, Code::NotOwner, Code::TaskNotFound].iter().any(|code| error.is(*code))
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

    #[test]
    fn an_end_that_does_not_move_is_the_time_limit() {
        let begun = Instant::now();
        let (at, seconds) = (|seconds| begun + Duration::from_secs(seconds), Duration::from_secs);
        let lease = Lease::new(begun, seconds(30)).extended(at(10), seconds(30));
        assert!(!lease.is_timed_out(at(100)));
        let limited = lease.extended(at(20), seconds(20)).extended(at(27), seconds(13));
        assert_eq!([37, 38].map(|now| limited.is_timed_out(at(now))), [false, true]);
        // A new policy has shortened the leases.
        let shortened = lease.extended(at(20), seconds(9)).extended(at(23), seconds(9));
        assert!(!shortened.is_timed_out(at(100)));
    }
}
