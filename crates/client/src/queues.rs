//! Queues: their statistics, pausing and deleting them.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;

use crate::client::Client;
use crate::error::Error;
use crate::page::{Page, Paging};
use crate::repeat::Repeat;
use crate::request::{body, path_segment};
use crate::task::{maybe_time, seconds};

/// The number of tasks of a queue, by state.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct QueueCounts {
    /// The name of the queue.
    pub command: String,
    /// Ready tasks.
    pub ready: u64,
    /// Delayed tasks.
    pub delayed: u64,
    /// Leased tasks.
    pub in_progress: u64,
    /// Dead letters.
    pub dlq: u64,
}

/// The statistics of a queue. A queue that has never had a task is empty.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct QueueStats {
    /// The name of the queue and its tasks by state.
    #[serde(flatten)]
    pub counts: QueueCounts,
    /// The delayed tasks that wait for a retry.
    pub retrying: u64,
    /// The workers that hold tasks.
    pub consumers: u64,
    /// The longest time for which a task has been ready, in milliseconds.
    pub oldest_ready_age_ms: Option<u64>,
    /// The tasks that were created so far.
    pub enqueued_total: u64,
    /// The tasks that have completed so far.
    pub completed_total: u64,
    /// The tasks that have failed so far.
    pub failed_total: u64,
    /// The tasks that have become dead letters so far.
    pub dead_total: u64,
    /// Whether its tasks are spread over all shards.
    #[serde(default)]
    pub spread: bool,
    /// Whether claims skip the queue.
    pub paused: bool,
    /// The reason of the pause. May be empty.
    #[serde(default)]
    pub pause_reason: String,
    /// The end of the pause, if it has one.
    #[serde(default, deserialize_with = "maybe_time")]
    pub paused_until: Option<SystemTime>,
}

pub(crate) fn queue_path(command: &str, rest: &str) -> String {
    format!("/v1/codeq/queues/{}{rest}", path_segment(command))
}

impl Client {
    /// Returns the number of tasks of the queue `command`, by state. All counts are zero for an unknown queue.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token.
    pub async fn queue(&self, command: &str) -> Result<QueueCounts, Error> {
        self.ask(&self.get(&format!("/v1/codeq/admin/queues/{}", path_segment(command)))?).await
    }

    /// Returns the statistics of the queue `command`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn queue_stats(&self, command: &str) -> Result<QueueStats, Error> {
        self.ask(&self.get(&queue_path(command, ""))?).await
    }

    /// Lists the queues whose names begin with `prefix`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn queues(&self, prefix: &str, paging: &Paging) -> Result<Page<QueueStats>, Error> {
        self.page("/v1/codeq/queues", "queues", &[("prefix", prefix.into())], paging).await
    }

    /// Keeps workers from claiming the tasks of a queue, for `length` or until [`Client::resume_queue`].
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token.
    pub async fn pause_queue(
        &self,
        command: &str,
        reason: &str,
        length: Option<Duration>,
    ) -> Result<QueueStats, Error> {
        let pause = serde_json::json!({"reason": reason, "durationSeconds": length.map(seconds)});
        self.ask(&self.post(&queue_path(command, "/pause"), body(&pause), Repeat::Always)?).await
    }

    /// Ends the pause of a queue.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token.
    pub async fn resume_queue(&self, command: &str) -> Result<QueueStats, Error> {
        self.ask(&self.post(&queue_path(command, "/resume"), Bytes::from_static(b"{}"), Repeat::Always)?).await
    }

    /// Deletes an empty queue.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token. The server refuses a queue that is in use.
    pub async fn delete_queue(&self, command: &str) -> Result<(), Error> {
        let call =
            self.prepare(Method::DELETE, &queue_path(command, "?redirect=false"), Bytes::new(), Repeat::Always)?;
        self.call(&call).await.outcome.map(|_| ())
    }
}
