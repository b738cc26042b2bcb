//! What a seed decides: settings, policies and the options of tasks. The ranges are those of the reference.

use base::rng::SplitMix;
use serde_json::{Value, json};

use crate::age::clock::{DAY, YEAR};

const BACKOFFS: [&str; 5] = ["fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"];

pub(super) const RETENTION_MAX: u64 = i32::MAX as u64;
pub(super) const DELAY_MAX: u64 = 10 * YEAR - DAY;

pub(super) struct Dice(pub(super) SplitMix);

/// How long tasks are kept that have completed, failed or died, and how long keys are. `None`: as in the settings.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    pub(super) retention: [Option<u64>; 3],
    pub(super) window: Option<u64>,
}

impl Dice {
    /// Draws a number whose order of magnitude is uniform.
    pub(super) fn size(&mut self, least: u64, most: u64) -> u64 {
        let share = self.0.below(1_001) as f64 / 1_000.0;
        ((least as f64 * (most as f64 / least as f64).powf(share)).round() as u64).clamp(least, most)
    }

    /// Like [`Dice::size`], but half of the numbers are the bounds.
    pub(super) fn setting(&mut self, least: u64, most: u64) -> u64 {
        let between = self.size(least, most);
        self.pick(&[least, most, between, between])
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.below(choices.len() as u64) as usize]
    }

    pub(super) fn one_in<T>(&mut self, odds: u64, draw: impl FnOnce(&mut Dice) -> T) -> Option<T> {
        self.0.one_in(odds).then(|| draw(self))
    }

    /// Draws three retention times. Users often set one for all.
    fn retention(&mut self, least: u64, most: u64) -> [Option<u64>; 3] {
        let times = [(); 3].map(|()| Some(self.setting(least, most)));
        self.pick(&[times, [times[0]; 3]])
    }

    /// Returns the times of the settings, and the flags that can change at a restart.
    pub(super) fn settings(&mut self) -> (Times, Vec<String>) {
        let times = Times { retention: self.retention(60, 10 * YEAR), window: Some(self.setting(60, 30 * DAY)) };
        let names = ["retention-completed", "retention-failed", "retention-dead-lettered", "idempotency-window"];
        let seconds = times.retention.into_iter().chain([times.window]).flatten();
        let mut flags: Vec<_> =
            names.iter().zip(seconds).map(|(name, time)| format!("--queue-{name}={time}s")).collect();
        let base_ms = self.setting(1, 1_000 * DAY);
        flags.extend([
            format!("--queue-backoff-policy={}", self.pick(&BACKOFFS)),
            format!("--queue-backoff-base={base_ms}ms"),
            format!("--queue-backoff-max={}ms", self.setting(base_ms, 7_000 * DAY)),
            format!("--queue-max-attempts={}", self.setting(1, 1_000_000)),
            format!("--storage-checkpoint-interval={}ms", self.setting(500, 600_000)),
            format!("--storage-scrub-interval={}s", self.setting(1, YEAR)),
            format!("--events-retention={}s", self.setting(60, 7 * DAY)),
        ]);
        (times, flags)
    }

    /// Returns the times of a policy, and the request that sets it. A spread queue can have no limits.
    pub(super) fn policy(&mut self, is_spread: bool) -> (Times, Value) {
        let retention = self.one_in(2, |dice| dice.retention(1, RETENTION_MAX)).unwrap_or_default();
        let window = self.one_in(2, |dice| dice.setting(60, 30 * DAY));
        let mut limit = |most| self.one_in(4, |dice| dice.setting(1, most)).filter(|_| !is_spread);
        let (rate, interval) = (limit(1_000_000_000), limit(31 * DAY));
        let limits = json!({
            "maxInFlight": limit(1_000_000_000), "maxInFlightPerKey": limit(1_000_000_000),
            "claimsPerMinute": rate, "claimBurst": rate.map(|_| limit(1_000_000_000).unwrap_or(10)),
            "claimIntervalSecondsPerKey": interval, "claimBurstPerKey": interval.map(|_| 1),
        });
        let [completed, failed, dead] = retention;
        let request = json!({
            "retention": { "completedSeconds": completed, "failedSeconds": failed, "deadLetteredSeconds": dead },
            "idempotencyWindowSeconds": window, "limits": limits, "spread": is_spread,
            "maxAttempts": self.one_in(3, |dice| dice.setting(1, 100)),
        });
        (Times { retention, window }, request)
    }

    /// Returns the options that tasks, schedules and batches share.
    pub(super) fn options(&mut self) -> Value {
        json!({
            "priority": self.one_in(4, |dice| dice.0.below(10)),
            "maxAttempts": self.one_in(2, |dice| dice.pick(&[1, 1, 2, 3])),
            "labels": self.one_in(4, |dice| json!({ "region": dice.pick(&["eu", "us"]) })),
            "retry": self.one_in(8, |dice| json!({ "policy": dice.pick(&BACKOFFS), "baseSeconds": dice.size(1, DAY) })),
        })
    }
}
