//! Routes of channels: messages for all readers in a tenant.

use api::ApiResult;
use api::v1::channels::{ChannelMessages, PublishBody, ReadChannelBody};
use auth::Action;
use hyper::Method;

use crate::call::Call;
use crate::context::Context;
use crate::reads::reply;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/channels/publish", Action::Manage, |ctx, call, _| {
            Box::pin(publish(ctx, call))
        })
        .named("publishMessage", "Publish a message to a channel")
        .large_body()
        .takes::<PublishBody<'_>>()
        .responds(204, ResponseBody::Nothing),
        Route::new(Method::POST, "/v1/codeq/channels/read", Action::ReadValues, |ctx, call, _| {
            Box::pin(read(ctx, call))
        })
        .named("readChannel", "Read the messages of a channel")
        .takes::<ReadChannelBody<'_>>()
        .returns::<ChannelMessages>(200),
    ]
}

async fn publish(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    call.warn_of_parameters();
    let body: PublishBody<'_> = call.required_json()?;
    ctx.redirects.check(call, body.channel.as_deref().map(|name| ctx.shards.home_of(&call.principal.tenant, name)))?;
    let position = ctx.service.channels.publish(call.caller(), &body).await?;
    Ok(Reply::empty(204).at(position))
}

async fn read(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    call.warn_of_parameters();
    Ok(reply(&ctx.service.channels.read(call.caller(), &call.required_json()?).await?))
}
