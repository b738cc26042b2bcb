//! Routes that start, read, stop and resume operations on many tasks.

use api::v1::resources::{CancelMany, Operation, OperationPage, PurgeDead, PurgeQueue, RedriveMany};
use api::{ApiResult, Code, Problem};
use auth::Action;
use auth::rate_limits::Quota;
use hyper::Method;
use queue::bulk::{BulkKind, BulkState};
use service::bulk::request::{redrive_of_batch, redrive_of_tasks};
use service::bulk::{Bulk, NewOperation, OperationFilter};
use service::filter::{bad, unknown_parameter};

use crate::call::Call;
use crate::context::Context;
use crate::reads::{check_parameters, list_id, next_page, only_read_options, page_request, read_options, reply};
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/cancel", Action::Control, |ctx, call, _| {
            Box::pin(start(ctx, call, BulkKind::Cancel, None))
        })
        .named("cancelTasks", "Cancel many tasks")
        .destructive()
        .audited("tasks")
        .quota(Quota::BulkOperation)
        .takes::<CancelMany<'_>>()
        .returns::<Operation>(202),
        Route::new(Method::POST, "/v1/codeq/tasks/retry", Action::Control, |ctx, call, _| Box::pin(retry(ctx, call)))
            .named("retryTasks", "Redrive many ended tasks, or run delayed ones now")
            .audited("tasks")
            .quota(Quota::BulkOperation)
            .may_take::<RedriveMany<'_>>()
            .returns::<Operation>(202),
        Route::new(Method::POST, "/v1/codeq/dlq/redrive", Action::Control, |ctx, call, _| {
            Box::pin(start(ctx, call, BulkKind::DeadRedrive, None))
        })
        .named("redriveDeadLetters", "Redrive many dead letters")
        .audited("dead letters")
        .quota(Quota::BulkOperation)
        .may_take::<RedriveMany<'_>>()
        .returns::<Operation>(202),
        Route::new(Method::POST, "/v1/codeq/batches/{id}/redrive", Action::Control, |ctx, call, id| {
            Box::pin(redrive_batch(ctx, call, id))
        })
        .named("redriveBatch", "Redrive the dead and failed tasks of a batch and of its child batches")
        .audited("batch")
        .quota(Quota::BulkOperation)
        .may_take::<RedriveMany<'_>>()
        .returns::<Operation>(202),
        Route::new(Method::POST, "/v1/codeq/dlq/purge", Action::Administer, |ctx, call, _| {
            Box::pin(start(ctx, call, BulkKind::DeadPurge, None))
        })
        .named("purgeDeadLetters", "Delete many dead letters")
        .destructive()
        .audited("dead letters")
        .quota(Quota::BulkOperation)
        .takes::<PurgeDead<'_>>()
        .returns::<Operation>(202),
        Route::new(Method::POST, "/v1/codeq/queues/{command}/purge", Action::Administer, |ctx, call, command| {
            Box::pin(start(ctx, call, BulkKind::QueuePurge, Some(command)))
        })
        .named("purgeQueue", "Delete the waiting tasks of a queue")
        .destructive()
        .audited("queue")
        .quota(Quota::BulkOperation)
        .takes::<PurgeQueue<'_>>()
        .returns::<Operation>(202),
        Route::new(Method::GET, "/v1/codeq/operations", Action::Inspect, |ctx, call, _| {
            Box::pin(list(&ctx.service.bulk, call))
        })
        .named("listOperations", "List operations on many tasks")
        .query(&["operationKind", "operationState", "operationDryRun", "page", "read"])
        .returns::<OperationPage>(200),
        Route::new(Method::GET, "/v1/codeq/operations/{id}", Action::Inspect, |ctx, call, id| {
            Box::pin(get(&ctx.service.bulk, call, id))
        })
        .named("getOperation", "Read an operation")
        .query(&["read"])
        .returns::<Operation>(200),
        Route::new(Method::POST, "/v1/codeq/operations/{id}/stop", Action::Control, |ctx, call, id| {
            Box::pin(set_state(&ctx.service.bulk, &ctx.redirects, call, id, BulkState::Stopped))
        })
        .named("stopOperation", "Stop an operation")
        .audited("operation")
        .returns::<Operation>(200),
        Route::new(Method::POST, "/v1/codeq/operations/{id}/resume", Action::Control, |ctx, call, id| {
            Box::pin(set_state(&ctx.service.bulk, &ctx.redirects, call, id, BulkState::Running))
        })
        .named("resumeOperation", "Resume an operation")
        .audited("operation")
        .returns::<Operation>(200),
    ]
}

