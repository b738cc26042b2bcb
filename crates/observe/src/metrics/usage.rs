//! Writes the account of the node.

use std::collections::BTreeMap;

use queue::account::{Account, Kind};
use queue::admission::Footprint;

use super::{Metrics, Queue, head, line};
use crate::families::USAGE;

impl Metrics {
    /// Writes the usage of all tenants. The largest rows have series of their own.
    pub fn render_usage(&self, out: &mut String, account: &Account) {
        let tenants = account.tenants.iter();
        let mut rows: Vec<_> = tenants.flat_map(|(name, of)| of.rows.iter().map(move |row| (name, row))).collect();
        rows.sort_by_key(|(_, (_, footprint))| std::cmp::Reverse(footprint.memory + footprint.disk));
        let mut sums = BTreeMap::<(Kind, Queue), Footprint>::new();
        for (rank, (tenant, ((kind, queue), footprint))) in rows.into_iter().enumerate() {
            let own = || self.labels(tenant, &queue.clone().unwrap_or_default());
            *sums.entry((*kind, if rank < self.commands_max { own() } else { self.others() })).or_default() +=
                *footprint;
        }
        head(out, &USAGE);
        for ((kind, Queue { command, tenant }), footprint) in &sums {
            for (resource, bytes) in [("memory", footprint.memory), ("disk", footprint.disk)] {
                let labels = Vec::from_iter([resource, kind.name(), command].into_iter().chain(tenant.as_deref()));
                line(out, &USAGE, &labels, bytes as f64);
            }
        }
    }
}
