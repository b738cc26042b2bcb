//! How fast tasks may start: a credit that each start uses up and that grows with time.

use base::{LeaseTime, Millis};

use crate::types::queue_policy::Rate;

/// How many starts a [`Rate`] still allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Credit {
    /// The credit at the time `at`. A start costs as many units as the rate's period has milliseconds, and each
    /// millisecond adds as many as the period has starts, so that the credit is exact.
    pub(crate) units: u64,
    pub(crate) at: LeaseTime,
}

impl Credit {
    /// Returns the credit of a rate that has counted no start.
    pub(crate) fn full(rate: Rate, now: LeaseTime) -> Credit {
        Credit { units: u64::from(rate.burst) * rate.period.0, at: now }
    }

    fn units_at(self, rate: Rate, now: LeaseTime) -> u64 {
        let earned = (now - self.at).0.saturating_mul(u64::from(rate.starts));
        self.units.saturating_add(earned).min(u64::from(rate.burst) * rate.period.0)
    }

    /// Returns the number of tasks that can start now.
    pub(crate) fn starts(self, rate: Rate, now: LeaseTime) -> u64 {
        self.units_at(rate, now) / rate.period.0
    }

    /// Counts the start of a task, which the credit allows.
    pub(crate) fn start(&mut self, rate: Rate, now: LeaseTime) {
        self.units = self.units_at(rate, now) - rate.period.0;
        self.at = now;
    }

    /// Returns the credit under another rate. Starts that the old rate has counted still count.
    pub(crate) fn under(self, old: Rate, new: Rate, now: LeaseTime) -> Credit {
        let used = Credit::full(old, now).units - self.units_at(old, now);
        let used = (u128::from(used) * u128::from(new.period.0)).div_ceil(old.period.0.into());
        let used = u64::try_from(used).unwrap_or(u64::MAX);
        Credit { units: Credit::full(new, now).units.saturating_sub(used), at: now }
    }

    /// Returns when the rate allows the next start, if it allowed none at the time `at`.
    pub(crate) fn next_start(self, rate: Rate) -> Option<LeaseTime> {
        (self.units < rate.period.0).then(|| self.reaches(rate.period.0, rate))
    }

    /// Returns the time from which on the credit is full.
    pub(crate) fn full_at(self, rate: Rate) -> LeaseTime {
        self.reaches(u64::from(rate.burst) * rate.period.0, rate)
    }

    fn reaches(self, units: u64, rate: Rate) -> LeaseTime {
        self.at + Millis(units.saturating_sub(self.units).div_ceil(u64::from(rate.starts)))
    }
}
