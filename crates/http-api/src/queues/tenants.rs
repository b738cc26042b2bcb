//! Routes of tenants, with their limits and quotas.

use api::ApiResult;
use api::v1::{QuotaUsage, StorageQuota, StorageUsage, TenantLimits, TenantList, TenantQuota};
use auth::Action;
use hyper::Method;
use service::queues::{Quotas, Tenants};

use crate::call::Call;
use crate::reads::{check_parameters, only_read_options, reply};
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/tenants", Action::ViewCluster, |ctx, call, _| {
            Box::pin(list(&ctx.service.queues.tenants, call))
        })
        .named("listTenants", "List the tenants that have a queue, a schedule, a limit or a quota")
        .query(&["read"])
        .returns::<TenantList>(200),
        Route::new(Method::GET, "/v1/codeq/tenants/{tenant}", Action::ViewCluster, |ctx, call, tenant| {
            Box::pin(get(&ctx.service.queues.tenants, call, tenant))
        })
        .named("getTenantLimits", "Read the limits of a tenant")
        .query(&["read"])
        .returns::<TenantLimits>(200),
        Route::new(Method::PUT, "/v1/codeq/tenants/{tenant}", Action::Operate, |ctx, call, tenant| {
            Box::pin(put(&ctx.service.queues.tenants, &ctx.redirects, call, tenant))
        })
        .named("putTenantLimits", "Limit the running tasks of a tenant")
        .audited("tenant")
        .takes::<TenantLimits>()
        .returns::<TenantLimits>(200),
        Route::new(Method::GET, "/v1/codeq/tenants/{tenant}/quota", Action::ViewCluster, |ctx, call, tenant| {
            Box::pin(get_quota(&ctx.service.queues.quotas, call, tenant))
        })
        .named("getTenantQuota", "Read the quota of a tenant and its usage")
        .query(&["read"])
        .returns::<QuotaUsage>(200),
        Route::new(Method::PUT, "/v1/codeq/tenants/{tenant}/quota", Action::Operate, |ctx, call, tenant| {
            Box::pin(put_quota(&ctx.service.queues.quotas, &ctx.redirects, call, tenant))
        })
        .named("putTenantQuota", "Set the quota of a tenant, or with the name * the default for all")
        .audited("tenant")
        .takes::<TenantQuota>()
        .returns::<TenantQuota>(200),
        Route::new(Method::GET, "/v1/codeq/tenants/{tenant}/storage", Action::ViewCluster, |ctx, call, tenant| {
            Box::pin(get_storage(&ctx.service.queues.quotas, call, tenant))
        })
        .named("getTenantStorage", "Read the stored bytes of a tenant and their quota")
        .query(&["read"])
        .returns::<StorageUsage>(200),
        Route::new(Method::PUT, "/v1/codeq/tenants/{tenant}/storage", Action::Operate, |ctx, call, tenant| {
            Box::pin(put_storage(&ctx.service.queues.quotas, &ctx.redirects, call, tenant))
        })
        .named("putTenantStorage", "Set a tenant's quota of stored bytes, or with the name * the default for all")
        .audited("tenant")
        .takes::<StorageQuota>()
        .returns::<StorageQuota>(200),
    ]
}

async fn list(tenants: &Tenants, call: &Call) -> ApiResult<Reply> {
    Ok(reply(&tenants.list(&only_read_options(call)?).await?))
}

async fn get(tenants: &Tenants, call: &Call, tenant: &str) -> ApiResult<Reply> {
    Ok(reply(&tenants.limits(tenant, &only_read_options(call)?).await?))
}

async fn put(tenants: &Tenants, redirects: &Redirects, call: &Call, tenant: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let change = tenants.check(tenant, &call.body)?;
    redirects.check(call, change.shards.iter().copied())?;
    let (positions, limits) = tenants.set(change).await?;
    Ok(Reply::of(200, &limits).at_all(positions))
}

async fn get_quota(quotas: &Quotas, call: &Call, tenant: &str) -> ApiResult<Reply> {
    Ok(reply(&quotas.read(tenant, &only_read_options(call)?).await?))
}

async fn put_quota(quotas: &Quotas, redirects: &Redirects, call: &Call, tenant: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let change = quotas.check(tenant, &call.body)?;
    redirects.check(call, change.shards.iter().copied())?;
    let (positions, quota) = quotas.set(change).await?;
    Ok(Reply::of(200, &quota).at_all(positions))
}

async fn get_storage(quotas: &Quotas, call: &Call, tenant: &str) -> ApiResult<Reply> {
    Ok(reply(&quotas.read_storage(tenant, &only_read_options(call)?).await?))
}

async fn put_storage(quotas: &Quotas, redirects: &Redirects, call: &Call, tenant: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let change = quotas.check_storage(tenant, &call.body)?;
    redirects.check(call, change.shards.iter().copied())?;
    let (positions, quota) = quotas.set_storage(change).await?;
    Ok(Reply::of(200, &quota).at_all(positions))
}
