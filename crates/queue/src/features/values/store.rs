//! The rules about values. An expired value counts as absent at once; the entries after that remove its rows.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use base::machine::{NextDue, WaitKey};
use base::rng::mix;
use base::rows::{Changes, Row, RowSource, Unreadable};
use base::{LeaseTime, Stamps};

use crate::features::feature::Feature;
use crate::features::values::fetch::{Needs, Page, Sequence};
use crate::features::values::heads::Heads;
use crate::format::codec::decode_value_op;
use crate::format::fields::put_or_delete;
use crate::format::shard_row::ShardRow;
use crate::format::tables::{VALUE_CONTENTS, VALUE_USAGE};
use crate::format::values::Head;
use crate::state::ids::TaskIds;
use crate::state::wait_keys::work_of;
use crate::task::context::Context;
use crate::types::admission::Footprint;
use crate::types::edition::Edition;
use crate::types::op::Op;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::values::{DeleteValues, PutValue, Stored, VALUE_BYTES, ValueId, ValuePage, ValueView, ValuesOf};

/// Expiries are multiples of this, so that they need at most one entry a second.
const EXPIRY_STEP_MS: u64 = 1_000;

/// What a changed head takes: in the cache, and as a page of its own in SQLite's log.
const HEAD: Footprint = Footprint { memory: 300, disk: 4 << 10 };

/// The memory of unsaved values at which entries wait for a save, in bytes. The save is due at half of it.
const UNSAVED_BYTES_MAX: u64 = 8 << 20;

/// The values of a shard.
#[derive(Default)]
pub(crate) struct Values {
    pub(crate) heads: Heads,
    /// See [`crate::QueueMachine::limit_saves`]. Not replicated.
    pub(crate) save_max: Option<Footprint>,
    last_version: u64,
    /// No head expires before this time. `None`: there is no head.
    first_expiry: Option<LeaseTime>,
    /// The stored bytes by [`Head::owner`].
    usage: BTreeMap<u64, u64>,
    changed_usage: BTreeSet<u64>,
    /// The names of the owners that have written since [`Op::AdoptRules`].
    names: BTreeMap<u64, Arc<str>>,
    /// The sum of `usage`.
    bytes: u64,
    /// The rows of contents by version: those since the last freeze, and those of the save in progress.
    recent: BTreeMap<u64, Arc<[u8]>>,
    saving: BTreeMap<u64, Arc<[u8]>>,
    recent_bytes: u64,
    /// The versions whose contents the next save deletes.
    replaced: Vec<u64>,
}

fn change_of(id: ValueId) -> WaitKey {
    WaitKey(id.row() as u64)
}

fn members_of(set: ValueId, after: u64) -> Page {
    Page { of: Sequence::Members(set.row()), after: after.try_into().unwrap_or(i64::MAX) }
}

impl Values {
    pub(crate) fn put(
        &mut self,
        put: &PutValue<'_>,
        edition: Edition,
        ctx: &mut Context<'_>,
    ) -> Result<Outcome, Rejection> {
        let (now, id) = (ctx.clocks.lease, ValueId::of(put.tenant, put.key, put.member));
        let set_id = put.member.map(|_| ValueId::of_set(put.tenant, put.key));
        let is_taken = |id: ValueId| self.heads.get(id.row()).is_some_and(|head| head.id != id);
        if is_taken(id) || set_id.is_some_and(|set| is_taken(set) || set.row() == id.row()) {
            return Err(Rejection::KeyCollision);
        }
        let former = self.find(id, now);
        if let Some(kept) = former.filter(|head| head.is_final) {
            return Ok(Outcome::Stored(Stored { is_new: false, sum: kept.sum }));
        }
        // The index of expiries has signed numbers.
        let expires = LeaseTime((now + put.lifetime).0.min(u64::MAX >> 2).next_multiple_of(EXPIRY_STEP_MS));
        let blank = Head { owner: work_of(put.tenant).0, expires, bytes: VALUE_BYTES as u32, ..Head::default() };
        self.last_version += 1;
        let mut head =
            Head { id, bytes: put.bytes() as u32, version: self.last_version, is_final: put.is_final, ..blank };
        if let Some(id) = set_id {
            let mut set = self.find(id, now).unwrap_or(Head { id, ..blank });
            set.sum = set.sum.wrapping_add(i64::from(put.weight) - former.map_or(0, |head| i64::from(head.weight)));
            set.members += u64::from(former.is_none());
            set.expires = set.expires.max(expires);
            self.replace(id, Some(set), ctx);
            let sum = former.filter(|head| head.weight == put.weight).unwrap_or(set).sum;
            head = Head { set: Some(id.row()), weight: put.weight, sum, ..head };
        }
        self.replace(id, Some(head), ctx);
        if edition >= Edition::V6 {
            self.names.entry(head.owner).or_insert_with(|| put.tenant.into());
        }
        self.recent.insert(head.version, put.content((edition >= Edition::V6).then_some(ctx.clocks.schedule)).into());
        self.recent_bytes += u64::from(head.bytes);
        self.first_expiry = Some(self.first_expiry.map_or(expires, |first| first.min(expires)));
        Ok(Outcome::Stored(Stored { is_new: former.is_none(), sum: head.sum }))
    }

