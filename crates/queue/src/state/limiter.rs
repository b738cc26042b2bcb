//! The state of the limits on running tasks, for a queue and for a tenant.
//!
//! A [`Gate`] decides for one scope from the leases of that scope, so a limit cannot leak: a worker that disappears
//! loses its leases, and with them its places.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{RowReader, RowWriter};
use base::{LeaseTime, Millis, ScheduleTime};

use crate::state::credit::Credit;
use crate::state::holders::Holders;
use crate::types::queue_policy::{PolicyView, QueueLimits, QueuePolicy, Rate, TenantLimits};

/// Who finds the ready tasks of a queue, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Nobody,
    /// Only workers that hold leases of the queue, because their number has reached its limit.
    Holders,
    Everyone,
}

/// The policy of a queue and the state of its limits.
pub(crate) struct QueueLimiter {
    pub(crate) view: PolicyView,
    pub(crate) gate: Gate,
}

/// The limits of running tasks in a scope. The scope's leases are counted by its [`Holders`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gate {
    in_flight_max: u64,
    consumers_max: u64,
    rate: Option<Rate>,
    credit: Credit,
    /// When the rate allows the next start. Until the due phase has processed this time, nothing starts.
    pub(crate) opens: Option<LeaseTime>,
}

impl QueueLimiter {
    /// Returns the rules for fairness keys: their limits and their weights.
    pub(crate) fn of_keys(
        limiter: Option<&QueueLimiter>,
    ) -> (Option<u64>, Option<Rate>, Option<&BTreeMap<Box<str>, u8>>) {
        let policy = limiter.map(|limiter| &limiter.view.policy);
        let weights = policy.map(|policy| &policy.fairness_weights).filter(|weights| !weights.is_empty());
        let limits = policy.map(|policy| policy.limits).unwrap_or_default();
        (limits.in_flight_per_key, limits.rate_per_key, weights)
    }

    /// Appends a policy and the state of its limits, or their absence, to a row.
    pub(crate) fn put(limiter: Option<&QueueLimiter>, row: &mut RowWriter<'_>) {
        let view = limiter.map(|limiter| &limiter.view);
        row.added_text(&view.map(|view| view.policy.to_json()).unwrap_or_default());
        row.added_number(view.map(|view| view.version));
        row.added_number(view.map(|view| view.created_at.0));
        row.added_number(view.map(|view| view.updated_at.0));
        Gate::put(limiter.map(|limiter| &limiter.gate), row);
    }

    /// Reads the columns written by [`QueueLimiter::put`].
    pub(crate) fn read(row: &mut RowReader<'_>) -> Result<Option<Box<QueueLimiter>>, Malformed> {
        let policy = row.added_text()?;
        let [version, created_at, updated_at] = [row.added_number()?, row.added_number()?, row.added_number()?];
        let policy = if policy.is_empty() { None } else { Some(Arc::new(QueuePolicy::from_json(policy)?)) };
        let limits = policy.as_ref().map(|policy| policy.limits).unwrap_or_default();
        let gate = Gate::read(&limits, row)?;
        let Some(policy) = policy else { return Ok(None) };
        let view = PolicyView {
            policy,
            version: version.ok_or(Malformed)?,
            created_at: ScheduleTime(created_at.ok_or(Malformed)?),
            updated_at: ScheduleTime(updated_at.ok_or(Malformed)?),
        };
        Ok(Some(Box::new(QueueLimiter { view, gate })))
    }
}

impl Gate {
    /// Creates an open gate with these limits.
    pub(crate) fn new(limits: &QueueLimits, now: LeaseTime) -> Gate {
        let QueueLimits { in_flight, consumers, rate, .. } = *limits;
        Gate {
            in_flight_max: in_flight.unwrap_or(u64::MAX),
            consumers_max: consumers.unwrap_or(u64::MAX),
            rate,
            credit: rate.map_or_else(Credit::default, |rate| Credit::full(rate, now)),
            opens: None,
        }
    }

    /// Appends the state of the rate, or its absence, to a row.
    pub(crate) fn put(gate: Option<&Gate>, row: &mut RowWriter<'_>) {
        let gate = gate.filter(|gate| gate.rate.is_some());
        row.added_number(gate.map(|gate| gate.credit.units));
        row.added_number(gate.map(|gate| gate.credit.at.0));
        row.added_number(gate.and_then(|gate| gate.opens).map(|time| time.0));
    }

