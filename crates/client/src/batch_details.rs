//! The state of one batch, and the calls that change its course.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::batches::{BatchCounts, batch_path};
use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::body;
use crate::task::{maybe_time, time};

/// The state of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum BatchState {
    /// Producers can add tasks.
    Open,
    /// It is sealed, and tasks run or can start.
    Running,
    /// All tasks have completed.
    Succeeded,
    /// No task runs or can start, and not all have completed. A redrive can continue it.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// A state that this version does not know.
    #[serde(other)]
    Other,
}

/// A batch with its state and its name. Texts that it lacks are empty.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "ReceivedBatch")]
#[non_exhaustive]
pub struct BatchDetails {
    /// The id.
    pub batch_id: String,
    /// The name.
    pub name: String,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The batch of which it is a child.
    pub parent_id: String,
    /// The state.
    pub state: BatchState,
    /// The number of tasks by state. A child batch counts as one task.
    pub counts: BatchCounts,
    /// The creation time.
    pub created_at: SystemTime,
    /// The time of the last change.
    pub updated_at: SystemTime,
    /// The time at which it has ended.
    pub finished_at: Option<SystemTime>,
    /// The number of skipped tasks. They are in none of the `counts`.
    pub skipped: u64,
    /// The first 100 queues in which its tasks, or those of its child batches, wait for room.
    pub held_by: Vec<BatchHold>,
    /// Why its tasks cannot add children now: `memory`, `disk`, `storageQuota` or `maxLiveTasks`. Absent in lists.
    pub children_refused: Option<String>,
    /// Its callback tasks. Empty if the stored batch is too old to record them.
    pub callbacks: Vec<BatchCallback>,
    /// The number of its last task that depends on all, whose result is that of the batch.
    pub final_task: Option<u32>,
}

/// Tasks of a batch that wait for room in a queue.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct BatchHold {
    /// The name of the queue.
    pub command: String,
    /// `maxPending` of the queue, or `maxTasks` or `maxBytes` of the tenant.
    pub limit: String,
    /// The number of tasks.
    pub tasks: u64,
}

/// A callback task of a batch. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct BatchCallback {
    /// `ended`, `succeeded` or `died`.
    pub when: String,
    /// The name of its queue.
    pub command: String,
    /// `WAITING`, `ACTIVE`, or the state in which it has ended.
    pub state: String,
    /// The id of the task, once it has started.
    pub task_id: String,
}

/// A batch as the server sends it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReceivedBatch {
    batch_id: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    parent_id: String,
    state: BatchState,
    counts: ReceivedCounts,
    #[serde(deserialize_with = "time")]
    created_at: SystemTime,
    #[serde(deserialize_with = "time")]
    updated_at: SystemTime,
    #[serde(default, deserialize_with = "maybe_time")]
    finished_at: Option<SystemTime>,
    #[serde(default)]
    held_by: Vec<BatchHold>,
    #[serde(default)]
    callbacks: Vec<BatchCallback>,
    final_task: Option<u32>,
    children_refused: Option<String>,
}

/// Programs construct [`BatchCounts`], so that cannot get further fields.
#[derive(Deserialize)]
struct ReceivedCounts {
    #[serde(flatten)]
    by_state: BatchCounts,
    #[serde(default)]
    skipped: u64,
}

impl From<ReceivedBatch> for BatchDetails {
    fn from(batch: ReceivedBatch) -> BatchDetails {
        BatchDetails {
            batch_id: batch.batch_id,
            name: batch.name,
            labels: batch.labels,
            parent_id: batch.parent_id,
            state: batch.state,
            counts: batch.counts.by_state,
            created_at: batch.created_at,
            updated_at: batch.updated_at,
            finished_at: batch.finished_at,
            skipped: batch.counts.skipped,
            held_by: batch.held_by,
            children_refused: batch.children_refused,
            callbacks: batch.callbacks,
            final_task: batch.final_task,
        }
    }
}

/// Selects a task of a batch. A `&str` and a `u32` convert to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[non_exhaustive]
pub enum NameOrNumber {
    /// Its name.
    Name(String),
    /// Its number in the batch.
    Number(u32),
}

impl From<&str> for NameOrNumber {
    fn from(name: &str) -> NameOrNumber {
        NameOrNumber::Name(name.into())
    }
}

impl From<u32> for NameOrNumber {
    fn from(number: u32) -> NameOrNumber {
        NameOrNumber::Number(number)
    }
}

impl Client {
    /// Returns a batch with its state and its name.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn batch_details(&self, id: &str) -> Result<BatchDetails, Error> {
        self.ask(&self.get(&batch_path(id, ""))?).await
    }

    /// Runs an ended task of a batch again, with all tasks that follow from it. Requires an administrator's token.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if the batch has succeeded or is cancelled, `not_finished` if the task has not
    /// ended, `task_not_found` if one of the tasks is no longer kept.
    pub async fn rerun_batch(&self, id: &str, task: impl Into<NameOrNumber>) -> Result<BatchDetails, Error> {
        let body = body(&BTreeMap::from([("task", task.into())]));
        self.ask(&self.post(&batch_path(id, "/rerun"), body, Repeat::IfDefinite)?).await
    }

    /// Continues a batch without a task that waits, or has ended without completing. Requires an administrator's token.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if the batch has succeeded or is cancelled, `not_finished` if the task is active,
    /// `already_finished` if it has completed.
    pub async fn skip_in_batch(&self, id: &str, task: impl Into<NameOrNumber>) -> Result<BatchDetails, Error> {
        let body = body(&BTreeMap::from([("task", task.into())]));
        self.ask(&self.post(&batch_path(id, "/skip"), body, Repeat::Always)?).await
    }
}
