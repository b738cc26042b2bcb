//! `POST /tasks/import`: adds the retries and dead letters of another cluster.

use api::v1::report::{ArrivedTask, ArrivedTasks, Item};
use api::v1::task::Id;
use api::v1::{ImportBody, ImportedBody};
use api::{ApiResult, Code, Problem};
use auth::Action;
use auth::rate_limits::Quota;
use hyper::Method;
use queue::op::Create;
use service::checks::list;
use service::create::{CreateResult, Creations, NewTask, TaskCreator, TraceContext, check_outside_batch};
use service::error::MapField;

use crate::call::Call;
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::Route;
use crate::tasks::create::trace_context;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/import", Action::Administer, |ctx, call, _| {
            Box::pin(import(&ctx.service.creator, &ctx.redirects, call))
        })
        .named("importTasks", "Add retries and dead letters of another cluster")
        .audited("imported tasks")
        .large_body()
        .quota(Quota::CreateTask)
        .takes::<ImportBody<'_>>()
        .returns::<ArrivedTasks<'_>>(200),
    ]
}

async fn import(creator: &TaskCreator, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let body: ImportBody<'_> = call.required_json()?;
    call.warn_of_parameters();
    body.unknown.iter().for_each(|name| call.warnings.unknown(name));
    let tasks = list("tasks", body.tasks.as_deref(), creator.batch_size_max())?;
    creator.check_running()?;
    let (trace, mut creations, mut creates) = (trace_context(call), Creations::default(), Vec::new());
    for (index, imported) in tasks.iter().enumerate() {
        let checked = call.warnings.of_item("tasks", index, || check(creator, call, imported, &trace));
        creates.push(checked.as_ref().ok().cloned());
        match checked {
            Ok(create) => creator.add(&mut creations, create),
            Err(problem) => creations.refuse(problem.map_field(&format!("tasks[{index}]"))),
        }
    }
    redirects.check(call, creations.shards())?;
    let submitted = creator.create_all(creations).await?;
    submitted.shortage.map_or(Ok(()), Err)?;
    let mut outcomes = Vec::with_capacity(creates.len());
    for (applied, create) in submitted.items.into_iter().zip(creates) {
        let outcome = async {
            let (applied, create) = (applied?, create.expect("a task that was submitted has an operation"));
            Ok(creator.result_of(call.caller(), applied, &create).await?.1)
        };
        outcomes.push(outcome.await);
    }
    let added = |result: &CreateResult| match result {
        CreateResult::New(created) => ArrivedTask { id: Id::new(created.id.text()), replayed: false },
        CreateResult::Replayed(first) => ArrivedTask { id: Id::new(first.id.text()), replayed: true },
    };
    let results = outcomes.iter().map(|outcome| Item::of(outcome, added)).collect();
    Ok(Reply::of(200, &ArrivedTasks { results }).at_all(submitted.positions))
}

fn check<'a>(
    creator: &TaskCreator,
    call: &'a Call,
    imported: &'a ImportedBody<'_>,
    trace: &TraceContext,
) -> ApiResult<Create<'a>> {
    call.check_names(imported)?;
    imported.unknown.iter().for_each(|name| call.warnings.unknown(name));
    let body =
        imported.task.as_ref().ok_or_else(|| Problem::new(Code::InvalidField, "task is required").field("task"))?;
    let check_task = || {
        call.check_names(body)?;
        check_outside_batch(body, &call.warnings)?;
        creator.check_imported(call.caller(), NewTask::of_body(body, &call.warnings)?, imported, trace)
    };
    check_task().map_err(|problem| problem.map_field("task"))
}
