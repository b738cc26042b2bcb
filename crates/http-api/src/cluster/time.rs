//! Corrects the time of the cluster.

use api::time::Time;
use api::v1::cluster::members::TimeReset;
use api::{ApiResult, Code, Problem};
use auth::Action;
use hyper::Method;
use service::operations;
use service::shards::Shards;

use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/cluster/time/reset", Action::Operate, |ctx, _, _| Box::pin(reset(&ctx.shards)))
            .named("resetTime", "Set the cluster's time to that of most voters")
            .audited("time")
            .returns::<TimeReset>(200),
    ]
}

/// Resets the shards one after the other. A repetition after a failure does no harm.
async fn reset(shards: &Shards) -> ApiResult<Reply> {
    shards.check_running()?;
    for shard in shards.all() {
        let (_, outcome) = shards.submit(shard, &operations::reset_time()).await?;
        outcome.map_err(|_| Problem::new(Code::Internal, format!("shard {shard} has refused to reset its time")))?;
    }
    Ok(Reply::of(200, &TimeReset { ok: true, time: Time(shards.now().0) }))
}
