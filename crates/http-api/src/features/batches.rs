//! Routes of batches.

use api::v1::resources::{Batch, BatchPage, BatchResultPage, BatchTaskPage};
use api::v1::{AddTasksBody, BatchBody, ChildrenBody, NoBody, PartChoiceBody};
use api::{ApiResult, Code};
use auth::Action;
use auth::rate_limits::Quota;
use hyper::Method;
use queue::batches::listing::BatchFilter;
use service::batches::{Batches, MemberQuery, ResultQuery, Submission, add_condition};
use service::checks::no_unknown_field;

use crate::call::Call;
use crate::context::Context;
use crate::reads::{check_parameters, list_id, next_page, only_read_options, page_request, read_options, reply};
use crate::reply::Reply;
use crate::route::Route;
use crate::tasks::create::{header_key, trace_context};
use crate::tasks::lease::lease_of;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/batches", Action::Manage, |ctx, call, _| {
            Box::pin(create(&ctx.service.batches, call))
        })
        .named("createBatch", "Create a batch of tasks")
        .large_body()
        .quota(Quota::CreateTask)
        .takes::<BatchBody<'_>>()
        .returns::<Batch>(201),
        Route::new(Method::GET, "/v1/codeq/batches", Action::List, |ctx, call, _| {
            Box::pin(list(&ctx.service.batches, call))
        })
        .named("listBatches", "List and search batches")
        .query(&["batchFilter", "page", "read"])
        .returns::<BatchPage>(200),
        Route::new(Method::GET, "/v1/codeq/batches/{id}", Action::Read, |ctx, call, id| {
            Box::pin(get(&ctx.service.batches, call, id))
        })
        .named("getBatch", "Read a batch")
        .query(&["read"])
        .returns::<Batch>(200),
        Route::new(Method::GET, "/v1/codeq/batches/{id}/tasks", Action::Read, |ctx, call, id| {
            Box::pin(list_tasks(&ctx.service.batches, call, id))
        })
        .named("listBatchTasks", "List the tasks of a batch")
        .query(&["batchTasks", "page", "read"])
        .returns::<BatchTaskPage>(200),
        Route::new(Method::GET, "/v1/codeq/batches/{id}/results", Action::Read, |ctx, call, id| {
            Box::pin(list_results(&ctx.service.batches, call, id))
        })
        .named("listBatchResults", "List the results of the tasks of a batch")
        .query(&["batchResults", "page", "read"])
        .returns::<BatchResultPage>(200),
        Route::new(Method::POST, "/v1/codeq/batches/{id}/tasks", Action::Manage, |ctx, call, id| {
            Box::pin(add(&ctx.service.batches, call, id))
        })
        .named("addBatchTasks", "Add tasks to an open batch, or seal it")
        .large_body()
        .quota(Quota::CreateTask)
        .takes::<AddTasksBody<'_>>()
        .returns::<Batch>(200),
        Route::new(Method::POST, "/v1/codeq/batches/{id}/cancel", Action::Manage, |ctx, call, id| {
            Box::pin(cancel(&ctx.service.batches, call, id))
        })
        .named("cancelBatch", "Cancel a batch with its tasks")
        .audited("batch")
        .may_take::<NoBody<'_>>()
        .returns::<Batch>(200),
        Route::new(Method::POST, "/v1/codeq/batches/{id}/rerun", Action::Control, |ctx, call, id| {
            Box::pin(rerun(&ctx.service.batches, call, id))
        })
        .named("rerunBatch", "Run a task of a batch again, with all that follows from it")
        .audited("batch")
        .takes::<PartChoiceBody<'_>>()
        .returns::<Batch>(200),
        Route::new(Method::POST, "/v1/codeq/batches/{id}/skip", Action::Control, |ctx, call, id| {
            Box::pin(skip(&ctx.service.batches, call, id))
        })
        .named("skipBatchTask", "Continue a batch without one of its tasks")
        .audited("batch")
        .takes::<PartChoiceBody<'_>>()
        .returns::<Batch>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/children", Action::Complete, |ctx, call, id| {
            Box::pin(add_children(ctx, call, id))
        })
        .named("addChildren", "Add tasks or a child batch to the batch of a claimed task")
        .large_body()
        .quota(Quota::CreateTask)
        .takes::<ChildrenBody<'_>>()
        .returns::<Batch>(200),
    ]
}

async fn create(batches: &Batches, call: &Call) -> ApiResult<Reply> {
    let body: BatchBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let (position, batch) = batches.create(call.caller(), &body, &submission(call)?).await?;
    Ok(Reply::of(201, &batch).at(position))
}

async fn add(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: AddTasksBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let (position, batch) = batches.add(call.caller(), id, &body, &submission(call)?).await?;
    Ok(Reply::of(200, &batch).at(position))
}

async fn add_children(ctx: &Context, call: &Call, id: &str) -> ApiResult<Reply> {
    let service = &ctx.service;
    let body: ChildrenBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    check_parameters(call)?;
    let lease = lease_of(&service.reporting, call, id, body.lease_token.as_deref())?;
    let task = service.reporting.leased_task(&call.principal, lease).await?;
    let trace = trace_context(call);
    let added = service.batches.add_children(call.caller(), &task, &body, &trace).await;
    if added.as_ref().is_err_and(|problem| matches!(problem.code, Code::BatchNotFound | Code::Overloaded)) {
        // The cause can be that the task has ended meanwhile.
        service.reporting.leased_task(&call.principal, lease).await?;
    }
    let (position, batch) = added?;
    Ok(Reply::of(200, &batch).at(position))
}

fn submission(call: &Call) -> ApiResult<Submission<'_>> {
    let key = header_key(call)?;
    check_parameters(call)?;
    Ok(Submission { key, json: &call.body, trace: trace_context(call) })
}

async fn cancel(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    call.no_body()?;
    check_parameters(call)?;
    let (position, batch) = batches.cancel(call.caller(), id).await?;
    Ok(Reply::of(200, &batch).at(position))
}

async fn rerun(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: PartChoiceBody<'_> = call.required_json()?;
    check_parameters(call)?;
    let (position, batch) = batches.rerun(call.caller(), id, &body).await?;
    Ok(Reply::of(200, &batch).at(position))
}

async fn skip(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: PartChoiceBody<'_> = call.required_json()?;
    check_parameters(call)?;
    let (position, batch) = batches.skip(call.caller(), id, &body).await?;
    Ok(Reply::of(200, &batch).at(position))
}

async fn get(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    Ok(reply(&batches.read(call.caller(), id, &only_read_options(call)?).await?))
}

async fn list_tasks(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    let mut list = list_id(call, "/v1/codeq/batches/tasks");
    list.parameter("id", id);
    let mut query = MemberQuery::default();
    let page = page_request(call, list, |name, value| query.add(name, value))?;
    let found = batches.tasks(call.caller(), id, &query, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}

async fn list_results(batches: &Batches, call: &Call, id: &str) -> ApiResult<Reply> {
    let mut list = list_id(call, "/v1/codeq/batches/results");
    list.parameter("id", id);
    let mut query = ResultQuery::default();
    let page = page_request(call, list, |name, value| query.add(name, value))?;
    let found = batches.results(call.caller(), id, &query, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}

async fn list(batches: &Batches, call: &Call) -> ApiResult<Reply> {
    let mut filter = BatchFilter::default();
    let list = list_id(call, "/v1/codeq/batches");
    let page = page_request(call, list, |name, value| add_condition(&mut filter, name, value))?;
    let found = batches.list(call.caller(), filter, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}
