//! Values with an expiry, and sets of them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::json::{Any, Int, Seconds, Text};
use crate::json_object;

/// Maximum length of a key, or of the name of a member, in bytes.
pub const KEY_BYTES_MAX: usize = 200;

/// Maximum number of keys or members in a request.
pub const KEYS_MAX: usize = 500;

json_object! {
    /// A value to store.
    #[schemars(rename = "PutValue", deny_unknown_fields)]
    pub struct PutValueBody<'a> {
        /// The key of the value, or with `member`, of the set.
        #[schemars(required, length(min = 1, max = KEY_BYTES_MAX))]
        key: Text<'a> = "key",
        /// The name of a member of the set.
        #[schemars(length(min = 1, max = KEY_BYTES_MAX))]
        member: Text<'a> = "member",
        /// What the member adds to the sum of the set, in 32 bits. Default: 0.
        weight: Int = "weight",
        /// Any JSON, up to `limits.maxPayloadBytes`. Default: null.
        value: Any<'a> = "value",
        /// The time until it expires, up to ten years.
        #[schemars(required)]
        ttl: Seconds = "ttlSeconds",
        /// Whether later writes leave it unchanged. It can still be deleted.
        is_final: bool = "final",
        ..unknown
    }
}

json_object! {
    /// A value, or members of a set, to delete.
    #[schemars(rename = "DeleteValues", deny_unknown_fields)]
    pub struct DeleteValuesBody<'a> {
        /// The key of the value, or with `members`, of the set.
        #[schemars(required)]
        key: Text<'a> = "key",
        /// The names of the members.
        #[schemars(length(min = 1, max = KEYS_MAX))]
        members: Vec<Text<'a>> = "members",
        /// Later versions stay.
        #[schemars(range(min = 0))]
        version_max: Int = "maxVersion",
        ..unknown
    }
}

json_object! {
    /// Values and members to delete by their age.
    #[schemars(rename = "CleanUpValues", deny_unknown_fields)]
    pub struct CleanUpValuesBody<'a> {
        /// They were written at least this long ago. Those from before version 0.6 have no age; only 0 selects them.
        #[schemars(required, range(min = 0))]
        older_than: Seconds = "olderThanSeconds",
        /// `nextCursor` of the previous response. The age counts from the first request.
        cursor: Text<'a> = "cursor",
        ..unknown
    }
}

/// The result of one step of a deletion of values.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct ValuesCleanedUp {
    /// The number of deleted values and members.
    pub deleted: u64,
    /// The number of those that were kept because they have no age.
    pub kept: u64,
    /// The `cursor` of the next request. The last response has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

json_object! {
    /// Values to read.
    #[schemars(rename = "ReadValues", deny_unknown_fields)]
    pub struct ReadValuesBody<'a> {
        /// The keys.
        #[schemars(required, length(min = 1, max = KEYS_MAX))]
        keys: Vec<Text<'a>> = "keys",
        /// The longest wait while the first key has the version `knownVersion`.
        #[schemars(range(min = 0, max = 60))]
        wait: Seconds = "waitSeconds",
        /// Default: 0, which stands for no value.
        #[schemars(range(min = 0))]
        known: Int = "knownVersion",
        ..unknown
    }
}

json_object! {
    /// A set to read.
    #[schemars(rename = "ReadMembers", deny_unknown_fields)]
    pub struct ReadMembersBody<'a> {
        /// The key of the set.
        #[schemars(required)]
        key: Text<'a> = "key",
        /// `next` of the previous response.
        #[schemars(range(min = 0))]
        after: Int = "after",
        ..unknown
    }
}

/// The outcome of a write.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ValueWritten {
    /// Whether the value or the member did not exist.
    pub created: bool,
    /// The sum of the set directly after the member has got its weight, so the same for a repeat. Expired members
    /// still count.
    pub sum: i64,
}

/// Values in the order of their keys, or members in the order of their versions.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoredValues {
    /// The values.
    pub values: Vec<StoredValue>,
    /// Present if the response is full: the index of the first key that it lacks, or `after` for further members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// A value or a member.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoredValue {
    /// It grows with each write. 0: the key has no value.
    pub version: u64,
    /// The JSON that was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
    /// The name of the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The weight of the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<i32>,
}
