//! `GET /stream`: what a dashboard shows, as server-sent events.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::v1::dashboard::overview::Health;
use api::v1::dashboard::stream::{Bye, Columns, Hello, OtherNode, QueueRow, QueueRows, Samples, TaskChange};
use api::v1::resources::Operation;
use api::{ApiResult, Code, Problem, json};
use auth::{Action, Principal};
use cluster::http::{EventView, Form, KEEP_ALIVE, event_json};
use cluster::view::BUILD;
use config::settings::Names;
use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use observe::live::series::COLUMNS;
use serde::Serialize;
use service::filter::{bad, unknown_parameter};
use service::overview::{Overviews, StreamRequest, Subscription, Topic, Update, check_totals};
use service::shards::Node;
use service::wire;
use tokio::time::timeout;

use crate::call::Call;
use crate::open_dashboards::Permit;
use crate::queues::list::read_selection;
use crate::reads::is_reading;
use crate::reply::Reply;
use crate::route::{Route, schema};
use crate::state::HttpState;
use crate::streams::Source;

/// Number of queues in a list: by default, and at most.
const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 100;

const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/stream", Action::ViewStatus, |ctx, call, _| {
            Box::pin(stream(&ctx.service.overviews, &ctx.state, call))
        })
        .named("streamDashboard", "Stream what a dashboard shows")
        .query(&["topics", "queueList", "task", "after"])
        .streams([
            ("hello", schema::<Hello>()),
            ("sample", schema::<Samples>()),
            ("rows", schema::<QueueRows>()),
            ("task", schema::<TaskChange<'_>>()),
            ("cluster", schema::<EventView>()),
            ("alarm", schema::<Health>()),
            ("operation", schema::<Operation>()),
            ("bye", schema::<Bye>()),
        ]),
    ]
}

async fn stream(overviews: &Overviews, state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let mut request = read_request(call, state.settings.limits.names)?;
    let refused = remove_refused(&mut request.topics, &call.principal);
    let topics = request.topics.iter().map(|topic| topic.name()).collect();
    let subscription = overviews.subscribe(&call.principal, request).await?;
    let permit = state.open_dashboards.open(format!("{}/{}", call.principal.tenant, call.principal.subject))?;
    let node = state.node();
    let hello = Hello {
        node: node.identity().node.clone(),
        build: BUILD,
        boot: format!("{:016x}", node.inspect().about.boot),
        now: observe::clock::now(),
        position: subscription.position.clone(),
        topics,
        refused,
        columns: Columns { sample: &COLUMNS, rows: QueueRow::COLUMNS },
    };
    let principal = call.principal.clone();
    let stream = DashboardStream { hello: Some(hello), subscription, principal, node: node.clone(), _permit: permit };
    // Some proxies collect a response unless it asks them not to.
    Ok(state.streams.dashboard(call, stream)?.headers([(X_ACCEL_BUFFERING, HeaderValue::from_static("no"))]))
}

fn read_request(call: &Call, names: Names) -> ApiResult<StreamRequest> {
    let mut request = StreamRequest { limit: LIMIT_DEFAULT, ..StreamRequest::default() };
    for (name, value) in call.parameters().filter(|(name, _)| !is_reading(name)) {
        match &*name {
            "topics" => {
                for part in value.split(',').filter(|part| !part.is_empty()) {
                    let unknown = || bad(&name, part, "sample, rows, task, cluster, alarm or operation");
                    request.topics.insert(Topic::from_name(part).ok_or_else(unknown)?);
                }
            }
            "limit" => {
                let limit = value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
                request.limit = limit.ok_or_else(|| bad(&name, &value, "a number from 1 to 100"))?;
            }
            "command" => {
                let commands = request.list.commands.get_or_insert_default();
                commands.insert(names.check(&value)?.into());
                if commands.len() > LIMIT_MAX {
                    let detail = format!("command must have at most {LIMIT_MAX} values");
                    return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field(name)));
                }
            }
            "task" => request.task = Some(value.into_owned()),
            "after" => request.after = Some(value.into_owned()),
            _ if read_selection(&name, &value, &mut request.list)? => {}
            _ => return Err(unknown_parameter(&name)),
        }
    }
    if request.topics.is_empty() {
        request.topics = [Topic::Sample, Topic::Alarm].into();
    }
    if request.topics.contains(&Topic::Task) != request.task.is_some() {
        let detail = "the topic task and the parameter task require each other";
        return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("task")));
    }
    if let Some(id) = call.header("last-event-id").filter(|id| !id.is_empty()) {
        request.after = Some(id.to_owned());
    }
    Ok(request)
}

