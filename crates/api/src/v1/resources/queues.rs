//! Queues.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use crate::time::Time;
use crate::v1::topic::{TenantLimits, Topic, TopicPolicy};

/// The statistics of a queue. A queue that has never had a task is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Queue {
    /// The name of the queue.
    pub command: String,
    /// The tenant.
    pub tenant_id: String,
    /// The number of tasks that workers can claim.
    pub ready: u64,
    /// The number of tasks that wait for their time.
    pub delayed: u64,
    /// The number of delayed tasks that wait for a retry.
    pub retrying: u64,
    /// The number of tasks that workers hold.
    pub in_progress: u64,
    /// The number of dead letters.
    pub dlq: u64,
    /// The number of ready tasks for each priority from 0 to 9.
    pub ready_by_priority: [u64; 10],
    /// The longest time for which a task has been ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_ready_age_ms: Option<u64>,
    /// When the next delayed task becomes ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_due_at: Option<Time>,
    /// The number of workers that hold tasks.
    pub consumers: u64,
    /// The number of claims that wait on this node.
    pub waiters: u64,
    /// The number of tasks that were created so far.
    pub enqueued_total: u64,
    /// The number of tasks that have completed so far.
    pub completed_total: u64,
    /// The number of tasks that have failed so far.
    pub failed_total: u64,
    /// The number of tasks that have become dead letters so far.
    pub dead_total: u64,
    /// The number of deliveries so far.
    pub claimed_total: u64,
    /// The number of tasks that were cancelled so far.
    pub cancelled_total: u64,
    /// The number of leases that have expired so far.
    pub expired_total: u64,
    /// The shard that stores the queue. For a spread queue, the one with its policy and its keys.
    pub shard: u16,
    /// Whether its new tasks are spread over all shards.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
    /// New tasks per second, over the last 10 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_per_second: Option<PerSecond>,
    /// Ended tasks per second, over the last 10 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub out_per_second: Option<PerSecond>,
    /// The last five minutes. Only with `include=series`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub series: Option<QueueSeries>,
    /// The ready tasks by age. Only with `include=ages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_ages: Option<Vec<ReadyAge>>,
    /// Whether a part of `readyAges` is an estimate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ready_ages_estimated: bool,
    /// Whether claims skip the queue.
    pub paused: bool,
    /// The end of the pause, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_until: Option<Time>,
    /// The reason of the pause.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pause_reason: String,
    /// The subject of the token that paused the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_by: Option<String>,
    /// The time of the last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Time>,
}

/// A rate per second, with at most one decimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct PerSecond(
    /// The count in 10 seconds.
    #[schemars(with = "f64")]
    pub u64,
);

impl Serialize for PerSecond {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PerSecond(count) = *self;
        if count.is_multiple_of(10) {
            serializer.serialize_u64(count / 10)
        } else {
            serializer.serialize_f64(count as f64 / 10.0)
        }
    }
}

impl<'de> Deserialize<'de> for PerSecond {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PerSecond, D::Error> {
        f64::deserialize(deserializer).map(|rate| PerSecond((rate * 10.0).round() as u64))
    }
}

/// The activity of a queue. Each list has one number for each interval, the oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct QueueSeries {
    /// The end of the last interval, in milliseconds since the Unix epoch.
    pub end: u64,
    /// The length of an interval.
    pub interval_ms: u64,
    /// Ready tasks at the end of the interval.
    pub ready: Vec<u32>,
    /// New tasks.
    pub created: Vec<u32>,
    /// Deliveries.
    pub claimed: Vec<u32>,
    /// Completed tasks.
    pub completed: Vec<u32>,
    /// Failed tasks.
    pub failed: Vec<u32>,
    /// New dead letters.
    pub dead: Vec<u32>,
}

/// The ready tasks in a range of ages.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct ReadyAge {
    /// The end of the range. The last range has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_to_ms: Option<u64>,
    /// The number of tasks.
    pub count: u64,
}

/// A page of queues.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct QueuePage {
    /// The queues.
    pub queues: Vec<Queue>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Whether the page may lack queues, because the search reached a limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// A whole policy. With the header `Codeq-Payload: json`, no field is required.
#[derive(Clone, Debug, JsonSchema)]
#[schemars(inline, extend("required" = ["priorityTiers", "maxAttempts", "deadLetterTopicRef"]))]
pub struct NewTopicPolicy(pub TopicPolicy);

/// The fields of a `TopicPolicy` to change. `null` removes a field.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct TopicChanges(#[schemars(schema_with = "changes_of_policy")] pub Map<String, Value>);

/// Returns the schema of a policy in which every member can be `null`.
fn changes_of_policy(_: &mut SchemaGenerator) -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let mut schema = settings.into_generator().subschema_for::<TopicPolicy>().to_value();
    allow_null_members(&mut schema);
    schema.try_into().expect("it is still an object")
}

fn allow_null_members(schema: &mut Value) {
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(members)) => members.values_mut().for_each(allow_null),
            ("additionalProperties", member @ Value::Object(_)) => allow_null(member),
            _ => {}
        }
    }
}

fn allow_null(member: &mut Value) {
    allow_null_members(member);
    if let Some(kind) = member["type"].as_str() {
        member["type"] = vec![kind, "null"].into();
    }
    if let Some(Value::Array(values)) = member.get_mut("enum")
        && !values.contains(&Value::Null)
    {
        values.push(Value::Null);
    }
}

/// A page of policies.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TopicPage {
    /// The policies, by the names of their queues.
    pub topics: Vec<Topic>,
    /// The limits of the tenant, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_limits: Option<TenantLimits>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Whether the page is short because the search reached a limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// The numbers of tasks in a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Depths {
    /// The name of the queue.
    pub command: String,
    /// Tasks that workers can claim.
    pub ready: u64,
    /// Tasks that wait for their time.
    pub delayed: u64,
    /// Tasks that workers hold.
    pub in_progress: u64,
    /// Dead letters.
    pub dlq: u64,
}

/// The lengths of codeQ's lists by their names, such as `codeq:q:mail:acme:pending:0`. Empty lists are left out.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(extend("additionalProperties" = {"type": "integer", "minimum": 1}))]
pub struct AllDepths(pub BTreeMap<String, u64>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_rate_has_no_decimal() {
        let rates = serde_json::to_string(&[0, 3, 20, 12_347].map(PerSecond)).expect("numbers are JSON values");
        assert_eq!(rates, "[0,0.3,2,1234.7]");
    }
}
