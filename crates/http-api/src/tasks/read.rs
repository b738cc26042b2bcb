//! Routes that read a task and its result.

use std::borrow::Cow;

use api::v1::resources::TaskAndResult;
use api::v1::task::Task;
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::Millis;
use hyper::Method;
use hyper::header::HeaderName;
use queue::listing::Reference;
use service::filter::bad;
use service::lists::waiting_to_api;
use service::tasks::{Referenced, Tasks, Wait, WaitFor};
use service::wire;

use crate::call::Call;
use crate::reads::{read_options, with_state};
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/tasks/{id}", Action::ReadTask, |ctx, call, id| {
            Box::pin(get_task(&ctx.service.tasks, call, id))
        })
        .named("getTask", "Read a task, or wait for its end")
        .query(&["waitSeconds", "waitFor", "read"])
        .returns::<Task<'_>>(200),
        Route::new(Method::GET, "/v1/codeq/tasks/{id}/result", Action::ReadPayloads, |ctx, call, id| {
            Box::pin(get_result(&ctx.service.tasks, call, id))
        })
        .named("getResult", "Read a result, or wait for it")
        .query(&["waitSeconds", "read"])
        .returns::<TaskAndResult<'_>>(200),
    ]
}

async fn get_task(tasks: &Tasks, call: &Call, id: &str) -> ApiResult<Reply> {
    let options = read_options(call)?;
    let until = match call.query("waitFor").as_deref() {
        None | Some("finished") => WaitFor::End,
        Some("change") => WaitFor::Change,
        Some(other) => return Err(bad("waitFor", other, "finished or change")),
    };
    let up_to = call.wait(seconds(call.query("waitSeconds")));
    let (id, up_to) = match Reference::parse(id) {
        None => (Cow::Borrowed(id), up_to),
        // Boxed, because few reads need it.
        Some(reference) => match Box::pin(tasks.resolve(call.caller(), reference, up_to, &options)).await? {
            Referenced::Started { id, wait } => (Cow::Owned(id.to_string()), wait),
            Referenced::Waiting(found) => {
                let task = wire::visible_to(&call.principal, waiting_to_api(&found.value, None));
                return Ok(with_state(Reply::of(200, &task), found.as_ref()));
            }
        },
    };
    let found = tasks.read(call.caller(), &id, Wait { up_to, until }, &options).await?;
    let reply = Reply::of(200, &wire::visible_to(&call.principal, wire::task(&found.value)));
    let header = [(HeaderName::from_static("codeq-version"), found.value.version().into())];
    Ok(with_state(reply.headers(header), &found))
}

async fn get_result(tasks: &Tasks, call: &Call, id: &str) -> ApiResult<Reply> {
    let (wait, options) = (call.wait(seconds(call.query("waitSeconds"))), read_options(call)?);
    let (id, wait) = match Reference::parse(id) {
        None => (Cow::Borrowed(id), wait),
        Some(reference) => match Box::pin(tasks.resolve(call.caller(), reference, wait, &options)).await? {
            Referenced::Started { id, wait } => (Cow::Owned(id.to_string()), wait),
            Referenced::Waiting(_) => {
                let detail = "the task waits in its batch; set waitSeconds to wait for its result";
                return Err(Box::new(Problem::new(Code::ResultNotFound, detail).error("result not found")));
            }
        },
    };
    let found = tasks.read_ended(call.caller(), &id, wait, &options).await?;
    let body = TaskAndResult {
        task: wire::visible_to(&call.principal, wire::task(&found.value)),
        result: wire::result(&found.value),
    };
    Ok(with_state(Reply::of(200, &body), &found))
}

/// Converts whole or decimal seconds of a query parameter to milliseconds. Malformed and negative values become 0.
fn seconds(text: Option<Cow<'_, str>>) -> Millis {
    let seconds =
        text.and_then(|text| text.parse::<f64>().ok()).filter(|seconds| seconds.is_finite() && *seconds > 0.0);
    Millis(seconds.map_or(0, |seconds| (seconds.min(1e9) * 1000.0) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_of_a_query_are_lenient() {
        for (text, ms) in
            [("1.5", 1_500), ("60", 60_000), ("x", 0), ("-3", 0), ("NaN", 0), ("1e300", 1_000_000_000_000)]
        {
            assert_eq!(seconds(Some(text.into())), Millis(ms), "{text}");
        }
        assert_eq!(seconds(None), Millis(0));
    }
}
