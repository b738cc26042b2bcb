//! Translates the policies and the statistics of queues.

use history::record as judged;
use queue::outcome::{QueueStats, Totals};
use queue::queue_policy::{QueuePolicy, Rate};
use queue::spread::{Mirror, Spread};
use queue::{BackoffPolicy, Policy};

use crate::record::names::Names;
use crate::record::translate::{Translate, halves};

impl Translate<(u32, u32, u64)> for Rate {
    fn translate(&self, _: &mut Names) -> (u32, u32, u64) {
        (self.starts, self.burst, self.period.0)
    }
}

impl Translate<judged::Backoff> for BackoffPolicy {
    fn translate(&self, _: &mut Names) -> judged::Backoff {
        match self {
            BackoffPolicy::Fixed => judged::Backoff::Fixed,
            BackoffPolicy::Linear => judged::Backoff::Linear,
            BackoffPolicy::Exponential => judged::Backoff::Exponential,
            BackoffPolicy::ExpEqualJitter => judged::Backoff::ExpEqualJitter,
            BackoffPolicy::ExpFullJitter => judged::Backoff::ExpFullJitter,
        }
    }
}

impl Translate<judged::Policy> for Policy {
    fn translate(&self, names: &mut Names) -> judged::Policy {
        judged::Policy {
            max_attempts: self.max_attempts,
            idempotency_window: self.idempotency_window.translate(names),
            lease_default: self.lease.default.0,
            lease_min: self.lease.min.0,
            lease_max: self.lease.max.0,
            backoff: self.backoff.policy.translate(names),
            backoff_base: self.backoff.base.0,
            backoff_max: self.backoff.max.0,
            completed_kept: self.retention.completed.0,
            failed_kept: self.retention.failed.0,
            dead_kept: self.retention.dead.0,
        }
    }
}

/// The model knows neither the retention time of a queue nor its idempotency window.
impl Translate<judged::QueuePolicy> for QueuePolicy {
    fn translate(&self, names: &mut Names) -> judged::QueuePolicy {
        judged::QueuePolicy {
            max_attempts: self.max_attempts,
            spread: self.spread,
            max_run: self.max_run.translate(names),
            pending: self.limits.pending,
            in_flight: self.limits.in_flight,
            consumers: self.limits.consumers,
            rate: self.limits.rate.translate(names),
            in_flight_per_key: self.limits.in_flight_per_key,
            rate_per_key: self.limits.rate_per_key.translate(names),
            tiers: self.priority_tiers.clone(),
            backoff: self.backoff.policy.translate(names),
            backoff_base: self.backoff.base.translate(names),
            backoff_max: self.backoff.max.translate(names),
            keeps_base: self.backoff.keeps_base,
            lease_default: self.lease.default.translate(names),
            lease_min: self.lease.min.translate(names),
            lease_max: self.lease.max.translate(names),
            weights: self.fairness_weights.iter().map(|(key, weight)| (key.translate(names), *weight)).collect(),
        }
    }
}

impl Translate<judged::Mirror> for Mirror<'_> {
    fn translate(&self, names: &mut Names) -> judged::Mirror {
        let Spread { home, shards, last_session, last_sequence } = self.spread;
        judged::Mirror {
            queue: (names.of(self.tenant), names.of(self.command)),
            spread: judged::Spread { home: home.0, shards, last_key: (halves(last_session), last_sequence) },
            rules: self.policy.translate(names),
            pause: self.pause.map(|pause| (pause.remaining.translate(names), pause.reason.translate(names))),
        }
    }
}

impl Translate<judged::Totals> for Totals {
    fn translate(&self, _: &mut Names) -> judged::Totals {
        judged::Totals {
            created: self.created,
            claimed: self.claimed,
            completed: self.completed,
            failed: self.failed,
            dead: self.dead,
            cancelled: self.cancelled,
            expired: self.expired,
        }
    }
}

impl Translate<judged::Stats> for QueueStats {
    fn translate(&self, names: &mut Names) -> judged::Stats {
        judged::Stats {
            tenant: self.tenant.translate(names),
            command: self.command.translate(names),
            totals: self.totals.translate(names),
            delayed: self.depth.delayed,
            leased: self.depth.leased,
            dead: self.depth.dead,
            ready: self.depth.ready,
            pause: self.pause.as_ref().map(|pause| pause.reason.translate(names)),
        }
    }
}
