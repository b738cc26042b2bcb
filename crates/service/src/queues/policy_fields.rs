//! Converts the policy of a queue between the API and the state machine.

use std::collections::BTreeMap;

use api::v1::limits::ATTEMPT_SECONDS_MAX;
use api::v1::resources::{
    CONSUMERS_MAX, LEASE_SECONDS_MAX, LIMIT_MAX, POLICY_ATTEMPTS_MAX, RETENTION_SECONDS_MAX, WEIGHT_MAX, WEIGHTS_MAX,
    WINDOW_SECONDS_MAX,
};
use api::v1::{Topic, TopicLease, TopicLimits, TopicPolicy, TopicRetention};
use api::{ApiResult, Problem};
use base::Millis;
use config::settings::Names;
use queue::queue_policy::{OwnLease, OwnRetention, PolicyView, QueueLimits, QueuePolicy};

use crate::options::is_key;
use crate::queues::backoff::{backoff_to_api, read_backoff};
use crate::queues::ranges::{broken, count, length, limit, rate_to_api, read_rate, seconds};

const LEASE_MAX: Millis = Millis(LEASE_SECONDS_MAX * 1000);

const TIERS_RULE: &str = "have 1 to 10 different numbers from 0 to 10";
const ATTEMPTS_RULE: &str = "be between 1 and 100";
const LABEL_RULE: &str =
    "be a name other than topicName, with 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'";

/// Refuses a policy without the fields that codeQ requires.
pub(super) fn check_required(topic: &TopicPolicy) -> ApiResult<()> {
    let missing = match topic {
        _ if topic.priority_tiers.is_empty() => broken("priorityTiers", TIERS_RULE),
        _ if topic.max_attempts == 0 => broken("maxAttempts", ATTEMPTS_RULE),
        _ if topic.dead_letter_topic_ref.is_empty() => broken("deadLetterTopicRef", LABEL_RULE),
        _ => return Ok(()),
    };
    let hint = "PATCH changes single fields, and requires none. PUT requires this one for the clients of codeQ, unless \
                the request has the header Codeq-Payload: json";
    Err(Box::new(Problem { hint: Some(hint.into()), ..*missing }))
}

