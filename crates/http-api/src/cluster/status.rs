//! Routes of this process: probes, metrics, and the reload of its files.

use api::v1::cluster::members::Reloaded;
use api::{ApiResult, Code, Problem};
use auth::Action;
use cluster::http::{NoSuchCheck, Readiness, ReadyView, checks};
use cluster::{Freshness, Stage};
use hyper::Method;
use observe::metrics::{render_certificates, render_rate_limits, render_traces, render_webhooks};
use observe::resources::render_resources;
use service::queries;
use service::shards::{Node, Shards};

use crate::call::Call;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready, schema};
use crate::state::HttpState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/healthz", Action::Open, |_, _, _| ready(Ok(Reply::text(200, "ok"))))
            .named("checkHealth", "Check that the process answers")
            .responds(200, ResponseBody::Text),
        Route::new(Method::GET, "/livez", Action::Open, |ctx, _, _| ready(Ok(liveness(ctx.shards.node()))))
            .named("checkLiveness", "Check that the process is alive")
            .responds(200, ResponseBody::Text)
            .responds(503, ResponseBody::Text),
        Route::new(Method::GET, "/readyz", Action::Open, |ctx, call, _| ready(readiness(&ctx.state, call, None)))
            .named("checkReadiness", "Check that this node can serve requests")
            .query(&["readiness"])
            .responds(200, ResponseBody::Text)
            .responds(503, ResponseBody::Text)
            .responds(200, ResponseBody::Plain(schema::<ReadyView<'_>>()))
            .responds(503, ResponseBody::Plain(schema::<ReadyView<'_>>())),
        Route::new(Method::GET, "/readyz/{check}", Action::Open, |ctx, call, check| {
            ready(readiness(&ctx.state, call, Some(check)))
        })
        .named("getReadinessCheck", "Read one readiness check")
        .responds(200, ResponseBody::Text)
        .responds(503, ResponseBody::Text)
        .responds(200, ResponseBody::Plain(schema::<ReadyView<'_>>()))
        .responds(503, ResponseBody::Plain(schema::<ReadyView<'_>>())),
        Route::new(Method::GET, "/metrics", Action::Metrics, |ctx, _, _| Box::pin(metrics(&ctx.state, &ctx.shards)))
            .named("getMetrics", "Read the metrics for Prometheus")
            .responds(200, ResponseBody::Text),
        Route::new(Method::POST, "/cluster/reload", Action::Operate, |ctx, _, _| Box::pin(reload(&ctx.state)))
            .named("reload", "Reload certificates, tokens, log levels and settings of webhooks")
            .audited("files")
            .returns::<Reloaded>(200),
    ]
}

/// Reports whether the process is alive: its event loop runs, and its storage has not failed or hung. Does not depend
/// on a leader.
fn liveness(node: &Node) -> Reply {
    Reply::from(cluster::http::liveness(&node.inspect()))
}

/// Reports whether this node can serve requests, with one line per check. `only` selects a single check.
fn readiness(state: &HttpState, call: &Call, only: Option<&str>) -> ApiResult<Reply> {
    let request = Readiness {
        only: only.map(str::to_owned),
        exclude: call.query("exclude").map(|list| list.split(',').map(str::to_owned).collect()).unwrap_or_default(),
        local: call.query("noleader").is_some(),
        verbose: call.query("verbose").is_some(),
        json: call.accepts_json(),
    };
    let lifecycle = &state.shared.lifecycle;
    let checks = checks(&state.node().inspect(), lifecycle.is_draining() || lifecycle.is_leaving());
    let unknown = |unknown: NoSuchCheck| Problem::new(Code::InvalidField, unknown.to_string()).field("exclude");
    Ok(Reply::from(cluster::http::ready(checks, &request).map_err(unknown)?))
}

async fn metrics(state: &HttpState, shards: &Shards) -> ApiResult<Reply> {
    let disabled = || Box::new(Problem::new(Code::RouteNotFound, "metrics are disabled (metrics.enabled)"));
    render_metrics(state, shards).await.map(Reply::metrics).ok_or_else(disabled)
}

/// Returns the metrics in Prometheus' text format, or `None` if metrics are disabled.
pub(super) async fn render_metrics(state: &HttpState, shards: &Shards) -> Option<String> {
    if !state.settings.metrics_enabled {
        return None;
    }
    let mut queues = Vec::new();
    // A starting node has no queues yet.
    if matches!(shards.node().stage(), Stage::Running | Stage::Draining) {
        for shard in shards.all() {
            if let Ok((_, of_shard)) = shards.read(shard, queries::all_queues(), Freshness::STALE).await {
                queues.extend(of_shard);
            }
        }
    }
    let grpc_streams = state.settings.grpc.streams_max - state.grpc_streams.available_permits();
    let streams = (state.streams.open_task_streams(), grpc_streams);
    let backup = state.metrics.last_backup.age();
    let mut text = state.metrics.render(&queues, shards.node(), state.shared.waiting.count(), streams, backup);
    state.traffic.render(&mut text);
    render_resources(&mut text, shards.node(), &state.settings, state.connections.count());
    render_certificates(&mut text, &state.reload.certificates());
    render_rate_limits(&mut text, &state.rate_limits);
    render_traces(&mut text, &state.traces);
    render_webhooks(&mut text, &state.metrics.calls, state.settings.metrics_commands_max);
    state.metrics.render_usage(&mut text, &shards.admission().account());
    Some(text)
}

/// Reloads the files with certificates and tokens, and the log levels.
async fn reload(state: &HttpState) -> ApiResult<Reply> {
    let reload = state.reload.clone();
    // Read the files on a separate thread, so that a slow disk does not delay other requests.
    let outcome = tokio::task::spawn_blocking(move || reload.now()).await;
    let panicked = |_| Problem::new(Code::Internal, "the server could not reload its files; see the server's log");
    let reloaded = outcome.map_err(panicked)?.map_err(|errors| Problem::new(Code::InvalidFile, errors.join("; ")))?;
    Ok(Reply::of(200, &Reloaded { ok: true, reloaded: reloaded.iter().map(ToString::to_string).collect() }))
}
