//! Tasks and results with everything that the server shows of them.
//!
//! Programs construct and destructure [`Task`] and [`ResultRecord`], so these cannot get further fields.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use serde_json::value::RawValue;

use crate::artifact::Artifact;
use crate::batch_results::DependencyDetails;
use crate::task::{ResultRecord, State, Task};

/// A task with its options, and the type and the stack of its error. Texts that the task lacks are empty.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskDetails {
    /// The task. Its fields are also available directly.
    pub task: Task,
    /// The type of [`Task::error`] or [`Task::last_error`].
    pub error_type: String,
    /// The stack of that error. Lists may omit it.
    pub error_stack: String,
    /// The ordering key.
    pub ordering_key: String,
    /// The fairness key.
    pub fairness_key: String,
    /// The URL that receives the result.
    pub webhook: String,
    /// The maximum duration of an attempt, in seconds.
    pub attempt_timeout_seconds: Option<f64>,
    /// The result. Only in lists with [`TaskFilter::with_contents`](crate::TaskFilter::with_contents).
    pub result: Option<Box<RawValue>>,
    /// What its attempts have saved for later ones, by name. Not in lists.
    pub saved_state: BTreeMap<String, Box<RawValue>>,
    /// The process that holds the lease.
    pub instance: String,
    /// Whether [`Client::logs`](crate::Client::logs) has a log of the task.
    pub has_logs: bool,
    /// Whether the token may not read the payload, the result, the saved state and the logs.
    pub redacted: bool,
    /// The states of the tasks in [`Task::depends_on`] that have ended without completing, by name.
    pub failed_dependencies: BTreeMap<String, State>,
    /// The tasks in [`Task::depends_on`] with their states and errors.
    pub dependencies: Vec<DependencyDetails>,
    /// The task that has added this one to its batch.
    pub parent_task_id: String,
    /// What it waits for in its batch. Its state is then [`State::Other`], and its id is a reference: the id of the
    /// batch, a dot and its number. The calls that read a task or wait for its result accept a reference.
    pub waiting: Option<Waiting>,
}

/// What a task waits for in its batch. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Waiting {
    /// The name of the task in its batch.
    pub name: String,
    /// The limit at which it waits for room: `maxPending`, `maxTasks` or `maxBytes`.
    pub limit: String,
    /// The references of the tasks on which it depends, including those that have ended.
    pub depends_on: Vec<String>,
    /// Whether it depends on all other tasks.
    pub depends_on_all: bool,
}

/// A task that has ended, with its result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ended {
    /// The task.
    pub task: TaskDetails,
    /// The result or the error.
    pub result: ResultRecord,
    /// The type of the error. May be empty.
    pub error_type: String,
    /// The stack of the error. May be empty.
    pub error_stack: String,
    /// The files of the result.
    pub artifacts: Vec<Artifact>,
}

/// The members of a task or a result that [`Task`] and [`ResultRecord`] lack.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct More {
    error_type: String,
    error_stack: String,
    ordering_key: String,
    fairness_key: String,
    webhook: String,
    attempt_timeout_seconds: Option<f64>,
    result: Option<Box<RawValue>>,
    artifacts: Vec<Artifact>,
    saved_state: BTreeMap<String, Box<RawValue>>,
    instance: String,
    has_logs: bool,
    redacted: bool,
    depends_on: Vec<DependencyDetails>,
    parent_task_id: String,
    waiting: Option<Waiting>,
}

/// Parses an object twice, because `serde(flatten)` cannot keep the bytes of a payload.
fn with_more<'a, T: Deserialize<'a>>(object: &'a RawValue) -> Result<(T, More), serde_json::Error> {
    Ok((serde_json::from_str(object.get())?, serde_json::from_str(object.get())?))
}

impl<'de> Deserialize<'de> for TaskDetails {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TaskDetails, D::Error> {
        let (task, more) = with_more(&Box::<RawValue>::deserialize(deserializer)?).map_err(D::Error::custom)?;
        let More {
            error_type,
            error_stack,
            ordering_key,
            fairness_key,
            webhook,
            attempt_timeout_seconds,
            result,
            saved_state,
            instance,
            has_logs,
            redacted,
            depends_on,
            parent_task_id,
            waiting,
            ..
        } = more;
        Ok(TaskDetails {
            task,
            error_type,
            error_stack,
            ordering_key,
            fairness_key,
            webhook,
            attempt_timeout_seconds,
            result,
            saved_state,
            instance,
            has_logs,
            redacted,
            failed_dependencies: depends_on.iter().filter_map(|one| Some((one.name.clone(), one.state?))).collect(),
            dependencies: depends_on,
            parent_task_id,
            waiting,
        })
    }
}

impl<'de> Deserialize<'de> for Ended {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Ended, D::Error> {
        #[derive(Deserialize)]
        struct Parts {
            task: TaskDetails,
            result: Box<RawValue>,
        }
        let Parts { task, result } = Parts::deserialize(deserializer)?;
        let (result, More { error_type, error_stack, artifacts, .. }) = with_more(&result).map_err(D::Error::custom)?;
        Ok(Ended { task, result, error_type, error_stack, artifacts })
    }
}

impl Deref for TaskDetails {
    type Target = Task;

    fn deref(&self) -> &Task {
        &self.task
    }
}
