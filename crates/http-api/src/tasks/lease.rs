//! `POST /tasks/{id}/heartbeat`, `/start`, `/save`, `/abandon`, `/nack` and `/resubmit`, and
//! `POST /tasks/batch/heartbeat`.

use api::ApiResult;
use api::v1::limits::BATCH_ITEMS_MAX;
use api::v1::report::{Abandoned, Extended, ExtendedLeases, Item, Nacked, ReturnStatus, Saved, TaskItem};
use api::v1::{HeartbeatBatchBody, HeartbeatBody, NackBody, ReleaseBody, ResubmitBody, SaveBody, StartBody};
use auth::Action;
use base::Millis;
use hyper::Method;
use queue::failure::ErrorDetails;
use service::checks::{list, no_unknown_field};
use service::error::{LegacyErrorText, MapField};
use service::operations::{AttemptEnd, Extension};
use service::report::{Heartbeat, Lease, Nack, Reporting, Reports, warn_of_extension};
use service::wire;

use crate::call::Call;
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/batch/heartbeat", Action::Extend, |ctx, call, _| {
            Box::pin(extend_several(&ctx.service.reporting, &ctx.redirects, call))
        })
        .named("extendLeases", "Extend several leases")
        .large_body()
        .takes::<HeartbeatBatchBody<'_>>()
        .returns::<ExtendedLeases<'_>>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/heartbeat", Action::Extend, |ctx, call, id| {
            Box::pin(extend(&ctx.service.reporting, call, id))
        })
        .named("extendLease", "Extend a lease")
        .may_take::<HeartbeatBody<'_>>()
        .returns::<Extended>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/start", Action::Extend, |ctx, call, id| {
            Box::pin(start(&ctx.service.reporting, call, id))
        })
        .named("startTask", "Report whether a claimed task has started")
        .may_take::<StartBody<'_>>()
        .returns::<Saved>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/save", Action::Extend, |ctx, call, id| {
            Box::pin(save(&ctx.service.reporting, call, id))
        })
        .named("saveState", "Save values for later attempts of a claimed task")
        .large_body()
        .takes::<SaveBody<'_>>()
        .returns::<Saved>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/abandon", Action::Release, |ctx, call, id| {
            Box::pin(abandon(&ctx.service.reporting, call, id))
        })
        .named("abandonTask", "Release a task without counting the attempt")
        .may_take::<ReleaseBody<'_>>()
        .returns::<Abandoned>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/nack", Action::Nack, |ctx, call, id| {
            Box::pin(nack(&ctx.service.reporting, call, id))
        })
        .named("nackTask", "Fail an attempt")
        .large_body()
        .may_take::<NackBody<'_>>()
        .returns::<Nacked>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/resubmit", Action::Create, |ctx, call, id| {
            Box::pin(resubmit(&ctx.service.reporting, call, id))
        })
        .named("resubmitTask", "Fail an attempt, and add another one with a new payload")
        .large_body()
        .takes::<ResubmitBody<'_>>()
        .returns::<Nacked>(200),
    ]
}

async fn extend(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: HeartbeatBody<'_> = call.json()?;
    let lease = lease_of(reporting, call, id, body.lease_token.as_deref())?;
    let heartbeat =
        Heartbeat { length: body.extend, progress: body.progress, progress_text: body.progress_text.as_deref() };
    let report = reporting.check().heartbeat(call.caller(), lease, heartbeat);
    let (position, extension) = reporting.submit(&call.principal, report).await?;
    warn_of_extension(body.extend, &extension, &call.warnings);
    reporting.note_heartbeat(&call.principal);
    Ok(Reply::of(200, &extended(&extension)).at(position))
}

