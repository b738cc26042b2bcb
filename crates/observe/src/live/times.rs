//! What the signals of the state machine say that its counters do not: the times for which tasks waited and ran, as
//! histograms. Each step of a histogram is at most a quarter longer than the one before.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Millis, ShardId};
use parking_lot::Mutex;
use queue::Signal;

use crate::observer::Observer;

/// Number of steps: 0 ms to 99 days.
const STEPS: usize = 128;

/// Maximum number of tenants whose times are recorded separately within a second. Further ones count only in the times
/// of all tenants.
const TENANTS_MAX: usize = 1_000;

/// A histogram of durations.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    counts: [u32; STEPS],
    total: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { counts: [0; STEPS], total: 0 }
    }
}

impl Histogram {
    fn record(&mut self, time: Millis) {
        self.counts[step_of(time.0)] += 1;
        self.total += 1;
    }

    pub(crate) fn add(&mut self, other: &Histogram) {
        self.counts.iter_mut().zip(other.counts).for_each(|(sum, count)| *sum += count);
        self.total += other.total;
    }

    /// The time within which this share of the tasks waited or ran, in milliseconds. `None`: there were no tasks.
    pub(crate) fn percentile(&self, percent: u64) -> Option<u64> {
        let rank = (self.total * percent).div_ceil(100).max(1);
        let mut below = 0;
        let step = self.counts.iter().position(|count| {
            below += u64::from(*count);
            below >= rank
        });
        step.filter(|_| self.total > 0).map(|step| (first_of(step) + first_of(step + 1) - 1) / 2)
    }
}

/// The step that contains a time: four steps for each power of two.
fn step_of(ms: u64) -> usize {
    if ms < 4 {
        return ms as usize;
    }
    let power = ms.ilog2() as usize;
    let quarter = (ms >> (power - 2)) as usize & 3;
    ((power - 1) * 4 + quarter).min(STEPS - 1)
}

/// The shortest time of a step.
fn first_of(step: usize) -> u64 {
    if step < 4 { step as u64 } else { (4 + step as u64 % 4) << (step / 4 - 1) }
}

/// The times of a tenant.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times {
    /// From ready to claimed.
    pub(crate) waited: Histogram,
    /// From the last claim to the end of the task.
    pub(crate) ran: Histogram,
}

impl Times {
    pub(crate) fn add(&mut self, other: &Times) {
        self.waited.add(&other.waited);
        self.ran.add(&other.ran);
    }
}

/// Observes signals.
#[derive(Default)]
pub struct TaskTimes(Mutex<Recent>);

/// What was observed since the last call of [`TaskTimes::take`].
#[derive(Default)]
pub(crate) struct Recent {
    /// The times by tenant. Those of tenants beyond the limit belong to the tenant `""`.
    pub(crate) tenants: Vec<(Arc<str>, Times)>,
    /// Shards whose state was restored.
    pub(crate) restored: BTreeSet<ShardId>,
    /// The place of the tenant that was recorded last. Most signals concern the same tenant as the one before.
    last: usize,
}

impl TaskTimes {
    /// Returns what was observed since the previous call.
    pub(crate) fn take(&self) -> Recent {
        std::mem::take(&mut self.0.lock())
    }
}

impl Observer for TaskTimes {
    fn observe(&self, signals: &[Signal]) {
        let mut recent = self.0.lock();
        for signal in signals {
            match signal {
                Signal::Claimed { tenant, waited, .. } => recent.of(tenant).waited.record(*waited),
                Signal::Ended { tenant, ran: Some(ran), .. } => recent.of(tenant).ran.record(*ran),
                Signal::Begun { shard, .. } => drop(recent.restored.insert(*shard)),
                _ => {}
            }
        }
    }
}

impl Recent {
    fn of(&mut self, tenant: &Arc<str>) -> &mut Times {
        let is_last = self.tenants.get(self.last).is_some_and(|(known, _)| Arc::ptr_eq(known, tenant));
        if !is_last {
            let find = |name: &str| self.tenants.iter().position(|(known, _)| **known == *name);
            let name =
                if self.tenants.len() >= TENANTS_MAX && find(tenant).is_none() { "".into() } else { tenant.clone() };
            self.last = find(&name).unwrap_or_else(|| {
                self.tenants.push((name, Times::default()));
                self.tenants.len() - 1
            });
        }
        &mut self.tenants[self.last].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a percentile differs by at most an eighth from the exact one, for times from 0 to 49 days.
    #[test]
    fn percentiles_are_close() {
        for step in 0..STEPS {
            assert_eq!(step_of(first_of(step)), step);
            assert_eq!(step_of(first_of(step + 1) - 1), step);
        }
        for ms in [0, 1, 3, 5, 17, 999, 60_000, 86_400_000, u64::from(u32::MAX)] {
            let mut histogram = Histogram::default();
            histogram.record(Millis(ms));
            let shown = histogram.percentile(50).expect("there is one");
            assert!(shown.abs_diff(ms) * 8 <= ms, "{ms} is shown as {shown}");
        }
        assert_eq!(Histogram::default().percentile(50), None);
        let mut histogram = Histogram::default();
        (0..100).for_each(|number| histogram.record(Millis(if number < 95 { 1 } else { 3 })));
        assert_eq!([50, 95, 99].map(|percent| histogram.percentile(percent)), [Some(1), Some(1), Some(3)]);
    }

    #[test]
    fn times_belong_to_their_tenant() {
        let observed = TaskTimes::default();
        let claimed =
            |tenant: &str| Signal::Claimed { tenant: tenant.into(), command: "mail".into(), waited: Millis(7) };
        observed.observe(&[claimed("a"), claimed("b"), claimed("a")]);
        let waited = || {
            let tenants = observed.take().tenants.into_iter();
            tenants.map(|(tenant, times)| (tenant.to_string(), times.waited.total)).collect::<Vec<_>>()
        };
        assert_eq!(waited(), [("a".to_owned(), 2), ("b".to_owned(), 1)]);
        assert_eq!(waited(), []);
    }
}
