//! The requests with which an import creates tasks and dead letters.

use anyhow::{anyhow, bail, ensure};
use client::{AnyRequest, Client, Problem, Repeat};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::output;
use crate::output::fields::{find, items};
use crate::tasks::call::{CommandError, print_warnings};
use crate::tasks::moving::file::{Fields, Task};
use crate::tasks::pages::parse;

/// Maximum number of tasks in a request, and the range of their numbers. The server remembers no more of an import.
const REQUEST_TASKS_MAX: usize = 100;

/// The start of the ids of the sessions that the server keeps without a time limit.
const IMPORT_SESSION: &str = "0000696d706f7274";

/// Maximum size of the payloads and errors in a request with several tasks, in bytes.
const REQUEST_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Live,
    Retry,
    Dead,
}

impl Kind {
    /// Returns the kind of a task that is no dead letter.
    pub(super) fn of_live(task: &Task) -> Kind {
        if task.failure.is_empty() { Kind::Live } else { Kind::Retry }
    }
}

/// What has become of the tasks of an import.
#[derive(Clone, Copy, Default)]
pub(super) struct TaskCounts {
    pub(super) live: u64,
    pub(super) dead: u64,
    /// Tasks that an earlier import has created.
    pub(super) known: u64,
    pub(super) expired: u64,
}

/// The tasks of the next request. All have the same queue.
#[derive(Default)]
pub(super) struct Delivery {
    kind: Kind,
    tasks: Vec<Task>,
    bytes: usize,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Body<'a> {
    New { tasks: Vec<Creation<'a>> },
    Attempted { tasks: Vec<Attempted<'a>> },
}

#[derive(Serialize)]
struct Creation<'a> {
    command: &'a str,
    payload: &'a RawValue,
    #[serde(rename = "sessionKey", skip_serializing_if = "Option::is_none")]
    session_key: Option<String>,
    #[serde(flatten)]
    options: &'a Fields,
}

#[derive(Serialize)]
struct Attempted<'a> {
    task: Creation<'a>,
    dead: bool,
    #[serde(flatten)]
    failure: &'a Fields,
}

fn bytes_of(task: &Task) -> usize {
    task.payload.0.get().len() + task.failure.values().filter_map(|value| value.as_str()).map(str::len).sum::<usize>()
}

impl Delivery {
    /// Returns whether a task can be in this request. The server can refuse one task of a request and accept the next,
    /// so no two of them have the same ordering key.
    pub(super) fn has_room(&self, kind: Kind, task: &Task) -> bool {
        let key = task.options.get("orderingKey");
        let fits = |other: &Task| {
            let has_same_key = key.is_some() && other.options.get("orderingKey") == key;
            let is_near =
                task.number.zip(other.number).is_none_or(|(own, other)| own - other < REQUEST_TASKS_MAX as u64);
            is_near && other.queue == task.queue && other.headers == task.headers && !has_same_key
        };
        let is_small = self.tasks.len() < REQUEST_TASKS_MAX && self.bytes + bytes_of(task) <= REQUEST_BYTES_MAX;
        kind == self.kind && is_small && self.tasks.iter().all(fits)
    }

    pub(super) fn push(&mut self, kind: Kind, task: Task) {
        self.kind = kind;
        self.bytes += bytes_of(&task);
        self.tasks.push(task);
    }

    /// Creates the tasks. Their shards record the number of each in the session of `import`, so a repeat finds them.
    pub(super) async fn send(
        self,
        client: &Client,
        import: [u8; 8],
        counts: &mut TaskCounts,
    ) -> Result<(), CommandError> {
        let Some(first) = self.tasks.first() else { return Ok(()) };
        let session = format!("codeq-session:{IMPORT_SESSION}{:016x}", u64::from_be_bytes(import));
        let floor = self.tasks.iter().find_map(|task| task.number);
        let creations = self.tasks.iter().map(|task| Creation {
            command: &task.queue,
            payload: &task.payload.0,
            session_key: task.number.zip(floor).map(|(number, floor)| format!("{session}:{number}:{floor}")),
            options: &task.options,
        });
        let (path, body) = match self.kind {
            Kind::Live => ("/v1/codeq/tasks/batch", Body::New { tasks: creations.collect() }),
            Kind::Retry | Kind::Dead => {
                let dead = self.kind == Kind::Dead;
                let tasks = creations.zip(&self.tasks).map(|(task, of)| Attempted { task, dead, failure: &of.failure });
                ("/v1/codeq/tasks/import", Body::Attempted { tasks: tasks.collect() })
            }
        };
        let request = AnyRequest::post(path, serde_json::to_vec(&body).map_err(anyhow::Error::from)?, Repeat::Always);
        let request = first.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let answer = client.send(request).await?;
        print_warnings(&answer);
        let text = String::from_utf8_lossy(&answer.body);
        let results = items(&text, "results");
        if results.len() != self.tasks.len() {
            return Err(anyhow!("the server has answered {} of {} tasks", results.len(), self.tasks.len()).into());
        }
        let counted = self.tasks.iter().zip(&results).map(|(task, result)| counts.add(self.kind, task, result));
        Ok(counted.fold(Ok(()), Result::and)?)
    }
}

impl TaskCounts {
    pub(super) fn existing(&self) -> u64 {
        self.live + self.dead + self.known
    }

    /// Counts the result of a creation. Returns an error if the task was refused, unless it has expired.
    fn add(&mut self, kind: Kind, task: &Task, result: &str) -> anyhow::Result<()> {
        let Task { id, queue, .. } = task;
        let Problem { code, field, detail, error, .. } = parse(result)?;
        match (code.as_str(), kind) {
            ("", _) if find(result, "replayed") == Some("true") => {
                let advice = "free the keys with codeq task cleanup --older-than 0s --keyed, or remove the line";
                let is_cancelled = find(result, "task.state") == Some("\"CANCELLED\"");
                ensure!(!is_cancelled, "the key of task {id} of {queue} belongs to a cancelled task; {advice}");
                self.known += 1;
            }
            ("sequence_settled", _) => self.known += 1,
            ("", Kind::Live | Kind::Retry) => self.live += 1,
            ("", Kind::Dead) => self.dead += 1,
            (_, Kind::Live | Kind::Retry) if field.as_ref().is_some_and(|field| field.ends_with(".expiresAt")) => {
                output::note(&format!("warning: task {id} of {queue} is left out: it expires before it can run"));
                self.expired += 1;
            }
            _ => {
                let reason = if detail.is_empty() { error } else { detail };
                bail!("task {id} of {queue} was not imported: {reason} ({code})");
            }
        }
        Ok(())
    }
}
