//! Counts, states and times of a tenant: each second of the last 15 minutes, and each minute of the last day. Kept in
//! memory, so a restart leaves a gap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::live::times::{Histogram, Times};

/// Number of seconds that are kept.
const SECONDS: usize = 15 * 60;

/// Number of minutes that are kept.
const MINUTES: usize = 24 * 60;

const MINUTE_MS: u64 = 60_000;

/// Maximum number of tenants with a series. Beyond it, the series that was used least recently is dropped.
const TENANTS_MAX: usize = 50;

/// The values of a sample, in order.
pub const COLUMNS: [&str; 20] = [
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
];

/// Marks a value as unknown.
const NONE: u32 = u32::MAX;

/// The figures of a second or a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Events in the interval: created, claimed, completed, failed, dead, cancelled, expired.
    pub events: [u32; 7],
    /// Tasks at the end of the interval: ready, delayed, retrying, leased, dead.
    pub tasks: [u32; 5],
    /// How long the oldest ready task has been ready, in milliseconds.
    oldest: u32,
    /// Percentiles of the waiting and running times.
    times: [u32; 6],
}

impl Sample {
    pub(crate) fn new(at: u64, events: [u64; 7], tasks: [u64; 5], oldest_ready: Option<u64>) -> Sample {
        let oldest = oldest_ready.map_or(NONE, |since| narrow(at.saturating_sub(since)));
        Sample { at, events: events.map(narrow), tasks: tasks.map(narrow), oldest, times: [NONE; 6] }
    }

    fn timed(self, times: &Times) -> Sample {
        let of = |histogram: &Histogram| [50, 95, 99].map(|percent| histogram.percentile(percent).map_or(NONE, narrow));
        let ([a, b, c], [d, e, f]) = (of(&times.waited), of(&times.ran));
        Sample { times: [a, b, c, d, e, f], ..self }
    }

    /// Returns the values of [`COLUMNS`]. `None`: the value is unknown.
    pub fn values(&self) -> Vec<Option<u64>> {
        let counts = self.events.iter().chain(&self.tasks).map(|count| Some(u64::from(*count)));
        let oldest = (self.oldest != NONE).then(|| self.at - u64::from(self.oldest).min(self.at));
        let times = self.times.iter().map(|time| (*time != NONE).then_some(u64::from(*time)));
        [Some(self.at)].into_iter().chain(counts).chain([oldest]).chain(times).collect()
    }
}

/// Larger values are shown as the largest one.
fn narrow(value: u64) -> u32 {
    value.min(u64::from(NONE - 1)) as u32
}

/// The resolution of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    /// The last 15 minutes by second.
    Seconds,
    /// The last day by minute.
    Minutes,
}

impl Range {
    /// The length of an interval in milliseconds.
    pub fn interval_ms(self) -> u64 {
        match self {
            Range::Seconds => 1_000,
            Range::Minutes => MINUTE_MS,
        }
    }
}

/// The series of all tenants. The tenant `""` stands for all of them together.
#[derive(Default)]
pub struct Series {
    tenants: BTreeMap<Arc<str>, TenantSeries>,
}

#[derive(Default)]
struct TenantSeries {
    seconds: VecDeque<Sample>,
    minutes: VecDeque<Sample>,
    /// The current minute so far.
    minute: Option<(Sample, Times)>,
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
    pub(crate) fn push(&mut self, tenant: &str, sample: Sample, times: &Times) {
        let Some(series) = self.tenants.get_mut(tenant) else { return };
        keep(&mut series.seconds, sample.timed(times), SECONDS);
        series.minute = Some(match series.minute.take() {
            Some((sum, mut of_minute)) if (sum.at - 1) / MINUTE_MS == (sample.at - 1) / MINUTE_MS => {
                let mut events = sum.events;
                events.iter_mut().zip(sample.events).for_each(|(sum, more)| *sum = sum.saturating_add(more));
                of_minute.add(times);
                (Sample { events, ..sample }, of_minute)
            }
            before => {
                if let Some((sum, of_minute)) = before {
                    let at = sum.at.next_multiple_of(MINUTE_MS);
                    keep(&mut series.minutes, Sample { at, ..sum.timed(&of_minute) }, MINUTES);
                }
                (sample, times.clone())
            }
        });
    }

    /// The samples of a tenant that end after `after`.
    pub fn samples(&self, tenant: &str, range: Range, after: u64) -> Vec<Sample> {
        let Some(series) = self.tenants.get(tenant) else { return Vec::new() };
        let samples = if range == Range::Seconds { &series.seconds } else { &series.minutes };
        samples.range(samples.partition_point(|sample| sample.at <= after)..).copied().collect()
    }
}

fn keep(samples: &mut VecDeque<Sample>, sample: Sample, most: usize) {
    if samples.len() == most {
        samples.pop_front();
    }
    samples.push_back(sample);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: minutes add up the events of their seconds and show the tasks at their end, and both series are limited.
    #[test]
    fn seconds_add_up_to_minutes() {
        let (mut series, tenant): (Series, Arc<str>) = (Series::default(), "acme".into());
        series.touch(&tenant, 0);
        let seconds = 30 * 60;
        for second in 1..=seconds {
            let sample = Sample::new(second * 1_000, [2, 0, 0, 0, 0, 0, 0], [second, 0, 0, 0, 0], Some(500));
            series.push(&tenant, sample, &Times::default());
        }
        let shown = series.samples("acme", Range::Seconds, 0);
        assert_eq!((shown.len(), shown[0].at), (SECONDS, (seconds - 899) * 1_000));
        let minutes = series.samples("acme", Range::Minutes, 0);
        assert_eq!(minutes.len(), 29, "the last minute has not ended");
        assert_eq!((minutes[0].at, minutes[0].events[0], minutes[0].tasks[0]), (60_000, 120, 60));
        assert_eq!(series.samples("acme", Range::Seconds, seconds * 1_000 - 1_000).len(), 1);
        let out = api::json::to_vec(&minutes[0].values());
        let text = String::from_utf8(out).expect("JSON is text");
        assert_eq!(text, "[60000,120,0,0,0,0,0,0,60,0,0,0,0,500,null,null,null,null,null,null]");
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
