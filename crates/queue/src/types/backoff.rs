//! The delay before the next attempt of a task.

use base::Millis;
use base::rng::scale;
use serde::{Deserialize, Serialize};

/// The growth of the delay. n is the number of attempts so far, 1 at the first failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackoffPolicy {
    /// min(base, max).
    Fixed,
    /// min(base × n, max).
    Linear,
    /// min(base × 2^(n−1), max).
    Exponential,
    /// Half of `Exponential` plus a uniform random value from 0 to the other half.
    ExpEqualJitter,
    /// A uniform random value from 0 to `Exponential`.
    ExpFullJitter,
}

impl BackoffPolicy {
    /// All policies with their names in settings and in the API.
    pub const NAMES: [(BackoffPolicy, &'static str); 5] = [
        (BackoffPolicy::Fixed, "fixed"),
        (BackoffPolicy::Linear, "linear"),
        (BackoffPolicy::Exponential, "exponential"),
        (BackoffPolicy::ExpEqualJitter, "exp_equal_jitter"),
        (BackoffPolicy::ExpFullJitter, "exp_full_jitter"),
    ];
}

/// A backoff policy with its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The policy.
    pub policy: BackoffPolicy,
    /// The delay after the first failure, before jitter.
    pub base: Millis,
    /// The maximum delay.
    pub max: Millis,
}

/// The delay after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDelay {
    /// The delay of the backoff.
    Backoff,
    /// This delay, or the maximum of the backoff if that is shorter.
    Limited(Millis),
    /// This delay.
    Exact(Millis),
}

impl Backoff {
    /// Returns the delay after the failed attempt number `attempt` (1, 2, …). `random` contains 64 uniform bits, the
    /// same on every replica.
    ///
    /// Source of the jitter shapes: Brooker, "Exponential backoff and jitter", AWS Architecture Blog, 2015.
    pub fn delay(&self, attempt: u32, random: u64) -> Millis {
        let attempt = attempt.max(1);
        let base = self.base.0;
        let max = self.max.0;
        let doubled = || {
            let shift = attempt - 1;
            if base != 0 && shift >= base.leading_zeros() { max } else { (base << shift.min(63)).min(max) }
        };
        let uniform = |bound: u64| scale(random, bound + 1);
        Millis(match self.policy {
            BackoffPolicy::Fixed => base.min(max),
            BackoffPolicy::Linear => base.saturating_mul(u64::from(attempt)).min(max),
            BackoffPolicy::Exponential => doubled(),
            BackoffPolicy::ExpEqualJitter => {
                let half = doubled() / 2;
                half + uniform(half)
            }
            BackoffPolicy::ExpFullJitter => uniform(doubled()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the delays after attempts 1 to 5 and after a very large number of attempts, with the smallest and the
    /// largest random value.
    fn check(policy: BackoffPolicy, least: [u64; 6], most: [u64; 6]) {
        let backoff = Backoff { policy, base: Millis(5_000), max: Millis(30_000) };
        let delays = |random| [1, 2, 3, 4, 5, u32::MAX].map(|attempt| backoff.delay(attempt, random).0);
        assert_eq!(delays(0), least, "{policy:?}, smallest draw");
        assert_eq!(delays(u64::MAX), most, "{policy:?}, largest draw");
    }

    #[test]
    fn every_policy_has_its_delays_and_none_overflows() {
        check(BackoffPolicy::Fixed, [5_000; 6], [5_000; 6]);
        let linear = [5_000, 10_000, 15_000, 20_000, 25_000, 30_000];
        check(BackoffPolicy::Linear, linear, linear);
        let doubled = [5_000, 10_000, 20_000, 30_000, 30_000, 30_000];
        check(BackoffPolicy::Exponential, doubled, doubled);
        check(BackoffPolicy::ExpEqualJitter, [2_500, 5_000, 10_000, 15_000, 15_000, 15_000], doubled);
        check(BackoffPolicy::ExpFullJitter, [0; 6], doubled);
    }

    #[test]
    fn a_base_of_zero_means_no_delay() {
        let backoff = Backoff { policy: BackoffPolicy::Exponential, base: Millis(0), max: Millis(30_000) };
        assert_eq!(backoff.delay(70, 0), Millis(0));
    }
}