/// Checks a policy. `payload_most` is the limit of the server for payloads.
pub(super) fn read_policy(topic: &TopicPolicy, name: &str, payload_most: usize) -> ApiResult<QueuePolicy> {
    let TopicPolicy { priority_tiers: tiers, retention, backoff, lease, limits, .. } = topic;
    let mut priority_tiers: Vec<u8> =
        tiers.iter().filter_map(|tier| u8::try_from(*tier).ok().filter(|tier| *tier <= 10)).collect();
    priority_tiers.sort_unstable();
    priority_tiers.dedup();
    if priority_tiers.len() != tiers.len() {
        return Err(broken("priorityTiers", TIERS_RULE));
    }
    let attempts = count("maxAttempts", topic.max_attempts, POLICY_ATTEMPTS_MAX)
        .map_err(|_| broken("maxAttempts", ATTEMPTS_RULE))?;
    let max_attempts = attempts.map(|attempts| attempts as u32);
    let label = &topic.dead_letter_topic_ref;
    if label == name || !(label.is_empty() || Names::Plain.check(label).is_ok()) {
        return Err(broken("deadLetterTopicRef", LABEL_RULE));
    }
    let kept = |field: &str, seconds: i64| {
        Ok::<_, Box<Problem>>(count(field, seconds, RETENTION_SECONDS_MAX)?.map(|seconds| Millis(seconds * 1000)))
    };
    let retention = OwnRetention {
        all: kept("retentionSeconds", topic.retention_seconds)?,
        completed: kept("retention.completedSeconds", retention.completed_seconds)?,
        failed: kept("retention.failedSeconds", retention.failed_seconds)?,
        dead: kept("retention.deadLetteredSeconds", retention.dead_lettered_seconds)?,
    };
    let backoff = read_backoff("backoff", backoff)?;
    let shortest = Millis(100);
    let min = length("lease.minSeconds", lease.min_seconds, shortest..=LEASE_MAX)?;
    let max = length("lease.maxSeconds", lease.max_seconds, min.unwrap_or(shortest)..=LEASE_MAX)?;
    let default = min.unwrap_or(shortest)..=max.unwrap_or(LEASE_MAX);
    let default = length("lease.defaultSeconds", lease.default_seconds, default)?;
    let rate = [
        ("limits.claimsPerMinute", limits.claims_per_minute),
        ("limits.claimIntervalSeconds", limits.claim_interval_seconds),
        ("limits.claimBurst", limits.claim_burst),
    ];
    let rate_per_key = [
        ("limits.claimsPerMinutePerKey", limits.claims_per_minute_per_key),
        ("limits.claimIntervalSecondsPerKey", limits.claim_interval_seconds_per_key),
        ("limits.claimBurstPerKey", limits.claim_burst_per_key),
    ];
    let limits = QueueLimits {
        pending: limit("limits.maxPending", limits.max_pending, LIMIT_MAX)?,
        payload_bytes: limit("limits.maxPayloadBytes", limits.max_payload_bytes, payload_most as u64)?,
        in_flight: limit("limits.maxInFlight", limits.max_in_flight, LIMIT_MAX)?,
        // codeQ's clients send 0 for no limit.
        consumers: count("maxConsumers", topic.max_consumers, CONSUMERS_MAX)?,
        rate: read_rate(rate)?,
        pending_per_key: limit("limits.maxPendingPerKey", limits.max_pending_per_key, LIMIT_MAX)?,
        in_flight_per_key: limit("limits.maxInFlightPerKey", limits.max_in_flight_per_key, LIMIT_MAX)?,
        rate_per_key: read_rate(rate_per_key)?,
    };
    let weight = |(key, weight): (&String, &i64)| {
        let weight = u8::try_from(*weight).ok().filter(|weight| (1..=WEIGHT_MAX).contains(weight) && is_key(key));
        weight.map(|weight| (Box::<str>::from(key.as_str()), weight))
    };
    let weights: Option<BTreeMap<Box<str>, u8>> = topic.fairness_weights.iter().map(weight).collect();
    let fairness_weights = weights.filter(|weights| weights.len() <= WEIGHTS_MAX);
    let fairness_weights = fairness_weights.ok_or_else(|| {
        broken("fairnessWeights", "have at most 1000 fairness keys, each with a weight between 1 and 100")
    })?;
    Ok(QueuePolicy {
        priority_tiers,
        max_attempts,
        dead_letter_topic: label.as_str().into(),
        retention,
        backoff,
        lease: OwnLease { default, min, max },
        max_run: length("maxRunSeconds", topic.max_run_seconds, Millis(1)..=Millis(ATTEMPT_SECONDS_MAX * 1000))?,
        idempotency_window: length(
            "idempotencyWindowSeconds",
            topic.idempotency_window_seconds,
            Millis(60_000)..=Millis(WINDOW_SECONDS_MAX * 1000),
        )?,
        limits,
        fairness_weights,
        spread: None,
    })
}

/// Returns the policy of a queue with its version.
pub(super) fn topic_to_api(tenant: &str, name: &str, view: &PolicyView) -> Topic {
    let time = |ms: u64| String::from_utf8_lossy(&api::time::format(ms)).into_owned();
    Topic {
        topic_id: format!("{tenant}.{name}"),
        tenant_id: tenant.into(),
        topic_name: name.into(),
        policy: policy_to_api(&view.policy),
        version: view.version,
        created_at: time(view.created_at.0),
        updated_at: time(view.updated_at.0),
    }
}

