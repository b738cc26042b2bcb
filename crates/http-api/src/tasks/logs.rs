//! Routes that write and read the logs of a task's attempts.

use api::ApiResult;
use api::v1::LogBody;
use api::v1::report::Saved;
use api::v1::resources::TaskLogs;
use auth::Action;
use hyper::Method;
use service::checks::no_unknown_field;
use service::events::Events;
use service::report::Reporting;

use crate::call::Call;
use crate::reads::{only_read_options, reply};
use crate::reply::Reply;
use crate::route::Route;
use crate::tasks::lease::lease_of;

const LOGS: &str = "/v1/codeq/tasks/{id}/logs";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, LOGS, Action::Extend, |ctx, call, id| {
            Box::pin(append(&ctx.service.reporting, call, id))
        })
        .named("appendLog", "Add text to the log of a claimed task")
        .large_body()
        .takes::<LogBody<'_>>()
        .returns::<Saved>(200),
        Route::new(Method::GET, LOGS, Action::ReadPayloads, |ctx, call, id| {
            Box::pin(get(&ctx.service.events, call, id))
        })
        .named("getTaskLogs", "Read the logs of a task")
        .query(&["read"])
        .returns::<TaskLogs>(200),
    ]
}

async fn append(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: LogBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let lease = lease_of(reporting, call, id, body.lease_token.as_deref())?;
    let report = reporting.check().log(call.caller(), lease, &body);
    let (position, ()) = reporting.submit(&call.principal, report).await?;
    Ok(Reply::of(200, &Saved { ok: true }).at(position))
}

async fn get(events: &Events, call: &Call, id: &str) -> ApiResult<Reply> {
    Ok(reply(&events.logs(call.caller(), events.task_id(id)?, &only_read_options(call)?).await?))
}