/// Removes the topics that the token does not permit. Returns their names, with the reasons.
fn remove_refused(topics: &mut BTreeSet<Topic>, principal: &Principal) -> Vec<(&'static str, String)> {
    let mut refused = Vec::new();
    topics.retain(|topic| {
        let checked = match topic {
            Topic::Sample | Topic::Alarm => check_totals(principal),
            Topic::Rows => principal.check(Action::List),
            Topic::Task => principal.check(Action::ReadTask),
            Topic::Operation => principal.check(Action::Inspect),
            Topic::Cluster => principal.check(Action::ViewCluster),
        };
        checked.map_err(|problem| refused.push((topic.name(), problem.detail))).is_ok()
    });
    refused
}

/// The stream of one dashboard.
struct DashboardStream {
    /// The first event, until it is sent.
    hello: Option<Hello>,
    subscription: Subscription,
    principal: Arc<Principal>,
    node: Node,
    _permit: Permit,
}

impl Source for DashboardStream {
    async fn next(&mut self) -> Option<Vec<u8>> {
        if let Some(hello) = self.hello.take() {
            // Clients that lose their connection at the same time do not return at the same time.
            let retry = 1_000 + getrandom::u32().unwrap_or_default() % 2_000;
            return Some(event(&format!("retry: {retry}\n"), "hello", &hello));
        }
        let Ok(update) = timeout(KEEP_ALIVE, self.subscription.next()).await else {
            return Some(Form::Events.keep_alive().to_vec());
        };
        let id = || format!("id: {}\n", self.subscription.resume_id());
        Some(match update? {
            Update::Samples { samples, .. } => event(&id(), Topic::Sample.name(), &samples),
            Update::Cluster { event: happened, .. } => event(&id(), Topic::Cluster.name(), &event_json(&happened)),
            Update::Rows(rows) => event("", Topic::Rows.name(), &rows),
            Update::Health(health) => event("", Topic::Alarm.name(), &health),
            Update::Operation(operation) => event("", Topic::Operation.name(), &operation),
            Update::Task(found) => {
                let change = TaskChange {
                    position: found.as_ref().map(|(position, _)| position.to_string()),
                    task: found.as_ref().map(|(_, task)| wire::visible_to(&self.principal, wire::listed(task, None))),
                };
                event("", Topic::Task.name(), &change)
            }
        })
    }

    fn farewell(&mut self) -> Option<Vec<u8>> {
        let inspection = self.node.inspect();
        let others = inspection.members.iter().filter(|member| member.id != inspection.id);
        let nodes = others.map(|member| OtherNode { name: member.name.clone(), public_url: member.url.clone() });
        let bye = Bye { reason: format!("{} is shutting down", inspection.name), nodes: nodes.collect() };
        Some(event("", "bye", &bye))
    }
}

/// Returns a server-sent event. `fields` are the lines before its name.
fn event(fields: &str, name: &str, data: &impl Serialize) -> Vec<u8> {
    let mut event = format!("{fields}event: {name}\ndata: ").into_bytes();
    // JSON that a client has sent can contain line breaks, which would end the field.
    let data = json::to_vec(data).into_iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte });
    event.extend(data);
    event.extend_from_slice(b"\n\n");
    event
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_of_an_event_is_one_line() {
        let event = event("id: 1\n", "operation", &json::RawJson(b"{\r\n\"dryRun\": true}"));
        assert_eq!(event, b"id: 1\nevent: operation\ndata: {  \"dryRun\": true}\n\n");
    }
}
