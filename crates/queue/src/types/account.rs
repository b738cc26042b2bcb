//! The account of a node: how much memory and disk space each tenant takes, by kind of data and by queue.
//!
//! All figures are estimates, and include what accepted tasks have reserved. Apply knows nothing of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::types::admission::Footprint;

/// Number of [`Tenant::rows`] with a queue that an account keeps at least. It adds the smallest others to their kinds.
pub const QUEUE_ROWS_MAX: usize = 100;

/// A kind of data that requests can store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Delayed, ready and leased tasks.
    Tasks,
    /// Completed, failed and cancelled tasks.
    Results,
    /// Dead letters.
    DeadLetters,
    /// Bound idempotency keys, the ended tasks that they keep, and producer sessions.
    Keys,
    /// Batches that can still change, with their waiting tasks and their copies of results.
    Batches,
    /// Values with an expiry.
    Values,
    /// Schedules.
    Schedules,
    /// Queues with their policies.
    Policies,
    /// Subscriptions, and the calls of webhooks that are pending or have failed.
    Webhooks,
}

impl Kind {
    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Tasks => "tasks",
            Kind::Results => "results",
            Kind::DeadLetters => "deadLetters",
            Kind::Keys => "keys",
            Kind::Batches => "batches",
            Kind::Values => "values",
            Kind::Schedules => "schedules",
            Kind::Policies => "policies",
            Kind::Webhooks => "webhooks",
        }
    }
}

/// What a tenant has of one kind in one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The tenant.
    pub tenant: Arc<str>,
    /// The kind.
    pub kind: Kind,
    /// The queue, for policies and for tasks outside [`Kind::Batches`], if it is known.
    pub queue: Option<Arc<str>>,
    /// Its size.
    pub footprint: Footprint,
}

/// A part of the items of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The items.
    pub items: Vec<Item>,
    /// For each queue with leases, its tenant and its part of [`Tenant::lease_bytes`].
    pub leases: Vec<(Arc<str>, u64)>,
    /// The number of the queue with which the next page begins.
    pub next: Option<u32>,
}

/// The sums of the items of all shards.
#[derive(Clone, Debug, Default)]
pub struct Account {
    /// By name.
    pub tenants: BTreeMap<Arc<str>, Tenant>,
}

/// The part of one tenant.
#[derive(Clone, Debug, Default)]
pub struct Tenant {
    /// The sum of the rows.
    pub total: Footprint,
    /// The part of that memory which only the end of leases can free, in bytes.
    pub lease_bytes: u64,
    /// By kind and queue.
    pub rows: BTreeMap<(Kind, Option<Arc<str>>), Footprint>,
}

impl Account {
    /// Adds an item.
    pub fn add(&mut self, Item { tenant, kind, queue, footprint }: Item) {
        let tenant = self.tenants.entry(tenant).or_default();
        tenant.total += footprint;
        *tenant.rows.entry((kind, queue)).or_default() += footprint;
        if tenant.rows.len() > 2 * QUEUE_ROWS_MAX {
            tenant.fold_small_queues();
        }
    }

    /// Divides memory that the node reserves for all live tasks, in proportion to the memory that they have.
    pub fn divide_among_tasks(&mut self, bytes: u64) {
        let rows = self.tenants.values().flat_map(|tenant| &tenant.rows);
        let sum: u64 = rows.filter(|((kind, _), _)| *kind == Kind::Tasks).map(|(_, row)| row.memory).sum();
        for tenant in self.tenants.values_mut() {
            for (_, row) in tenant.rows.iter_mut().filter(|((kind, _), _)| *kind == Kind::Tasks) {
                let part = part_of(bytes, row.memory, sum);
                row.memory += part;
                tenant.total.memory += part;
            }
        }
    }
}

/// Returns as much of `bytes` as `own` is of `all`.
pub(crate) fn part_of(bytes: u64, own: u64, all: u64) -> u64 {
    (u128::from(bytes) * u128::from(own)).checked_div(all.into()).unwrap_or(0) as u64
}

impl Tenant {
    /// Returns the kind of which it has the most.
    pub fn largest_kind(&self, bytes: impl Fn(Footprint) -> u64) -> Option<Kind> {
        let mut sums = BTreeMap::<Kind, u64>::new();
        self.rows.iter().for_each(|((kind, _), footprint)| *sums.entry(*kind).or_default() += bytes(*footprint));
        sums.into_iter().max_by_key(|(_, sum)| *sum).map(|(kind, _)| kind)
    }

    fn fold_small_queues(&mut self) {
        let mut named: Vec<_> = self.rows.extract_if(.., |(_, queue), _| queue.is_some()).collect();
        named.sort_by_key(|(_, footprint)| std::cmp::Reverse(footprint.memory + footprint.disk));
        for (rank, ((kind, queue), footprint)) in named.into_iter().enumerate() {
            *self.rows.entry((kind, queue.filter(|_| rank < QUEUE_ROWS_MAX))).or_default() += footprint;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_queues_lose_their_names() {
        let mut account = Account::default();
        for number in 0..1_000 {
            let footprint = Footprint { memory: 0, disk: if number == 3 { 5_000 } else { 1 } };
            let queue = Some(number.to_string().into());
            account.add(Item { tenant: "acme".into(), kind: Kind::Tasks, queue, footprint });
        }
        let Tenant { total, rows, .. } = &account.tenants["acme"];
        assert_eq!((total.disk, rows.values().map(|row| row.disk).sum()), (5_999, 5_999));
        assert_eq!(rows[&(Kind::Tasks, Some("3".into()))].disk, 5_000);
        assert!(rows.len() <= 2 * QUEUE_ROWS_MAX);
    }
}
