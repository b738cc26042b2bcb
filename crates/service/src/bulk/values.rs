//! Deletes the values of a tenant by their age, a part with each request.

use api::json::Seconds;
use api::v1::values::{CleanUpValuesBody, ValuesCleanedUp};
use api::{ApiResult, Code, Problem};
use base::codec::{Malformed, Reader, Write};
use base::{Millis, ScheduleTime, ShardId};
use queue::search::Filter;
use queue::values::{DeleteValues, OldValues, old_values};

use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::cursor::{LIMIT_MAX, ListId, PageRequest};
use crate::multi_submit::MultiSubmit;
use crate::reading::{Consistency, ReadOptions};
use crate::shards::Shards;
use crate::{lists, operations};

/// How long a request waits for a current checkpoint.
const WAIT: Millis = Millis(30_000);

/// Where a cleanup continues.
#[derive(Clone, Copy)]
struct Place {
    /// Values that were written later stay.
    latest: ScheduleTime,
    shard: ShardId,
    /// A version in that shard.
    after: u64,
}

pub(crate) async fn clean_up(
    shards: &Shards,
    caller: Caller<'_>,
    body: &CleanUpValuesBody<'_>,
) -> ApiResult<ValuesCleanedUp> {
    no_unknown_field(body.unknown.as_deref())?;
    caller.principal.check_all(caller.action)?;
    let Some(Seconds(age @ 0..)) = body.older_than else {
        let detail = "olderThanSeconds is required, and must not be negative";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("olderThanSeconds")));
    };
    let tenant = caller.tenant().clone();
    let mut list = ListId::new("values", &tenant);
    list.parameter("age", &age.to_string());
    let page = PageRequest { list, limit: LIMIT_MAX, cursor: body.cursor.as_deref().map(str::to_owned) };
    let latest = ScheduleTime(shards.now().0.saturating_sub(age.cast_unsigned()));
    let place = page.start(Place::decode)?.unwrap_or(Place { latest, shard: ShardId(0), after: 0 });
    // Later requests continue in rows that were visible at the first one.
    let consistency = if page.cursor.is_none() { Consistency::Linearizable } else { Consistency::Stale };
    let options = ReadOptions { wait: Some(WAIT), ..ReadOptions::default() };
    let (reading, all) = (options.reading(shards, consistency)?, Filter::of(&tenant));
    let search = lists::scan(shards, &reading, &all, move |rows, _| {
        let of_shard = rows.into_iter().find(|(shard, _)| *shard == place.shard);
        let found = of_shard.map(|rows| old_values(rows, &tenant, place.latest, place.after));
        Ok(Some(found.transpose()?.unwrap_or_default()))
    });
    let OldValues { found, next } = search.await?.value;

    let (old, kept): (Vec<_>, Vec<_>) = found.iter().partition(|value| value.at.is_some() || age == 0);
    let mut deletions = MultiSubmit::default();
    for value in &old {
        let (key, members) = (&value.key, Vec::from_iter(value.member.as_deref()));
        let delete = DeleteValues { tenant: caller.tenant(), key, members, version_max: value.version };
        deletions.push(place.shard, &operations::delete_values(delete));
    }
    deletions.submit(shards).await?.items.into_iter().try_for_each(|item| item.map(drop))?;
    let next_shard = shards.all().find(|shard| *shard > place.shard).map(|shard| Place { shard, after: 0, ..place });
    let next = next.map(|after| Place { after, ..place }).or(next_shard);
    let next_cursor = next.map(|next| page.cursor_at(&next.encode()));
    Ok(ValuesCleanedUp { deleted: old.len() as u64, kept: kept.len() as u64, next_cursor })
}

impl Place {
    fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        [self.latest.0, self.shard.0.into(), self.after].into_iter().for_each(|number| bytes.put_varint(number));
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Place, Malformed> {
        let mut r = Reader::new(bytes);
        Ok(Place { latest: ScheduleTime(r.varint()?), shard: ShardId(r.narrow()?), after: r.varint()? })
    }
}
