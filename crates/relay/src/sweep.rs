//! The sweep, which retries the held rows from the oldest to the newest, a page in each round. It does no I/O.
//!
//! A cursor is safe here, unlike for new rows: the next sweep finds a row that this one has missed, and until then the
//! row holds back its lanes.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use crate::row::Row;

/// Minimum time between two sweeps. A server that is full asks for the same pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The pause after a sweep is at least this multiple of the time that it has spent in vain, which limits the load of
/// many held rows.
const PAUSE_FACTOR: u32 = 3;

/// Maximum number of full queues and fairness keys that a sweep remembers. It sends the rows of any others.
const FULL_MAX: usize = 10_000;

pub(crate) struct Sweep {
    state: State,
    /// The digests of the queues and fairness keys that were full since this sweep began. Their rows are held without
    /// a request, so that the next sweep gives the free capacity to the oldest ones.
    full: HashSet<i64>,
}

enum State {
    Paused { until: Instant },
    Running { after: i64, wasted: Duration },
}

/// How far a round has advanced the sweep.
pub(crate) struct Progress {
    /// The id after which the sweep continues. `None`: it has reached the end.
    pub(crate) after: Option<i64>,
    /// The duration of the round, if it has changed no row.
    pub(crate) wasted: Duration,
}

impl Sweep {
    pub(crate) fn new(now: Instant) -> Sweep {
        Sweep { state: State::Paused { until: now }, full: HashSet::new() }
    }

    /// Returns the id after which a round reads held rows, or `None` during a pause.
    pub(crate) fn position(&mut self, now: Instant) -> Option<i64> {
        match self.state {
            State::Paused { until } if now < until => None,
            State::Paused { .. } => {
                self.full.clear();
                self.state = State::Running { after: i64::MIN, wasted: Duration::ZERO };
                Some(i64::MIN)
            }
            State::Running { after, .. } => Some(after),
        }
    }

    pub(crate) fn advance(&mut self, progress: &Progress, now: Instant) {
        let State::Running { wasted, .. } = self.state else { return };
        let wasted = wasted + progress.wasted;
        self.state = match progress.after {
            Some(after) => State::Running { after, wasted },
            None => State::Paused { until: now + PAUSE_MIN.max(wasted * PAUSE_FACTOR) },
        };
    }

    pub(crate) fn note_full(&mut self, digest: i64) {
        if self.full.len() < FULL_MAX {
            self.full.insert(digest);
        }
    }

    pub(crate) fn is_full(&self, row: &Row) -> bool {
        self.full.contains(&row.queue) || self.full.contains(&row.fairness_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_pauses_in_proportion_to_its_cost_and_then_forgets_what_was_full() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut sweep = Sweep::new(start);
        assert_eq!(sweep.position(start), Some(i64::MIN));
        sweep.note_full(7);
        sweep.advance(&Progress { after: Some(500), wasted: Duration::from_secs(2) }, at(2));
        assert_eq!(sweep.position(at(2)), Some(500));
        sweep.advance(&Progress { after: None, wasted: Duration::ZERO }, at(2));
        assert_eq!((sweep.position(at(7)), sweep.full.len()), (None, 1));
        assert_eq!((sweep.position(at(8)), sweep.full.len()), (Some(i64::MIN), 0));
    }
}
