//! Routes that stream the events of tasks, queues and operations as server-sent events.

use api::ApiResult;
use api::v1::resources::{Gap, Operation, QueueEvent, TaskEnd, TaskEvent};
use auth::Action;
use cluster::http::{Form, KEEP_ALIVE};
use hyper::Method;
use service::events::{Event, Events, FeedStream, TaskStream};
use service::filter::unknown_parameter;

use crate::call::Call;
use crate::reads::{own_parameters, read_options};
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready, schema};
use crate::streams::{Source, Streams};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/tasks/{id}/events", Action::ReadTask, |ctx, call, id| {
            Box::pin(follow_task(&ctx.service.events, &ctx.state.streams, call, id))
        })
        .named("streamTaskEvents", "Stream the events of a task")
        .query(&["after", "read"])
        .streams([("task.*", schema::<TaskEvent>()), ("gap", schema::<Gap>()), ("end", schema::<TaskEnd>())])
        .responds(204, ResponseBody::Nothing),
        Route::new(Method::GET, "/v1/codeq/events", Action::List, |ctx, call, _| {
            ready(follow(&ctx.service.events, &ctx.state.streams, call))
        })
        .named("streamEvents", "Stream events of tasks and queues")
        .query(&["events", "after"])
        .streams([
            ("task.*", schema::<TaskEvent>()),
            ("queue.*", schema::<QueueEvent>()),
            ("topic.*", schema::<QueueEvent>()),
            ("operation.*", schema::<Operation>()),
            ("gap", schema::<Gap>()),
        ]),
    ]
}

fn follow(events: &Events, streams: &Streams, call: &Call) -> ApiResult<Reply> {
    let (mut filter, mut after) = (events.filter(), None);
    for (name, value) in call.parameters() {
        match &*name {
            "command" => filter.add_queue(&value)?,
            "type" => filter.add_type(&value)?,
            "after" => after = Some(value),
            // The authentication reads it.
            "tenant" => {}
            _ => return Err(unknown_parameter(&name)),
        }
    }
    let after = last_event_id(call).or(after.as_deref());
    let stream = events.follow(call.caller(), filter, after)?;
    streams.task_events(call, FeedSource { stream, lacks_id: after.is_none() })
}

async fn follow_task(events: &Events, streams: &Streams, call: &Call, id: &str) -> ApiResult<Reply> {
    let (id, mut after) = (events.task_id(id)?, None);
    own_parameters(call, |name, value| {
        match name {
            "after" => after = Some(value.to_owned()),
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    })?;
    let after = last_event_id(call).or(after.as_deref());
    match events.follow_task(call.caller(), id, after, &read_options(call)?).await? {
        Some(stream) => streams.task_events(call, stream),
        // Server-sent events have no end marker: a browser reconnects until it receives 204.
        None => Ok(Reply::empty(204)),
    }
}

fn last_event_id(call: &Call) -> Option<&str> {
    call.header("last-event-id").filter(|id| !id.is_empty())
}

struct FeedSource {
    stream: FeedStream,
    /// The client has no event id yet. It gets one before the first event, so that it can resume.
    lacks_id: bool,
}

impl Source for FeedSource {
    async fn next(&mut self) -> Option<Vec<u8>> {
        if std::mem::take(&mut self.lacks_id) {
            return Some(format!("id: {}\n\n", self.stream.id()).into_bytes());
        }
        Some(piece_of(&self.stream.next(KEEP_ALIVE).await))
    }

    async fn overflows(&self) {
        self.stream.overflows().await;
    }
}

/// The events stay in the task's history, so nothing accumulates for a slow client.
impl Source for TaskStream {
    async fn next(&mut self) -> Option<Vec<u8>> {
        Some(piece_of(&TaskStream::next(self, KEEP_ALIVE).await?))
    }
}

/// Encodes events. Without any, returns a comment that keeps the connection open.
fn piece_of(events: &[Event]) -> Vec<u8> {
    if events.is_empty() {
        return Form::Events.keep_alive().to_vec();
    }
    let mut piece = Vec::new();
    events.iter().for_each(|event| Form::Events.write(&event.name, &event.id, &event.data, &mut piece));
    piece
}
