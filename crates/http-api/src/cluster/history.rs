//! What has happened in the cluster and on this node: events, elections and log lines, as lists or as streams.

use api::v1::cluster::log::LogLine;
use api::{ApiResult, Code, Problem};
use auth::Action;
use cluster::http::{ElectionView, ElectionsView, EventView, Following, Form, KEEP_ALIVE, TimelineView};
use hyper::Method;
use observe::log_lines::{Watching, log_lines};
use queue::QueueMachine;
use tokio::time::timeout;
use tracing::Level;

use crate::call::Call;
use crate::path::{route_not_found, trimmed};
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready, schema};
use crate::state::HttpState;
use crate::streams::Source;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/cluster/events", Action::ViewCluster, |ctx, call, _| {
            Box::pin(history(&ctx.state, call))
        })
        .named("listClusterEvents", "List or stream cluster events")
        .query(&["history", "eventType"])
        .responds(200, ResponseBody::Lines(schema::<EventView>()))
        .streams([("*", schema::<EventView>())]),
        Route::new(Method::GET, "/cluster/elections", Action::ViewStatus, |ctx, call, _| {
            Box::pin(history(&ctx.state, call))
        })
        .named("listElections", "List or stream the elections")
        .query(&["history"])
        .responds(200, ResponseBody::Plain(schema::<ElectionsView>()))
        .responds(200, ResponseBody::Lines(schema::<ElectionView>()))
        .streams([("election", schema::<ElectionView>())]),
        Route::new(Method::GET, "/cluster/timeline", Action::ViewStatus, |ctx, call, _| {
            Box::pin(history(&ctx.state, call))
        })
        .named("getTimeline", "Read or stream the events of elections")
        .query(&["history"])
        .responds(200, ResponseBody::Plain(schema::<TimelineView>()))
        .responds(200, ResponseBody::Lines(schema::<TimelineView>()))
        .streams([("timeline", schema::<TimelineView>())]),
        Route::new(Method::GET, "/cluster/monitor", Action::Operate, |ctx, call, _| ready(monitor(&ctx.state, call)))
            .named("streamLog", "Stream the log of this node")
            .query(&["level"])
            .responds(200, ResponseBody::Lines(schema::<LogLine>()))
            .streams([("line", schema::<LogLine>()), ("lost", schema::<LogLine>())]),
    ]
}

/// Returns the events, the elections or the timeline, as a list or as a stream.
async fn history(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let path = trimmed(call.head.uri.path());
    let query = call.head.uri.query().unwrap_or_default();
    match cluster::http::follow(state.node(), path, query, call.header("accept"), call.header("last-event-id")) {
        Some(Ok(following)) => state.streams.cluster(call, following.form(), following),
        Some(Err(refusal)) => {
            let body: serde_json::Value = serde_json::from_slice(&refusal.body).unwrap_or_default();
            Err(Box::new(Problem::new(Code::InvalidField, body["error"].as_str().unwrap_or_default())))
        }
        None => {
            let response = cluster::http::look_back(state.node(), path, query).await;
            response.map(Reply::from).ok_or_else(|| route_not_found(path))
        }
    }
}

/// Streams the lines of this node's log, from now on.
fn monitor(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let level = match call.query("level").as_deref() {
        None | Some("info") => Level::INFO,
        Some("debug") => Level::DEBUG,
        Some("warn") => Level::WARN,
        Some("error") => Level::ERROR,
        Some(_) => {
            let problem = Problem::new(Code::InvalidField, "level must be debug, info, warn or error");
            return Err(Box::new(problem.field("level")));
        }
    };
    let form = Form::of(call.header("accept"), "follow").unwrap_or(Form::Lines);
    state.streams.cluster(call, form, LogStream { lines: log_lines().watch(level), form, count: 0 })
}

impl Source for Following<QueueMachine> {
    async fn next(&mut self) -> Option<Vec<u8>> {
        Some(Following::next(self).await)
    }
}

/// The lines of this node's log.
struct LogStream {
    lines: Watching,
    form: Form,
    /// Number of lines so far, used as event ids. Clients cannot resume from these ids.
    count: u64,
}

impl Source for LogStream {
    async fn next(&mut self) -> Option<Vec<u8>> {
        let Ok((line, lost)) = timeout(KEEP_ALIVE, self.lines.next()).await else {
            return Some(self.form.keep_alive().to_vec());
        };
        let mut piece = Vec::new();
        let mut write = |kind, line: &str| {
            self.count += 1;
            self.form.write(kind, &self.count.to_string(), line, &mut piece);
        };
        if lost > 0 {
            write("lost", &format!("{{\"level\":\"warn\",\"event\":\"monitor.lost\",\"lost\":{lost}}}"));
        }
        write("line", &line);
        Some(piece)
    }
}
