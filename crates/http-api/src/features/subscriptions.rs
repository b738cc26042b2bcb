//! Routes of subscriptions: URLs that are notified of ready tasks.

use api::ApiResult;
use api::v1::resources::{self, Subscribed};
use api::v1::{RenewBody, SubscribeBody};
use auth::Action;
use hyper::Method;
use service::subscriptions::{SubscriptionChange, Subscriptions};

use crate::call::Call;
use crate::reads::{only_read_options, reply};
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/workers/subscriptions", Action::Subscribe, |ctx, call, _| {
            Box::pin(add(&ctx.service.subscriptions, &ctx.redirects, call))
        })
        .named("createSubscription", "Subscribe to queues")
        .takes::<SubscribeBody<'_>>()
        .returns::<Subscribed>(200),
        Route::new(
            Method::POST,
            "/v1/codeq/workers/subscriptions/{id}/heartbeat",
            Action::Subscribe,
            |ctx, call, id| Box::pin(renew(&ctx.service.subscriptions, &ctx.redirects, call, id)),
        )
        .named("extendSubscription", "Extend a subscription")
        .may_take::<RenewBody<'_>>()
        .returns::<Subscribed>(200),
        Route::new(Method::GET, "/v1/codeq/workers/subscriptions", Action::Subscribe, |ctx, call, _| {
            Box::pin(list(&ctx.service.subscriptions, call))
        })
        .named("listSubscriptions", "List subscriptions")
        .query(&["read"])
        .returns::<resources::Subscriptions>(200),
        Route::new(Method::DELETE, "/v1/codeq/workers/subscriptions/{id}", Action::Subscribe, |ctx, call, id| {
            Box::pin(delete(&ctx.service.subscriptions, &ctx.redirects, call, id))
        })
        .named("deleteSubscription", "Delete a subscription")
        .responds(204, ResponseBody::Nothing),
    ]
}

async fn add(subscriptions: &Subscriptions, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let body: SubscribeBody<'_> = call.required_json()?;
    apply(subscriptions, redirects, call, subscriptions.check_add(call.caller(), &body)?).await
}

async fn renew(subscriptions: &Subscriptions, redirects: &Redirects, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: RenewBody<'_> = call.json()?;
    apply(subscriptions, redirects, call, subscriptions.check_renew(call.caller(), id, &body)?).await
}

async fn delete(subscriptions: &Subscriptions, redirects: &Redirects, call: &Call, id: &str) -> ApiResult<Reply> {
    apply(subscriptions, redirects, call, subscriptions.check_delete(call.caller(), id)?).await
}

async fn apply(
    subscriptions: &Subscriptions,
    redirects: &Redirects,
    call: &Call,
    change: SubscriptionChange<'_>,
) -> ApiResult<Reply> {
    redirects.check(call, [change.shard])?;
    Ok(match subscriptions.change(call.caller(), change).await? {
        (position, Some(subscribed)) => Reply::of(200, &subscribed).at(position),
        (position, None) => Reply::empty(204).at(position),
    })
}

async fn list(subscriptions: &Subscriptions, call: &Call) -> ApiResult<Reply> {
    Ok(reply(&subscriptions.list(call.caller(), &only_read_options(call)?).await?))
}
