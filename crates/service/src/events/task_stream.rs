//! The stream of one task's events, from its history. It begins with the creation of the task and ends with the task.

use std::time::Duration;

use api::v1::resources::TaskEnd;
use auth::Principal;
use base::{Index, Millis, ShardId};
use cluster::Freshness;
use queue::events::{self, Body};
use queue::history::{entries, numbered};
use queue::{TaskId, TaskView};
use tokio::time::{Instant, sleep};

use crate::events::event::Event;
use crate::events::history::{self, EntryNumber, TaskHistory};
use crate::shards::Shards;
use crate::wire::{self, has_ended};

/// Delay before a task that has not changed is read again.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A stream of one task's events.
pub struct TaskStream {
    shards: Shards,
    principal: Principal,
    id: TaskId,
    /// The state that the request has read. The stream begins with it.
    first: Option<TaskHistory>,
    /// Index of the last entry that the state machine had applied at the last read.
    applied: Option<Index>,
    /// Number of the last event that the client has.
    sent: Option<EntryNumber>,
    has_ended: bool,
}

impl TaskStream {
    /// Returns the stream after the event `sent`, or `None` if that was its last one.
    pub(super) fn new(
        shards: Shards,
        principal: Principal,
        first: TaskHistory,
        sent: Option<EntryNumber>,
    ) -> Option<TaskStream> {
        let task = first.task.clone();
        if has_ended(task.state) && sent.is_some_and(|sent| sent >= number_of_end(&task)) {
            return None;
        }
        Some(TaskStream { shards, principal, id: task.id, first: Some(first), applied: None, sent, has_ended: false })
    }

    /// Returns the next events, or none after `patience`. The stream ends after the event `end`, when the task no
    /// longer exists, and when the node stops.
    pub async fn next(&mut self, patience: Duration) -> Option<Vec<Event>> {
        let deadline = Instant::now() + patience;
        while !self.has_ended {
            let found = self.read(Millis(patience.as_millis() as u64)).await?;
            let events = self.unsent(&found)?;
            let is_unchanged = std::mem::replace(&mut self.applied, found.applied) == found.applied;
            if !events.is_empty() || Instant::now() >= deadline {
                return Some(events);
            }
            if is_unchanged {
                sleep(POLL_INTERVAL).await;
            }
        }
        None
    }

    async fn read(&mut self, patience: Millis) -> Option<TaskHistory> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        let wait = self.applied.map(|applied| (applied, patience));
        history::read(&self.shards, &self.principal.tenant, self.id, Freshness::STALE, wait).await.ok().flatten()
    }

    /// Returns the events that the client lacks, and counts them as sent.
    fn unsent(&mut self, found: &TaskHistory) -> Option<Vec<Event>> {
        let task = &found.task;
        let mut unsent = Vec::new();
        for (number, entry) in numbered(entries(task).ok()?) {
            if self.sent.is_none_or(|sent| number > sent) {
                let position = found.position_of(&entry);
                let body = Body::Task { id: self.id, entry };
                let event = events::Event { tenant: &task.tenant, command: &task.command, body };
                let id = self.advance_to(number);
                unsent.push(Event::of(&event, position, id, &self.principal));
            }
        }
        if has_ended(task.state) {
            self.has_ended = true;
            let end = TaskEnd { state: wire::state(task.state), position: found.position.to_string() };
            unsent.push(Event::new("end", self.advance_to(number_of_end(task)), &end));
        }
        Some(unsent)
    }

    /// Counts an event as sent, and returns its id.
    fn advance_to(&mut self, (index, place): EntryNumber) -> String {
        self.sent = Some((index, place));
        format!("{}:{index}:{place}", self.id.shard.0)
    }
}

/// Returns the number of the event `end`, which follows the last entry of the history.
fn number_of_end(task: &TaskView) -> EntryNumber {
    let last = entries(task).ok().and_then(|entries| numbered(entries).last());
    last.map_or_else(Default::default, |((index, place), _)| (index, place + 1))
}

pub(super) fn parse_event_id(text: &str, task: TaskId) -> Option<EntryNumber> {
    let mut numbers = text.split(':');
    let shard = ShardId(numbers.next()?.parse().ok()?);
    let number = (Index(numbers.next()?.parse().ok()?), numbers.next()?.parse().ok()?);
    (shard == task.shard && numbers.next().is_none()).then_some(number)
}
