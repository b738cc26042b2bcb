//! The stream of the events of tasks and queues. It continues after a broken connection.

use std::time::{Duration, SystemTime};

use serde::Deserialize;
use tokio::time::Instant;

use crate::client::Client;
use crate::connection::{ANSWER_BYTES_MAX, Pieces};
use crate::error::{Error, Problem};
use crate::page::with_query;
use crate::request::AnyRequest;
use crate::task::maybe_time;

/// Time without data after which a stream counts as broken. The server sends a comment every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(45);

/// Selects events. Repeating `command` or `kind` allows several values.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct EventFilter {
    conditions: Vec<(&'static str, String)>,
    after: String,
}

impl EventFilter {
    /// Selects all new events.
    pub fn new() -> EventFilter {
        EventFilter::default()
    }

    /// Only events of this queue.
    pub fn command(mut self, command: &str) -> EventFilter {
        self.conditions.push(("command", command.into()));
        self
    }

    /// Only events of this kind, such as `task.dead`.
    pub fn kind(mut self, kind: &str) -> EventFilter {
        self.conditions.push(("type", kind.into()));
        self
    }

    /// Continues after the event with this [`Event::id`].
    pub fn after(self, id: &str) -> EventFilter {
        EventFilter { after: id.into(), ..self }
    }
}

/// A change of a task, a queue or an operation. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Event {
    /// The position in the stream.
    #[serde(skip)]
    pub id: String,
    /// For example `task.completed` or `queue.paused`. `gap` says that events are missing.
    #[serde(skip)]
    pub kind: String,
    /// The name of the queue.
    pub command: String,
    /// The id of the task.
    pub task_id: String,
    /// The time of the change.
    #[serde(deserialize_with = "maybe_time")]
    pub at: Option<SystemTime>,
    /// The number of the attempt, or 0.
    pub attempt: u32,
    /// The reason or the error.
    pub reason: String,
    /// The whole event, as JSON.
    #[serde(skip)]
    pub data: String,
}

/// A stream of events. Created by [`Client::events`].
#[derive(Debug)]
pub struct Events {
    client: Client,
    filter: EventFilter,
    connection: Option<Pieces>,
    /// What has arrived of the next events.
    unread: Vec<u8>,
}

impl Client {
    /// Opens a stream of the events that happen from now on.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn events(&self, filter: EventFilter) -> Result<Events, Error> {
        let connection = Some(self.open_events(&filter).await?);
        Ok(Events { client: self.clone(), filter, connection, unread: Vec::new() })
    }

    async fn open_events(&self, filter: &EventFilter) -> Result<Pieces, Error> {
        let path = with_query("/v1/codeq/events", filter.conditions.iter().chain(&[("after", filter.after.clone())]));
        let (begun, mut tries) = (Instant::now(), 0);
        loop {
            let error = match self.stream(AnyRequest::get(&path)).await {
                Ok(pieces) if pieces.status == 200 => return Ok(pieces),
                Ok(pieces) => {
                    pieces.whole().await.map_or_else(|error| error, |answer| refusal(answer.status, &answer.body))
                }
                Err(error) => error,
            };
            tries += 1;
            if matches!(error, Error::Refused(_) | Error::Unusable(_)) || !self.back_off(begun, tries).await {
                return Err(error);
            }
        }
    }
}

fn refusal(status: u16, body: &[u8]) -> Error {
    let foreign = || Problem::foreign(status, format!("status {status}, but the response is not from a codeq server"));
    match Problem::read(status, body).unwrap_or_else(foreign) {
        problem if problem.is_final() && status < 500 => Error::Refused(Box::new(problem)),
        problem => Error::unavailable(&problem),
    }
}

impl Events {
    /// Waits for the next event. After a broken connection, the stream continues behind the last event, at any server.
    /// No event is lost if this future is dropped.
    ///
    /// # Errors
    /// See [`Error`]. The next call tries again.
    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(end) = self.unread.windows(2).position(|pair| pair == b"\n\n") {
                let block: Vec<u8> = self.unread.drain(..end + 2).collect();
                if let Some(event) = parse(&String::from_utf8_lossy(&block), &mut self.filter.after)? {
                    return Ok(event);
                }
                continue;
            }
            let Some(connection) = &mut self.connection else {
                // A server that ends each stream at once must not get requests without a pause.
                self.client.back_off(Instant::now(), 1).await;
                self.connection = Some(self.client.open_events(&self.filter).await?);
                continue;
            };
            match connection.next(SILENCE_MAX).await {
                Ok(Some(piece)) if self.unread.len() <= ANSWER_BYTES_MAX => self.unread.extend_from_slice(&piece),
                _ => (self.connection, self.unread) = (None, Vec::new()),
            }
        }
    }
}

/// Parses a block of server-sent events, and records its id in `last_id`. Returns `None` if it has no data.
fn parse(block: &str, last_id: &mut String) -> Result<Option<Event>, Error> {
    let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name)).map(str::trim_start);
    if let Some(id) = field("id:") {
        *last_id = id.into();
    }
    let Some(data) = field("data:") else { return Ok(None) };
    let event = serde_json::from_str(data).map_err(|why| Error::unexpected(200, why))?;
    Ok(Some(Event {
        id: last_id.clone(),
        kind: field("event:").unwrap_or_default().into(),
        data: data.into(),
        ..event
    }))
}
