//! The policy of a queue, which codeQ calls a topic. Fields that it does not set have the values of the cluster-wide
//! [`Policy`].
//!
//! Logs and checkpoints contain it as JSON, with durations in milliseconds. All replicas must enforce every field, so
//! unknown members are an error.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::codec::Malformed;
use base::{Millis, ScheduleTime};
use serde::{Deserialize, Serialize};

use crate::types::backoff::{Backoff, BackoffPolicy};
use crate::types::policy::{ATTEMPTS_MAX, LeaseBounds, Policy};
use crate::types::rejection::Rejection;
use crate::types::task_state::State;

/// The policy of a queue. The API has checked its values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct QueuePolicy {
    /// The priorities of new tasks, ascending, at most 10. An empty list allows all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub priority_tiers: Vec<u8>,
    /// Maximum number of attempts of a new task: the default, and the limit for what its creation names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u32>,
    /// The label of the queue's dead letters. May be empty.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub dead_letter_topic: Box<str>,
    /// How long ended tasks are kept.
    pub retention: OwnRetention,
    /// The delays between attempts.
    pub backoff: OwnBackoff,
    /// The length of leases.
    pub lease: OwnLease,
    /// Maximum time from a claim to the end of its lease, including extensions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_run: Option<Millis>,
    /// How long an idempotency key remains bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_window: Option<Millis>,
    /// The limits of the queue.
    pub limits: QueueLimits,
    /// How many tasks of a fairness key workers get in a round, 1 to 100. Other keys have the weight 1.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub fairness_weights: BTreeMap<Box<str>, u8>,
    /// The number of shards in the cluster, to [spread](crate::spread) the queue. 0 keeps it in its home.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<u16>,
}

/// How long the ended tasks of a queue are kept, on the schedule clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct OwnRetention {
    /// Tasks for which no other field is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub all: Option<Millis>,
    /// Completed tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed: Option<Millis>,
    /// Failed and cancelled tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<Millis>,
    /// Dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead: Option<Millis>,
}

/// The delays between the attempts of a queue's tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct OwnBackoff {
    /// The growth of the delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<BackoffPolicy>,
    /// The delay after the first failure, before jitter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<Millis>,
    /// The maximum delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<Millis>,
    /// An inherited maximum is raised to `base`. Versions before 0.4 stored none of this, and let the maximum win.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_base: bool,
}

/// The length of a queue's leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct OwnLease {
    /// Length if a claim requests none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<Millis>,
    /// Minimum length.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<Millis>,
    /// Maximum length.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<Millis>,
}

/// The limits of a queue. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct QueueLimits {
    /// Delayed and ready tasks. Further ones are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<u64>,
    /// Size of a payload in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_bytes: Option<u64>,
    /// Leases at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<u64>,
    /// Holders of leases at one time. A holder is a worker with its instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumers: Option<u64>,
    /// How fast tasks may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// Delayed and ready tasks with the same fairness key. Further ones are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_per_key: Option<u64>,
    /// Leases of tasks with the same fairness key at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight_per_key: Option<u64>,
    /// How fast tasks with the same fairness key may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_key: Option<Rate>,
}

/// The limits of all queues of a tenant together. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    /// Leases at one time.
    pub in_flight: Option<u64>,
    /// How fast tasks may start.
    pub rate: Option<Rate>,
}

/// How much the live tasks of a tenant may occupy in a shard. `None` means the default for all tenants, or no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Delayed, ready and leased tasks.
    pub tasks: Option<u64>,
    /// The payloads of these tasks together, in bytes.
    pub bytes: Option<u64>,
}

/// How much the live tasks of a tenant occupy in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Delayed, ready and leased tasks.
    pub tasks: u64,
    /// The payloads of these tasks together, in bytes, whether they are in memory or only in the checkpoint.
    pub bytes: u64,
}

/// The quota of a tenant in a shard, with its usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaView {
    /// The quota that was set for the tenant.
    pub own: Quota,
    /// The quota in force: `own`, completed with the default for all tenants.
    pub effective: Quota,
    /// The usage.
    pub usage: Usage,
}

impl Quota {
    /// The name of the tenant whose quota is the default for all tenants. No client can have it.
    pub const DEFAULT_TENANT: &'static str = "*";
}

impl QuotaView {
    /// Checks whether the tenant may have a further task.
    ///
    /// # Errors
    /// The tenant has reached its quota of tasks or of bytes.
    pub fn check_task(&self) -> Result<(), Rejection> {
        match self.effective.tasks {
            Some(most) if self.usage.tasks >= most => Err(Rejection::TaskQuota { most }),
            _ => self.check_bytes(),
        }
    }

    /// Checks whether the payloads of the tenant may grow. The size of the growth does not matter, so that a large
    /// payload is not refused forever while small ones pass.
    pub(crate) fn check_bytes(&self) -> Result<(), Rejection> {
        match self.effective.bytes {
            Some(most) if self.usage.bytes >= most => Err(Rejection::ByteQuota { most }),
            _ => Ok(()),
        }
    }
}

/// How fast tasks may start: in any time, at most `burst`, plus `starts` for each `period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rate {
    /// Starts in a period, 1 to 1,000,000,000.
    #[serde(rename = "perMinute")]
    pub starts: u32,
    /// Starts without a pause, 1 to 1,000,000,000. Its product with the period is below 2^63.
    pub burst: u32,
    /// The period, at least 1 ms.
    #[serde(default = "minute", skip_serializing_if = "is_minute")]
    pub period: Millis,
}

