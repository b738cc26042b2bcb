//! Measurements: the times of acknowledged writes, and durations over many rounds.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::cluster::wait_until;
use crate::load::{Shared, Write};

/// The writes that are acknowledged after a start time.
pub(super) struct Watch<'a> {
    shared: &'a Shared,
    writes: Vec<Write>,
}

impl<'a> Watch<'a> {
    /// Starts watching.
    pub(super) fn begin(shared: &'a Shared) -> Watch<'a> {
        shared.take_writes();
        Watch { shared, writes: Vec::new() }
    }

    fn look(&mut self) {
        self.writes.extend(self.shared.take_writes());
    }

    /// Waits for the first acknowledgement of a write that was sent after `moment`. Returns the time from `moment` to
    /// the acknowledgement.
    ///
    /// # Errors
    /// Fails if there is none within the deadline.
    pub(super) fn first_after(&mut self, moment: Instant) -> Result<Duration> {
        let mut first = None;
        wait_until("an acknowledged write", || {
            self.look();
            let sent_after = self.writes.iter().filter(|write| write.sent >= moment);
            first = sent_after.map(|write| write.acknowledged - moment).min();
            Ok(first.is_some())
        })?;
        Ok(first.unwrap_or_default())
    }

    /// Returns the longest time without an acknowledgement between `from` and `to`.
    pub(super) fn longest_gap(&mut self, from: Instant, to: Instant) -> Duration {
        self.look();
        longest_gap(self.writes.iter(), from, to)
    }

    /// Like [`Watch::longest_gap`], for the queue with the longest one. With shards, other queues may continue.
    pub(super) fn longest_gap_of_a_queue(&mut self, from: Instant, to: Instant) -> Duration {
        self.look();
        let gap = |queue| longest_gap(self.writes.iter().filter(|write| write.queue == queue), from, to);
        (0..self.shared.commands).map(gap).max().unwrap_or_default()
    }

    /// Returns the acknowledged writes per second between `from` and `to`.
    pub(super) fn rate(&mut self, from: Instant, to: Instant) -> f64 {
        self.look();
        let count = self.writes.iter().filter(|write| (from..=to).contains(&write.acknowledged)).count();
        count as f64 / (to - from).as_secs_f64()
    }
}

fn longest_gap<'a>(writes: impl Iterator<Item = &'a Write>, from: Instant, to: Instant) -> Duration {
    let mut moments: Vec<Instant> = writes.map(|write| write.acknowledged).collect();
    moments.retain(|moment| (from..=to).contains(moment));
    moments.extend([from, to]);
    moments.sort_unstable();
    moments.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Durations of one kind, one per round.
#[derive(Default)]
pub(super) struct Figures(Vec<Duration>);

impl Figures {
    pub(super) fn add(&mut self, took: Duration) {
        self.0.push(took);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all durations in the order of the rounds.
    pub(super) fn into_all(self) -> Vec<Duration> {
        self.0
    }

    /// Returns the number of durations above `longest`.
    pub(super) fn longer_than(&self, longest: Duration) -> usize {
        self.0.iter().filter(|took| **took > longest).count()
    }

    /// Returns the nearest-rank percentile.
    fn percentile(&self, percent: usize) -> Duration {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        let rank = (sorted.len() * percent).div_ceil(100).max(1);
        sorted.get(rank - 1).copied().unwrap_or_default()
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [p50, p99, max] = [50, 99, 100].map(|percent| self.percentile(percent).as_millis());
        write!(f, "p50 {p50} ms, p99 {p99} ms, max {max} ms ({} rounds)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: percentiles use the nearest rank. One slow round in a hundred is the maximum, not the 99th percentile.
    #[test]
    fn percentiles_are_of_the_nearest_rank() {
        let figures = |count: u64| Figures((1..=count).rev().map(Duration::from_millis).collect());
        assert_eq!(figures(100).to_string(), "p50 50 ms, p99 99 ms, max 100 ms (100 rounds)");
        assert_eq!(figures(1).to_string(), "p50 1 ms, p99 1 ms, max 1 ms (1 rounds)");
        assert_eq!(figures(0).to_string(), "p50 0 ms, p99 0 ms, max 0 ms (0 rounds)");
    }

    /// Goal: a gap is found in the middle, at the start and at the end of the interval.
    #[test]
    fn the_longest_gap_counts_both_ends() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let shared = Shared::new(1, &[]);
        let gap = |moments: &[u64]| {
            let writes = moments.iter().map(|ms| Write { sent: start, acknowledged: at(*ms), queue: 0 }).collect();
            Watch { shared: &shared, writes }.longest_gap(at(100), at(200)).as_millis()
        };
        assert_eq!(gap(&[110, 150, 190]), 40);
        assert_eq!(gap(&[90, 180, 190, 250]), 80);
        assert_eq!(gap(&[110]), 90);
        assert_eq!(gap(&[]), 100);
    }
}
