//! Values with an expiry. The key decides the shard, which also has all members of a set.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::v1::values::{
    CleanUpValuesBody, DeleteValuesBody, KEYS_MAX, PutValueBody, ReadMembersBody, ReadValuesBody, StoredValue,
    StoredValues, ValueWritten, ValuesCleanedUp,
};
use api::{ApiResult, Problem};
use base::{Millis, Position, ShardId};
use config::settings::Limits;
use queue::values::{DeleteValues, PutValue, VALUE_CONTENTS, ValueId, ValueView, ValuesOf, read_content};

use crate::caller::Caller;
use crate::checks::{self, invalid_field, no_unknown_field};
use crate::error::{damaged, rows_unavailable};
use crate::long_poll::LongPolls;
use crate::reading::Observed;
use crate::room::Rooms;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::writing::apply;
use crate::{operations, queries};

const LIFETIME_MAX: Millis = Millis(3_650 * 24 * 3_600_000);

/// A response begins no further value after this size, in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Stores, reads and deletes values.
pub struct Values {
    shards: Shards,
    polls: LongPolls,
    rooms: Arc<Rooms>,
    limits: Limits,
}

impl Values {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Values {
        let polls = LongPolls::new(shared, shards);
        Values { shards: shards.clone(), polls, rooms: shared.rooms.clone(), limits: shared.settings.limits }
    }

    /// Returns the shard of a key.
    pub fn shard_of(&self, caller: Caller<'_>, key: &str) -> ShardId {
        self.shards.home_of(caller.tenant(), key)
    }

    /// Stores a value or a member.
    pub async fn put(&self, caller: Caller<'_>, body: &PutValueBody<'_>) -> ApiResult<(Position, ValueWritten)> {
        no_unknown_field(body.unknown.as_deref())?;
        let lifetime = body.ttl.map(|time| time.0 as u64).filter(|ms| (1..=LIFETIME_MAX.0).contains(ms));
        let weight = body.weight.map_or(Some(0), |weight| weight.0.try_into().ok().filter(|_| body.member.is_some()));
        let value = checks::payload(body.value.map_or("null", |value| value.0.get()), &self.limits);
        let put = PutValue {
            tenant: caller.tenant(),
            key: checks::key("key", body.key.as_deref())?,
            member: body.member.as_deref().map(|name| checks::key("member", Some(name))).transpose()?,
            weight: weight.ok_or_else(|| invalid_field("weight", "needs a member, and must fit into 32 bits"))?,
            value: value.map_err(|problem| Problem::field(*problem, "value"))?,
            lifetime: Millis(
                lifetime.ok_or_else(|| invalid_field("ttlSeconds", "must be positive and at most ten years"))?,
            ),
            is_final: body.is_final.unwrap_or(false),
        };
        self.shards.check_running()?;
        let (position, stored) =
            apply(&self.shards, self.shard_of(caller, put.key), &operations::put_value(put)).await?;
        Ok((position, ValueWritten { created: stored.is_new, sum: stored.sum }))
    }

    /// Deletes a value, or members of a set. One that does not exist is no error.
    pub async fn delete(&self, caller: Caller<'_>, body: &DeleteValuesBody<'_>) -> ApiResult<Position> {
        no_unknown_field(body.unknown.as_deref())?;
        let key = checks::key("key", body.key.as_deref())?;
        let members =
            body.members.as_deref().map(|names| checks::list("members", Some(names), KEYS_MAX)).transpose()?;
        let members =
            members.into_iter().flatten().map(|name| checks::key("members", Some(name))).collect::<ApiResult<_>>()?;
        let version_max = checks::unsigned("maxVersion", body.version_max)?.unwrap_or(u64::MAX);
        let delete = DeleteValues { tenant: caller.tenant(), key, members, version_max };
        self.shards.check_running()?;
        Ok(apply(&self.shards, self.shard_of(caller, key), &operations::delete_values(delete)).await?.0)
    }

    /// Deletes a part of the values that have reached an age.
    pub async fn clean_up(&self, caller: Caller<'_>, body: &CleanUpValuesBody<'_>) -> ApiResult<ValuesCleanedUp> {
        crate::bulk::values::clean_up(&self.shards, caller, body).await
    }

