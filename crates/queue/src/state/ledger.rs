//! How much the ended tasks of each tenant occupy in each slice.
//!
//! The sums of completed tasks have rows. Each member begins these at its upgrade from data format 3, so apply must not
//! depend on them. The other sums are exact: a start counts their tasks, until paging gives them rows too.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Changes, RowReader};

use crate::format::record::RecordPlace;
use crate::format::tables::{COMPLETED, USAGE};
use crate::state::wait_keys::work_of;
use crate::types::queue_policy::Usage;

#[derive(Default)]
pub(crate) struct Ledger {
    tenants: BTreeMap<Arc<str>, Vec<Share>>,
    /// The sums for the three tables of ended tasks.
    totals: [Usage; 3],
    /// The tenants with a changed share.
    changed: Vec<Arc<str>>,
    /// Whether the shares of all tables have rows.
    saves_all: bool,
}

/// The tasks of one tenant in one slice.
#[derive(Clone, Copy)]
struct Share {
    place: RecordPlace,
    /// The key of its row, which is that of its first completed task, or else a hash of its tenant.
    row: u64,
    usage: Usage,
    is_changed: bool,
}

/// A share as a save has frozen it.
pub(crate) struct UsageRow {
    tenant: Arc<str>,
    share: Share,
}

impl UsageRow {
    pub(crate) fn put(&self, changes: &mut Changes) {
        // A replica that has counted the tasks at its start does not know empty shares.
        if self.share.place.table != COMPLETED && self.share.usage.tasks == 0 {
            return changes.delete(USAGE, self.share.place.slice, self.share.row as i64);
        }
        changes.put(USAGE, self.share.place.slice, self.share.row as i64, |row| {
            row.text(&self.tenant);
            row.number(self.share.usage.tasks);
            row.number(self.share.usage.bytes);
        });
    }
}

impl Ledger {
    /// Returns what each tenant has in each slice.
    pub(crate) fn shares(&self) -> impl Iterator<Item = (&Arc<str>, RecordPlace, Usage)> {
        let tenants = self.tenants.iter();
        tenants.flat_map(|(tenant, shares)| shares.iter().map(move |share| (tenant, share.place, share.usage)))
    }

    /// Returns the sums of completed tasks, of failed and cancelled ones, and of dead letters.
    pub(crate) fn totals(&self) -> [Usage; 3] {
        self.totals
    }

    pub(crate) fn bytes_of(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).into_iter().flatten().map(|share| share.usage.bytes).sum()
    }

    pub(crate) fn has_share(&self, tenant: &str, slice: u32) -> bool {
        self.tenants.get(tenant).into_iter().flatten().any(|share| share.place.slice == slice)
    }

    /// Adds the task `key`.
    pub(crate) fn add(&mut self, tenant: &str, place: RecordPlace, key: u64, bytes: u32) {
        let add = |usage: Usage| Usage { tasks: usage.tasks + 1, bytes: usage.bytes + u64::from(bytes) };
        if !self.change(tenant, place.slice, add) {
            self.open(tenant, place, if place.table == COMPLETED { key } else { work_of(tenant).0 >> 1 });
            self.change(tenant, place.slice, add);
        }
    }

    /// Removes a task of a known size.
    pub(crate) fn remove(&mut self, tenant: &str, slice: u32, bytes: u32) {
        self.change(tenant, slice, |usage| without(usage, bytes.into()));
    }

    /// Removes a completed task that is in one of these slices. Memory does not have its size, so it counts with the
    /// average of its slice. The sum is exact again when a cleanup has passed the slice.
    pub(crate) fn remove_completed(&mut self, tenant: &str, slices: &[u32]) {
        let mut shares = self.tenants.get(tenant).into_iter().flatten();
        if let Some(share) = shares.find(|share| share.usage.tasks > 0 && slices.contains(&share.place.slice)) {
            self.change(tenant, share.place.slice, |usage| without(usage, usage.bytes / usage.tasks));
        }
    }

    pub(crate) fn drop_slice(&mut self, slice: u32) {
        self.tenants.retain(|_, shares| {
            for share in shares.extract_if(.., |share| share.place.slice == slice) {
                replace(&mut self.totals, &share, Usage::default());
            }
            !shares.is_empty()
        });
    }

    /// Gives the shares of all tables rows from now on.
    pub(crate) fn save_all(&mut self) {
        self.saves_all = true;
        for (tenant, shares) in &mut self.tenants {
            shares.iter_mut().for_each(|share| share.is_changed |= share.place.table != COMPLETED);
            self.changed.push(tenant.clone());
        }
    }

    /// Returns the rows that have changed since the last call.
    pub(crate) fn freeze(&mut self) -> Vec<UsageRow> {
        let mut rows = Vec::new();
        for tenant in self.changed.drain(..) {
            for share in self.tenants.get_mut(&tenant).into_iter().flatten().filter(|share| share.is_changed) {
                share.is_changed = false;
                rows.push(UsageRow { tenant: tenant.clone(), share: *share });
            }
        }
        rows
    }

    pub(crate) fn restore(&mut self, place: RecordPlace, key: u64, row: &mut RowReader<'_>) -> Result<(), Malformed> {
        let (tenant, usage) = (row.text()?, Usage { tasks: row.number()?, bytes: row.number()? });
        let mut share = Share { place, row: key, usage: Usage::default(), is_changed: false };
        replace(&mut self.totals, &share, usage);
        share.usage = usage;
        self.tenants.entry(tenant.into()).or_default().push(share);
        Ok(())
    }

    /// Adds an empty share. Shares are in the order of their slices, as after a restore.
    fn open(&mut self, tenant: &str, place: RecordPlace, row: u64) {
        let shares = self.tenants.entry(tenant.into()).or_default();
        let index = shares.partition_point(|share| share.place.slice < place.slice);
        shares.insert(index, Share { place, row, usage: Usage::default(), is_changed: false });
    }

    /// Changes a share. Returns whether it exists.
    fn change(&mut self, tenant: &str, slice: u32, change: impl Fn(Usage) -> Usage) -> bool {
        let mut shares = self.tenants.get_mut(tenant).into_iter().flatten();
        let Some(share) = shares.rfind(|share| share.place.slice == slice) else { return false };
        let usage = change(share.usage);
        replace(&mut self.totals, share, usage);
        share.usage = usage;
        if (self.saves_all || share.place.table == COMPLETED) && !std::mem::replace(&mut share.is_changed, true) {
            self.changed.push(tenant.into());
        }
        true
    }
}

fn without(usage: Usage, bytes: u64) -> Usage {
    Usage { tasks: usage.tasks.saturating_sub(1), bytes: usage.bytes.saturating_sub(bytes) }
}

/// Counts `usage` in the totals instead of that of a share.
fn replace(totals: &mut [Usage; 3], share: &Share, usage: Usage) {
    let total = &mut totals[usize::from(share.place.table - COMPLETED)];
    total.tasks = total.tasks.saturating_sub(share.usage.tasks).saturating_add(usage.tasks);
    total.bytes = total.bytes.saturating_sub(share.usage.bytes).saturating_add(usage.bytes);
}
