//! `GET /overview/chart` and `GET /queues/{command}/chart`: the activity of up to 30 days.

use api::ApiResult;
use api::v1::dashboard::chart::{Chart, ChartRange};
use auth::Action;
use hyper::Method;
use service::filter::{bad, unknown_parameter};
use service::overview::Overviews;

use crate::call::Call;
use crate::reads::is_reading;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/overview/chart", Action::ViewStatus, |ctx, call, _| {
            Box::pin(chart(&ctx.service.overviews, call, None))
        })
        .named("getChart", "Read the activity of all queues over up to 30 days")
        .query(&["chartRange"])
        .returns::<Chart>(200),
        Route::new(Method::GET, "/v1/codeq/queues/{command}/chart", Action::Read, |ctx, call, command| {
            Box::pin(chart(&ctx.service.overviews, call, Some(command)))
        })
        .named("getQueueChart", "Read the activity of a queue over up to 30 days")
        .query(&["chartRange"])
        .returns::<Chart>(200),
    ]
}

async fn chart(overviews: &Overviews, call: &Call, command: Option<&str>) -> ApiResult<Reply> {
    let mut range = ChartRange::QuarterHour;
    for (name, value) in call.parameters().filter(|(name, _)| !is_reading(name)) {
        if name != "range" {
            return Err(unknown_parameter(&name));
        }
        range = ChartRange::from_name(&value).ok_or_else(|| bad("range", &value, "15m, 1h, 24h, 7d or 30d"))?;
    }
    Ok(Reply::of(200, &overviews.chart(&call.principal, command, range).await?))
}
