//! Routes that read, pause, resume and delete queues.

use api::ApiResult;
use api::v1::resources::{Queue, QueuePage};
use api::v1::{NoBody, PauseBody};
use auth::Action;
use hyper::Method;
use observe::live::queues::{List, Order};
use service::checks::no_unknown_field;
use service::filter::{bad, unknown_parameter};
use service::queues::{Include, QueueChange, Queues};

use crate::call::Call;
use crate::reads::{check_parameters, flag, list_id, next_page, own_parameters, page_request, read_options, reply};
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/queues/{command}/pause", Action::Control, |ctx, call, command| {
            Box::pin(pause(&ctx.service.queues, &ctx.redirects, call, command))
        })
        .named("pauseQueue", "Pause a queue")
        .audited("queue")
        .may_take::<PauseBody<'_>>()
        .returns::<Queue>(200),
        Route::new(Method::POST, "/v1/codeq/queues/{command}/resume", Action::Control, |ctx, call, command| {
            Box::pin(resume(&ctx.service.queues, &ctx.redirects, call, command))
        })
        .named("resumeQueue", "Resume a queue")
        .audited("queue")
        .may_take::<NoBody<'_>>()
        .returns::<Queue>(200),
        Route::new(Method::GET, "/v1/codeq/queues", Action::List, |ctx, call, _| {
            Box::pin(list(&ctx.service.queues, call))
        })
        .named("listQueues", "List queues")
        .of_all_tenants()
        .query(&["prefix", "nonEmpty", "paused", "queueOrder", "queueInclude", "page", "read"])
        .returns::<QueuePage>(200),
        Route::new(Method::GET, "/v1/codeq/queues/{command}", Action::Read, |ctx, call, command| {
            Box::pin(get(&ctx.service.queues, call, command))
        })
        .named("getQueue", "Read a queue")
        .query(&["queueInclude", "read"])
        .returns::<Queue>(200),
        Route::new(Method::DELETE, "/v1/codeq/queues/{command}", Action::Administer, |ctx, call, command| {
            Box::pin(delete(&ctx.service.queues, &ctx.redirects, call, command))
        })
        .named("deleteQueue", "Delete an empty queue")
        .destructive()
        .audited("queue")
        .responds(204, ResponseBody::Nothing),
    ]
}

async fn list(queues: &Queues, call: &Call) -> ApiResult<Reply> {
    let (mut selection, mut include) = (List::default(), Include::default());
    let page = page_request(call, list_id(call, "/v1/codeq/queues"), |name, value| match name {
        "include" => read_include(value).map(|parts| include = parts),
        _ if read_selection(name, value, &mut selection)? => Ok(()),
        _ => Err(unknown_parameter(name)),
    })?;
    let found = queues.list(call.caller(), selection, include, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}

async fn get(queues: &Queues, call: &Call, command: &str) -> ApiResult<Reply> {
    let mut include = Include::default();
    own_parameters(call, |name, value| match name {
        "include" => read_include(value).map(|parts| include = parts),
        _ => Err(unknown_parameter(name)),
    })?;
    Ok(reply(&queues.read(call.caller(), command, include, &read_options(call)?).await?))
}

async fn pause(queues: &Queues, redirects: &Redirects, call: &Call, command: &str) -> ApiResult<Reply> {
    let body: PauseBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    apply(queues, redirects, call, queues.check_pause(call.caller(), command, &body)?).await
}

async fn resume(queues: &Queues, redirects: &Redirects, call: &Call, command: &str) -> ApiResult<Reply> {
    call.no_body()?;
    apply(queues, redirects, call, queues.check_resume(call.caller(), command)?).await
}

async fn apply(queues: &Queues, redirects: &Redirects, call: &Call, change: QueueChange<'_>) -> ApiResult<Reply> {
    check_parameters(call)?;
    redirects.check(call, [change.shard])?;
    let (position, queue) = queues.change(call.caller(), change).await?;
    Ok(Reply::of(200, &queue).at(position))
}

async fn delete(queues: &Queues, redirects: &Redirects, call: &Call, command: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let deletion = queues.check_delete(call.caller(), command)?;
    redirects.check(call, [deletion.shard])?;
    Ok(Reply::empty(204).at(queues.delete(deletion).await?))
}

/// Reads a parameter that selects or sorts queues. Returns whether it is one.
pub(crate) fn read_selection(name: &str, value: &str, selection: &mut List) -> ApiResult<bool> {
    match name {
        "prefix" => selection.prefix = value.into(),
        "search" => selection.search = value.to_lowercase(),
        "nonEmpty" => selection.non_empty = flag(name, value)?,
        "paused" => selection.paused = Some(flag(name, value)?),
        "order" => {
            let names = Order::NAMES.map(|(_, name)| name).join(", ");
            selection.order = Order::named(value).ok_or_else(|| bad(name, value, &format!("one of {names}")))?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn read_include(text: &str) -> ApiResult<Include> {
    let mut include = Include::default();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        match part {
            "series" => include.series = true,
            "ages" => include.ages = true,
            _ => return Err(bad("include", text, "series, ages or series,ages")),
        }
    }
    Ok(include)
}
