//! How much the ended tasks of each tenant occupy in each slice, and from edition 7 on, in which queues.
//!
//! The sums of completed tasks have rows. Each member begins these at its upgrade from data format 3, so apply must not
//! depend on them. The other sums are exact: a start counts their tasks, until paging or edition 7 gives them rows too.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Changes, RowReader, Value};

use crate::format::record::RecordPlace;
use crate::format::tables::{COMPLETED, USAGE};
use crate::state::queue::QueueName;
use crate::state::queue_shares::{QueueShares, without};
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
    /// Whether a task that ends counts for its queue.
    names_queues: bool,
}

/// The tasks of one tenant in one slice.
#[derive(Clone)]
struct Share {
    place: RecordPlace,
    /// The key of its row, which is that of its first completed task, or else a hash of its tenant.
    row: u64,
    usage: Usage,
    queues: QueueShares,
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
            let queues = self.share.queues.encode();
            row.added(if queues.is_empty() { Value::Null } else { Value::Blob(&queues) });
        });
    }
}

impl Ledger {
    /// Returns what each tenant has in each slice, by queue as far as that is known.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (&Arc<str>, RecordPlace, Option<&Arc<str>>, Usage)> {
        let shares = self.tenants.iter().flat_map(|(tenant, shares)| shares.iter().map(move |share| (tenant, share)));
        shares.flat_map(|(tenant, share)| {
            share.queues.divide(share.usage).map(move |(queue, usage)| (tenant, share.place, queue, usage))
        })
    }

    pub(crate) fn tenants(&self) -> impl Iterator<Item = &Arc<str>> {
        self.tenants.keys()
    }

    /// Returns the sums of completed tasks, of failed and cancelled ones, and of dead letters.
    pub(crate) fn totals(&self) -> [Usage; 3] {
        self.totals
    }

    pub(crate) fn bytes_of(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).into_iter().flatten().map(|share| share.usage.bytes).sum()
    }

    /// Adds the task `key`.
    pub(crate) fn add(&mut self, queue: &QueueName, place: RecordPlace, key: u64, bytes: u32) {
        let (tenant, bytes, names_queues) = (&queue.tenant, u64::from(bytes), self.names_queues);
        let add = |share: &mut Share| {
            share.usage = Usage { tasks: share.usage.tasks + 1, bytes: share.usage.bytes + bytes };
            if names_queues {
                share.queues.add(&queue.command, bytes);
            }
        };
        if !self.change(tenant, place.slice, add) {
            self.open(tenant, place, if place.table == COMPLETED { key } else { work_of(tenant).0 >> 1 });
            self.change(tenant, place.slice, add);
        }
    }

    /// Removes a task of a known size.
    pub(crate) fn remove(&mut self, queue: &QueueName, slice: u32, bytes: u32) {
        self.change(&queue.tenant, slice, |share| share.remove(Some(&queue.command), bytes.into()));
    }

    /// Removes a completed task that is in one of these slices. Memory does not have its size, so it counts with the
    /// average of its queue in the slice, or else with that of the tasks without a queue. The sums are exact again when
    /// a cleanup has passed the slice.
    pub(crate) fn remove_completed(&mut self, tenant: &str, queue: Option<&str>, slices: &[u32]) {
        let shares = self.tenants.get(tenant).into_iter().flatten().filter(|share| slices.contains(&share.place.slice));
        let parts = shares.flat_map(|share| share.queues.divide(share.usage).map(|part| (share.place.slice, part)));
        // The best part is that of the queue, and the worst that of another queue.
        let best = parts
            .filter(|(_, (_, usage))| usage.tasks > 0)
            .min_by_key(|(_, (name, _))| (name.map(|name| &**name) != queue, name.is_some()));
        if let Some((slice, (name, usage))) = best {
            let name = name.cloned();
            self.change(tenant, slice, |share| share.remove(name.as_deref(), usage.bytes / usage.tasks));
        }
    }

    /// Sets the sums of failed and dead tasks to zero, so that a start or a salvage can count them. Their queues
    /// remain, because a count in another order would let other queues give way than on the other replicas.
    pub(crate) fn clear_redrivable(&mut self) {
        for share in self.tenants.values_mut().flatten().filter(|share| share.place.table != COMPLETED) {
            replace(&mut self.totals, share.place, std::mem::take(&mut share.usage), Usage::default());
        }
    }

    pub(crate) fn drop_slice(&mut self, slice: u32) {
        self.tenants.retain(|_, shares| {
            for share in shares.extract_if(.., |share| share.place.slice == slice) {
                replace(&mut self.totals, share.place, share.usage, Usage::default());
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

    /// Lets the tasks that end from now on count for their queues. Only rows keep these sums across a start.
    pub(crate) fn name_queues(&mut self) {
        self.names_queues = true;
        self.save_all();
    }

    /// Returns the rows that have changed since the last call.
    pub(crate) fn freeze(&mut self) -> Vec<UsageRow> {
        let mut rows = Vec::new();
        for tenant in self.changed.drain(..) {
            for share in self.tenants.get_mut(&tenant).into_iter().flatten().filter(|share| share.is_changed) {
                share.is_changed = false;
                rows.push(UsageRow { tenant: tenant.clone(), share: share.clone() });
            }
        }
        rows
    }

    pub(crate) fn restore(&mut self, place: RecordPlace, key: u64, row: &mut RowReader<'_>) -> Result<(), Malformed> {
        let (tenant, usage) = (row.text()?, Usage { tasks: row.number()?, bytes: row.number()? });
        let queues = if row.is_empty() { None } else { row.maybe_bytes()? };
        let queues = QueueShares::decode(queues.unwrap_or_default())?;
        replace(&mut self.totals, place, Usage::default(), usage);
        self.tenants.entry(tenant.into()).or_default().push(Share {
            place,
            row: key,
            usage,
            queues,
            is_changed: false,
        });
        Ok(())
    }

    /// Adds an empty share. Shares are in the order of their slices, as after a restore.
    fn open(&mut self, tenant: &str, place: RecordPlace, row: u64) {
        let shares = self.tenants.entry(tenant.into()).or_default();
        let index = shares.partition_point(|share| share.place.slice < place.slice);
        shares.insert(
            index,
            Share { place, row, usage: Usage::default(), queues: QueueShares::default(), is_changed: false },
        );
    }

    /// Changes a share. Returns whether it exists.
    fn change(&mut self, tenant: &str, slice: u32, change: impl Fn(&mut Share)) -> bool {
        let mut shares = self.tenants.get_mut(tenant).into_iter().flatten();
        let Some(share) = shares.rfind(|share| share.place.slice == slice) else { return false };
        let before = share.usage;
        change(share);
        replace(&mut self.totals, share.place, before, share.usage);
        if (self.saves_all || share.place.table == COMPLETED) && !std::mem::replace(&mut share.is_changed, true) {
            self.changed.push(tenant.into());
        }
        true
    }
}

impl Share {
    fn remove(&mut self, queue: Option<&str>, bytes: u64) {
        self.usage = without(self.usage, bytes);
        if let Some(queue) = queue {
            self.queues.remove(queue, bytes);
        }
    }
}

/// Counts `after` in the totals instead of `before`.
fn replace(totals: &mut [Usage; 3], place: RecordPlace, before: Usage, after: Usage) {
    let total = &mut totals[usize::from(place.table - COMPLETED)];
    total.tasks = total.tasks.saturating_sub(before.tasks).saturating_add(after.tasks);
    total.bytes = total.bytes.saturating_sub(before.bytes).saturating_add(after.bytes);
}