    pub(crate) fn delete(&mut self, delete: &DeleteValues<'_>, ctx: &mut Context<'_>) -> Outcome {
        let (now, set_id) = (ctx.clocks.lease, ValueId::of_set(delete.tenant, delete.key));
        for id in delete.ids() {
            let Some(head) = self.find(id, now).filter(|head| head.version <= delete.version_max) else { continue };
            self.replace(id, None, ctx);
            if let Some(set) = head.set.and_then(|_| self.find(set_id, now)) {
                let rest = || Head { sum: set.sum.wrapping_sub(head.weight.into()), members: set.members - 1, ..set };
                self.replace(set_id, (set.members > 1).then(rest), ctx);
            }
        }
        Outcome::Done
    }

    pub(crate) fn answer(&self, of: &ValuesOf, now: LeaseTime) -> (ValuePage, Option<WaitKey>) {
        let view = |Head { id, version, weight, bytes, .. }| {
            let unsaved = self.recent.get(&version).or_else(|| self.saving.get(&version)).cloned();
            ValueView { id, version, weight, bytes, unsaved }
        };
        match of {
            ValuesOf::Keys { ids, known } => {
                let values: Vec<_> = ids.iter().map(|id| self.find(*id, now).map(view).unwrap_or_default()).collect();
                let wait = ids.first().filter(|_| values[0].version == *known).copied().map(change_of);
                (ValuePage { values, next: None }, wait)
            }
            ValuesOf::Set { id, .. } if self.find(*id, now).is_none() => (ValuePage::default(), None),
            ValuesOf::Set { id, after } => {
                let (heads, following) = self.heads.page(members_of(*id, *after));
                let next = following.and(heads.last()).map(|head| head.version);
                (
                    ValuePage { values: heads.into_iter().filter(|head| head.expires > now).map(view).collect(), next },
                    None,
                )
            }
        }
    }

    fn find(&self, id: ValueId, now: LeaseTime) -> Option<Head> {
        self.heads.get(id.row()).filter(|head| head.id == id && head.expires > now)
    }

    /// Changes or deletes a head, and drops its former content.
    fn replace(&mut self, id: ValueId, head: Option<Head>, ctx: &mut Context<'_>) {
        if let Some(former) = self.heads.replace(id.row(), head) {
            self.count(former, u64::saturating_sub);
            if self.recent.remove(&former.version).is_some() {
                self.recent_bytes -= u64::from(former.bytes);
            } else if former.version > 0 {
                self.replaced.push(former.version);
            }
        }
        if let Some(head) = head {
            self.count(head, u64::saturating_add);
        }
        ctx.wake(change_of(id));
    }

    fn count(&mut self, head: Head, change: fn(u64, u64) -> u64) {
        let before = self.usage.remove(&head.owner).unwrap_or(0);
        let bytes = change(before, head.bytes.into());
        self.bytes = self.bytes - before + bytes;
        self.usage.extend((bytes > 0).then_some((head.owner, bytes)));
        if bytes == 0 {
            self.names.remove(&head.owner);
        }
        self.changed_usage.insert(head.owner);
    }

    /// Returns the page with the heads that have expired, if there can be any.
    fn expired(&self, now: LeaseTime) -> Option<Page> {
        self.first_expiry
            .filter(|first| *first <= now)
            .map(|first| Page { of: Sequence::Expiry, after: first.0 as i64 - 1 })
    }

    /// Returns whether an entry can be applied. While it waits for its tasks, it keeps its values in memory too.
    pub(crate) fn prepare_entry(&mut self, now: LeaseTime, operations: &[&[u8]], has_tasks: bool) -> bool {
        let mut needs = Needs::default();
        needs.pages.extend(self.expired(now));
        for op in operations.iter().filter_map(|bytes| decode_value_op(bytes)) {
            if let Op::PutValue(put) = op {
                needs.rows.insert(ValueId::of(put.tenant, put.key, put.member).row());
                needs.rows.extend(put.member.map(|_| ValueId::of_set(put.tenant, put.key).row()));
            } else if let Op::DeleteValues(delete) = op {
                needs.rows.extend(delete.ids().chain([ValueId::of_set(delete.tenant, delete.key)]).map(ValueId::row));
            }
        }
        let is_ready = has_tasks && self.heads.has(&needs);
        if !is_ready {
            self.heads.want(needs);
        }
        is_ready
    }

