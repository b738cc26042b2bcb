//! Lists of tasks, dead letters and workers, and the history of a task.

use std::time::SystemTime;

use serde::{Deserialize, Deserializer};

use crate::client::Client;
use crate::error::Error;
use crate::filter::TaskFilter;
use crate::page::{Page, Paging};
use crate::processes::WorkerProcess;
use crate::request::path_segment;
use crate::task::{State, Task, maybe_time, time};

/// The largest number of groups that a server returns.
const GROUPS_MAX: u32 = 200;

/// Returns the parameters of a list that includes all acknowledged changes, so that a program finds what it has
/// created.
fn parameters_of(filter: &TaskFilter, paging: &Paging) -> Result<Vec<(&'static str, String)>, Error> {
    // Each such request can wait half a second for the server's index. Later pages continue the first one.
    if paging.cursor().is_some() {
        return Ok(filter.conditions()?.to_vec());
    }
    Ok([filter.conditions()?, &[("consistency", "linearizable".into()), ("wait", "10s".into())]].concat())
}

/// Dead letters or failed tasks of one queue with the same error.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DeadLetterGroup {
    /// The name of the queue.
    pub command: String,
    /// The error.
    pub error: String,
    /// The type of the error. May be empty.
    #[serde(default)]
    pub error_type: String,
    /// The number of dead letters.
    pub count: u64,
    /// Selects the group in [`TaskFilter::fingerprint`].
    pub fingerprint: String,
    /// When the first of them died.
    #[serde(deserialize_with = "time")]
    pub first_at: SystemTime,
    /// When the last of them died.
    #[serde(deserialize_with = "time")]
    pub last_at: SystemTime,
    /// The ids of some of them.
    pub sample_ids: Vec<String>,
    /// The type and the message in one line, with `<*>` where the messages differ.
    #[serde(default)]
    pub title: String,
    /// The application's innermost frame. Empty if the error has no stack.
    #[serde(default)]
    pub location: String,
    /// If the messages differ: the 10 most recent ones, the most frequent first.
    #[serde(default)]
    pub variants: Vec<ErrorVariant>,
    /// The number of tasks with further messages.
    #[serde(default)]
    pub other_count: u64,
}

/// The tasks of a [`DeadLetterGroup`] that have the same message.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct ErrorVariant {
    /// Selects them in [`TaskFilter::fingerprint`].
    pub fingerprint: String,
    /// The message in one line.
    pub message: String,
    /// The number of tasks.
    pub count: u64,
}

/// A change of a task. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// The kind of the change, such as `claimed`, `retry` or `completed`. `truncated` stands for omitted entries.
    #[serde(rename = "type")]
    pub kind: String,
    /// The time of the change.
    #[serde(deserialize_with = "maybe_time")]
    pub at: Option<SystemTime>,
    /// The number of the attempt, or 0.
    pub attempt: u32,
    /// The number of changes for which the entry stands, if there are several.
    pub count: Option<u64>,
    /// The state before.
    pub from: Option<State>,
    /// The state after.
    pub to: Option<State>,
    /// The reason or the error.
    pub reason: String,
    /// The type of the error.
    pub error_type: String,
    /// The stack of the error, shortened.
    pub error_stack: String,
    /// The process whose attempt the change has ended without completing the task.
    #[serde(rename = "actor", deserialize_with = "instance_of_actor")]
    pub instance: String,
}

fn instance_of_actor<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    struct Actor {
        instance: Option<String>,
    }
    Ok(Option::<Actor>::deserialize(deserializer)?.and_then(|actor| actor.instance).unwrap_or_default())
}

/// A worker that holds tasks or has sent a request within the last hour.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WorkerInfo {
    /// The id.
    pub worker_id: String,
    /// The program that sent its last claim. May be empty.
    #[serde(default)]
    pub agent: String,
    /// The queues from which it claims.
    pub commands: Vec<String>,
    /// The number of tasks that it holds.
    pub tasks: u64,
    /// The number of its claims that wait for a task.
    pub waiting: u64,
    /// The time of its last claim.
    #[serde(default, deserialize_with = "maybe_time")]
    pub last_claim_at: Option<SystemTime>,
    /// Its processes that have a name, ordered by it.
    #[serde(default)]
    pub instances: Vec<WorkerProcess>,
}

impl Client {
    /// Lists tasks, the newest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn tasks(&self, filter: &TaskFilter, paging: &Paging) -> Result<Page<Task>, Error> {
        self.task_page("/v1/codeq/tasks", filter, paging).await
    }

    /// Lists the tasks whose attempts have all failed, the latest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn dead_letters(&self, filter: &TaskFilter, paging: &Paging) -> Result<Page<Task>, Error> {
        self.task_page("/v1/codeq/dlq", filter, paging).await
    }

    /// Groups dead letters by queue and error. The only page has the 200 largest groups, the largest first.
    /// A filter with [`State::Failed`] groups failed tasks.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn dead_letter_groups(&self, filter: &TaskFilter) -> Result<Page<DeadLetterGroup>, Error> {
        let paging = Paging::first(GROUPS_MAX);
        self.page("/v1/codeq/dlq/groups", "groups", &parameters_of(filter, &paging)?, &paging).await
    }

    /// Returns the changes of the task `id`, the oldest first.
    ///
    /// # Errors
    /// See [`Error`]. `task_not_found` if the task does not exist.
    pub async fn history(&self, id: &str) -> Result<Vec<HistoryEntry>, Error> {
        self.all_pages(&format!("/v1/codeq/tasks/{}/history", path_segment(id)), "entries").await
    }

    /// Lists workers, by id.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn workers(&self, paging: &Paging) -> Result<Page<WorkerInfo>, Error> {
        self.page("/v1/codeq/workers", "workers", &[], paging).await
    }

    async fn task_page(&self, path: &str, filter: &TaskFilter, paging: &Paging) -> Result<Page<Task>, Error> {
        let mut parameters = parameters_of(filter, paging)?;
        parameters.extend(filter.has_contents.then(|| ("include", "payload,result".into())));
        self.page(path, "tasks", &parameters, paging).await
    }
}
