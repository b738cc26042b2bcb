//! Routes that cancel, redrive and edit a task.

use api::ApiResult;
use api::v1::task::Task;
use api::v1::{CancelBody, EditBody, RedriveBody};
use auth::Action;
use hyper::Method;
use service::checks::no_unknown_field;
use service::operations::Cancellation;
use service::tasks::Tasks;
use service::wire;

use crate::call::Call;
use crate::reads::expected_version;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/cancel", Action::Manage, |ctx, call, id| {
            Box::pin(cancel(&ctx.service.tasks, call, id))
        })
        .named("cancelTask", "Cancel a task")
        .audited("task")
        .may_take::<CancelBody<'_>>()
        .returns::<Task<'_>>(200)
        .returns::<Task<'_>>(202),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/redrive", Action::Control, |ctx, call, id| {
            Box::pin(redrive(&ctx.service.tasks, call, id))
        })
        .named("redriveTask", "Redrive an ended task")
        .query(&["ifMatch"])
        .large_body()
        .audited("task")
        .may_take::<RedriveBody<'_>>()
        .returns::<Task<'_>>(200),
        Route::new(Method::PATCH, "/v1/codeq/tasks/{id}", Action::Manage, |ctx, call, id| {
            Box::pin(edit(&ctx.service.tasks, call, id))
        })
        .named("editTask", "Edit a waiting or dead task")
        .large_body()
        .audited("task")
        .query(&["ifMatch"])
        .takes::<EditBody<'_>>()
        .returns::<Task<'_>>(200),
    ]
}

async fn cancel(tasks: &Tasks, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: CancelBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    Ok(match tasks.cancel(call.caller(), id, &body).await? {
        (position, Cancellation::Cancelled(task)) => Reply::of(200, &wire::task(&task)).at(position),
        (position, Cancellation::Requested(task)) => Reply::of(202, &wire::task(&task)).at(position),
    })
}

async fn redrive(tasks: &Tasks, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: RedriveBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let (position, task) = tasks.redrive(call.caller(), id, &body, expected_version(call)?).await?;
    Ok(Reply::of(200, &wire::task(&task)).at(position))
}

async fn edit(tasks: &Tasks, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: EditBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let (position, task) = tasks.edit(call.caller(), id, &body, expected_version(call)?).await?;
    Ok(Reply::of(200, &wire::task(&task)).at(position))
}
