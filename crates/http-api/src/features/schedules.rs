//! Routes of schedules.

use std::sync::Arc;

use api::ApiResult;
use api::v1::resources::{Schedule, SchedulePage};
use api::v1::task::Task;
use api::v1::{DeclarationBody, NoBody, ScheduleBody, ScheduleDeclaration};
use auth::Action;
use auth::rate_limits::Quota;
use hyper::Method;
use service::checks::no_unknown_field;
use service::create::{CreateResult, TaskCreator};
use service::filter::unknown_parameter;
use service::schedules::{ScheduleRef, Schedules, StoredSchedule, redact};

use crate::call::Call;
use crate::prefer::Return;
use crate::reads::{check_parameters, expected_version, list_id, next_page, page_request, read_options, reply};
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};
use crate::tasks::create::{created, header_key, trace_context};

const SCHEDULE: &str = "/v1/codeq/schedules/{command}/{name}";
const PAUSE: &str = "/v1/codeq/schedules/{command}/{name}/pause";
const RESUME: &str = "/v1/codeq/schedules/{command}/{name}/resume";
const RUN: &str = "/v1/codeq/schedules/{command}/{name}/run";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/schedules", Action::List, |ctx, call, _| {
            Box::pin(list(&ctx.service.schedules, call))
        })
        .named("listSchedules", "List schedules")
        .query(&["oneCommand", "page", "read"])
        .returns::<SchedulePage>(200),
        Route::new(Method::GET, SCHEDULE, Action::Read, |ctx, call, path| {
            Box::pin(get(&ctx.service.schedules, call, path))
        })
        .named("getSchedule", "Read a schedule")
        .query(&["read"])
        .returns::<Schedule>(200),
        Route::new(Method::PUT, SCHEDULE, Action::Manage, |ctx, call, path| {
            Box::pin(put(&ctx.service.schedules, &ctx.redirects, call, path))
        })
        .named("putSchedule", "Create or replace a schedule")
        .audited("schedule")
        .query(&["ifMatch"])
        .takes::<ScheduleBody<'_>>()
        .returns::<Schedule>(200)
        .returns::<Schedule>(201),
        Route::new(Method::DELETE, SCHEDULE, Action::Manage, |ctx, call, path| {
            Box::pin(delete(&ctx.service.schedules, &ctx.redirects, call, path))
        })
        .named("deleteSchedule", "Delete a schedule")
        .destructive()
        .audited("schedule")
        .responds(204, ResponseBody::Nothing),
        Route::new(Method::POST, PAUSE, Action::Manage, |ctx, call, path| {
            Box::pin(set_paused(&ctx.service.schedules, &ctx.redirects, call, path, true))
        })
        .named("pauseSchedule", "Pause a schedule")
        .audited("schedule")
        .may_take::<NoBody<'_>>()
        .returns::<Schedule>(200),
        Route::new(Method::POST, RESUME, Action::Manage, |ctx, call, path| {
            Box::pin(set_paused(&ctx.service.schedules, &ctx.redirects, call, path, false))
        })
        .named("resumeSchedule", "Resume a schedule")
        .audited("schedule")
        .may_take::<NoBody<'_>>()
        .returns::<Schedule>(200),
        Route::new(Method::POST, RUN, Action::Manage, |ctx, call, path| {
            Box::pin(run(&ctx.service.schedules, &ctx.service.creator, &ctx.redirects, call, path))
        })
        .named("runSchedule", "Create a task of a schedule now")
        .audited("schedule")
        .quota(Quota::CreateTask)
        .may_take::<NoBody<'_>>()
        .returns::<Task<'_>>(202),
        Route::new(Method::PUT, "/v1/codeq/schedule-owners/{owner}", Action::Manage, |ctx, call, owner| {
            Box::pin(declare(&ctx.service.schedules, call, owner))
        })
        .named("declareSchedules", "Declare all schedules of an owner")
        .audited("schedule owner")
        .takes::<DeclarationBody<'_>>()
        .returns::<ScheduleDeclaration>(200),
    ]
}

/// Returns the schedule in the path of a route that has no parameters of its own.
fn named<'a>(schedules: &Schedules, call: &'a Call, path: &'a str) -> ApiResult<ScheduleRef<'a>> {
    check_parameters(call)?;
    let (command, name) = path.split_once('/').unwrap_or((path, ""));
    schedules.named(call.caller(), command, name)
}

async fn list(schedules: &Schedules, call: &Call) -> ApiResult<Reply> {
    let mut command = None;
    let page = page_request(call, list_id(call, "/v1/codeq/schedules"), |name, value| {
        match name {
            "command" => command = Some(value.to_owned()),
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    })?;
    let mut found = schedules.list(call.caller(), command.as_deref(), &page, &read_options(call)?).await?;
    found.value.schedules.iter_mut().for_each(|schedule| redact(&call.principal, schedule));
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}

async fn get(schedules: &Schedules, call: &Call, path: &str) -> ApiResult<Reply> {
    let mut found = schedules.read(named(schedules, call, path)?, &read_options(call)?).await?;
    redact(&call.principal, &mut found.value);
    Ok(reply(&found))
}

async fn put(schedules: &Schedules, redirects: &Redirects, call: &Call, path: &str) -> ApiResult<Reply> {
    let of = named(schedules, call, path)?;
    let body: ScheduleBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let fields = schedules.fields(call.caller(), of, &body)?;
    let new = schedules.check(call.caller(), of, &fields)?;
    redirects.check(call, [of.shard])?;
    let (position, StoredSchedule { schedule, is_new }) =
        schedules.set(call.caller(), of, new, expected_version(call)?).await?;
    Ok(Reply::of(if is_new { 201 } else { 200 }, &schedule).at(position))
}

/// A declaration can write to every shard, so it is never redirected.
async fn declare(schedules: &Schedules, call: &Call, owner: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let body: DeclarationBody<'_> = call.required_json()?;
    let declared = schedules.declare(call.caller(), owner, &body).await?;
    Ok(Reply::of(200, &declared))
}

async fn delete(schedules: &Schedules, redirects: &Redirects, call: &Call, path: &str) -> ApiResult<Reply> {
    let of = named(schedules, call, path)?;
    redirects.check(call, [of.shard])?;
    Ok(Reply::empty(204).at(schedules.delete(call.caller(), of).await?))
}

async fn set_paused(
    schedules: &Schedules,
    redirects: &Redirects,
    call: &Call,
    path: &str,
    is_paused: bool,
) -> ApiResult<Reply> {
    call.no_body()?;
    let of = named(schedules, call, path)?;
    redirects.check(call, [of.shard])?;
    let (position, schedule) = schedules.set_paused(of, is_paused).await?;
    Ok(Reply::of(200, &schedule).at(position))
}

async fn run(
    schedules: &Schedules,
    creator: &TaskCreator,
    redirects: &Redirects,
    call: &Call,
    path: &str,
) -> ApiResult<Reply> {
    call.no_body()?;
    let of = named(schedules, call, path)?;
    let key = header_key(call)?;
    redirects.check(call, [of.shard])?;
    let schedule = schedules.load(of).await?;
    let mut task = schedules.extra_run(&schedule, key.as_deref(), &trace_context(call));
    let (position, result) = creator.create(call.caller(), &task).await?;
    if let (CreateResult::New(new), Some(options)) = (&result, &mut task.options) {
        Arc::make_mut(options).resolve_batch(new.id);
    }
    Ok(created(&task, position, &result, Return::Representation, &call.warnings))
}
