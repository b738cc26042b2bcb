//! Decides which of an owner's lists of schedules is in effect, while several versions of a program declare theirs.
//!
//! A list that the shard has not seen is the newest. One that it has seen comes from an old process, which has either
//! restarted during a deployment or returned with a rollback. Only the silence of the newer processes shows which.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::codec::{Malformed, Reader};
use base::rows::{Changes, RowReader, RowSource, RowWriter, Unreadable, Value};
use base::{LeaseTime, Term};

use crate::features::feature::Feature;
use crate::format::fields::put_or_delete;
use crate::format::shard_row::ShardRow;
use crate::format::tables::SCHEDULE_OWNERS;
use crate::state::ids::TaskIds;
use crate::types::outcome::Outcome;
use crate::types::owners::{Declare, OWNERS_MAX, OWNERS_OF_TENANT_MAX, ROLLBACK_AFTER, SUPERSEDED_MAX};
use crate::types::rejection::Rejection;
use crate::types::schedules::ContentDigest;

/// The owners for which this shard decides.
#[derive(Default)]
pub(crate) struct Owners {
    /// Owners by row.
    all: BTreeMap<u64, Owner>,
    rows: BTreeMap<Name, u64>,
    /// Rows that have changed since the last freeze.
    changed: BTreeSet<u64>,
}

/// A tenant and one of its owners.
type Name = (Arc<str>, Arc<str>);

struct Owner {
    name: Name,
    /// The term of its last declaration.
    term: Term,
    /// The last declaration of the list in effect, or else the first declaration in `term`.
    renewed: LeaseTime,
    /// The list in effect, and then the superseded ones, latest first.
    lists: Vec<ContentDigest>,
}

impl Owners {
    pub(crate) fn is_in_effect(&self, declare: &Declare<'_>) -> bool {
        self.rows.get(&name_of(declare)).is_some_and(|row| self.all[row].lists.first() == Some(&declare.list))
    }

    pub(crate) fn declare(&mut self, declare: &Declare<'_>, term: Term, now: LeaseTime) -> Result<Outcome, Rejection> {
        let name = name_of(declare);
        let known = self.rows.get(&name).copied();
        let row = known.unwrap_or_else(|| self.add(Owner { name, term, renewed: now, lists: Vec::new() }));
        self.changed.insert(row);
        let owner = self.all.get_mut(&row).expect("each name has a row");
        // The lease clock also runs while the shard has no leader, when no client can renew its list.
        if owner.term != term {
            (owner.term, owner.renewed) = (term, now);
        }
        let is_superseded = owner.lists.iter().skip(1).any(|list| *list == declare.list);
        if is_superseded && now < owner.renewed + ROLLBACK_AFTER {
            return Err(Rejection::RecordChanged);
        }
        owner.lists.retain(|list| *list != declare.list);
        owner.lists.truncate(SUPERSEDED_MAX);
        owner.lists.insert(0, declare.list);
        owner.renewed = now;
        Ok(Outcome::Done)
    }

    /// Returns the row of a new owner. At a limit, it takes that of the owner that was silent longest.
    fn add(&mut self, new: Owner) -> u64 {
        let of_tenant = self.all.iter().filter(|(_, owner)| owner.name.0 == new.name.0);
        let replaced = if of_tenant.clone().count() >= OWNERS_OF_TENANT_MAX {
            of_tenant.min_by_key(|(_, owner)| owner.renewed)
        } else if self.all.len() >= OWNERS_MAX {
            self.all.iter().min_by_key(|(_, owner)| owner.renewed)
        } else {
            None
        };
        let unused = self.all.last_key_value().map_or(1, |(last, _)| last + 1);
        let row = replaced.map_or(unused, |(row, _)| *row);
        self.insert(row, new);
        row
    }

    fn insert(&mut self, row: u64, owner: Owner) {
        self.rows.insert(owner.name.clone(), row);
        if let Some(replaced) = self.all.insert(row, owner) {
            self.rows.remove(&replaced.name);
        }
    }
}

fn name_of(declare: &Declare<'_>) -> Name {
    (declare.tenant.into(), declare.owner.into())
}

impl Feature for Owners {
    fn is_untouched(&self) -> bool {
        self.all.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, _: &mut ShardRow) {
        for row in std::mem::take(&mut self.changed) {
            put_or_delete(changes, SCHEDULE_OWNERS, row, self.all.get(&row), put);
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        rows.for_each(SCHEDULE_OWNERS, &mut |_, number, row| {
            self.insert(number as u64, read(&mut row.reader())?);
            Ok(())
        })
    }
}

fn put(owner: &Owner, row: &mut RowWriter<'_>) {
    row.text(&owner.name.0);
    row.text(&owner.name.1);
    row.number(owner.term.0);
    row.number(owner.renewed.0);
    row.value(Value::Blob(owner.lists.as_flattened()));
}

fn read(row: &mut RowReader<'_>) -> Result<Owner, Malformed> {
    let name = (row.text()?.into(), row.text()?.into());
    let mut owner = Owner { name, term: Term(row.number()?), renewed: LeaseTime(row.number()?), lists: Vec::new() };
    let mut lists = Reader::new(row.maybe_bytes()?.ok_or(Malformed)?);
    while !lists.is_empty() {
        owner.lists.push(lists.array()?);
    }
    Ok(owner)
}
