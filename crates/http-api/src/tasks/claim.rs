//! `POST /tasks/claim` and `POST /tasks/claim/batch`.

use std::fmt::Write;

use api::json::{Int, Seconds};
use api::v1::limits::{CLAIM_BYTES_MAX, CLAIM_COUNT_MAX};
use api::v1::report::ClaimedTasks;
use api::v1::task::Task;
use api::v1::{ClaimBatchBody, ClaimBody};
use api::{ApiResult, Code, Problem};
use auth::Action;
use auth::rate_limits::Quota;
use base::{Millis, Position};
use hyper::Method;
use observe::workers::Profile;
use queue::outcome::Grant;
use service::claim::{ClaimRequest, Claimant, Claiming, check_instance};
use service::error::{MapField, count_too_large, invalid_body};
use service::wire;

use crate::call::Call;
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/claim", Action::Claim, |ctx, call, _| {
            Box::pin(claim_one(&ctx.service.claiming, &ctx.redirects, call))
        })
        .named("claimTask", "Claim a task")
        .quota(Quota::Claim)
        .query(&["worker"])
        .may_take::<ClaimBody<'_>>()
        .returns::<Task<'_>>(200)
        .responds(204, ResponseBody::Nothing),
        Route::new(Method::POST, "/v1/codeq/tasks/claim/batch", Action::Claim, |ctx, call, _| {
            Box::pin(claim_several(&ctx.service.claiming, &ctx.redirects, call))
        })
        .named("claimTasks", "Claim several tasks")
        .quota(Quota::Claim)
        .query(&["worker"])
        .takes::<ClaimBatchBody<'_>>()
        .returns::<ClaimedTasks<'_>>(200)
        .responds(204, ResponseBody::Nothing),
    ]
}

async fn claim_one(claiming: &Claiming, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let body: ClaimBody<'_> = call.json()?;
    if let Some(Int(count @ 2..)) = body.count {
        call.warnings.changed("count", count, 1, "use POST /v1/codeq/tasks/claim/batch to claim several tasks");
    }
    let (position, grants) = claim(claiming, redirects, call, &body, 1, None).await?;
    let Some(grant) = grants.first() else { return Ok(Reply::empty(204).at(position)) };
    Ok(Reply::json(200, |out| leased(grant, &token_of(grant)).write(out)).at(position))
}

async fn claim_several(claiming: &Claiming, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let body: ClaimBody<'_> = call.required_json()?;
    let count = match body.count {
        Some(Int(count)) if count > CLAIM_COUNT_MAX as i64 => return Err(count_too_large()),
        Some(Int(count)) if count > 0 => (count as usize).min(claiming.count_max()) as u16,
        _ => return Err(invalid_body("count is required and must be at least 1").map_field("count")),
    };
    let (position, grants) = claim(claiming, redirects, call, &body, count, Some(CLAIM_BYTES_MAX)).await?;
    if grants.is_empty() {
        return Ok(Reply::empty(204).at(position));
    }
    let tokens: Vec<String> = grants.iter().map(token_of).collect();
    let body = ClaimedTasks { tasks: grants.iter().zip(&tokens).map(|(grant, token)| leased(grant, token)).collect() };
    Ok(Reply::json(200, |out| body.write(out)).at(position))
}

async fn claim(
    claiming: &Claiming,
    redirects: &Redirects,
    call: &Call,
    body: &ClaimBody<'_>,
    count: u16,
    bytes_max: Option<usize>,
) -> ApiResult<(Position, Vec<Grant>)> {
    let commands = match (&body.command, body.commands.as_deref().unwrap_or_default()) {
        (None, several) => several,
        (Some(one), several) if several.iter().all(|other| other == one) => std::slice::from_ref(one),
        (Some(_), _) => {
            let detail = "command and commands name different queues; send only one of them";
            return Err(Box::new(Problem::new(Code::InvalidField, detail).field("command")));
        }
    };
    let order = body.order.as_deref().unwrap_or_default();
    let free_slots = match body.free_slots {
        Some(Int(..0)) => {
            return Err(Box::new(Problem::new(Code::InvalidField, "freeSlots must be at least 0").field("freeSlots")));
        }
        slots => slots.map(|Int(slots)| slots.min(count.into()) as u16),
    };
    let request =
        ClaimRequest { commands: commands.iter().map(|name| &**name), order, count, free_slots, lease: body.lease };
    let claim = claiming.check(call.caller(), request).map_err(|problem| match problem.code {
        Code::InvalidCommand if body.command.is_some() => Box::new(problem.field("command")),
        _ => problem,
    })?;
    let claimant = Claimant {
        tenant: &call.principal.tenant,
        name: &call.principal.subject,
        instance: check_instance(body.instance.as_deref().unwrap_or_default())?,
        agent: call.header("user-agent").unwrap_or_default(),
        profile: Profile::parse(call.header(Profile::HEADER).unwrap_or_default()),
    };
    redirects.check(call, claiming.shards_of(claimant.tenant, &claim))?;
    let wait = Millis(body.wait.map_or(0, |Seconds(ms)| ms.max(0) as u64));
    claiming.claim(claimant, &claim, bytes_max, call.wait(wait), &call.warnings).await
}

fn token_of(grant: &Grant) -> String {
    // With room for any token, the text is not moved while it grows.
    let mut token = String::with_capacity(64);
    write!(token, "{}", grant.token).expect("a string takes any text");
    token
}

fn leased<'a>(grant: &'a Grant, token: &'a str) -> Task<'a> {
    Task { lease_token: Some(token), lease_ms: Some(grant.length.0), ..wire::task(&grant.task) }
}
