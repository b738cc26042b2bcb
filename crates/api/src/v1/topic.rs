//! Topics: the policies of queues, in requests and responses.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

use crate::v1::limits::{ATTEMPT_SECONDS_MAX, BACKOFF_SECONDS_MAX, CLAIM_INTERVAL_SECONDS_MAX, QUEUE_NAME_PATTERN};
use crate::v1::task::BackoffPolicy;

/// Maximum retention in seconds.
pub const RETENTION_SECONDS_MAX: u64 = 2_147_483_647;

/// Maximum value of a limit of a queue or a tenant.
pub const LIMIT_MAX: u64 = 1_000_000_000;

/// Maximum number of attempts in a policy.
pub const POLICY_ATTEMPTS_MAX: u64 = 100;

/// Maximum value of `maxConsumers`.
pub const CONSUMERS_MAX: u64 = 10_000;

/// Maximum weight of a fairness key.
pub const WEIGHT_MAX: u8 = 100;

/// Maximum number of fairness keys with a weight.
pub const WEIGHTS_MAX: usize = 1_000;

/// Maximum length of a lease.
pub const LEASE_SECONDS_MAX: u64 = 7 * 86_400;

/// Maximum time for which an idempotency key remains bound.
pub const WINDOW_SECONDS_MAX: u64 = 30 * 86_400;

/// The policy of a queue and its version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Topic {
    /// The tenant and the name of the queue, separated by a period.
    pub topic_id: String,
    /// The tenant.
    pub tenant_id: String,
    /// The name of the queue.
    #[schemars(pattern(QUEUE_NAME_PATTERN))]
    pub topic_name: String,
    /// The policy.
    pub policy: TopicPolicy,
    /// 1 for a new policy, and one more for every change.
    #[schemars(range(min = 1))]
    pub version: u64,
    /// When the policy was created, in RFC 3339 format.
    #[schemars(extend("format" = "date-time"))]
    pub created_at: String,
    /// When it was last changed, in RFC 3339 format.
    #[schemars(extend("format" = "date-time"))]
    pub updated_at: String,
}

/// The policy of a queue. A field that is 0, empty or absent leaves the decision to the settings of the server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TopicPolicy {
    /// The priorities of new tasks, 1 to 10 numbers from 0 to 10. A new task gets the highest one that is not above its
    /// own, or the lowest.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(length(min = 1, max = 10), inner(range(min = 0, max = 10)), extend("uniqueItems" = true))]
    pub priority_tiers: Vec<i64>,
    /// Maximum number of attempts, 1 to 100: the default for new tasks, and the most that they can have.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = POLICY_ATTEMPTS_MAX))]
    pub max_attempts: i64,
    /// The label of the queue's dead letters. Several queues can have the same one.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(pattern(QUEUE_NAME_PATTERN))]
    pub dead_letter_topic_ref: String,
    /// How long ended tasks are kept, in seconds.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 0, max = RETENTION_SECONDS_MAX))]
    pub retention_seconds: i64,
    /// Maximum number of workers that hold tasks of the queue at one time, up to 10,000.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 0, max = CONSUMERS_MAX))]
    pub max_consumers: i64,
    /// How long ended tasks are kept, by state. Takes precedence over `retentionSeconds`.
    #[serde(skip_serializing_if = "is_default")]
    pub retention: TopicRetention,
    /// The delays between attempts.
    #[serde(skip_serializing_if = "is_default")]
    pub backoff: TopicBackoff,
    /// The length of leases.
    #[serde(skip_serializing_if = "is_default")]
    pub lease: TopicLease,
    /// Maximum duration of an attempt, including extensions of its lease, up to 30 days.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = ATTEMPT_SECONDS_MAX))]
    pub max_run_seconds: f64,
    /// How long an idempotency key remains bound, 60 seconds to 30 days.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = WINDOW_SECONDS_MAX))]
    pub idempotency_window_seconds: f64,
    /// The limits of the queue.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: TopicLimits,
    /// How many tasks of a fairness key workers get in a round, 1 to 100. Other keys have the weight 1.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(extend(
        "maxProperties" = WEIGHTS_MAX,
        "additionalProperties" = {"type": "integer", "minimum": 1, "maximum": WEIGHT_MAX},
    ))]
    pub fairness_weights: BTreeMap<String, i64>,
    /// `true` spreads the queue over all shards, and makes its order approximate. `false` and every limit except
    /// `maxPayloadBytes` return it to one shard, or keep it there despite the setting `spreadQueues`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<bool>,
}

