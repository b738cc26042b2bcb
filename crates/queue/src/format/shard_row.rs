//! The only row of the table `shard`: the clocks, counters and settings of a shard.

use base::codec::{Malformed, Reader};
use base::rows::{Changes, Row, RowSource, Unreadable, Value};
use base::{Index, LeaseTime, Millis, ScheduleTime, ShardId, Stamps};

use crate::format::tables::SHARD;
use crate::types::edition::Edition;
use crate::types::history::Terms;
use crate::types::policy::Policy;

/// The row of a shard. A checkpoint has none before its first save.
pub(crate) struct ShardRow {
    pub(crate) shard: ShardId,
    pub(crate) clocks: Stamps,
    /// The position of the next task that becomes ready.
    pub(crate) next_place: u64,
    pub(crate) next_slice: u32,
    /// The number of rows in the table of live tasks.
    pub(crate) live_tasks: u64,
    pub(crate) policy: Policy,
    pub(crate) terms: Terms,
    /// The next row in the table of callbacks. `None`: the shard does not record callbacks yet.
    pub(crate) next_callback: Option<u64>,
    /// The counters of batches. `None` under the rules of version 0.3.
    pub(crate) batches: Option<Vec<u8>>,
    /// The key of the first task that a producer session has created.
    pub(crate) first_session_task: Option<u64>,
    /// Whether histories name the instances of workers.
    pub(crate) records_instances: bool,
    /// Whether callbacks outlive the retention time of their tasks.
    pub(crate) keeps_callbacks: bool,
    /// See [`crate::Op::Conserve`].
    pub(crate) is_conserving: bool,
    /// The number of sessions that [`crate::Op::ForgetSessions`] has removed. `None` before the first such operation.
    pub(crate) forgotten_sessions: Option<u64>,
    /// See [`crate::Op::AllowPaging`].
    pub(crate) paging_head: Option<u32>,
    /// The last version of a value, and a time before which none expires.
    pub(crate) value_version: u64,
    pub(crate) value_expiry: Option<LeaseTime>,
    /// The number of the last message of any channel.
    pub(crate) last_message: u64,
    /// The sum of all [`crate::Op::CountOutage`].
    pub(crate) outages: Millis,
    /// The digest of the transitions since [`crate::Op::AdoptRules`]. `None` before it.
    pub(crate) digest: Option<u64>,
    /// See [`crate::Op::DoubtTime`].
    pub(crate) time_doubt: Millis,
    /// The entry with [`crate::Op::AdoptRules`], if the data before it comes from version 0.4 or earlier.
    pub(crate) from_0_4_before: Option<Index>,
    /// That entry in any case.
    pub(crate) adopted_in: Option<Index>,
    /// Stored from [`Edition::V7`] on. Before it, the digest shows the edition.
    pub(crate) edition: Edition,
    /// See [`crate::Op::OfferSigningKey`].
    pub(crate) signing_key: Option<[u8; 32]>,
}

impl ShardRow {
    pub(crate) fn put(&self, changes: &mut Changes) {
        changes.put(SHARD, 0, 0, |row| {
            row.number(u64::from(self.shard.0));
            row.number(self.clocks.lease.0);
            row.number(self.clocks.schedule.0);
            row.number(self.next_place);
            row.number(u64::from(self.next_slice));
            row.number(self.live_tasks);
            let mut policy = Vec::new();
            self.policy.encode(&mut policy);
            row.value(Value::Blob(&policy));
            row.maybe_blob(&self.terms.encode());
            row.added_number(self.next_callback);
            row.added(self.batches.as_deref().map_or(Value::Null, Value::Blob));
            row.added_number(self.first_session_task);
            row.added_number(self.records_instances.then_some(1));
            row.added_number(self.keeps_callbacks.then_some(1));
            row.added_number(self.is_conserving.then_some(1));
            row.added_number(self.forgotten_sessions);
            row.added_number(self.paging_head.map(u64::from));
            row.added_number(Some(self.value_version).filter(|version| *version > 0));
            row.added_number(self.value_expiry.map(|time| time.0));
            row.added_number(Some(self.last_message).filter(|number| *number > 0));
            row.added_number(Some(self.outages.0).filter(|outages| *outages > 0));
            row.added_number(self.digest);
            row.added_number(Some(self.time_doubt.0).filter(|doubt| *doubt > 0));
            row.added_number(self.from_0_4_before.map(|index| index.0));
            row.added_number(self.adopted_in.map(|index| index.0));
            row.added_number((self.edition > Edition::V6).then_some(self.edition as u64));
            row.added(self.signing_key.as_ref().map_or(Value::Null, |key| Value::Blob(key)));
        });
    }

    /// Passes the row to `restore` if the checkpoint has one. An error of `restore` is reported as damage of this row.
    pub(crate) fn read(
        rows: &mut dyn RowSource,
        mut restore: impl FnMut(ShardRow) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        rows.for_each(SHARD, &mut |_, _, row| restore(ShardRow::decode(row)?))
    }

    pub(crate) fn decode(row: Row<'_>) -> Result<ShardRow, Malformed> {
        let mut r = row.reader();
        let row = ShardRow {
            shard: ShardId(r.narrow()?),
            clocks: Stamps { lease: LeaseTime(r.number()?), schedule: ScheduleTime(r.number()?) },
            next_place: r.number()?,
            next_slice: r.narrow()?,
            live_tasks: r.number()?,
            policy: Policy::decode(&mut Reader::new(r.maybe_bytes()?.ok_or(Malformed)?))?,
            terms: Terms::decode(r.maybe_bytes()?.unwrap_or_default())?,
            next_callback: r.added_number()?,
            batches: if r.is_empty() { None } else { r.maybe_bytes()?.map(Vec::from) },
            first_session_task: r.added_number()?,
            records_instances: r.added_number()?.is_some(),
            keeps_callbacks: r.added_number()?.is_some(),
            is_conserving: r.added_number()?.is_some(),
            forgotten_sessions: r.added_number()?,
            paging_head: r.added_number()?.map(u32::try_from).transpose().map_err(|_| Malformed)?,
            value_version: r.added_number()?.unwrap_or(0),
            value_expiry: r.added_number()?.map(LeaseTime),
            last_message: r.added_number()?.unwrap_or(0),
            outages: Millis(r.added_number()?.unwrap_or(0)),
            digest: r.added_number()?,
            time_doubt: Millis(r.added_number()?.unwrap_or(0)),
            from_0_4_before: r.added_number()?.map(Index),
            adopted_in: r.added_number()?.map(Index),
            edition: Edition::V5,
            signing_key: None,
        };
        let edition = match r.added_number()? {
            Some(number) => Edition::adopted(number).ok_or(Malformed)?,
            None if row.digest.is_some() => Edition::V6,
            None => Edition::V5,
        };
        let signing_key = if r.is_empty() { None } else { r.maybe_array()? };
        Ok(ShardRow { edition, signing_key, ..row })
    }
}
