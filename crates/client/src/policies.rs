//! The types of policies and limits.
//!
//! Programs construct and destructure these types, so they cannot get further fields.
//! [`QueueLimits`](crate::QueueLimits) and [`TenantPolicy`](crate::TenantPolicy) have the most.

use api::v1;
use serde::{Deserialize, Serialize};

/// The policy of a queue.
pub type QueuePolicy = v1::TopicPolicy<v1::QueueLimits>;

/// The policy of a queue and its version.
pub type VersionedPolicy = v1::Topic<QueuePolicy>;

/// A [`QueuePolicy`] without rates below one start a minute.
pub type TopicPolicy = v1::TopicPolicy<TopicLimits>;

/// A [`TopicPolicy`] and its version.
pub type Topic = v1::Topic<TopicPolicy>;

/// The limits in a [`TopicPolicy`]. An absent field means no limit; the server refuses 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicLimits {
    /// Maximum number of ready and delayed tasks. The server refuses further ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pending: Option<i64>,
    /// Maximum number of leased tasks at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<i64>,
    /// How many tasks can start in a minute, on average.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_per_minute: Option<i64>,
    /// How many tasks can start at once after a quiet time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_burst: Option<i64>,
    /// Maximum size of a payload in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_payload_bytes: Option<i64>,
    /// Maximum number of leased tasks with the same fairness key at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight_per_key: Option<i64>,
    /// How many tasks with the same fairness key can start in a minute, on average.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_per_minute_per_key: Option<i64>,
    /// How many tasks with the same fairness key can start at once after a quiet time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_burst_per_key: Option<i64>,
}

impl v1::Limits for TopicLimits {}

/// A [`TenantPolicy`](crate::TenantPolicy) without rates below one start a minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantLimits {
    /// Maximum number of leased tasks at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<i64>,
    /// How many tasks can start in a minute, on average.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_per_minute: Option<i64>,
    /// How many tasks can start at once after a quiet time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_burst: Option<i64>,
}
