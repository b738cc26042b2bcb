//! The order in which a full server refuses its tenants.
//!
//! A tenant's *weight* is its usage as a part of the largest tenant's. At the limit of a resource, the server refuses
//! the new work of the largest tenant. The more of the margin behind the limit is used, the smaller are the tenants
//! that it refuses too. The last part of the margin is divided in the same way for the growth of accepted work. When
//! that is refused, only tenants with a weight below 3 % still add new work, so that one tenant's endless children or
//! large results cannot stop a quiet one.

use cluster::Overdraft;
use queue::admission::Level;

/// The part of the margin in which growth is refused, and its maximum size in bytes.
const LAST_PART: f64 = 0.3;
const LAST_BYTES_MAX: f64 = (1_u64 << 30) as f64;

/// Returns what a resource has room for. `growth`: the bytes that the request would add, with those on their way.
pub(super) fn level(overdraft: Overdraft, weight: f64, growth: u64) -> Level {
    // `left`: the unused part of a range.
    let refuses = |left: f64| left <= 1.0 && weight >= left.powi(3);
    let last = (overdraft.margin as f64 * LAST_PART).clamp(1.0, LAST_BYTES_MAX);
    let spare = overdraft.margin as f64 - overdraft.used as f64 - growth as f64;
    // Endless growth stops at the start of the last part. Its rows count twice during their checkpoint, and that must
    // not refuse the quiet tenants.
    let depth = overdraft.depth().min(overdraft.least_depth().max(1.0 - LAST_PART));
    // Not all of these rows count twice, so small tenants get only so much of the floor.
    let twice = (overdraft.unsaved as f64).min(last / 2.0);
    let spare = spare.max((spare + twice).min(last * LAST_PART));
    if refuses(spare / last) {
        Level::RefusesGrowth
    } else if refuses(1.0 - depth) {
        Level::RefusesNewWork
    } else {
        Level::Enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the levels through a margin of 1,000 bytes, in tenths. `n` refuses new work, and `g` also growth.
    fn levels(weight: f64, unsaved: u64) -> String {
        let letter = |tenths: u64| match level(Overdraft { used: tenths * 100, margin: 1_000, unsaved }, weight, 0) {
            Level::Enough => '.',
            Level::RefusesNewWork => 'n',
            Level::RefusesGrowth => 'g',
        };
        (0..12).map(letter).collect()
    }

    #[test]
    fn large_tenants_are_refused_first_and_growth_last() {
        for (weight, expected) in [
            (1.0, "nnnnnnnggggg"),
            (0.5, "...nnnnngggg"),
            (0.1, "......nnnggg"),
            (0.01, "........nngg"),
            (0.0, "..........gg"),
        ] {
            assert_eq!(levels(weight, 0), expected, "{weight}");
        }
    }

    /// Goal: rows that may count twice refuse no quiet tenant. They still count for the others.
    #[test]
    fn a_checkpoint_does_not_refuse_a_quiet_tenant() {
        assert_eq!([levels(0.002, 0), levels(0.002, 200)], [".........ngg", "...........n"]);
        assert_eq!(level(Overdraft { used: 1_150, margin: 1_000, unsaved: 1_000 }, 0.0, 0), Level::RefusesGrowth);
        for weight in [1.0, 0.5, 0.1] {
            assert_eq!(levels(weight, 500), levels(weight, 0), "{weight}");
        }
    }

    #[test]
    fn growth_must_fit_and_a_large_margin_keeps_one_gib() {
        let margin = 100 << 30;
        let at = |used_gib: u64, growth| level(Overdraft { used: used_gib << 30, margin, unsaved: 0 }, 1.0, growth);
        assert_eq!([at(98, 0), at(98, 1 << 30)], [Level::RefusesNewWork, Level::RefusesGrowth]);
    }
}
