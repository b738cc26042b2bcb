//! Reads the [account](queue::account) of this node.

use api::ApiResult;
use api::v1::usage::{NodeUsage, TENANTS_MAX, TenantUsage, UsageReport, UsageRow};
use auth::Action;
use cluster::Freshness;
use queue::account::{Account, Tenant};
use queue::admission::{Footprint, Level};
use queue::search::ALL_TENANTS;

use crate::caller::Caller;
use crate::queries;
use crate::shards::Shards;

/// Reads what the tenants take.
pub struct Usage {
    shards: Shards,
}

impl Usage {
    /// Returns the service for a thread that uses `shards`.
    pub fn new(shards: &Shards) -> Usage {
        Usage { shards: shards.clone() }
    }

    /// Returns the account of all shards, and the number of items that it has read.
    ///
    /// # Errors
    /// A shard is not available.
    pub async fn account(&self) -> ApiResult<(Account, usize)> {
        let (mut account, mut items) = (Account::default(), 0);
        let has_disk = self.shards.node().identity().provider != "memory";
        for shard in self.shards.all() {
            let mut next = Some(0);
            while let Some(first) = next {
                let (_, page) = self.shards.read(shard, queries::account(first), Freshness::STALE).await?;
                (next, items) = (page.next, items + page.items.len());
                for mut item in page.items {
                    if !has_disk {
                        item.footprint = Footprint { memory: item.footprint.memory + item.footprint.disk, disk: 0 };
                    }
                    account.add(item);
                }
                for (tenant, bytes) in page.leases {
                    account.tenants.entry(tenant).or_default().lease_bytes += bytes;
                }
            }
        }
        account.divide_among_tasks(self.shards.admission().drain_bytes());
        Ok((account, items))
    }

    /// Reports the usage of the caller's tenant, or of all.
    ///
    /// # Errors
    /// The caller does not see all queues, or a shard is not available.
    pub async fn report(&self, caller: Caller<'_>) -> ApiResult<UsageReport> {
        caller.principal.check_all(caller.action)?;
        self.shards.check_running()?;
        let ((account, _), scarcity) = (self.account().await?, self.shards.admission().scarcity());
        let is_shown = |name: &str| **caller.tenant() == *ALL_TENANTS || **caller.tenant() == *name;
        let mut shown: Vec<_> = account.tenants.iter().filter(|(name, _)| is_shown(name)).collect();
        shown.sort_by_key(|(_, tenant)| largest_first(tenant.total));
        let tenants = shown.iter().take(TENANTS_MAX).map(|(name, tenant)| {
            let pressure = scarcity.as_ref().map(|scarcity| scarcity.on(name)).unwrap_or_default();
            tenant_to_api(name, tenant, pressure.memory.max(pressure.disk))
        });
        let node = self.shards.node();
        let (disk_free_bytes, disk_total_bytes) = node.disk_space().unzip();
        let of_node = NodeUsage {
            name: node.identity().node.to_string(),
            memory_used_bytes: node.memory_used(),
            memory_budget_bytes: node.memory_budget(),
            disk_free_bytes,
            disk_total_bytes,
        };
        Ok(UsageReport {
            node: caller.principal.may(Action::ViewCluster).then_some(of_node),
            tenants: tenants.collect(),
            omitted_tenants: shown.len().saturating_sub(TENANTS_MAX) as u64,
        })
    }
}

fn largest_first(footprint: Footprint) -> impl Ord {
    std::cmp::Reverse(footprint.memory + footprint.disk)
}

fn tenant_to_api(name: &str, tenant: &Tenant, level: Level) -> TenantUsage {
    let mut rows = Vec::from_iter(&tenant.rows);
    rows.sort_by_key(|(_, footprint)| largest_first(**footprint));
    let rows = rows.into_iter().map(|((kind, queue), footprint)| UsageRow {
        kind: kind.name(),
        command: queue.as_deref().map(str::to_owned),
        memory_bytes: footprint.memory,
        disk_bytes: footprint.disk,
    });
    TenantUsage {
        tenant_id: name.into(),
        memory_bytes: tenant.total.memory,
        disk_bytes: tenant.total.disk,
        refused: match level {
            Level::Enough => None,
            Level::RefusesNewWork => Some("newWork"),
            Level::RefusesGrowth => Some("growth"),
        },
        rows: rows.collect(),
    }
}
