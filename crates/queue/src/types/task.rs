//! A task as clients see it.

use std::sync::Arc;

use base::{Index, ScheduleTime};

use crate::types::failure::ErrorDetails;
use crate::types::id::TaskId;
use crate::types::options::TaskMetadata;
use crate::types::task_state::State;

/// All visible properties of a task at a position of the log.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskView {
    /// Its id.
    pub id: TaskId,
    /// The tenant of the queue.
    pub tenant: Arc<str>,
    /// The name of the queue.
    pub command: Arc<str>,
    /// The payload.
    pub payload: Payload,
    /// The priority, 0 to 9.
    pub priority: u8,
    /// The state.
    pub state: State,
    /// The worker that holds the lease.
    pub worker: Option<Arc<str>>,
    /// The process that holds the lease. Only queries and lists have it, outcomes do not.
    pub instance: Option<Arc<str>>,
    /// The estimated time at which the lease expires.
    pub lease_until: Option<ScheduleTime>,
    /// The number of attempts that count, including the current one.
    pub attempts: u32,
    /// The maximum number of attempts.
    pub max_attempts: u32,
    /// The reason why the task ended. For a live task, the error of the last failed attempt.
    pub error: Box<str>,
    /// The estimated time at which a delayed task becomes ready.
    pub run_at: Option<ScheduleTime>,
    /// The creation time.
    pub created_at: ScheduleTime,
    /// The time of the last change of state.
    pub updated_at: ScheduleTime,
    /// The end time.
    pub finished_at: Option<ScheduleTime>,
    /// The entry that ended the task.
    pub ended_at: Option<Index>,
    /// The result of the worker, as JSON.
    pub result: Option<Arc<[u8]>>,
    /// The URL that receives a webhook when the task ends. May be empty.
    pub webhook: Box<str>,
    /// The idempotency key. May be empty.
    pub idempotency_key: Box<str>,
    /// Whether the worker was asked to stop.
    pub cancel_requested: bool,
    /// Rare properties, if the task has any.
    pub options: Option<Arc<TaskMetadata>>,
    /// The history of the task, see [`crate::history`]. Empty unless requested.
    pub history: Vec<u8>,
}

impl TaskView {
    /// Returns a positive number that changes with the task. It needs no payload, which may be only on disk.
    pub fn version(&self) -> u64 {
        let TaskView { state, priority, attempts, max_attempts, updated_at, ended_at, webhook, .. } = self;
        let ended_at = ended_at.unwrap_or_default();
        let text =
            format!("{} {priority} {attempts} {max_attempts} {} {} {webhook}", state.name(), updated_at.0, ended_at.0);
        u64::from(base::checksum::crc32c(0, text.as_bytes())) + 1
    }

    /// Returns the type and the stack trace of `error`. They are empty unless its worker reported them.
    pub fn error_details(&self) -> ErrorDetails<'_> {
        TaskMetadata::error_details(self.options.as_deref())
    }
}

/// A payload, in memory or only in the checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The bytes.
    Resident(Arc<[u8]>),
    /// The length of a payload stored in the checkpoint's payload table under the task's key.
    Stored(u32),
}

impl Payload {
    /// Returns the size in bytes.
    pub fn len(&self) -> usize {
        match self {
            Payload::Resident(bytes) => bytes.len(),
            Payload::Stored(length) => *length as usize,
        }
    }

    /// Returns true if the payload has no bytes. JSON values are never empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        match self {
            Payload::Resident(bytes) => bytes.len() as u64,
            Payload::Stored(_) => 0,
        }
    }
}

/// Number of priorities, 0 to 9.
pub const PRIORITIES: usize = 10;