    /// Reads the columns written by [`Gate::put`].
    pub(crate) fn read(limits: &QueueLimits, row: &mut RowReader<'_>) -> Result<Gate, Malformed> {
        let [units, at, opens] = [row.added_number()?, row.added_number()?, row.added_number()?];
        let credit = Credit { units: units.unwrap_or_default(), at: LeaseTime(at.unwrap_or_default()) };
        Ok(Gate { credit, opens: opens.map(LeaseTime), ..Gate::new(limits, credit.at) })
    }

    /// Returns a gate with other limits. Starts that the old rate has counted still count.
    pub(crate) fn with(&self, limits: &QueueLimits, now: LeaseTime) -> Gate {
        let mut gate = Gate::new(limits, now);
        if let (Some(old), Some(new)) = (self.rate, gate.rate) {
            gate.credit = self.credit.under(old, new, now);
            gate.opens = gate.credit.next_start(new);
        }
        gate
    }

    /// Whether the gate distinguishes holders from other workers.
    pub(crate) fn counts_consumers(&self) -> bool {
        self.consumers_max < u64::MAX
    }

    /// Counts the start of a task, which the gate has allowed.
    pub(crate) fn start(&mut self, now: LeaseTime) {
        if let Some(rate) = self.rate {
            self.credit.start(rate, now);
            self.opens = self.credit.next_start(rate);
        }
    }

    /// Returns whether the credit of the rate is not full yet.
    pub(crate) fn earns_credit(&self, now: LeaseTime) -> bool {
        self.rate.is_some_and(|rate| self.credit.full_at(rate) > now)
    }

    /// Returns whether no task can start. `leases` is the number of leases in the scope.
    pub(crate) fn is_closed(&self, leases: u64) -> bool {
        self.opens.is_some() || leases >= self.in_flight_max
    }

    pub(crate) fn access(&self, holders: &Holders) -> Access {
        if self.is_closed(holders.leases) {
            Access::Nobody
        } else if holders.workers() >= self.consumers_max {
            Access::Holders
        } else {
            Access::Everyone
        }
    }

    /// Returns how many tasks can start now.
    pub(crate) fn room(&self, leases: u64, now: LeaseTime) -> usize {
        let by_rate = self.rate.map_or(u64::MAX, |rate| self.credit.starts(rate, now));
        let room = self.in_flight_max.saturating_sub(leases).min(by_rate);
        usize::try_from(room).unwrap_or(usize::MAX)
    }
}

/// What can start tasks again when a rate allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Opening {
    Queue(u32),
    Tenant(u32),
    /// The fairness key of this task.
    Key(u64),
}

/// The times at which rates allow further starts.
#[derive(Default)]
pub(crate) struct Openings(pub(crate) BTreeSet<(LeaseTime, Opening)>);

impl Openings {
    pub(crate) fn next(&self) -> Option<LeaseTime> {
        self.0.first().map(|(time, _)| *time)
    }

    pub(crate) fn replace(&mut self, before: Option<(LeaseTime, Opening)>, after: Option<(LeaseTime, Opening)>) {
        if let Some(before) = before {
            self.0.remove(&before);
        }
        self.0.extend(after);
    }
}

/// The limits of a tenant and their state.
pub(crate) struct TenantLimiter {
    pub(crate) limits: TenantLimits,
    pub(crate) gate: Gate,
    /// The leases of all its queues.
    pub(crate) leases: u64,
}

impl TenantLimiter {
    pub(crate) fn is_closed(&self) -> bool {
        self.gate.is_closed(self.leases)
    }

    /// Appends the limits of a tenant and the state of its rate, or their absence, to a row.
    pub(crate) fn put(limiter: Option<&TenantLimiter>, row: &mut RowWriter<'_>) {
        let limits = limiter.map(|limiter| limiter.limits).unwrap_or_default();
        row.added_number(limits.in_flight);
        row.added_number(limits.rate.map(|rate| rate.starts.into()));
        row.added_number(limits.rate.map(|rate| rate.burst.into()));
        Gate::put(limiter.map(|limiter| &limiter.gate), row);
    }

    /// Appends the period of a tenant's rate, unless it is a minute. It is the last column of the row.
    pub(crate) fn put_period(limiter: Option<&TenantLimiter>, row: &mut RowWriter<'_>) {
        let period = limiter.and_then(|limiter| limiter.limits.rate).map(|rate| rate.period);
        row.added_number(period.filter(|period| *period != Rate::MINUTE).map(|period| period.0));
    }

