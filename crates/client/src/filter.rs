//! The conditions by which lists and bulk operations select tasks.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use crate::error::Error;
use crate::task::{State, rfc3339};

/// Selects the tasks that meet all its conditions. Repeating `command`, `state` or `worker` allows several values.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TaskFilter {
    conditions: Vec<(&'static str, String)>,
    pub(crate) has_contents: bool,
}

impl TaskFilter {
    /// Selects all tasks.
    pub fn new() -> TaskFilter {
        TaskFilter::default()
    }

    /// Only tasks of this queue.
    pub fn command(self, command: &str) -> TaskFilter {
        self.and("command", command)
    }

    /// Only tasks in this state. Dead letters need no state.
    pub fn state(self, state: State) -> TaskFilter {
        self.and("state", format!("{state:?}").to_uppercase())
    }

    /// Only tasks that [wait in their batch](crate::Task::waiting), as a further [`state`](TaskFilter::state).
    /// Lists have them only with this condition, and bulk operations refuse it.
    pub fn waiting(self) -> TaskFilter {
        self.and("state", "WAITING")
    }

    /// Only the tasks with these ids. A call with this filter fails if there are none.
    pub fn ids(self, ids: impl IntoIterator<Item: AsRef<str>>) -> TaskFilter {
        self.and("ids", ids.into_iter().map(|id| id.as_ref().to_owned()).collect::<Vec<_>>().join(","))
    }

    /// Only tasks of the worker with this id.
    pub fn worker(self, id: &str) -> TaskFilter {
        self.and("workerId", id)
    }

    /// Only tasks with this short id, as the dashboard and the command line show it. It can match one task per shard.
    pub fn short_id(self, short_id: &str) -> TaskFilter {
        self.and("shortId", short_id)
    }

    /// Only tasks that the process with this name holds now.
    pub fn instance(self, name: &str) -> TaskFilter {
        self.and("instance", name)
    }

    /// Only tasks whose payload contains `text`, 2 to 200 characters, in any case.
    pub fn payload_contains(self, text: &str) -> TaskFilter {
        self.and("payloadContains", text)
    }

    /// Only tasks whose payload has `value` at the dotted `path`, such as `order.id`. The value equals a string, or the
    /// JSON text of a number, a boolean or null. A path through an array matches any item.
    pub fn payload_field(self, path: &str, value: &str) -> TaskFilter {
        self.and("payloadField", format!("{path}:{value}"))
    }

    /// Only tasks of the schedule with this name.
    pub fn schedule(self, name: &str) -> TaskFilter {
        self.and("scheduleId", name)
    }

    /// Selects the tasks of this batch and of its child batches.
    pub fn batch(self, id: &str) -> TaskFilter {
        self.and("batchId", id)
    }

    /// Only tasks with this label.
    pub fn label(self, name: &str, value: &str) -> TaskFilter {
        self.and("label", format!("{name}:{value}"))
    }

    /// Only tasks with this idempotency key.
    pub fn idempotency_key(self, key: &str) -> TaskFilter {
        self.and("idempotencyKey", key)
    }

    /// Only tasks whose error contains `text`, 2 to 100 characters.
    pub fn error_contains(self, text: &str) -> TaskFilter {
        self.and("errorContains", text)
    }

    /// Only the tasks of a [`DeadLetterGroup`](crate::DeadLetterGroup) or of one of its variants.
    pub fn fingerprint(self, fingerprint: &str) -> TaskFilter {
        self.and("fingerprint", fingerprint)
    }

    /// Only tasks with a priority in this range.
    pub fn priority(self, range: RangeInclusive<u8>) -> TaskFilter {
        self.and("priority", format!("{}-{}", range.start(), range.end()))
    }

    /// Only tasks with a number of attempts in this range.
    pub fn attempts(self, range: RangeInclusive<u32>) -> TaskFilter {
        self.and("attempts", format!("{}-{}", range.start(), range.end()))
    }

    /// Only tasks that were created after `time`.
    pub fn created_after(self, time: SystemTime) -> TaskFilter {
        self.and("createdAfter", rfc3339(time))
    }

    /// Only tasks that were created before `time`.
    pub fn created_before(self, time: SystemTime) -> TaskFilter {
        self.and("createdBefore", rfc3339(time))
    }

    /// Only tasks that ended after `time`.
    pub fn finished_after(self, time: SystemTime) -> TaskFilter {
        self.and("finishedAfter", rfc3339(time))
    }

    /// Only tasks that ended before `time`.
    pub fn finished_before(self, time: SystemTime) -> TaskFilter {
        self.and("finishedBefore", rfc3339(time))
    }

    /// Only tasks that become ready after `time`.
    pub fn run_after(self, time: SystemTime) -> TaskFilter {
        self.and("runAfter", rfc3339(time))
    }

    /// Only tasks that become ready before `time`.
    pub fn run_before(self, time: SystemTime) -> TaskFilter {
        self.and("runBefore", rfc3339(time))
    }

    /// Makes a list include the payloads and the results of its tasks.
    pub fn with_contents(self) -> TaskFilter {
        TaskFilter { has_contents: true, ..self }
    }

    fn and(mut self, name: &'static str, value: impl Into<String>) -> TaskFilter {
        self.conditions.push((name, value.into()));
        self
    }

    /// Returns the names and values of the conditions. Refuses an empty value, which could select all tasks.
    pub(crate) fn conditions(&self) -> Result<&[(&'static str, String)], Error> {
        match self.conditions.iter().find(|(_, value)| value.is_empty()) {
            Some((name, _)) => Err(Error::Unusable(format!("the condition {name} of the filter is empty"))),
            None => Ok(&self.conditions),
        }
    }
}
