//! The limits of all queues of a tenant together.
//!
//! A shard knows only the leases of its own queues. Therefore each shard enforces a part of each limit, and the parts
//! add up to the limit.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::v1::resources::LIMIT_MAX;
use api::{ApiResult, Code, Problem, v1};
use auth::is_tenant;
use base::{Millis, Position, ShardId};
use queue::queue_policy::{Rate, TenantLimits};

use crate::queues::ranges::{broken, limit, rate_to_api, read_rate};
use crate::queues::strict_json::read_strictly;
use crate::reading::{Consistency, Observed, ReadOptions, Reading};
use crate::shards::Shards;
use crate::writing::apply;
use crate::{operations, queries};

/// Reads and sets the limits of tenants.
#[derive(Clone)]
pub struct Tenants {
    pub(super) shards: Shards,
}

/// Valid limits of a tenant, ready to be set.
pub struct LimitsChange<'a> {
    tenant: &'a str,
    limits: TenantLimits,
    /// The shards that the change writes to.
    pub shards: Vec<ShardId>,
}

impl Tenants {
    /// Lists the tenants that have a queue, a schedule, a limit or a quota.
    pub async fn list(&self, options: &ReadOptions) -> ApiResult<Observed<v1::TenantList>> {
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        Ok(reading.read_all(queries::tenants).await?.map(|parts| {
            let names: BTreeSet<_> = parts.into_iter().flatten().collect();
            v1::TenantList { tenants: names.iter().map(|name| v1::Tenant { tenant_id: name.to_string() }).collect() }
        }))
    }

    /// Refuses an operator's deletion that names no tenant, unless the cluster has no other tenant than `own`.
    pub async fn check_is_only(&self, own: &str) -> ApiResult<()> {
        if self.list(&ReadOptions::default()).await?.value.tenants.iter().all(|tenant| tenant.tenant_id == own) {
            return Ok(());
        }
        let detail = format!(
            "the cluster has other tenants than {own}, and the token can delete in all of them; name the tenant with \
             the header Codeq-Tenant, or use the token of a tenant's administrator"
        );
        Err(Box::new(Problem::new(Code::InvalidField, detail).field("tenant")))
    }

    /// Reads the limits of a tenant.
    pub async fn limits(&self, tenant: &str, options: &ReadOptions) -> ApiResult<Observed<v1::TenantLimits>> {
        check_tenant(tenant)?;
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        read_limits_of(&self.shards, &reading, &tenant.into()).await
    }

    /// Checks new limits, given as JSON.
    pub fn check<'a>(&self, tenant: &'a str, json: &[u8]) -> ApiResult<LimitsChange<'a>> {
        check_tenant(tenant)?;
        let limits = read_limits(&read_strictly(json, &[])?, self.shards.count())?;
        self.shards.check_running()?;
        Ok(LimitsChange { tenant, limits, shards: self.shards.all().collect() })
    }

    /// Replaces the limits of a tenant.
    pub async fn set(&self, change: LimitsChange<'_>) -> ApiResult<(Vec<Position>, v1::TenantLimits)> {
        let mut positions = Vec::new();
        for shard in change.shards {
            let part = part(change.limits, shard.0, self.shards.count());
            let (position, ()) = apply(&self.shards, shard, &operations::limit_tenant(change.tenant, part)).await?;
            positions.push(position);
        }
        Ok((positions, limits_to_api(change.limits)))
    }
}

/// Reads the limits of a tenant: the sum of those that its shards enforce.
pub(super) async fn read_limits_of(
    shards: &Shards,
    reading: &Reading<'_>,
    tenant: &Arc<str>,
) -> ApiResult<Observed<v1::TenantLimits>> {
    let mut parts = Observed::new(Vec::new());
    for shard in shards.all() {
        let (position, part) = reading.read(shard, queries::tenant_limits(tenant.clone())).await?;
        parts.positions.push(position);
        parts.value.push(part);
    }
    Ok(parts.map(|parts| limits_to_api(whole(&parts))))
}

pub(super) fn check_tenant(tenant: &str) -> ApiResult<()> {
    if is_tenant(tenant) {
        return Ok(());
    }
    Err(Box::new(Problem::new(Code::InvalidField, "a tenant name matches [a-z][a-z0-9-]{1,62}").field("tenant")))
}

fn read_limits(limits: &v1::TenantLimits, shards: u16) -> ApiResult<TenantLimits> {
    let in_flight = ("maxInFlight", limits.max_in_flight);
    let rate = [
        ("claimsPerMinute", limits.claims_per_minute),
        ("claimIntervalSeconds", limits.claim_interval_seconds),
        ("claimBurst", limits.claim_burst),
    ];
    for (field, value) in [in_flight, rate[0], rate[2]] {
        check_divisible(field, value, shards)?;
    }
    Ok(TenantLimits { in_flight: limit(in_flight.0, in_flight.1, LIMIT_MAX)?, rate: read_rate(rate)? })
}