    /// Reads values by their keys.
    pub async fn read(&self, caller: Caller<'_>, body: &ReadValuesBody<'_>) -> ApiResult<Observed<StoredValues>> {
        no_unknown_field(body.unknown.as_deref())?;
        let keys = checks::list("keys", body.keys.as_deref(), KEYS_MAX)?;
        let known = checks::unsigned("knownVersion", body.known)?.unwrap_or(0);
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for (place, key) in keys.iter().enumerate() {
            by_shard.entry(self.shard_of(caller, checks::key("keys", Some(key))?)).or_default().push(place);
        }
        // The shard of the first key waits, so the others are read after it.
        let mut by_shard = Vec::from_iter(by_shard);
        by_shard.sort_by_key(|(_, places)| places[0]);
        self.shards.check_running()?;
        let (mut views, mut wait) = (vec![(ShardId(0), ValueView::default()); keys.len()], body.wait);
        for (shard, places) in by_shard {
            let ids = places.iter().map(|place| ValueId::of(caller.tenant(), &keys[*place], None)).collect();
            let question = queries::values(ValuesOf::Keys { ids, known });
            let (_, page) = self.polls.read(caller, shard, question, wait.take()).await?;
            places.into_iter().zip(page.values).for_each(|(place, view)| views[place] = (shard, view));
        }
        let found = self.with_contents(caller, &views).await?;
        Ok(found
            .map(|values| StoredValues { next: (values.len() < keys.len()).then_some(values.len() as u64), values }))
    }

    /// Reads a page of a set.
    pub async fn members(&self, caller: Caller<'_>, body: &ReadMembersBody<'_>) -> ApiResult<Observed<StoredValues>> {
        no_unknown_field(body.unknown.as_deref())?;
        let key = checks::key("key", body.key.as_deref())?;
        let (shard, after) = (self.shard_of(caller, key), checks::unsigned("after", body.after)?.unwrap_or(0));
        self.shards.check_running()?;
        let question = queries::values(ValuesOf::Set { id: ValueId::of_set(caller.tenant(), key), after });
        let (_, page) = self.polls.read(caller, shard, question, None).await?;
        let views: Vec<_> = page.values.into_iter().map(|view| (shard, view)).collect();
        Ok(self.with_contents(caller, &views).await?.map(|mut values| {
            let next = views.get(values.len()).map(|(_, omitted)| omitted.version - 1).or(page.next);
            values.retain(|member| member.version > 0);
            StoredValues { values, next }
        }))
    }

    /// Returns as many of the values as fit into a response.
    async fn with_contents(
        &self,
        caller: Caller<'_>,
        views: &[(ShardId, ValueView)],
    ) -> ApiResult<Observed<Vec<StoredValue>>> {
        let (mut count, mut bytes) = (0, 0);
        while count < views.len() && bytes < RESPONSE_BYTES_MAX {
            bytes += views[count].1.bytes as usize;
            count += 1;
        }
        let mut found = Observed { room: self.rooms.responses.reserve(bytes).await?, ..Observed::new(Vec::new()) };
        for (shard, view) in &views[..count] {
            found.value.push(self.with_content(caller, *shard, view.clone()).await?);
        }
        Ok(found)
    }

    async fn with_content(&self, caller: Caller<'_>, shard: ShardId, mut view: ValueView) -> ApiResult<StoredValue> {
        while let ValueView { id, version: version @ 1.., weight, .. } = view {
            let mut row = view.unsaved.take();
            if row.is_none() {
                let saved = self.shards.node().find_row(shard, &[VALUE_CONTENTS], version as i64).await;
                row = saved.map_err(|why| rows_unavailable(&why))?.map(|(_, row)| row.bytes.into());
            }
            if let Some((member, json)) = row.as_deref().and_then(|row| read_content(row, id))
                && let Ok(value) = serde_json::from_slice(json)
            {
                let (member, weight) = (member.map(String::from), member.map(|_| weight));
                return Ok(StoredValue { version, value: Some(value), member, weight });
            }
            // A save since the query may have deleted this version.
            let question = queries::values(ValuesOf::Keys { ids: [id].into(), known: 0 });
            view = self.polls.read(caller, shard, question, None).await?.1.values.remove(0);
            if view.version == version {
                self.shards.node().row_is_damaged(shard, VALUE_CONTENTS, version as i64);
                return Err(Box::new(damaged()));
            }
        }
        Ok(StoredValue::default())
    }
}
