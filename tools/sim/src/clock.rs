//! The clocks of a simulated node, as functions of true time in µs.

use base::{Millis, Mono, ScheduleTime};
use replica::Now;

/// Wall time at the true time 0: 2026-01-01, in ms.
pub(crate) const EPOCH_MS: u64 = 1_767_225_600_000;

/// Clocks that drift, jump and stop.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clock {
    /// When the process began.
    start: u64,
    /// Total time for which the process has been and will be suspended.
    suspended: u64,
    /// When the last suspension ends.
    suspended_until: u64,
    /// How much faster the monotonic clock and the wall clock are, in parts per million.
    drift: i64,
    wall_drift: i64,
    /// Sum of all jumps of the wall clock, in ms.
    pub jumped: i64,
}

fn scaled(time: u64, ppm: i64) -> u64 {
    let more = i128::from(time) * i128::from(ppm) / 1_000_000;
    (i128::from(time) + more) as u64
}

impl Clock {
    pub(crate) fn new(drift: i64, wall_drift: i64) -> Clock {
        Clock { drift, wall_drift, ..Clock::default() }
    }

    /// Begins a new process on the same machine.
    pub(crate) fn restart(&mut self, start: u64) {
        self.start = start;
        self.suspended = 0;
        self.suspended_until = 0;
    }

    /// Suspends the process, and its monotonic clock, from `time` to `until`.
    pub(crate) fn suspend(&mut self, time: u64, until: u64) {
        let from = self.suspended_until.max(time);
        self.suspended += until.saturating_sub(from);
        self.suspended_until = until.max(from);
    }

    /// Whether the monotonic clock has stood still in this process.
    pub(crate) fn was_suspended(&self) -> bool {
        self.suspended > 0
    }

    /// Reads both clocks.
    pub(crate) fn now(&self, time: u64) -> Now {
        let running = (time - self.start).saturating_sub(self.suspended);
        let wall = EPOCH_MS as i64 + (scaled(time, self.wall_drift) / 1_000) as i64 + self.jumped;
        let (mono, slept) = (Mono(scaled(running, self.drift) / 1_000), Millis(self.suspended / 1_000));
        Now { mono, wall: ScheduleTime(wall.max(0) as u64), slept }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The monotonic clock stops during suspensions, also if they overlap.
    #[test]
    fn a_suspended_clock_stands_still() {
        let mut clock = Clock::default();
        clock.suspend(1_000_000, 3_000_000);
        clock.suspend(2_000_000, 5_000_000);
        assert_eq!(clock.now(6_000_000).mono, Mono(2_000));
    }
}