impl Rate {
    /// The default period.
    pub const MINUTE: Millis = Millis(60_000);

    /// Returns a rate whose period is a minute.
    pub const fn per_minute(starts: u32, burst: u32) -> Rate {
        Rate { starts, burst, period: Rate::MINUTE }
    }
}

fn minute() -> Millis {
    Rate::MINUTE
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_minute(period: &Millis) -> bool {
    *period == Rate::MINUTE
}

/// The policy of a queue with its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyView {
    /// The policy.
    pub policy: Arc<QueuePolicy>,
    /// 1 for a new policy, and one more for every change.
    pub version: u64,
    /// When the policy was created.
    pub created_at: ScheduleTime,
    /// When it was last changed.
    pub updated_at: ScheduleTime,
}

impl OwnBackoff {
    /// Returns the delays between attempts. `general` has those that this value does not set.
    pub(crate) fn over(&self, general: Backoff) -> Backoff {
        let base = self.base.unwrap_or(general.base);
        let inherited = if self.keeps_base { general.max.max(base) } else { general.max };
        Backoff { policy: self.policy.unwrap_or(general.policy), base, max: self.max.unwrap_or(inherited) }
    }
}

impl QueueLimits {
    /// Returns whether a limit counts leased tasks, their workers or their starts.
    pub fn counts_leases(&self) -> bool {
        let QueueLimits {
            pending: _,
            payload_bytes: _,
            pending_per_key: _,
            in_flight,
            consumers,
            in_flight_per_key,
            rate,
            rate_per_key,
        } = self;
        in_flight.or(*consumers).or(*in_flight_per_key).is_some() || rate.or(*rate_per_key).is_some()
    }
}

impl QueuePolicy {
    /// Returns the policy as JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a policy consists of JSON values")
    }

    /// Reads the output of [`QueuePolicy::to_json`].
    ///
    /// # Errors
    /// This version does not know a field, or the text is not a policy.
    pub fn from_json(text: &str) -> Result<QueuePolicy, Malformed> {
        serde_json::from_str(text).map_err(|_| Malformed)
    }

    /// Returns whether a spread queue can have this policy. No shard could enforce a limit that counts tasks.
    pub fn allows_spreading(&self) -> bool {
        self.spread != Some(0) && QueueLimits { payload_bytes: None, ..self.limits } == QueueLimits::default()
    }

    /// Returns the priority of a new task: the highest tier that is not above `asked`, or else the lowest tier. Tier 10
    /// acts as 9.
    pub fn priority(&self, asked: u8) -> u8 {
        let tiers = || self.priority_tiers.iter().map(|tier| (*tier).min(9));
        let tier = tiers().filter(|tier| *tier <= asked).max().or_else(|| tiers().min());
        tier.unwrap_or(asked)
    }

    /// Returns the maximum number of attempts of a new task.
    pub fn attempts(&self, asked: Option<u32>, general: &Policy) -> u32 {
        let limit = self.max_attempts.unwrap_or(ATTEMPTS_MAX);
        asked.or(self.max_attempts).unwrap_or(general.max_attempts).min(limit)
    }

    /// Returns how long a task that ended in `state` is kept.
    pub(crate) fn kept_for(&self, state: State) -> Option<Millis> {
        let own = match state {
            State::Completed => self.retention.completed,
            State::Dead => self.retention.dead,
            _ => self.retention.failed,
        };
        own.or(self.retention.all)
    }

    /// Returns the bounds for the length of a new lease. The queue's own bounds win over general ones that contradict
    /// them.
    pub fn lease(&self, general: &Policy) -> LeaseBounds {
        let own = &self.lease;
        let general = general.lease;
        let min = own.min.unwrap_or(general.min);
        let max = own.max.unwrap_or(general.max.max(min)).min(self.max_run.unwrap_or(Millis::MAX));
        LeaseBounds { default: own.default.unwrap_or(general.default), min: min.min(max), max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_reads_back_and_unknown_fields_are_refused() {
        let policy = QueuePolicy {
            priority_tiers: vec![0, 5],
            max_run: Some(Millis(90)),
            limits: QueueLimits { rate: Some(Rate::per_minute(60, 3)), ..QueueLimits::default() },
            ..QueuePolicy::default()
        };
        assert_eq!(QueuePolicy::from_json(&policy.to_json()), Ok(policy));
        assert_eq!(QueuePolicy::from_json("{}"), Ok(QueuePolicy::default()));
        assert_eq!(QueuePolicy::from_json(r#"{"limits":{"colours":7}}"#), Err(Malformed));
    }

    #[test]
    fn a_new_task_gets_the_highest_tier_that_is_not_above_its_priority() {
        let of = |tiers: &[u8]| {
            let policy = QueuePolicy { priority_tiers: tiers.into(), ..QueuePolicy::default() };
            [0, 4, 5, 9].map(|asked| policy.priority(asked))
        };
        assert_eq!(of(&[]), [0, 4, 5, 9]);
        assert_eq!(of(&[2, 5, 7]), [2, 2, 5, 7]);
        assert_eq!(of(&[10]), [9, 9, 9, 9]);
        assert_eq!(of(&[0, 10]), [0, 0, 0, 9]);
    }
}
