//! `GET /overview`: the figures of the last minutes.

use api::ApiResult;
use api::v1::dashboard::overview::Overview;
use auth::Action;
use hyper::Method;
use service::filter::{bad, unknown_parameter};
use service::overview::{OverviewRequest, Overviews, Range, ResumeId};

use crate::call::Call;
use crate::reads::is_reading;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/overview", Action::ViewStatus, |ctx, call, _| {
            Box::pin(overview(&ctx.service.overviews, call))
        })
        .named("getOverview", "Read counts, states and times of the last minutes")
        .query(&["range", "tenants", "after"])
        .returns::<Overview>(200),
    ]
}

async fn overview(overviews: &Overviews, call: &Call) -> ApiResult<Reply> {
    let mut request = OverviewRequest { range: Range::Seconds, after: 0, with_tenants: false };
    for (name, value) in call.parameters().filter(|(name, _)| !is_reading(name)) {
        match (&*name, &*value) {
            ("range", "15m") => request.range = Range::Seconds,
            ("range", "24h") => request.range = Range::Minutes,
            ("range", _) => return Err(bad("range", &value, "15m or 24h")),
            ("include", "tenants") => request.with_tenants = true,
            ("include", _) => return Err(bad("include", &value, "tenants")),
            ("after", _) => request.after = ResumeId::parse(&value)?.sample,
            _ => return Err(unknown_parameter(&name)),
        }
    }
    let (positions, overview) = overviews.read(&call.principal, request).await?;
    Ok(Reply::of(200, &overview).at_all(positions))
}
