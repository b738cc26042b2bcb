//! Judges a node's disk by the durations of its syncs.

use std::collections::VecDeque;

use base::{Millis, Mono};

/// A disk is hung if one write of the log, or one read of a fetch, takes this long.
pub const HUNG_AFTER: Millis = Millis(2_000);

/// A disk is slow if its typical sync takes longer, whatever the other disks do.
pub const SYNC_MAX: Millis = Millis(1_000);

/// A disk is not slow if its typical sync takes at most this long, whatever the other disks do.
pub(super) const SYNC_FAST: Millis = Millis(50);

/// A disk becomes slow, or normal again, after this time without an exception.
const SLOW_AFTER: Millis = Millis(10_000);

/// Number of syncs whose median is the typical one.
const SAMPLES: usize = 5;

/// The state of a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskHealth {
    /// The median of the latest syncs.
    pub sync: Option<Millis>,
    /// Age of the log's write or the fetch's read in progress, whichever is older.
    pub waited: Millis,
    /// Whether its syncs are slow, or several times slower than those of a majority of the voters.
    pub is_slow: bool,
}

impl DiskHealth {
    /// Returns whether the disk has stopped responding.
    pub fn is_hung(&self) -> bool {
        self.waited >= HUNG_AFTER
    }
}

/// Observes a disk.
#[derive(Default)]
pub(super) struct DiskWatch {
    pub(super) health: DiskHealth,
    latest: VecDeque<Millis>,
    /// Since when the syncs contradict [`DiskHealth::is_slow`].
    changing_since: Option<Mono>,
}

impl DiskWatch {
    pub(super) fn on_sync(&mut self, took: Millis) {
        // A disk that hangs completes few syncs, so one of them decides the median.
        for _ in 0..if took >= HUNG_AFTER { SAMPLES / 2 + 1 } else { 1 } {
            self.latest.truncate(SAMPLES - 1);
            self.latest.push_front(took);
        }
        let mut sorted = Vec::from(self.latest.clone());
        sorted.sort_unstable();
        self.health.sync = Some(sorted[(sorted.len() - 1) / 2]);
    }

    /// Judges the disk. `is_outpaced`: whether a majority of the voters is several times faster than its typical sync.
    pub(super) fn tick(&mut self, now: Mono, waited: Millis, is_outpaced: bool) {
        self.health.waited = waited;
        let seems_slow = self.health.sync.is_some_and(|sync| sync > SYNC_MAX || (sync > SYNC_FAST && is_outpaced));
        if seems_slow == self.health.is_slow {
            self.changing_since = None;
        } else if now - *self.changing_since.get_or_insert(now) >= SLOW_AFTER {
            (self.health.is_slow, self.changing_since) = (seems_slow, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds, of 60, in which a disk counts as slow. Its syncs take `took` of the second.
    fn slow_seconds(is_outpaced: bool, took: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut disk = DiskWatch::default();
        let is_slow = |second: &u64| {
            disk.on_sync(Millis(took(*second)));
            disk.tick(Mono(second * 1_000), Millis(0), is_outpaced);
            disk.health.is_slow
        };
        (0..60).filter(is_slow).collect()
    }

    #[test]
    fn a_disk_is_slow_while_most_syncs_are() {
        let for_a_while = |second| if second < 20 { 200 } else { 1 };
        assert_eq!(slow_seconds(true, for_a_while), Vec::from_iter(10..32));
        assert!(slow_seconds(false, for_a_while).is_empty(), "the other disks are as slow");
        assert!(slow_seconds(true, |_| 50).is_empty());
        assert!(slow_seconds(true, |second| if second % 3 == 2 { 1_900 } else { 1 }).is_empty());
        assert!(slow_seconds(true, |second| if second == 20 { 5_000 } else { 1 }).is_empty());
        assert_eq!(slow_seconds(true, |second| if second % 3 == 0 { 5_000 } else { 1 }).len(), 50);
        assert_eq!(slow_seconds(false, |_| 1_001).len(), 50);
    }
}
