//! Routes of the results that are sent to webhooks.

use api::ApiResult;
use api::v1::NoBody;
use api::v1::resources::{
    Callback, CallbackPage, PurgeWebhooksBody, RedeliverBody, Redelivered, WebhookSecret, WebhooksPurged,
};
use auth::Action;
use hyper::Method;
use service::callbacks::{CallbackFilter, Callbacks};

use crate::call::Call;
use crate::reads::{check_parameters, list_id, next_page, page_request, read_options, reply};
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/redeliver", Action::Administer, |ctx, call, id| {
            Box::pin(redeliver(&ctx.service.callbacks, call, id))
        })
        .named("redeliverResult", "Send the result of an ended task to its webhook again")
        .audited("task")
        .may_take::<NoBody<'_>>()
        .returns::<Callback>(202),
        Route::new(Method::GET, "/v1/codeq/webhooks", Action::Inspect, |ctx, call, _| {
            Box::pin(list(&ctx.service.callbacks, call))
        })
        .named("listCallbacks", "List results that wait for their webhook, or have failed")
        .query(&["webhookState", "page", "read"])
        .returns::<CallbackPage>(200),
        Route::new(Method::POST, "/v1/codeq/webhooks/redeliver", Action::Administer, |ctx, call, _| {
            Box::pin(redeliver_many(&ctx.service.callbacks, call))
        })
        .named("redeliverResults", "Send the failed or waiting results that match a filter again")
        .audited("webhooks")
        .may_take::<RedeliverBody<'_>>()
        .returns::<Redelivered>(200),
        Route::new(Method::POST, "/v1/codeq/webhooks/purge", Action::Administer, |ctx, call, _| {
            Box::pin(purge(&ctx.service.callbacks, call))
        })
        .named("purgeWebhooks", "Delete subscriptions, and results that wait for their webhook or have failed")
        .destructive()
        .audited("webhooks")
        .takes::<PurgeWebhooksBody<'_>>()
        .returns::<WebhooksPurged>(200),
        // Not a GET, which the read-only roles could use.
        Route::new(Method::POST, "/v1/codeq/webhooks/secret", Action::Administer, |ctx, call, _| {
            Box::pin(secret(&ctx.service.callbacks, call))
        })
        .named("revealWebhookSecret", "Show the secret that signs the webhooks of the tenant")
        .audited("webhook secret")
        .may_take::<NoBody<'_>>()
        .returns::<WebhookSecret>(200),
    ]
}

async fn secret(callbacks: &Callbacks, call: &Call) -> ApiResult<Reply> {
    call.no_body()?;
    check_parameters(call)?;
    Ok(Reply::of(200, &callbacks.secret(call.caller()).await?))
}

async fn redeliver_many(callbacks: &Callbacks, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    Ok(Reply::of(200, &callbacks.redeliver_many(call.caller(), &call.json()?).await?))
}

async fn purge(callbacks: &Callbacks, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    call.refuse_nulls(&["dryRun"])?;
    Ok(Reply::of(200, &callbacks.purge(call.caller(), &call.json()?).await?))
}

async fn redeliver(callbacks: &Callbacks, call: &Call, id: &str) -> ApiResult<Reply> {
    call.no_body()?;
    check_parameters(call)?;
    let (position, callback) = callbacks.redeliver(call.caller(), id).await?;
    Ok(Reply::of(202, &callback).at(position))
}

async fn list(callbacks: &Callbacks, call: &Call) -> ApiResult<Reply> {
    let mut filter = CallbackFilter::default();
    let page = page_request(call, list_id(call, "/v1/codeq/webhooks"), |name, value| filter.add(name, value))?;
    let found = callbacks.list(call.caller(), filter, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}
