//! Routes of values with an expiry. Keys are in the bodies, because a read has many.

use api::ApiResult;
use api::v1::values::{
    CleanUpValuesBody, DeleteValuesBody, PutValueBody, ReadMembersBody, ReadValuesBody, StoredValues, ValueWritten,
    ValuesCleanedUp,
};
use auth::Action;
use hyper::Method;

use crate::call::Call;
use crate::context::Context;
use crate::reads::{check_parameters, reply};
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/values/put", Action::Manage, |ctx, call, _| Box::pin(put(ctx, call)))
            .named("putValue", "Store a value, or a member of a set")
            .large_body()
            .takes::<PutValueBody<'_>>()
            .returns::<ValueWritten>(200),
        Route::new(Method::POST, "/v1/codeq/values/read", Action::ReadValues, |ctx, call, _| Box::pin(read(ctx, call)))
            .named("readValues", "Read values")
            .takes::<ReadValuesBody<'_>>()
            .returns::<StoredValues>(200),
        Route::new(Method::POST, "/v1/codeq/values/members", Action::ReadValues, |ctx, call, _| {
            Box::pin(members(ctx, call))
        })
        .named("readMembers", "Read the members of a set")
        .takes::<ReadMembersBody<'_>>()
        .returns::<StoredValues>(200),
        Route::new(Method::POST, "/v1/codeq/values/delete", Action::Manage, |ctx, call, _| Box::pin(delete(ctx, call)))
            .named("deleteValues", "Delete a value, or members of a set")
            .takes::<DeleteValuesBody<'_>>()
            .responds(204, ResponseBody::Nothing),
        Route::new(Method::POST, "/v1/codeq/admin/values/cleanup", Action::Administer, |ctx, call, _| {
            Box::pin(clean_up(ctx, call))
        })
        .named("cleanUpValues", "Delete values before they expire")
        .destructive()
        .audited("values")
        .takes::<CleanUpValuesBody<'_>>()
        .returns::<ValuesCleanedUp>(200),
    ]
}

async fn put(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    call.warn_of_parameters();
    let (values, body) = (&ctx.service.values, call.required_json::<PutValueBody<'_>>()?);
    ctx.redirects.check(call, body.key.as_deref().map(|key| values.shard_of(call.caller(), key)))?;
    let (position, written) = values.put(call.caller(), &body).await?;
    Ok(Reply::of(200, &written).at(position))
}

async fn delete(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    call.refuse_nulls(&["members", "maxVersion"])?;
    let (values, body) = (&ctx.service.values, call.required_json::<DeleteValuesBody<'_>>()?);
    ctx.redirects.check(call, body.key.as_deref().map(|key| values.shard_of(call.caller(), key)))?;
    let position = values.delete(call.caller(), &body).await?;
    Ok(Reply::empty(204).at(position))
}

async fn clean_up(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    Ok(Reply::of(200, &ctx.service.values.clean_up(call.caller(), &call.required_json()?).await?))
}

async fn read(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    call.warn_of_parameters();
    Ok(reply(&ctx.service.values.read(call.caller(), &call.required_json()?).await?))
}

async fn members(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    call.warn_of_parameters();
    Ok(reply(&ctx.service.values.members(call.caller(), &call.required_json()?).await?))
}
