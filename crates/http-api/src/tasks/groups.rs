//! The route that groups dead letters and failed tasks by error.

use api::ApiResult;
use api::v1::resources::DeadGroups;
use auth::Action;
use hyper::Method;
use service::cursor::LIMIT_DEFAULT;
use service::lists::Lists;

use crate::call::Call;
use crate::reads::{own_parameters, read_limit, read_options, reply};
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/dlq/groups", Action::List, |ctx, call, _| {
            Box::pin(get(&ctx.service.lists, call))
        })
        .named("groupDeadLetters", "Group dead letters or failed tasks by error")
        .of_all_tenants()
        .query(&["filter", "groupStates", "groupLimit", "read"])
        .returns::<DeadGroups>(200),
    ]
}

async fn get(lists: &Lists, call: &Call) -> ApiResult<Reply> {
    let (mut conditions, mut limit) = (lists.conditions(call.caller()), LIMIT_DEFAULT);
    own_parameters(call, |name, value| match name {
        "limit" => read_limit(value).map(|number| limit = number),
        _ => conditions.add(name, value),
    })?;
    Ok(reply(&lists.dead_groups(call.caller(), conditions, limit, &read_options(call)?).await?))
}
