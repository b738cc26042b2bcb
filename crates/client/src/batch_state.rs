//! A batch as the server shows it.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::Deserialize;

use crate::task::{maybe_time, time};

/// A batch. Texts that it lacks are empty.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Batch {
    /// The id.
    pub batch_id: String,
    /// Whether no tasks can be added.
    pub sealed: bool,
    /// Whether it was cancelled.
    pub cancelled: bool,
    /// The number of tasks by state. A child batch counts as one task.
    pub counts: BatchCounts,
    /// The name.
    #[serde(default)]
    pub name: String,
    /// The labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The batch of which it is a child.
    #[serde(default)]
    pub parent_id: String,
    /// The state.
    pub state: BatchState,
    /// The creation time.
    #[serde(deserialize_with = "time")]
    pub created_at: SystemTime,
    /// The time of the last change.
    #[serde(deserialize_with = "time")]
    pub updated_at: SystemTime,
    /// The time at which it has ended.
    #[serde(default, deserialize_with = "maybe_time")]
    pub finished_at: Option<SystemTime>,
    /// The first 100 queues in which its tasks, or those of its child batches, wait for room.
    #[serde(default)]
    pub held_by: Vec<BatchHold>,
    /// Why its tasks cannot add children now: `memory`, `disk`, `storageQuota` or `maxLiveTasks`. Absent in lists.
    pub children_refused: Option<String>,
    /// Its callback tasks. Empty if the stored batch is too old to record them.
    #[serde(default)]
    pub callbacks: Vec<BatchCallback>,
    /// The number of its last task that depends on all, whose result is that of the batch.
    pub final_task: Option<u32>,
}

/// The number of tasks of a batch by state, without callback tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct BatchCounts {
    /// Tasks that wait for others, or for room in their queues.
    pub waiting: u64,
    /// Tasks that have started and have not ended.
    pub active: u64,
    /// Completed tasks.
    pub completed: u64,
    /// Failed tasks.
    pub failed: u64,
    /// Dead letters.
    pub dead: u64,
    /// Cancelled tasks.
    pub cancelled: u64,
    /// Tasks without which the batch continues. They are in no other count.
    #[serde(default)]
    pub skipped: u64,
}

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