/// The inverse of [`read_policy`].
pub(super) fn policy_to_api(policy: &QueuePolicy) -> TopicPolicy {
    let number = |value: Option<u64>| value.unwrap_or_default() as i64;
    let limit = |value: Option<u64>| value.map(|value| value as i64);
    let whole = |length: Option<Millis>| number(length.map(|length| length.0 / 1000));
    let QueuePolicy { retention, backoff, lease, limits, .. } = policy;
    let [claims_per_minute, claim_interval_seconds, claim_burst] = rate_to_api(limits.rate);
    let [claims_per_minute_per_key, claim_interval_seconds_per_key, claim_burst_per_key] =
        rate_to_api(limits.rate_per_key);
    TopicPolicy {
        priority_tiers: policy.priority_tiers.iter().map(|tier| (*tier).into()).collect(),
        max_attempts: policy.max_attempts.unwrap_or_default().into(),
        dead_letter_topic_ref: policy.dead_letter_topic.to_string(),
        retention_seconds: whole(retention.all),
        max_consumers: number(limits.consumers),
        retention: TopicRetention {
            completed_seconds: whole(retention.completed),
            failed_seconds: whole(retention.failed),
            dead_lettered_seconds: whole(retention.dead),
        },
        backoff: backoff_to_api(backoff),
        lease: TopicLease {
            default_seconds: seconds(lease.default),
            min_seconds: seconds(lease.min),
            max_seconds: seconds(lease.max),
        },
        max_run_seconds: seconds(policy.max_run),
        idempotency_window_seconds: seconds(policy.idempotency_window),
        limits: TopicLimits {
            max_pending: limit(limits.pending),
            max_in_flight: limit(limits.in_flight),
            claims_per_minute,
            claim_interval_seconds,
            claim_burst,
            max_payload_bytes: limit(limits.payload_bytes),
            max_pending_per_key: limit(limits.pending_per_key),
            max_in_flight_per_key: limit(limits.in_flight_per_key),
            claims_per_minute_per_key,
            claim_interval_seconds_per_key,
            claim_burst_per_key,
        },
        fairness_weights: policy
            .fairness_weights
            .iter()
            .map(|(key, weight)| (key.to_string(), (*weight).into()))
            .collect(),
        spread: policy.spread.map(|shards| shards > 0),
    }
}

#[cfg(test)]
mod tests {
    use api::Code;
    use serde_json::{Value, json};

    use super::*;

    fn read(body: &Value) -> ApiResult<QueuePolicy> {
        let topic = serde_json::from_value(body.clone()).expect("it has the fields of a policy");
        check_required(&topic)?;
        read_policy(&topic, "mail", 65_536)
    }

    fn least() -> Value {
        json!({"priorityTiers": [5, 0], "maxAttempts": 3, "deadLetterTopicRef": "dead"})
    }

    /// Goal: every field is kept, and the answer shows what was set.
    #[test]
    fn a_policy_is_shown_as_it_was_set() {
        let mut whole = json!({
            "priorityTiers": [0, 5], "maxAttempts": 3, "deadLetterTopicRef": "dead",
            "retentionSeconds": 60, "maxConsumers": 2,
            "retention": {"completedSeconds": 1, "failedSeconds": 2, "deadLetteredSeconds": 3},
            "backoff": {"policy": "fixed", "baseSeconds": 0.5, "maxSeconds": 7},
            "lease": {"defaultSeconds": 30, "minSeconds": 0.1, "maxSeconds": 60},
            "maxRunSeconds": 90, "idempotencyWindowSeconds": 60,
            "limits": {"maxPending": 4, "maxInFlight": 5, "claimsPerMinute": 6, "claimBurst": 7,
                "maxPayloadBytes": 65536, "maxInFlightPerKey": 8, "claimsPerMinutePerKey": 9, "claimBurstPerKey": 10,
                "maxPendingPerKey": 11},
            "fairnessWeights": {"a": 3},
        });
        for policy in [whole.clone(), json!({"priorityTiers": [0, 5], "maxAttempts": 3, "deadLetterTopicRef": "dead"})]
        {
            assert_eq!(
                serde_json::to_value(policy_to_api(&read(&policy).expect("it is valid"))).expect("it is JSON"),
                policy
            );
        }
        whole["priorityTiers"] = json!([5, 0]);
        assert_eq!(read(&whole).expect("it is valid").priority_tiers, [0, 5]);
    }

