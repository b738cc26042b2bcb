//! How much a node lets running tasks store beyond their reserves while its disk is almost full.
//!
//! A result shows in the free space only after the next checkpoint, and the other nodes admit results too. So each
//! period gets a small part of the spare space, and results cannot fill the disk. A tenant gets at most half of
//! what the others have left of that part, so that none can use it up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Two checkpoint intervals, by default.
const PERIOD: Duration = Duration::from_secs(10);

/// A period gets 1/`PERIOD_PART` of the spare space.
const PERIOD_PART: u64 = 5;

/// The log and checkpoints keep 1/`KEPT_FREE_PART` of the disk, up to the maximum in bytes.
const KEPT_FREE_PART: u64 = 10;
const KEPT_FREE_BYTES_MAX: u64 = 32 << 20;

/// What the current period has admitted.
#[derive(Default)]
pub(crate) struct Allowance {
    ends: Option<Instant>,
    spent_bytes: u64,
    by_tenant: BTreeMap<Box<str>, u64>,
}

impl Allowance {
    /// Returns what is left for a tenant on a disk of `total` bytes, of which `free` are neither used nor reserved.
    pub(crate) fn left(&mut self, tenant: &str, now: Instant, free: u64, total: u64) -> u64 {
        if self.ends.is_none_or(|ends| ends <= now) {
            *self = Allowance { ends: Some(now + PERIOD), ..Allowance::default() };
        }
        let spare = free.saturating_sub((total / KEPT_FREE_PART).min(KEPT_FREE_BYTES_MAX));
        let own = self.by_tenant.get(tenant).copied().unwrap_or(0);
        ((spare / PERIOD_PART).saturating_sub(self.spent_bytes - own) / 2).saturating_sub(own)
    }

    pub(crate) fn spend(&mut self, tenant: &str, bytes: u64) {
        self.spent_bytes += bytes;
        *self.by_tenant.entry(tenant.into()).or_default() += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Goal: a small disk at its alarm takes one result of the largest size in a period, and keeps its last tenth.
    #[test]
    fn a_full_disk_takes_results_at_a_falling_rate() {
        let (mut allowance, now) = (Allowance::default(), Instant::now());
        assert!(allowance.left("a", now, 38 * MIB, 256 * MIB) > MIB);
        allowance.spend("a", MIB);
        assert!(allowance.left("a", now + PERIOD / 2, 38 * MIB, 256 * MIB) < MIB);
        assert!(allowance.left("a", now + PERIOD, 37 * MIB, 256 * MIB) > MIB);
        assert_eq!(allowance.left("a", now + PERIOD, 25 * MIB, 256 * MIB), 0);
    }

    /// Goal: each tenant leaves room for the next one, and together they stay within the part of a period.
    #[test]
    fn a_tenant_leaves_room_for_others() {
        let (mut allowance, now) = (Allowance::default(), Instant::now());
        for (tenant, expected) in [("a", 8), ("a", 0), ("b", 4), ("c", 2), ("a", 0), ("b", 0)] {
            assert_eq!(allowance.left(tenant, now, 112 * MIB, 1_024 * MIB), expected * MIB, "{tenant}");
            allowance.spend(tenant, expected * MIB);
        }
    }
}