    pub(crate) fn prepare_query(&mut self, of: &ValuesOf) -> bool {
        let needs = match of {
            ValuesOf::Keys { ids, .. } => Needs { rows: ids.iter().map(|id| id.row()).collect(), ..Needs::default() },
            ValuesOf::Set { id, after } => Needs { rows: [id.row()].into(), pages: [members_of(*id, *after)].into() },
        };
        let is_ready = self.heads.has(&needs);
        if !is_ready && self.heads.has_room_for_query() {
            self.heads.want(needs);
        }
        is_ready
    }

    pub(crate) fn bytes_of(&self, tenant: &str) -> u64 {
        self.usage.get(&work_of(tenant).0).copied().unwrap_or(0)
    }

    /// Returns a number that differs on a replica that misses a value when it is written, is deleted or expires.
    pub(crate) fn digest(&self) -> u64 {
        mix(mix(self.last_version) ^ self.bytes)
    }

    /// Returns what the values of each tenant take. Those from before version 0.6 have no name but a hash, for which it
    /// looks among `known`.
    pub(crate) fn footprints<'a>(&self, known: impl Iterator<Item = &'a Arc<str>>) -> Vec<(Arc<str>, Footprint)> {
        let known = known.take(if self.names.len() < self.usage.len() { usize::MAX } else { 0 });
        let known: BTreeMap<u64, &Arc<str>> = known.map(|name| (work_of(name).0, name)).collect();
        let memory = u128::from(self.heads.resident() * HEAD.memory + self.recent_bytes);
        let footprint = |(owner, disk): (&u64, &u64)| {
            let name = self.names.get(owner).or(known.get(owner).copied());
            let memory = (memory * u128::from(*disk) / u128::from(self.bytes)) as u64;
            (name.cloned().unwrap_or_default(), Footprint { memory, disk: *disk })
        };
        self.usage.iter().map(footprint).collect()
    }

    pub(crate) fn unsaved_bytes(&self) -> u64 {
        self.recent_bytes + self.saving.values().map(|row| row.len() as u64).sum::<u64>()
    }

    /// Returns whether the changes since the last freeze need more than 1/`part` of their room. They get half as much
    /// as those of tasks.
    pub(crate) fn has_unsaved_share(&self, part: u64) -> bool {
        let most = self.save_max.unwrap_or(Footprint { memory: u64::MAX, disk: u64::MAX });
        self.heads.unsaved() * HEAD.memory + self.recent_bytes > (most.memory / 2).min(UNSAVED_BYTES_MAX) / part
            || self.heads.unsaved() * HEAD.disk + 2 * self.recent_bytes > most.disk / 2 / part
    }
}

impl Feature for Values {
    fn is_untouched(&self) -> bool {
        self.last_version == 0
    }

    fn save(&mut self, changes: &mut Changes, shard_row: &mut ShardRow) {
        (shard_row.value_version, shard_row.value_expiry) = (self.last_version, self.first_expiry);
        self.heads.save(changes);
        take(&mut self.replaced).into_iter().for_each(|version| changes.delete(VALUE_CONTENTS, 0, version as i64));
        (self.saving, self.recent_bytes) = (take(&mut self.recent), 0);
        self.saving.iter().for_each(|(version, row)| changes.put_row(VALUE_CONTENTS, 0, *version as i64, Row(row)));
        for owner in take(&mut self.changed_usage) {
            let usage = self.usage.get(&owner).map(|bytes| (*bytes, self.names.get(&owner).map_or("", |name| name)));
            put_or_delete(changes, VALUE_USAGE, owner, usage.as_ref(), |(bytes, name), row| {
                row.number(*bytes);
                row.added_text(name);
            });
        }
    }

    fn saved(&mut self) -> Option<Box<dyn Send>> {
        self.heads.saved();
        Some(Box::new(take(&mut self.saving)))
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        ShardRow::read(rows, |row| {
            (self.last_version, self.first_expiry) = (row.value_version, row.value_expiry);
            Ok(())
        })?;
        rows.for_each(VALUE_USAGE, &mut |_, owner, row| {
            let mut row = row.reader();
            let (bytes, name) = (row.number()?, row.added_text()?);
            self.names.extend((!name.is_empty()).then(|| (owner as u64, name.into())));
            self.usage.insert(owner as u64, bytes);
            self.bytes += bytes;
            Ok(())
        })
    }

    fn tidy(&mut self, ctx: &mut Context<'_>) {
        let Some(page) = self.expired(ctx.clocks.lease) else { return };
        let (heads, following) = self.heads.page(page);
        let (expired, kept) = heads.split_at(heads.partition_point(|head| head.expires <= ctx.clocks.lease));
        self.first_expiry = kept.first().copied().or(following).map(|head| head.expires);
        expired.iter().for_each(|head| self.replace(head.id, None, ctx));
    }

    fn next_due(&self, now: Stamps) -> NextDue {
        NextDue { lease: self.first_expiry, schedule: None, overdue: self.expired(now.lease).is_some() }
    }
}