    #[test]
    fn invalid_values_are_refused_with_their_field() {
        for (field, value) in [
            ("priorityTiers", json!([])),
            ("priorityTiers", json!([1, 1])),
            ("priorityTiers", json!([11])),
            ("priorityTiers", json!([-1])),
            ("maxAttempts", json!(0)),
            ("maxAttempts", json!(101)),
            ("deadLetterTopicRef", json!("")),
            ("deadLetterTopicRef", json!("mail")),
            ("deadLetterTopicRef", json!("a b")),
            ("retentionSeconds", json!(-1)),
            ("retentionSeconds", json!(2_147_483_648_i64)),
            ("maxConsumers", json!(10_001)),
            ("retention.failedSeconds", json!(-1)),
            ("backoff.policy", json!("random")),
            ("backoff.baseSeconds", json!(604_801)),
            ("backoff.maxSeconds", json!(-0.5)),
            ("lease.minSeconds", json!(0.05)),
            ("lease.maxSeconds", json!(604_801)),
            ("lease.defaultSeconds", json!(1e300)),
            ("maxRunSeconds", json!(2_592_001)),
            ("maxRunSeconds", json!(0.0001)),
            ("idempotencyWindowSeconds", json!(59)),
            ("limits.maxPending", json!(-1)),
            ("limits.maxInFlight", json!(0)),
            ("limits.maxInFlightPerKey", json!(0)),
            ("limits.maxPendingPerKey", json!(0)),
            ("limits.claimsPerMinute", json!(0)),
            ("fairnessWeights", json!({"a": 0})),
            ("fairnessWeights", json!({"a": 101})),
            ("fairnessWeights", json!({"": 1})),
            ("limits.maxInFlight", json!(1_000_000_001)),
            ("limits.maxPayloadBytes", json!(65_537)),
        ] {
            let mut policy = least();
            match field.split_once('.') {
                Some((part, field)) => policy[part] = json!({field: value}),
                None => policy[field] = value.clone(),
            }
            let problem = read(&policy).expect_err("it breaks a rule");
            assert_eq!((problem.code, problem.field.as_deref()), (Code::PolicyInvalid, Some(field)), "{value}");
            assert!(problem.error_text().starts_with(&format!("invalid {field}: must ")), "{}", problem.error_text());
        }
        for (part, value, field) in [
            ("lease", json!({"minSeconds": 10, "maxSeconds": 5}), "lease.maxSeconds"),
            ("lease", json!({"minSeconds": 10, "defaultSeconds": 5}), "lease.defaultSeconds"),
            ("backoff", json!({"baseSeconds": 10, "maxSeconds": 5}), "backoff.maxSeconds"),
            ("limits", json!({"claimIntervalSeconds": 600}), "limits.claimBurst"),
            ("limits", json!({"claimIntervalSeconds": 2_678_401, "claimBurst": 1}), "limits.claimIntervalSeconds"),
            ("limits", json!({"claimIntervalSeconds": 600, "claimsPerMinute": 1}), "limits.claimIntervalSeconds"),
            ("limits", json!({"claimBurst": 5}), "limits.claimsPerMinute"),
            ("limits", json!({"claimsPerMinute": 5}), "limits.claimBurst"),
            ("limits", json!({"claimsPerMinutePerKey": 5}), "limits.claimBurstPerKey"),
        ] {
            let mut policy = least();
            policy[part] = value;
            assert_eq!(read(&policy).expect_err("it is contradictory").field.as_deref(), Some(field));
        }
    }
}