/// Refuses a limit of which some shards would get nothing.
pub(super) fn check_divisible(field: &str, limit: Option<i64>, shards: u16) -> ApiResult<()> {
    if limit.is_some_and(|limit| (1..i64::from(shards)).contains(&limit)) {
        let rule = format!("be at least {shards}, because each of the {shards} shards gets a part of the limit");
        return Err(broken(field, &rule));
    }
    Ok(())
}

/// Returns the part of one limit that a shard enforces.
pub(super) fn share(limit: u64, shard: u16, shards: u16) -> u64 {
    let (least, rest) = (limit / u64::from(shards), limit % u64::from(shards));
    least + u64::from(u64::from(shard) < rest)
}

/// Returns the part of the limits that a shard enforces.
fn part(limits: TenantLimits, shard: u16, shards: u16) -> TenantLimits {
    let part = |limit: u64| share(limit, shard, shards);
    let part_of_rate = |Rate { starts, period, burst }| {
        let burst = part(burst.into()) as u32;
        if starts < u32::from(shards) {
            Rate { starts, period: Millis(period.0 * u64::from(shards)), burst }
        } else {
            Rate { starts: part(starts.into()) as u32, period, burst }
        }
    };
    TenantLimits { in_flight: limits.in_flight.map(part), rate: limits.rate.map(part_of_rate) }
}

/// The inverse of [`part`].
fn whole(parts: &[TenantLimits]) -> TenantLimits {
    let rate = parts.iter().map(|part| part.rate).reduce(|one, other| {
        let (one, other) = (one?, other?);
        Some(Rate { starts: one.starts + other.starts, period: one.period, burst: one.burst + other.burst })
    });
    TenantLimits { in_flight: parts.iter().map(|part| part.in_flight).sum(), rate: rate.flatten() }
}

/// The inverse of [`read_limits`].
fn limits_to_api(limits: TenantLimits) -> v1::TenantLimits {
    let [claims_per_minute, claim_interval_seconds, claim_burst] = rate_to_api(limits.rate);
    let max_in_flight = limits.in_flight.map(|limit| limit as i64);
    v1::TenantLimits { max_in_flight, claims_per_minute, claim_interval_seconds, claim_burst }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the parts of a limit add up to it, and each shard can start tasks.
    #[test]
    fn parts_add_up_to_the_limit() {
        for (shards, limit) in [(1, 1), (1, 7), (3, 3), (3, 10), (16, 17), (7, 1_000_000_000)] {
            let rate = Some(Rate::per_minute(limit, limit));
            let limits = TenantLimits { in_flight: Some(limit.into()), rate };
            let parts: Vec<_> = (0..shards).map(|shard| part(limits, shard, shards)).collect();
            assert_eq!(whole(&parts), limits);
            assert!(parts.iter().all(|part| part.in_flight > Some(0)), "{shards} {limit}");
        }
        assert_eq!(whole(&[TenantLimits::default(); 3]), TenantLimits::default());
    }

    /// Goal: shards divide an interval by waiting longer, and the API shows the interval of the tenant again.
    #[test]
    fn an_interval_is_divided_too() {
        for (shards, seconds) in [(1, 3_600), (4, 3_600), (3, 7), (4, 61)] {
            let given =
                v1::TenantLimits { claim_interval_seconds: Some(seconds), claim_burst: Some(4), ..Default::default() };
            let limits = read_limits(&given, shards).expect("they are valid");
            let parts: Vec<_> = (0..shards).map(|shard| part(limits, shard, shards)).collect();
            assert_eq!(parts[0].rate.map(|rate| rate.period.0), Some(seconds as u64 * 1000 * u64::from(shards)));
            assert_eq!(limits_to_api(whole(&parts)), given);
        }
    }

    #[test]
    fn limits_that_cannot_be_divided_are_refused() {
        for (json, shards, field) in [
            (r#"{"maxInFlight": 2}"#, 3, "maxInFlight"),
            (r#"{"maxInFlight": -1}"#, 1, "maxInFlight"),
            (r#"{"maxInFlight": 0}"#, 1, "maxInFlight"),
            (r#"{"maxInFlight": 1000000001}"#, 1, "maxInFlight"),
            (r#"{"claimsPerMinute": 60}"#, 1, "claimBurst"),
            (r#"{"claimsPerMinute": 60, "claimBurst": 2}"#, 3, "claimBurst"),
        ] {
            let limits = read_strictly(json.as_bytes(), &[]).expect("it is a body");
            let problem = read_limits(&limits, shards).expect_err(json);
            assert_eq!((problem.code, problem.field.as_deref()), (Code::PolicyInvalid, Some(field)), "{json}");
        }
    }
}
