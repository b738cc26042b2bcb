//! Events as clients receive them: their names and their data.

use api::v1::resources::{QueueActor, QueueEvent, TaskEvent};
use auth::Principal;
use base::Position;
use queue::events::{self, Body};
use queue::history::HistoryKind;
use serde::Serialize;

use crate::bulk::operation_to_api;
use crate::events::history::entry_to_api;
use crate::wire;

const QUEUE_PAUSED: &str = "queue.paused";
const QUEUE_RESUMED: &str = "queue.resumed";
const QUEUE_PURGED: &str = "queue.purged";
const TOPIC_CHANGED: &str = "topic.changed";
const TOPIC_DELETED: &str = "topic.deleted";
const OPERATION_STARTED: &str = "operation.started";
const OPERATION_PROGRESS: &str = "operation.progress";
const OPERATION_ENDED: &str = "operation.ended";

/// An event of a stream.
#[derive(Debug)]
pub struct Event {
    /// Its type.
    pub name: String,
    /// The id after which a client can resume.
    pub id: String,
    /// Its data, as one line of JSON.
    pub data: String,
}

impl Event {
    pub(super) fn new(name: impl Into<String>, id: String, data: &impl Serialize) -> Event {
        let data = String::from_utf8(api::json::to_vec(data)).expect("JSON is text");
        // An operation has its request as the client wrote it. JSON has line breaks only between its tokens.
        Event { name: name.into(), id, data: data.replace(['\r', '\n'], " ") }
    }

    /// Converts an event of the state machine that happened at `position`.
    pub(super) fn of(event: &events::Event<'_>, position: Position, id: String, principal: &Principal) -> Event {
        let name = name_of(event);
        let of_queue = |queue: &events::Queue<'_>, version: u64| QueueEvent {
            command: event.command.into(),
            position: position.to_string(),
            at: wire::time(queue.at),
            actor: QueueActor { kind: queue.actor.name(), subject: queue.by.into() },
            reason: queue.reason.into(),
            paused_until: queue.until.map(wire::time),
            version: Some(version).filter(|version| *version > 0),
            tenant_id: event.tenant.into(),
        };
        match &event.body {
            Body::Task { id: task, entry } => {
                let data = TaskEvent {
                    entry: entry_to_api(entry, position, principal, event.command),
                    task_id: task.to_string(),
                    command: event.command.into(),
                    tenant_id: event.tenant.into(),
                };
                Event::new(name, id, &data)
            }
            Body::Paused(queue) | Body::Resumed(queue) | Body::Purged(queue) => {
                Event::new(name, id, &of_queue(queue, 0))
            }
            Body::Policy { queue, version } => Event::new(name, id, &of_queue(queue, *version)),
            Body::Started(operation) | Body::Progress(operation) | Body::Ended(operation) => {
                Event::new(name, id, &operation_to_api(operation, principal))
            }
        }
    }
}

pub(super) fn name_of(event: &events::Event<'_>) -> String {
    let name = match &event.body {
        Body::Task { entry, .. } => return format!("task.{}", entry.what.name()),
        Body::Paused(_) => QUEUE_PAUSED,
        Body::Resumed(_) => QUEUE_RESUMED,
        Body::Purged(_) => QUEUE_PURGED,
        Body::Policy { version: 0, .. } => TOPIC_DELETED,
        Body::Policy { .. } => TOPIC_CHANGED,
        Body::Started(_) => OPERATION_STARTED,
        Body::Progress(_) => OPERATION_PROGRESS,
        Body::Ended(_) => OPERATION_ENDED,
    };
    name.into()
}

/// Returns whether an event can have this name.
pub(super) fn is_name(text: &str) -> bool {
    match text.strip_prefix("task.") {
        Some(rest) => HistoryKind::NAMES.iter().any(|(kind, name)| *name == rest && *kind != HistoryKind::Truncated),
        None => {
            matches!(text, QUEUE_PAUSED | QUEUE_RESUMED | QUEUE_PURGED | TOPIC_CHANGED | TOPIC_DELETED)
                || matches!(text, OPERATION_STARTED | OPERATION_PROGRESS | OPERATION_ENDED)
        }
    }
}
