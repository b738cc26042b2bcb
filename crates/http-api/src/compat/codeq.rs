//! The routes under `/admin` that operators of codeQ have in scripts.

use api::ApiResult;
use api::v1::CleanupBody;
use api::v1::resources::{AllDepths, CleanedUp, Depths};
use auth::Action;
use auth::rate_limits::Quota;
use hyper::Method;
use service::bulk::Bulk;
use service::checks::no_unknown_field;
use service::queues::Queues;

use crate::call::Call;
use crate::reads::{only_read_options, read_options, reply};
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/admin/queues/{command}", Action::Inspect, |ctx, call, command| {
            Box::pin(depths(&ctx.service.queues, call, command))
        })
        .named("getQueueDepths", "Read a queue's depths")
        .query(&["read"])
        .returns::<Depths>(200),
        Route::new(Method::GET, "/v1/codeq/admin/queues", Action::Inspect, |ctx, call, _| {
            Box::pin(all_depths(&ctx.service.queues, call))
        })
        .named("listQueueDepths", "Read the depths of all queues, as codeQ shows them")
        .of_all_tenants()
        .query(&["read"])
        .returns::<AllDepths>(200),
        Route::new(Method::POST, "/v1/codeq/admin/tasks/cleanup", Action::Administer, |ctx, call, _| {
            Box::pin(clean_up(&ctx.service.bulk, call))
        })
        .named("cleanUpTasks", "Delete ended tasks before the server does")
        .destructive()
        .audited("ended tasks")
        .quota(Quota::BulkOperation)
        .may_take::<CleanupBody<'_>>()
        .returns::<CleanedUp>(200),
    ]
}

async fn depths(queues: &Queues, call: &Call, command: &str) -> ApiResult<Reply> {
    Ok(reply(&queues.depths(call.caller(), command, &read_options(call)?).await?))
}

async fn all_depths(queues: &Queues, call: &Call) -> ApiResult<Reply> {
    Ok(reply(&queues.all_depths(call.caller(), &only_read_options(call)?).await?))
}

async fn clean_up(bulk: &Bulk, call: &Call) -> ApiResult<Reply> {
    let body: CleanupBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    Ok(Reply::of(200, &bulk.clean_up(call.caller(), &body, &only_read_options(call)?).await?))
}
