//! The quotas of tenants in tasks and bytes. As with their limits, each shard enforces a part.

use std::sync::Arc;

use api::ApiResult;
use api::v1::resources::LIMIT_MAX;
use api::v1::{QUOTA_BYTES_MAX, QuotaUsage, ShardStorage, ShardUsage, StorageQuota, StorageUsage, TenantQuota};
use base::{Position, ShardId};
use queue::admission::Storage;
use queue::queue_policy::{Quota, QuotaView};

use crate::queues::ranges::limit;
use crate::queues::strict_json::read_strictly;
use crate::queues::tenants::{check_divisible, check_tenant, share};
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::shards::Shards;
use crate::writing::apply;
use crate::{operations, queries};

/// Reads and sets the quotas of tenants.
#[derive(Clone)]
pub struct Quotas {
    pub(super) shards: Shards,
}

/// A valid quota of a tenant, ready to be set.
pub struct QuotaChange<'a, Q = Quota> {
    tenant: &'a str,
    quota: Q,
    /// The shards that the change writes to.
    pub shards: Vec<ShardId>,
}

impl Quotas {
    /// Reads the quota of a tenant with its usage.
    pub async fn read(&self, tenant: &str, options: &ReadOptions) -> ApiResult<Observed<QuotaUsage>> {
        check_owner(tenant)?;
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        let tenant: Arc<str> = tenant.into();
        Ok(reading.read_all(|| queries::quota(tenant.clone())).await?.map(|parts| usage_to_api(&parts)))
    }

    /// Checks a new quota, given as JSON.
    pub fn check<'a>(&self, tenant: &'a str, json: &[u8]) -> ApiResult<QuotaChange<'a>> {
        check_owner(tenant)?;
        let TenantQuota { max_tasks, max_bytes } = read_strictly(json, &[])?;
        check_divisible("maxTasks", max_tasks, self.shards.count())?;
        check_divisible("maxBytes", max_bytes, self.shards.count())?;
        let tasks = limit("maxTasks", max_tasks, LIMIT_MAX)?;
        let bytes = limit("maxBytes", max_bytes, QUOTA_BYTES_MAX)?;
        self.shards.check_running()?;
        Ok(QuotaChange { tenant, quota: Quota { tasks, bytes }, shards: self.shards.all().collect() })
    }

    /// Replaces the quota of a tenant.
    pub async fn set(&self, change: QuotaChange<'_>) -> ApiResult<(Vec<Position>, TenantQuota)> {
        let QuotaChange { tenant, quota, shards } = change;
        let mut positions = Vec::new();
        for shard in shards {
            let part = |limit| share(limit, shard.0, self.shards.count());
            let part = Quota { tasks: quota.tasks.map(part), bytes: quota.bytes.map(part) };
            let (position, ()) = apply(&self.shards, shard, &operations::set_quota(tenant, part)).await?;
            positions.push(position);
        }
        Ok((positions, sum(&[quota])))
    }

    /// Reads what a tenant stores, with its quota of stored bytes.
    pub async fn read_storage(&self, tenant: &str, options: &ReadOptions) -> ApiResult<Observed<StorageUsage>> {
        check_owner(tenant)?;
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        let tenant: Arc<str> = tenant.into();
        Ok(reading.read_all(|| queries::storage(tenant.clone())).await?.map(|parts| storage_to_api(&parts)))
    }

    /// Checks a new quota of stored bytes, given as JSON.
    pub fn check_storage<'a>(&self, tenant: &'a str, json: &[u8]) -> ApiResult<QuotaChange<'a, Option<u64>>> {
        check_owner(tenant)?;
        let StorageQuota { max_bytes } = read_strictly(json, &[])?;
        check_divisible("maxBytes", max_bytes, self.shards.count())?;
        let quota = limit("maxBytes", max_bytes, QUOTA_BYTES_MAX)?;
        self.shards.check_running()?;
        Ok(QuotaChange { tenant, quota, shards: self.shards.all().collect() })
    }

    /// Replaces a tenant's quota of stored bytes.
    pub async fn set_storage(&self, change: QuotaChange<'_, Option<u64>>) -> ApiResult<(Vec<Position>, StorageQuota)> {
        let mut positions = Vec::new();
        for shard in change.shards {
            let part = change.quota.map(|bytes| share(bytes, shard.0, self.shards.count()));
            let (position, ()) =
                apply(&self.shards, shard, &operations::set_storage_quota(change.tenant, part)).await?;
            positions.push(position);
        }
        Ok((positions, StorageQuota { max_bytes: change.quota.map(u64::cast_signed) }))
    }
}

/// Checks the name of a tenant, or the name that stands for the default.
fn check_owner(tenant: &str) -> ApiResult<()> {
    if tenant == Quota::DEFAULT_TENANT { Ok(()) } else { check_tenant(tenant) }
}

/// Returns the quota that has these parts. It has no limit that one of them lacks.
fn sum(parts: &[Quota]) -> TenantQuota {
    TenantQuota {
        max_tasks: parts.iter().map(|part| part.tasks.map(u64::cast_signed)).sum(),
        max_bytes: parts.iter().map(|part| part.bytes.map(u64::cast_signed)).sum(),
    }
}

/// `parts` are in the order of the shards.
fn usage_to_api(parts: &[QuotaView]) -> QuotaUsage {
    let (own, effective): (Vec<Quota>, Vec<Quota>) = parts.iter().map(|part| (part.own, part.effective)).unzip();
    let TenantQuota { max_tasks, max_bytes } = sum(&effective);
    let of_shard = |(shard, part): (u16, &QuotaView)| ShardUsage {
        shard,
        tasks: part.usage.tasks,
        max_tasks: part.effective.tasks,
        bytes: part.usage.bytes,
        max_bytes: part.effective.bytes,
    };
    QuotaUsage {
        tasks: parts.iter().map(|part| part.usage.tasks).sum(),
        max_tasks,
        bytes: parts.iter().map(|part| part.usage.bytes).sum(),
        max_bytes,
        own: sum(&own),
        shards: (0..).zip(parts).map(of_shard).collect(),
    }
}

/// `parts` are in the order of the shards.
fn storage_to_api(parts: &[Storage]) -> StorageUsage {
    let of_shard = |(shard, part): (u16, &Storage)| ShardStorage {
        shard,
        bytes: part.live + part.ended,
        live_bytes: part.live,
        ended_bytes: part.ended,
        max_bytes: part.max,
    };
    StorageUsage {
        bytes: parts.iter().map(|part| part.live + part.ended).sum(),
        live_bytes: parts.iter().map(|part| part.live).sum(),
        ended_bytes: parts.iter().map(|part| part.ended).sum(),
        max_bytes: parts.iter().map(|part| part.max).sum(),
        own: StorageQuota { max_bytes: parts.iter().map(|part| part.own_max.map(u64::cast_signed)).sum() },
        shards: (0..).zip(parts).map(of_shard).collect(),
    }
}
