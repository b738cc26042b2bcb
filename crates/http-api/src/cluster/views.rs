//! The state of the cluster as this node sees it. Each response is built from one inspection of the node.

use api::ApiResult;
use auth::Action;
use cluster::view::{
    AlarmsView, GroupView, HealthView, LeaderView, NodeView, NodesView, ReportsView, StatusOfAllView, StatusView,
};
use hyper::Method;
use schemars::JsonSchema;

use crate::call::Call;
use crate::path::{route_not_found, trimmed};
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready, schema};
use crate::state::HttpState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/cluster/status", Action::ViewStatus, |ctx, call, _| {
            Box::pin(status(&ctx.state, call))
        })
        .named("getNodeStatus", "Read the status of this node and its cluster")
        .query(&["all"])
        .responds(200, ResponseBody::Plain(schema::<StatusResponse>())),
        Route::new(Method::GET, "/cluster/health", Action::Open, |ctx, call, _| ready(view(&ctx.state, call)))
            .named("getClusterHealth", "Read the health of the cluster")
            .responds(200, ResponseBody::Plain(schema::<HealthView>()))
            .responds(503, ResponseBody::Plain(schema::<HealthView>())),
        Route::new(Method::GET, "/cluster/health-reports", Action::ViewStatus, |ctx, call, _| {
            ready(view(&ctx.state, call))
        })
        .named("listHealthReports", "Read the health reports of the members")
        .responds(200, ResponseBody::Plain(schema::<ReportsView>())),
        Route::new(Method::GET, "/cluster/nodes", Action::ViewStatus, |ctx, call, _| ready(view(&ctx.state, call)))
            .named("listMembers", "List the members")
            .responds(200, ResponseBody::Plain(schema::<NodesView>())),
        Route::new(Method::GET, "/cluster/nodes/{node}", Action::ViewStatus, |ctx, call, _| {
            ready(view(&ctx.state, call))
        })
        .named("getMember", "Read a member")
        .responds(200, ResponseBody::Plain(schema::<NodeView>())),
        Route::new(Method::GET, "/cluster/groups", Action::ViewStatus, |ctx, call, _| ready(view(&ctx.state, call)))
            .named("listShards", "List the shards with their leaders")
            .responds(200, ResponseBody::Plain(schema::<Vec<GroupView>>())),
        Route::new(Method::GET, "/cluster/leader", Action::ViewStatus, |ctx, call, _| ready(view(&ctx.state, call)))
            .named("getLeader", "Read the leader of shard 0")
            .responds(200, ResponseBody::Plain(schema::<LeaderView>())),
        Route::new(Method::GET, "/cluster/leader-check", Action::Open, |ctx, call, _| ready(view(&ctx.state, call)))
            .named("checkLeader", "Check whether this node leads shard 0")
            .responds(200, ResponseBody::Text)
            .responds(404, ResponseBody::Text),
        Route::new(Method::GET, "/cluster/leader-check/{code}", Action::Open, |ctx, call, _| {
            ready(view(&ctx.state, call))
        })
        .named("checkLeaderWithCode", "The same check, with `code` as the status of a node that does not lead")
        .responds(200, ResponseBody::Text),
        Route::new(Method::GET, "/cluster/alarms", Action::ViewStatus, |ctx, call, _| ready(view(&ctx.state, call)))
            .named("listAlarms", "List the alarms of the members")
            .responds(200, ResponseBody::Plain(schema::<AlarmsView>())),
    ]
}

/// The status of this node, or with `all` that of every member.
#[derive(JsonSchema)]
#[schemars(untagged, inline)]
#[expect(dead_code, reason = "it only describes what the crate `cluster` writes")]
enum StatusResponse {
    Own(Box<StatusView>),
    All(StatusOfAllView),
}

/// Returns the view that the path names.
pub(super) fn view(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let path = trimmed(call.head.uri.path());
    let response = cluster::http::get(path, &state.node().inspect(), state.settings.leader_lease);
    response.map(Reply::from).ok_or_else(|| route_not_found(path))
}

/// Returns the status of this node, or with `?all` of every member.
async fn status(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    if call.query("all").is_none_or(|all| all == "false") {
        return view(state, call);
    }
    Ok(Reply::from(cluster::http::status_of_all(state.node(), state.settings.leader_lease).await))
}

/// Returns the body of `/cluster/status`, for another member.
pub(crate) fn own_status(state: &HttpState) -> Vec<u8> {
    let status = state.node().inspect().status(state.settings.leader_lease);
    api::json::to_vec(&status)
}