    /// Reads the columns written by [`TenantLimiter::put`].
    pub(crate) fn read(row: &mut RowReader<'_>) -> Result<Option<Box<TenantLimiter>>, Malformed> {
        let in_flight = row.added_number()?;
        let rate = match (row.added_number()?, row.added_number()?) {
            (Some(starts), Some(burst)) => Some(Rate::per_minute(starts as u32, burst as u32)),
            _ => None,
        };
        let limits = TenantLimits { in_flight, rate };
        let gate = Gate::read(&of_gate(limits), row)?;
        Ok((limits != TenantLimits::default()).then(|| Box::new(TenantLimiter { limits, gate, leases: 0 })))
    }

    /// Reads the column written by [`TenantLimiter::put_period`].
    pub(crate) fn read_period(limiter: Option<&mut TenantLimiter>, row: &mut RowReader<'_>) -> Result<(), Malformed> {
        if let (Some(period), Some(limiter)) = (row.added_number()?, limiter) {
            limiter.limits.rate = limiter.limits.rate.map(|rate| Rate { period: Millis(period), ..rate });
            limiter.gate.rate = limiter.limits.rate;
        }
        Ok(())
    }
}

pub(crate) fn of_gate(TenantLimits { in_flight, rate }: TenantLimits) -> QueueLimits {
    QueueLimits { in_flight, rate, ..QueueLimits::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = Rate::MINUTE.0;

    fn gate(per_minute: u32, burst: u32) -> Gate {
        Gate::new(
            &QueueLimits { rate: Some(Rate::per_minute(per_minute, burst)), ..QueueLimits::default() },
            LeaseTime(0),
        )
    }

    /// Goal: in no period do more tasks start than the burst and the rate allow together. Method: start tasks whenever
    /// the gate is open.
    #[test]
    fn a_rate_is_exact() {
        for (per_minute, burst) in [(1, 1), (7, 3), (60, 1), (999, 10), (120_000, 5), (1_000_000_000, 1_000)] {
            let mut gate = gate(per_minute, burst);
            let mut starts: Vec<u64> = Vec::new();
            for ms in 0..90_000_u64 {
                if gate.opens.is_some_and(|opens| opens.0 <= ms) {
                    gate.opens = None;
                }
                while gate.opens.is_none() && starts.len() < 5_000 {
                    gate.start(LeaseTime(ms));
                    starts.push(ms);
                }
            }
            for (first, begin) in starts.iter().enumerate().step_by(starts.len().div_ceil(50)) {
                for (last, end) in starts.iter().enumerate().skip(first) {
                    let allowed = u64::from(burst) * START + (end - begin) * u64::from(per_minute);
                    assert!((last - first + 1) as u64 * START <= allowed, "{per_minute} {burst}: {begin} to {end}");
                }
            }
            let expected = u64::from(burst) + 89_999 * u64::from(per_minute) / START;
            assert_eq!(starts.len() as u64, expected.min(5_000), "{per_minute} {burst}: no start is wasted");
        }
    }

    /// Goal: a rate can be slower than one start a minute, and a change of the period keeps the share of a start that
    /// is still counted.
    #[test]
    fn a_period_can_be_long() {
        let every =
            |ms| QueueLimits { rate: Some(Rate { starts: 1, burst: 1, period: Millis(ms) }), ..QueueLimits::default() };
        let mut daily = Gate::new(&every(86_400_000), LeaseTime(0));
        daily.start(LeaseTime(0));
        assert_eq!(daily.opens, Some(LeaseTime(86_400_000)));
        assert_eq!(daily.with(&every(1_000), LeaseTime(43_200_000)).opens, Some(LeaseTime(43_200_500)));
    }

    #[test]
    fn a_new_rate_does_not_forget_the_last_starts() {
        let mut used = gate(60, 2);
        used.start(LeaseTime(0));
        used.start(LeaseTime(0));
        for (burst, opens) in [(1, Some(LeaseTime(10_000))), (2, Some(LeaseTime(10_000))), (3, None)] {
            let other = QueueLimits { rate: Some(Rate::per_minute(6, burst)), ..QueueLimits::default() };
            assert_eq!(used.with(&other, LeaseTime(0)).opens, opens, "{burst}");
        }
        assert_eq!(used.with(&QueueLimits::default(), LeaseTime(0)).opens, None);
    }
}
