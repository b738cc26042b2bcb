//! Reads the logs of a task, which handlers write with [`Job::log`](crate::Job::log).

use std::time::SystemTime;

use serde::Deserialize;

use crate::client::Client;
use crate::error::Error;
use crate::request::path_segment;
use crate::task::time;

/// The logs of a task.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TaskLogs {
    /// One log for each attempt that has written one, the oldest first.
    pub logs: Vec<AttemptLog>,
    /// The number of earlier logs that the server no longer keeps.
    pub omitted_logs: u64,
}

/// The log of one attempt.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AttemptLog {
    /// The number of the attempt. It repeats after a release or a redrive.
    pub attempt: u32,
    /// The process that ran the attempt. Empty if it has no name.
    #[serde(default)]
    pub instance: String,
    /// The time at which the first text arrived.
    #[serde(deserialize_with = "time")]
    pub started_at: SystemTime,
    /// The text. If bytes are missing, a line in its middle says so.
    pub text: String,
    /// The number of missing bytes.
    pub omitted_bytes: u64,
}

impl Client {
    /// Returns the logs of the attempts of the task `id`.
    ///
    /// # Errors
    /// See [`Error`]. `task_not_found` if the task does not exist.
    pub async fn logs(&self, id: &str) -> Result<TaskLogs, Error> {
        self.ask(&self.get(&format!("/v1/codeq/tasks/{}/logs", path_segment(id)))?).await
    }
}
