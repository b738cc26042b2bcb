//! The route of the usage of memory and disk.

use api::ApiResult;
use api::v1::usage::UsageReport;
use auth::Action;
use hyper::Method;
use service::usage::Usage;

use crate::call::Call;
use crate::reads::check_parameters;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/usage", Action::List, |ctx, call, _| {
            Box::pin(get(&ctx.service.usage, call))
        })
        .named("getUsage", "Read the memory and disk space that tenants take, by kind and queue")
        .of_all_tenants()
        .returns::<UsageReport>(200),
    ]
}

async fn get(usage: &Usage, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    Ok(Reply::of(200, &usage.report(call.caller()).await?))
}
