//! Counts the work that a node admits between two readings of its disk. A flood could otherwise pass the limit by more
//! than the whole margin before the alarm shows it, and leave nothing to the other tenants.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// An operation can take this many times its size: in the log, in its row and its reserve, and in their unused pages.
const COPIES: u64 = 5;

/// What a task takes and reserves apart from that, in bytes.
const TASK_BYTES: u64 = 700;

/// The disk space that this node may give to new work, and what it has given, in bytes.
pub(super) struct Headroom {
    /// The sum of all admitted operations.
    spent: AtomicU64,
    /// That sum at the last reading, which may have missed operations on their way to the log.
    spent_at_reading: AtomicU64,
    spent_max: AtomicU64,
}

impl Default for Headroom {
    fn default() -> Headroom {
        Headroom { spent: 0.into(), spent_at_reading: 0.into(), spent_max: u64::MAX.into() }
    }
}

impl Headroom {
    /// Adopts a reading of this node's share of the space above the limit.
    pub(super) fn set(&self, bytes: u64) {
        let counted = self.spent_at_reading.swap(self.spent.load(Relaxed), Relaxed);
        self.spent_max.store(counted.saturating_add(bytes), Relaxed);
    }

    /// Counts operations with this size in total, unless they exceed the headroom by more than `beyond` bytes.
    pub(super) fn spend(&self, operations: usize, bytes: usize, beyond: u64) -> bool {
        let (cost, spent_max) = (bytes as u64 * COPIES + operations as u64 * TASK_BYTES, self.spent_max.load(Relaxed));
        let fits = |spent: &u64| *spent <= spent_max && spent + cost <= spent_max.saturating_add(beyond);
        self.spent.try_update(Relaxed, Relaxed, |spent| Some(spent).filter(fits).map(|spent| spent + cost)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_counts_until_the_second_reading() {
        let headroom = Headroom::default();
        headroom.set(3_000);
        assert_eq!([0, 0, 0, 500, 500].map(|beyond| headroom.spend(1, 100, beyond)), [true, true, false, false, false]);
        assert_eq!([600, 9_000].map(|beyond| headroom.spend(1, 100, beyond)), [true, false]);
        for fits in [false, true] {
            headroom.set(3_000);
            assert_eq!(headroom.spend(1, 100, 0), fits);
        }
    }
}
