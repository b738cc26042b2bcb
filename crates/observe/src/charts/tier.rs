//! The resolutions of the charts. Each event is added to one point of each tier, so no tier is derived from another.

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

/// A range of time with its resolution. The numbers are part of the file's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// 15 minutes by 10 seconds.
    QuarterHour = 0,
    /// An hour by minute.
    Hour = 1,
    /// A day by 10 minutes.
    Day = 2,
    /// 7 days by hour.
    Week = 3,
    /// 30 days by 4 hours.
    Month = 4,
    /// A day by minute, with the backlog at the end of each. Only tenants have it.
    DayByMinute = 5,
}

impl Tier {
    pub(super) const ALL: [Tier; 6] =
        [Tier::QuarterHour, Tier::Hour, Tier::Day, Tier::Week, Tier::Month, Tier::DayByMinute];

    /// Returns the length of a point's interval, in milliseconds.
    pub fn interval_ms(self) -> u64 {
        match self {
            Tier::QuarterHour => 10_000,
            Tier::Hour | Tier::DayByMinute => MINUTE_MS,
            Tier::Day => 10 * MINUTE_MS,
            Tier::Week => HOUR_MS,
            Tier::Month => 4 * HOUR_MS,
        }
    }

    fn span_ms(self) -> u64 {
        match self {
            Tier::QuarterHour => 15 * MINUTE_MS,
            Tier::Hour => HOUR_MS,
            Tier::Day | Tier::DayByMinute => DAY_MS,
            Tier::Week => 7 * DAY_MS,
            Tier::Month => 30 * DAY_MS,
        }
    }

    /// Returns the end of the interval that contains the time `at`.
    pub(super) fn end_of(self, at: u64) -> u64 {
        (at + 1).next_multiple_of(self.interval_ms())
    }

    /// Returns the start of the oldest interval that is kept at the time `now`.
    pub(super) fn start(self, now: u64) -> u64 {
        (self.end_of(now) - self.interval_ms()).saturating_sub(self.span_ms())
    }

    /// Returns the ends of the intervals that are kept at the time `now`, ascending. The last one is in the future.
    pub(super) fn ends(self, now: u64) -> impl Iterator<Item = u64> {
        (self.start(now) + self.interval_ms()..=self.end_of(now)).step_by(self.interval_ms() as usize)
    }
}