/// How long ended tasks are kept, in seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TopicRetention {
    /// Completed tasks.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 0, max = RETENTION_SECONDS_MAX))]
    pub completed_seconds: i64,
    /// Failed and cancelled tasks.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 0, max = RETENTION_SECONDS_MAX))]
    pub failed_seconds: i64,
    /// Dead letters.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 0, max = RETENTION_SECONDS_MAX))]
    pub dead_lettered_seconds: i64,
}

/// The delays between attempts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TopicBackoff {
    /// The growth of the delay, by a name of the setting `queue.backoff.policy`.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(extend("enum" = BackoffPolicy::NAMES))]
    pub policy: String,
    /// The delay after the first failure.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = BACKOFF_SECONDS_MAX))]
    pub base_seconds: f64,
    /// The maximum delay, up to 7 days. If it is 0, the inherited maximum applies, or `baseSeconds` if that is longer.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = BACKOFF_SECONDS_MAX))]
    pub max_seconds: f64,
}

/// The length of leases, 0.1 seconds to 7 days.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TopicLease {
    /// The length if a claim requests none.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = LEASE_SECONDS_MAX))]
    pub default_seconds: f64,
    /// The minimum length.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = LEASE_SECONDS_MAX))]
    pub min_seconds: f64,
    /// The maximum length.
    #[serde(skip_serializing_if = "is_default", serialize_with = "seconds")]
    #[schemars(range(min = 0, max = LEASE_SECONDS_MAX))]
    pub max_seconds: f64,
}

/// The limits of a queue. An absent field means no limit; the server refuses 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TopicLimits {
    /// Maximum number of ready and delayed tasks. The server refuses further ones.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_pending: Option<i64>,
    /// Maximum number of leased tasks at one time.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_in_flight: Option<i64>,
    /// How many tasks can start in a minute, on average.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub claims_per_minute: Option<i64>,
    /// Average time between the starts of two tasks, for rates below one a minute.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = CLAIM_INTERVAL_SECONDS_MAX))]
    pub claim_interval_seconds: Option<i64>,
    /// How many tasks can start at once after a quiet time.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub claim_burst: Option<i64>,
    /// Maximum size of a payload in bytes.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_payload_bytes: Option<i64>,
    /// Maximum number of ready and delayed tasks with the same fairness key. The server refuses its further ones.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_pending_per_key: Option<i64>,
    /// Maximum number of leased tasks with the same fairness key at one time.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_in_flight_per_key: Option<i64>,
    /// How many tasks with the same fairness key can start in a minute, on average.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub claims_per_minute_per_key: Option<i64>,
    /// Average time between the starts of two tasks with the same fairness key, for rates below one a minute.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = CLAIM_INTERVAL_SECONDS_MAX))]
    pub claim_interval_seconds_per_key: Option<i64>,
    /// How many tasks with the same fairness key can start at once after a quiet time.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub claim_burst_per_key: Option<i64>,
}

/// The limits of all queues of a tenant together. An absent field means no limit; the server refuses 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, expecting = "an object")]
#[schemars(deny_unknown_fields)]
pub struct TenantLimits {
    /// Maximum number of leased tasks at one time.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub max_in_flight: Option<i64>,
    /// How many tasks can start in a minute, on average.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub claims_per_minute: Option<i64>,
    /// Average time between the starts of two tasks, for rates below one a minute.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = CLAIM_INTERVAL_SECONDS_MAX))]
    pub claim_interval_seconds: Option<i64>,
    /// How many tasks can start at once after a quiet time.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    pub claim_burst: Option<i64>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes whole seconds without decimals.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn seconds<S: Serializer>(seconds: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    let whole = *seconds as i64;
    if whole as f64 == *seconds { serializer.serialize_i64(whole) } else { serializer.serialize_f64(*seconds) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a policy has no members that leave the decision to the settings, and reads back as it was written.
    #[test]
    fn a_policy_is_as_short_as_possible() {
        let policy = TopicPolicy {
            priority_tiers: vec![0, 5],
            max_attempts: 3,
            dead_letter_topic_ref: "dead".into(),
            max_run_seconds: 30.0,
            lease: TopicLease { min_seconds: 0.5, ..TopicLease::default() },
            ..TopicPolicy::default()
        };
        let text = serde_json::to_string(&policy).expect("it is JSON");
        let expected = concat!(
            r#"{"priorityTiers":[0,5],"maxAttempts":3,"deadLetterTopicRef":"dead","#,
            r#""lease":{"minSeconds":0.5},"maxRunSeconds":30}"#,
        );
        assert_eq!(text, expected);
        assert_eq!(serde_json::from_str::<TopicPolicy>(&text).expect("it was written here"), policy);
    }
}
