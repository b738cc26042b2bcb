//! The limits of a queue or a tenant, and the starts that their rates have counted.

use base::Millis;
use queue::queue_policy::{QueuePolicy, Rate};

/// The policy of a queue and the state of its rate.
#[derive(Clone)]
pub(crate) struct Limiter {
    pub(crate) rules: QueuePolicy,
    pub(crate) version: u64,
    pub(crate) counted: RateUsage,
    /// The time on the lease clock until which nothing may start.
    pub(crate) closed_until: Option<u64>,
}

/// A tenant.
#[derive(Clone)]
pub(crate) struct Tenant {
    /// The number of tenants that were known before this one.
    pub(crate) rank: usize,
    /// The limits of all its queues together.
    pub(crate) limiter: Option<Limiter>,
}

/// The starts that a rate has counted, as they would be at the time `at`. A start adds as many units as the period
/// has milliseconds, and each millisecond takes as many away as the period has starts.
#[derive(Clone, Copy, Default)]
pub(crate) struct RateUsage {
    pub(crate) used: u64,
    pub(crate) at: u64,
}

impl Limiter {
    /// Returns new rules. Their rate counts the starts that the old one has counted.
    pub(crate) fn new(rules: &QueuePolicy, before: Option<&Limiter>, now: u64) -> Limiter {
        let old = before.and_then(|before| Some((before.counted, before.rules.limits.rate?)));
        let counted = match (old, rules.limits.rate) {
            (Some((counted, old)), Some(new)) => counted.under(old, new, now),
            _ => RateUsage { used: 0, at: now },
        };
        let closed_until = rules.limits.rate.and_then(|rate| counted.free_at(rate));
        Limiter { rules: rules.clone(), version: before.map_or(0, |before| before.version) + 1, counted, closed_until }
    }

    /// Counts the start of a task.
    pub(crate) fn start(&mut self, now: u64) {
        if let Some(rate) = self.rules.limits.rate {
            self.counted.start(rate, now);
            self.closed_until = self.counted.free_at(rate);
        }
    }

    /// Whether no task can start, with this number of leases.
    pub(crate) fn is_closed(&self, leases: u64) -> bool {
        self.closed_until.is_some() || self.rules.limits.in_flight.is_some_and(|most| leases >= most)
    }
}

/// Who finds the ready tasks of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Access {
    Nobody,
    Holders,
    #[default]
    Everyone,
}

impl RateUsage {
    /// Returns the counted starts as they are at the time `now`.
    pub(crate) fn until(self, Rate { starts, .. }: Rate, now: u64) -> RateUsage {
        RateUsage { used: self.used.saturating_sub((now - self.at).saturating_mul(u64::from(starts))), at: now }
    }

    pub(crate) fn start(&mut self, rate: Rate, now: u64) {
        *self = self.until(rate, now);
        self.used += rate.period.0;
    }

    /// Returns the time from which another start fits into the burst.
    pub(crate) fn free_at(self, Rate { starts, burst, period: Millis(period) }: Rate) -> Option<u64> {
        let over = (self.used + period).saturating_sub(u64::from(burst) * period);
        (over > 0).then(|| self.at + over.div_ceil(u64::from(starts)))
    }

    /// Returns what a new rate counts instead: the same starts, but not more than its own burst.
    pub(crate) fn under(self, old: Rate, new: Rate, now: u64) -> RateUsage {
        let counted = self.until(old, now);
        let used = (counted.used * new.period.0).div_ceil(old.period.0).min(u64::from(new.burst) * new.period.0);
        RateUsage { used, ..counted }
    }
}
