//! The route that reads the history of a task.

use api::ApiResult;
use api::v1::resources::History;
use auth::Action;
use hyper::Method;
use service::cursor::ListId;
use service::events::Events;
use service::filter::unknown_parameter;

use crate::call::Call;
use crate::reads::{next_page, page_request, read_options, reply};
use crate::reply::Reply;
use crate::route::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/tasks/{id}/history", Action::ReadTask, |ctx, call, id| {
            Box::pin(get(&ctx.service.events, call, id))
        })
        .named("getTaskHistory", "Read the history of a task")
        .query(&["page", "read"])
        .returns::<History>(200),
    ]
}

async fn get(events: &Events, call: &Call, id: &str) -> ApiResult<Reply> {
    let id = events.task_id(id)?;
    let list = ListId::new("/v1/codeq/tasks/history", &format!("{}/{id}", call.principal.tenant));
    let page = page_request(call, list, |name, _| Err(unknown_parameter(name)))?;
    let found = events.history(call.caller(), id, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}
