//! `POST /tasks` and `POST /tasks/batch`.

use api::v1::report::{CreatedTask, CreatedTasks, Item};
use api::v1::task::Task;
use api::v1::{CreateBatchBody, CreateBody, Misplaced};
use api::{ApiResult, Code, Problem};
use auth::Action;
use auth::rate_limits::Quota;
use base::Position;
use hyper::Method;
use observe::traces::read_trace;
use queue::op::Create;
use queue::options::TaskMetadata;
use service::checks::list;
use service::create::{
    CreateResult, Creations, NewTask, TaskCreator, TraceContext, check_outside_batch as outside_batch, own_key,
};
use service::error::MapField;
use service::warnings::Warnings;
use service::wire;

use crate::call::Call;
use crate::headers;
use crate::prefer::Return;
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks", Action::Create, |ctx, call, _| {
            Box::pin(create(&ctx.service.creator, &ctx.redirects, call))
        })
        .named("createTask", "Create a task")
        .large_body()
        .quota(Quota::CreateTask)
        .query(&["successor", "prefer"])
        .takes::<CreateBody<'_>>()
        .returns::<Task<'_>>(202),
        Route::new(Method::POST, "/v1/codeq/tasks/batch", Action::Create, |ctx, call, _| {
            Box::pin(create_several(&ctx.service.creator, &ctx.redirects, call))
        })
        .named("createTasks", "Create several tasks")
        .large_body()
        .quota(Quota::CreateTask)
        .query(&["successor", "prefer"])
        .takes::<CreateBatchBody<'_>>()
        .returns::<CreatedTasks<'_>>(200),
    ]
}

async fn create(creator: &TaskCreator, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let body: CreateBody<'_> = call.required_json()?;
    let key = header_key(call)?;
    call.warn_of_parameters();
    outside_batch(&body, &call.warnings)?;
    let task = NewTask { request_key: key.as_deref(), ..NewTask::of_body(&body, &call.warnings)? };
    let create = creator.check(call.caller(), task, &trace_context(call))?;
    creator.check_running()?;
    redirects.check(call, creator.shards_of(&create))?;
    let create = creator.succession(call.caller(), successor_of(call)).await.mark(create);
    let (position, result) = creator.create(call.caller(), &create).await?;
    Ok(created(&create, position, &result, Return::of(&call.head.headers), &call.warnings))
}

/// Returns the reply to the creation of one task.
pub(crate) fn created(
    create: &Create<'_>,
    position: Position,
    result: &CreateResult,
    form: Return,
    warnings: &Warnings,
) -> Reply {
    result.warn_of_values(create, warnings);
    let CreatedTask { task, replayed } = created_task(create, result, form);
    let reply = Reply::json(202, |out| task.write(out)).at(position);
    if replayed { reply.replayed() } else { reply.in_form(form) }
}

async fn create_several(creator: &TaskCreator, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let (caller, warnings) = (call.caller(), &call.warnings);
    let body: CreateBatchBody<'_> = call.required_json()?;
    let key = header_key(call)?;
    call.warn_of_parameters();
    Misplaced::Callbacks.check(body.callbacks)?;
    body.unknown.iter().for_each(|name| warnings.unknown(name));
    let tasks = list("tasks", body.tasks.as_deref(), creator.batch_size_max())?;
    creator.check_running()?;
    // The header's key belongs to the whole request. Each task without a key of its own gets one that is derived from
    // it.
    let derived_key = |(index, task): (usize, &CreateBody<'_>)| {
        let key = key.as_ref().filter(|_| own_key(task.idempotency_key.as_deref()).is_none())?;
        Some(format!("{key}#{index}"))
    };
    let keys: Vec<Option<String>> = tasks.iter().enumerate().map(derived_key).collect();
    let (trace, succession) = (trace_context(call), creator.succession(caller, successor_of(call)).await);
    let mut creations = Creations::default();
    let mut creates = Vec::with_capacity(tasks.len());
    for (index, (body, key)) in tasks.iter().zip(&keys).enumerate() {
        let checked = warnings.of_item("tasks", index, || {
            call.check_names(body)?;
            outside_batch(body, warnings)?;
            let task = NewTask::of_body(body, warnings)?;
            let payload = task.payload.or(Some(b"null"));
            creator
                .check(caller, NewTask { payload, request_key: key.as_deref(), ..task }, &trace)
                .map(|create| succession.mark(create))
        });
        creates.push(checked.as_ref().ok().cloned());
        match checked {
            Ok(create) => creator.add(&mut creations, create),
            // As in codeQ, a token that is bound to another queue creates none of the tasks.
            Err(problem) if problem.code == Code::EventTypeNotAllowed => return Err(problem),
            Err(problem) => creations.refuse(problem.map_field(&format!("tasks[{index}]"))),
        }
    }
    redirects.check(call, creations.shards())?;
    let submitted = creator.create_all(creations).await?;
    submitted.shortage.map_or(Ok(()), Err)?;
    let mut outcomes = Vec::with_capacity(creates.len());
    for (index, (applied, create)) in submitted.items.into_iter().zip(creates).enumerate() {
        let outcome = async {
            let (applied, create) = (applied?, create.expect("a task that was submitted has an operation"));
            let (_, result) = creator.result_of(caller, applied, &create).await?;
            warnings.of_item("tasks", index, || result.warn_of_values(&create, warnings));
            Ok((create, result))
        };
        outcomes.push(outcome.await);
    }
    let form = Return::of(&call.head.headers);
    let results =
        outcomes.iter().map(|outcome| Item::of(outcome, |(create, result)| created_task(create, result, form)));
    let body = CreatedTasks { results: results.collect() };
    Ok(Reply::json(200, |out| body.write(out)).in_form(form).at_all(submitted.positions))
}

/// An earlier task keeps its payload in either form, because that payload may differ from the one in the request.
fn created_task<'a>(create: &'a Create<'_>, result: &'a CreateResult, form: Return) -> CreatedTask<'a> {
    match result {
        CreateResult::New(created) => {
            let mut task = wire::created(create, created);
            if form == Return::Minimal {
                task.payload = None;
            }
            CreatedTask { task, replayed: false }
        }
        CreateResult::Replayed(first) => CreatedTask { task: wire::task(first), replayed: true },
    }
}

fn successor_of(call: &Call) -> Option<&str> {
    headers::first(&call.head.headers, "codeq-successor-of").map(|value| value.to_str().unwrap_or_default())
}

/// Returns the trace context in the headers of a request.
pub(crate) fn trace_context(call: &Call) -> TraceContext {
    if headers::first(&call.head.headers, "traceparent").is_none() {
        return TraceContext::default();
    }
    let mut traced = TaskMetadata::default();
    read_trace(&call.head.headers, &mut traced);
    TraceContext::new(traced)
}

/// The key in the header `Idempotency-Key`, with or without quotes. A key of white space counts as absent.
pub(crate) fn header_key(call: &Call) -> ApiResult<Option<String>> {
    let Some(value) = headers::first(&call.head.headers, "idempotency-key") else {
        return Ok(None);
    };
    let bad = |detail: &str| Box::new(Problem::new(Code::InvalidIdempotencyKey, detail).field("Idempotency-Key"));
    let text =
        std::str::from_utf8(value.as_bytes()).map_err(|_| bad("the header Idempotency-Key is not valid UTF-8"))?.trim();
    let text = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    Ok((!text.trim().is_empty()).then(|| text.to_owned()))
}