async fn start(ctx: &Context, call: &Call, kind: BulkKind, command: Option<&str>) -> ApiResult<Reply> {
    run(ctx, call, ctx.service.bulk.check_start(call.caller(), kind, command, &call.body)?).await
}

async fn retry(ctx: &Context, call: &Call) -> ApiResult<Reply> {
    let request = redrive_of_tasks(&call.body)?;
    run(ctx, call, ctx.service.bulk.check_start(call.caller(), BulkKind::DeadRedrive, None, &request)?).await
}

async fn redrive_batch(ctx: &Context, call: &Call, id: &str) -> ApiResult<Reply> {
    ctx.service.batches.check_redrive(call.caller(), id).await?;
    let request = redrive_of_batch(id, &call.body)?;
    run(ctx, call, ctx.service.bulk.check_start(call.caller(), BulkKind::DeadRedrive, None, &request)?).await
}

async fn run(ctx: &Context, call: &Call, new: NewOperation<'_>) -> ApiResult<Reply> {
    if let Some(name) = call.other_parameters().next() {
        let name: String = name.chars().take(80).collect();
        let detail =
            format!("this route takes no parameter {name:?} in its URL; send conditions and options in the body");
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field(name)));
    }
    ctx.redirects.check(call, new.shards.iter().copied())?;
    let summary = new.summary();
    let (positions, operation) = ctx.service.bulk.start(call.caller(), new).await?;
    call.object.get_or_init(|| format!("{summary}, operation {}", operation.operation_id));
    let prefix = ctx.state.site.prefix(&call.head.headers, call.from);
    let path = format!("{prefix}/v1/codeq/operations/{}", operation.operation_id);
    Ok(Reply::of(202, &operation).at_all(positions).location(path))
}

async fn list(bulk: &Bulk, call: &Call) -> ApiResult<Reply> {
    let mut filter = OperationFilter::default();
    let page = page_request(call, list_id(call, "/v1/codeq/operations"), |name, value| {
        let expected = |valid| bad(name, value, valid);
        match name {
            "kind" => {
                let kind = BulkKind::from_name(value);
                filter.kind = Some(kind.ok_or_else(|| expected("a kind such as dlq.redrive or queue.purge"))?);
            }
            "state" => {
                let state = BulkState::from_name(value);
                filter.state = Some(state.ok_or_else(|| expected("RUNNING, STOPPED, SUCCEEDED or FAILED"))?);
            }
            "dryRun" => filter.dry_run = Some(value.parse().map_err(|_| expected("true or false"))?),
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    })?;
    let found = bulk.list(call.caller(), filter, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}

async fn get(bulk: &Bulk, call: &Call, id: &str) -> ApiResult<Reply> {
    Ok(reply(&bulk.read(call.caller(), id, &only_read_options(call)?).await?))
}

async fn set_state(bulk: &Bulk, redirects: &Redirects, call: &Call, id: &str, to: BulkState) -> ApiResult<Reply> {
    check_parameters(call)?;
    let change = bulk.check_change(call.caller(), id, to).await?;
    redirects.check(call, change.shards.iter().copied())?;
    Ok(reply(&bulk.change(call.caller(), change).await?))
}