/// Extends many leases. Each one succeeds or fails independently.
async fn extend_several(reporting: &Reporting, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let warnings = &call.warnings;
    let body: HeartbeatBatchBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let items = list("heartbeats", body.heartbeats.as_deref(), BATCH_ITEMS_MAX)
        .map_err(|problem| Box::new(problem.field("heartbeats")))?;
    reporting.shards().check_running()?;
    let mut reports = Reports::default();
    for (index, item) in items.iter().enumerate() {
        let checked = warnings.of_item("heartbeats", index, || {
            call.check_names(item)?;
            no_unknown_field(item.unknown.as_deref())?;
            let id = item.task_id.as_deref().unwrap_or_default();
            let lease = lease_of(reporting, call, id, item.lease_token.as_deref())?;
            let progress_text = item.progress_text.as_deref();
            let heartbeat = Heartbeat { length: item.extend, progress: item.progress, progress_text };
            Ok(reporting.check().heartbeat(call.caller(), lease, heartbeat))
        });
        reports.push_item(checked, |problem| problem.map_field(&format!("heartbeats[{index}]")));
    }
    redirects.check(call, reports.shards())?;
    let (positions, answers) = reporting.submit_several(&call.principal, reports).await?;
    reporting.note_heartbeat(&call.principal);
    let results = items.iter().zip(&answers).enumerate().map(|(index, (item, answer))| {
        let outcome = Item::of(&answer.result, |(_, extension)| {
            warnings.of_item("heartbeats", index, || warn_of_extension(item.extend, extension, warnings));
            extended(extension)
        });
        TaskItem { task_id: item.task_id.as_deref().unwrap_or_default(), outcome }
    });
    Ok(Reply::of(200, &ExtendedLeases { results: results.collect() }).at_all(positions))
}

async fn start(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: StartBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let lease = lease_of(reporting, call, id, body.lease_token.as_deref())?;
    let report = reporting.check().start(call.caller(), lease, body.started.unwrap_or(true));
    let (position, ()) = reporting.submit(&call.principal, report).await?;
    Ok(Reply::of(200, &Saved { ok: true }).at(position))
}

async fn save(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: SaveBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let lease = lease_of(reporting, call, id, body.lease_token.as_deref())?;
    let report = reporting.check().save(call.caller(), lease, body.state);
    let (position, ()) = reporting.submit(&call.principal, report).await?;
    Ok(Reply::of(200, &Saved { ok: true }).at(position))
}

async fn abandon(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: ReleaseBody<'_> = call.json()?;
    body.unknown.iter().for_each(|name| call.warnings.unknown(name));
    let lease = lease_of(reporting, call, id, body.lease_token.as_deref())?;
    let report = reporting.check().abandon(call.caller(), lease, body.delay);
    let (position, end) = reporting.submit(&call.principal, report).await?;
    Ok(Reply::of(200, &Abandoned { status: nacked(end).status }).at(position))
}

async fn nack(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: NackBody<'_> = call.json()?;
    body.unknown.iter().for_each(|name| call.warnings.unknown(name));
    let lease = lease_of(reporting, call, id, body.lease_token.as_deref())?;
    let details = ErrorDetails {
        kind: body.error_type.as_deref().unwrap_or_default(),
        stack: body.error_stack.as_deref().unwrap_or_default(),
    };
    let nack = Nack { delay: body.delay, reason: body.reason.as_deref().unwrap_or_default(), details };
    let report = reporting.check().nack(call.caller(), lease, nack);
    let (position, end) = reporting.submit(&call.principal, report).await?;
    Ok(Reply::of(200, &nacked(end)).at(position))
}

async fn resubmit(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: ResubmitBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let (position, end) = reporting.resubmit(call.caller(), id, &body).await?;
    Ok(Reply::of(200, &nacked(end)).at(position))
}

pub(crate) fn lease_of<'a>(
    reporting: &Reporting,
    call: &'a Call,
    id: &str,
    token: Option<&str>,
) -> ApiResult<Lease<'a>> {
    Ok(Lease::new(reporting.shards().task_id(id, LegacyErrorText::Leases)?, token, &call.principal.subject))
}

fn extended(extension: &Extension) -> Extended {
    let Extension { remaining, until, cancel_requested } = *extension;
    Extended { ok: true, lease_until: wire::time(until), lease_ms: remaining.0, cancel_requested }
}

/// Describes the end of an attempt that has not finished its task.
pub(super) fn nacked(end: AttemptEnd) -> Nacked {
    let (status, Millis(delay_ms), attempts) = match end {
        AttemptEnd::Retried { delay, attempts } => (ReturnStatus::Requeued, delay, Some(attempts)),
        AttemptEnd::Released => (ReturnStatus::Requeued, Millis(0), None),
        AttemptEnd::Cancelled { attempts } => (ReturnStatus::Cancelled, Millis(0), Some(attempts)),
        // The task has no further attempt.
        AttemptEnd::DeadLettered { attempts } | AttemptEnd::Finished { attempt: attempts, .. } => {
            (ReturnStatus::Dlq, Millis(0), Some(attempts))
        }
    };
    Nacked { task_id: None, status, delay_seconds: delay_ms.div_ceil(1000), delay_ms, attempts }
}
