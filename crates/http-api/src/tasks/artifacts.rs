//! The route that downloads an artifact.

use api::ApiResult;
use auth::Action;
use hyper::Method;
use service::artifacts::BYTES;
use service::tasks::{Download, Tasks};

use crate::call::Call;
use crate::reads::only_read_options;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/codeq/tasks/{id}/artifacts/{name*}",
            Action::ReadPayloads,
            |ctx, call, parameter| Box::pin(get(&ctx.service.tasks, call, parameter)),
        )
        .named("getArtifact", "Download an artifact of a result")
        .query(&["read"])
        .responds(200, ResponseBody::Bytes)
        .responds(307, ResponseBody::Nothing),
    ]
}

async fn get(tasks: &Tasks, call: &Call, parameter: &str) -> ApiResult<Reply> {
    let (id, name) = parameter.split_once('/').unwrap_or((parameter, ""));
    let found = tasks.artifact(call.caller(), id, name, &only_read_options(call)?).await?;
    let reply = match found.value {
        Download::Content { content_type, bytes } => Reply::artifact(content_type.as_deref().unwrap_or(BYTES), bytes),
        Download::AtMember { url } => {
            let path = call.head.uri.path_and_query().map_or("", |path| path.as_str());
            Reply::empty(307).location(format!("{}{path}", url.trim_end_matches('/')))
        }
    };
    Ok(reply.at_all(found.positions).age(found.age).within(&found.room))
}
