//! Counts, states and times of a tenant in each second of the last 15 minutes. Kept in memory, so a restart leaves a
//! gap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::activity::{Activity, Backlog, Event};

/// Number of seconds that are kept.
const SECONDS: usize = 15 * 60;

/// Maximum number of tenants with a series. Beyond it, the series that was used least recently is dropped.
const TENANTS_MAX: usize = 50;

/// The values of a sample, in order.
pub const COLUMNS: [&str; 22] = [
    "at",
    "created",
    "claimed",
    "completed",
    "failed",
    "dead",
    "cancelled",
    "expired",
    "ready",
    "delayed",
    "retrying",
    "leased",
    "deadLetters",
    "oldestReadyAt",
    "waitP50",
    "waitP95",
    "waitP99",
    "runP50",
    "runP95",
    "runP99",
    "failedAttempts",
    "readyQueues",
];

/// The events of a sample, in the order of their columns.
const EVENTS: [Event; 7] =
    [Event::Created, Event::Claimed, Event::Completed, Event::Failed, Event::Dead, Event::Cancelled, Event::Expired];

/// Marks a value as unknown.
const NONE: u32 = u32::MAX;

/// The figures of a second or a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub at: u64,
    events: [u32; 7],
    failed_attempts: u32,
    /// Tasks at the end of the interval: ready, delayed, retrying, leased, dead.
    tasks: [u32; 5],
    ready_queues: u32,
    /// How long the oldest ready task has been ready, in milliseconds.
    oldest: u32,
    /// Percentiles of the waiting and running times.
    times: [[u32; 3]; 2],
}

impl Sample {
    /// Returns the sample of an interval that ends at the time `at` with `backlog`.
    pub fn new(at: u64, activity: &Activity, backlog: Backlog) -> Sample {
        let times = [activity.waiting_times(), activity.run_times()];
        Sample {
            at,
            events: EVENTS.map(|event| narrow(activity.count(event))),
            failed_attempts: narrow(activity.failed_attempts()),
            tasks: backlog.tasks.map(narrow),
            ready_queues: narrow(backlog.ready_queues),
            oldest: backlog.oldest_ready.map_or(NONE, |since| narrow(at.saturating_sub(since))),
            times: times.map(|times| times.map(|time| time.map_or(NONE, narrow))),
        }
    }

    /// Returns the values of [`COLUMNS`]. `None`: the value is unknown.
    pub fn values(&self) -> Vec<Option<u64>> {
        let value = |value: &u32| (*value != NONE).then_some(u64::from(*value));
        let counts = self.events.iter().chain(&self.tasks).map(value);
        let oldest = value(&self.oldest).map(|age| self.at.saturating_sub(age));
        let rest = self.times.iter().flatten().chain([&self.failed_attempts, &self.ready_queues]).map(value);
        [Some(self.at)].into_iter().chain(counts).chain([oldest]).chain(rest).collect()
    }
}

/// Larger values are shown as the largest one.
fn narrow(value: u64) -> u32 {
    value.min(u64::from(NONE - 1)) as u32
}

/// The series of all tenants. The tenant `""` stands for all of them together.
#[derive(Default)]
pub struct Series {
    tenants: BTreeMap<Arc<str>, TenantSeries>,
}

#[derive(Default)]
struct TenantSeries {
    seconds: VecDeque<Sample>,
    /// The time at which a task or a viewer last used it.
    used_at: u64,
}

impl Series {
    /// The tenants that have a series.
    pub fn tenants(&self) -> Vec<Arc<str>> {
        self.tenants.keys().cloned().collect()
    }

    /// Gives a tenant a series, or marks its series as used.
    pub fn touch(&mut self, tenant: &Arc<str>, now: u64) {
        if !self.tenants.contains_key(tenant) && self.tenants.len() >= TENANTS_MAX {
            let others = self.tenants.iter().filter(|(name, _)| !name.is_empty());
            let oldest = others.min_by_key(|(_, series)| series.used_at).map(|(name, _)| name.clone());
            oldest.map(|oldest| self.tenants.remove(&oldest));
        }
        self.tenants.entry(tenant.clone()).or_default().used_at = now;
    }

    /// Appends the sample of a second.
    pub(crate) fn push(&mut self, tenant: &str, sample: Sample) {
        let Some(TenantSeries { seconds, .. }) = self.tenants.get_mut(tenant) else { return };
        if seconds.len() == SECONDS {
            seconds.pop_front();
        }
        seconds.push_back(sample);
    }

    /// The samples of a tenant that end after `after`.
    pub fn samples(&self, tenant: &str, after: u64) -> Vec<Sample> {
        let Some(TenantSeries { seconds, .. }) = self.tenants.get(tenant) else { return Vec::new() };
        seconds.range(seconds.partition_point(|sample| sample.at <= after)..).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a series is limited, and the values of a sample stand in the order of the columns.
    #[test]
    fn the_last_seconds_are_kept() {
        let (mut series, tenant): (Series, Arc<str>) = (Series::default(), "acme".into());
        series.touch(&tenant, 0);
        let seconds = 30 * 60;
        let activity = Activity { events: [1, 2, 3, 4, 5, 6, 7, 8], ..Activity::default() };
        for second in 1..=seconds {
            let backlog = Backlog { tasks: [second, 0, 0, 0, 0], ready_queues: 3, oldest_ready: Some(500) };
            series.push(&tenant, Sample::new(second * 1_000, &activity, backlog));
        }
        let shown = series.samples("acme", 0);
        assert_eq!((shown.len(), shown[0].at), (SECONDS, (seconds - 899) * 1_000));
        assert_eq!(series.samples("acme", seconds * 1_000 - 1_000).len(), 1);
        let text = String::from_utf8(api::json::to_vec(&shown[0].values())).expect("JSON is text");
        assert_eq!(text, "[901000,1,2,3,4,5,6,7,901,0,0,0,0,500,null,null,null,null,null,null,17,3]");
        assert_eq!(text.split(',').count(), COLUMNS.len());
    }

    #[test]
    fn the_least_used_series_is_dropped() {
        let mut series = Series::default();
        let name = |number: usize| Arc::from(if number == 0 { String::new() } else { format!("t{number}") });
        (0..=TENANTS_MAX).for_each(|number| series.touch(&name(number), number as u64));
        assert_eq!(series.tenants().len(), TENANTS_MAX);
        assert!(series.tenants().contains(&name(0)) && !series.tenants().contains(&name(1)));
    }
}
