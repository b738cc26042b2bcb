//! Histograms: any thread records values and reads the counts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of durations, in microseconds: 0.1 ms to 5 s.
const DURATIONS: &[u64] = &[
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000,
];

/// Upper bounds of outages, in which no writes were possible, in microseconds: 0.1 s to 30 s.
const OUTAGES: &[u64] =
    &[100_000, 250_000, 500_000, 1_000_000, 2_000_000, 3_000_000, 5_000_000, 10_000_000, 30_000_000];

/// Upper bounds of counts.
const COUNTS: &[u64] = &[1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 4_096, 16_384];

/// Counts of values, by size.
#[derive(Debug)]
pub struct Histogram {
    bounds: &'static [u64],
    /// One more than the bounds: the last one counts values above all of them.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl Histogram {
    fn new(bounds: &'static [u64]) -> Histogram {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Histogram { bounds, counts, sum: AtomicU64::new(0) }
    }

    /// A histogram of durations in microseconds.
    pub fn of_durations() -> Histogram {
        Histogram::new(DURATIONS)
    }

    /// A histogram of outages in microseconds.
    pub(crate) fn of_outages() -> Histogram {
        Histogram::new(OUTAGES)
    }

    /// A histogram of counts.
    pub(crate) fn of_counts() -> Histogram {
        Histogram::new(COUNTS)
    }

    pub(crate) fn record(&self, value: u64) {
        let place = self.bounds.partition_point(|bound| *bound < value);
        self.counts[place].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
    }

    /// Records a duration.
    pub fn record_duration(&self, took: Duration) {
        self.record(took.as_micros() as u64);
    }

    /// For each bound, the number of values up to it, in ascending order.
    pub fn up_to_bounds(&self) -> Vec<(u64, u64)> {
        let mut below = 0;
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed));
        let mut add = |count| {
            below += count;
            below
        };
        self.bounds.iter().copied().zip(counts.map(&mut add)).collect()
    }

    /// The number of all values, and their sum.
    pub fn totals(&self) -> (u64, u64) {
        let count = self.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        (count, self.sum.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_count_up_to_their_bound() {
        let histogram = Histogram::of_counts();
        for value in [0, 1, 2, 3, 16_384, 16_385] {
            histogram.record(value);
        }
        let up_to = histogram.up_to_bounds();
        assert_eq!(up_to[..4], [(1, 2), (2, 3), (4, 4), (8, 4)]);
        assert_eq!(up_to.last(), Some(&(16_384, 5)));
        assert_eq!(histogram.totals(), (6, 1 + 2 + 3 + 16_384 + 16_385));
    }
}
