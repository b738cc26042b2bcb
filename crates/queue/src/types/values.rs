//! Values that a tenant stores under keys until they expire, and sets of such values.

use std::sync::Arc;

use base::Millis;

use crate::types::idempotency::digest;

/// Maximum number of members in an answer, and of values that one entry removes after their expiry.
pub const PAGE_MAX: usize = 500;

/// The size of the rows and index entries of a value without its texts, in bytes.
pub const VALUE_BYTES: usize = 160;

/// The digest of the name of a value, a set or a member, with its tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueId(pub(crate) [u8; 16]);

impl ValueId {
    /// Returns the id of the value `key`, or of a member of the set `key`.
    pub fn of(tenant: &str, key: &str, member: Option<&str>) -> ValueId {
        ValueId(digest(&[tenant.as_bytes(), key.as_bytes(), member.unwrap_or_default().as_bytes()]))
    }

    /// Returns the id of the set `key`. A value with the same key is independent of it.
    pub fn of_set(tenant: &str, key: &str) -> ValueId {
        ValueId(digest(&[tenant.as_bytes(), key.as_bytes()]))
    }

    /// Returns the key of its row.
    pub(crate) fn row(self) -> i64 {
        (u128::from_le_bytes(self.0) as i64) & i64::MAX
    }
}

/// Stores a value or a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PutValue<'a> {
    /// The tenant.
    pub tenant: &'a str,
    /// The key of the value or of the set.
    pub key: &'a str,
    /// The name of the member. It is not empty.
    pub member: Option<&'a str>,
    /// What the member adds to the sum of its set.
    pub weight: i32,
    /// JSON.
    pub value: &'a [u8],
    /// The time until it expires, on the lease clock. The expiry is rounded up to a whole second.
    pub lifetime: Millis,
    /// Whether later operations of this kind leave it unchanged.
    pub is_final: bool,
}

impl PutValue<'_> {
    /// Returns what it counts among the stored bytes of its tenant.
    pub fn bytes(&self) -> usize {
        VALUE_BYTES + self.key.len() + self.member.map_or(0, str::len) + self.value.len()
    }
}

/// Deletes a value, or members of a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteValues<'a> {
    /// The tenant.
    pub tenant: &'a str,
    /// The key of the value or of the set.
    pub key: &'a str,
    /// The members. Empty: the value.
    pub members: Vec<&'a str>,
    /// Later versions stay.
    pub version_max: u64,
}

impl DeleteValues<'_> {
    pub(crate) fn ids(&self) -> impl Iterator<Item = ValueId> {
        let members = self.members.iter().copied().map(Some).chain(self.members.is_empty().then_some(None));
        members.map(|member| ValueId::of(self.tenant, self.key, member))
    }
}

/// The outcome of [`PutValue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Whether the value or the member did not exist.
    pub is_new: bool,
    /// The sum of the set directly after the member has got its weight. So a repeat has the same sum.
    pub sum: i64,
}

/// A query for values.
#[derive(Clone, Debug)]
pub enum ValuesOf {
    /// The answer has an item for each id.
    Keys {
        /// The values.
        ids: Arc<[ValueId]>,
        /// The query can wait while the first value has this version, or with 0, does not exist.
        known: u64,
    },
    /// The members of a set, in the order of their versions.
    Set {
        /// The set.
        id: ValueId,
        /// The version after which the page begins.
        after: u64,
    },
}

/// The answer to [`ValuesOf`].
#[derive(Clone, Debug, Default)]
pub struct ValuePage {
    /// The values.
    pub values: Vec<ValueView>,
    /// The version after which the set continues.
    pub next: Option<u64>,
}

/// A value, or with the version 0, its absence.
#[derive(Clone, Debug, Default)]
pub struct ValueView {
    /// Its id.
    pub id: ValueId,
    /// It grows with each write in the shard, and is the key of the row with the content.
    pub version: u64,
    /// See [`PutValue::weight`].
    pub weight: i32,
    /// See [`PutValue::bytes`].
    pub bytes: u32,
    /// The row with its content, if the checkpoint may lack it.
    pub unsaved: Option<Arc<[u8]>>,
}
