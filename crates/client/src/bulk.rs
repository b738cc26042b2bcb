//! Operations on many tasks, which the server runs in the background.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::batches::{WhenFull, batch_path};
use crate::client::Client;
use crate::error::Error;
use crate::filter::TaskFilter;
use crate::page::{Page, Paging};
use crate::queues::queue_path;
use crate::repeat::Repeat;
use crate::request::{body, path_segment};
use crate::routes::tasks::SavedState;

const OPERATIONS: &str = "/v1/codeq/operations";

/// The tasks and the speed of an operation.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Bulk {
    filter: TaskFilter,
    is_all: bool,
    is_dry_run: bool,
    rate_per_second: Option<u32>,
    saved_state: Option<SavedState>,
    force: Option<bool>,
    when_full: Option<WhenFull>,
}

impl Bulk {
    /// An operation on the tasks that `filter` selects.
    pub fn of(filter: TaskFilter) -> Bulk {
        Bulk { filter, ..Bulk::default() }
    }

    /// A purge of the dead letters of all queues. Other operations refuse it.
    pub fn all() -> Bulk {
        Bulk { is_all: true, ..Bulk::default() }
    }

    /// Only counts the tasks.
    pub fn dry_run(self) -> Bulk {
        Bulk { is_dry_run: true, ..self }
    }

    /// Limits the number of tasks per second. Default: the server's for the kind of operation.
    pub fn rate_per_second(self, tasks: u32) -> Bulk {
        Bulk { rate_per_second: Some(tasks), ..self }
    }

    /// Makes a redrive or a retry keep or clear the saved state of its tasks. Default: keep.
    pub fn saved_state(self, choice: SavedState) -> Bulk {
        Bulk { saved_state: Some(choice), ..self }
    }

    /// Makes a redrive or a retry ignore or follow unique keys, ordering keys, the size of payloads and the state of
    /// batches. Default: `false`.
    pub fn force(self, force: bool) -> Bulk {
        Bulk { force: Some(force), ..self }
    }

    /// Makes a redrive or a retry wait for room in a full queue, or skip the task. Default: [`WhenFull::Wait`].
    pub fn when_full(self, choice: WhenFull) -> Bulk {
        Bulk { when_full: Some(choice), ..self }
    }
}

/// An operation on many tasks.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Operation {
    /// The id.
    pub operation_id: String,
    /// `dlq.redrive` for any redrive or retry, `dlq.purge`, `queue.purge` or `tasks.cancel`.
    pub kind: String,
    /// The state.
    pub state: OperationState,
    /// Whether it only counts the tasks.
    pub dry_run: bool,
    /// The number of tasks that it has examined.
    pub processed: u64,
    /// The number of tasks that it has changed.
    pub changed: u64,
    /// The number of tasks that it could not change.
    pub skipped: u64,
    /// The ids of some tasks that a dry run has found.
    #[serde(default)]
    pub sample_ids: Vec<String>,
    /// Why it has failed. Empty otherwise.
    #[serde(default)]
    pub error: String,
    /// The skipped tasks by reason: `stateChanged`, `uniqueKey`, `batch`, `full`,
    /// `payloadTooLarge` or `tooManyQueues`.
    #[serde(default)]
    pub skipped_by: BTreeMap<String, u64>,
    /// The number of changed tasks that belong to a batch.
    #[serde(default)]
    pub in_batches: u64,
    /// The limits at which a running redrive waits for room.
    #[serde(default)]
    pub held_by: Vec<OperationHold>,
}

/// A limit that leaves no room for the next task of a redrive.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct OperationHold {
    /// The queue of the task.
    pub command: String,
    /// `maxPending` of the queue, or `maxTasks` or `maxBytes` of the tenant.
    pub limit: String,
}

/// The state of an [`Operation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum OperationState {
    /// The server works on it.
    Running,
    /// Stopped until it is resumed.
    Stopped,
    /// It has examined all tasks.
    Succeeded,
    /// It has ended with an error.
    Failed,
    /// A state unknown to this version.
    #[serde(other)]
    Other,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BulkRequest<'a> {
    filter: BTreeMap<&'a str, Vec<&'a str>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    all: bool,
    dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate_per_second: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    confirm: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    saved_state: Option<SavedState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    force: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    when_full: Option<WhenFull>,
}

/// These calls require an administrator's token. Those that start an operation return before it has ended.
impl Client {
    /// Starts to cancel tasks.
    ///
    /// # Errors
    /// See [`Error`]. The server refuses a filter without conditions.
    pub async fn cancel_tasks(&self, bulk: &Bulk) -> Result<Operation, Error> {
        self.start_operation("/v1/codeq/tasks/cancel", bulk, None).await
    }

    /// Starts to return dead letters to their queues, with new attempts.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn redrive_dead_letters(&self, bulk: &Bulk) -> Result<Operation, Error> {
        self.start_operation("/v1/codeq/dlq/redrive", bulk, None).await
    }

    /// Starts to redrive dead and failed tasks, or those in the states of the filter. Delayed tasks become ready.
    ///
    /// # Errors
    /// See [`Error`]. `invalid_field` for the states ready, leased and completed, `operation_conflict` while another
    /// redrive runs.
    pub async fn retry_tasks(&self, bulk: &Bulk) -> Result<Operation, Error> {
        self.start_operation("/v1/codeq/tasks/retry", bulk, None).await
    }

    /// Starts to redrive the dead and failed tasks of a batch and of its child batches. `Bulk::default()` takes all.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if the batch is cancelled, `operation_conflict` while another redrive runs.
    pub async fn redrive_batch(&self, id: &str, bulk: &Bulk) -> Result<Operation, Error> {
        self.start_operation(&batch_path(id, "/redrive"), bulk, None).await
    }

    /// Starts to delete dead letters.
    ///
    /// # Errors
    /// See [`Error`]. `confirmation_required` for a filter without conditions; use [`Bulk::all`] instead.
    pub async fn purge_dead_letters(&self, bulk: &Bulk) -> Result<Operation, Error> {
        self.start_operation("/v1/codeq/dlq/purge", bulk, Some("purge")).await
    }

    /// Starts to delete the ready and delayed tasks of the queue `command`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn purge_queue(&self, command: &str, bulk: &Bulk) -> Result<Operation, Error> {
        self.start_operation(&queue_path(command, "/purge"), bulk, Some(command)).await
    }

    /// Returns an operation with its progress.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn operation(&self, id: &str) -> Result<Operation, Error> {
        self.ask(&self.get(&format!("{OPERATIONS}/{}", path_segment(id)))?).await
    }

    /// Lists operations, the newest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn operations(&self, paging: &Paging) -> Result<Page<Operation>, Error> {
        self.page(OPERATIONS, "operations", &[], paging).await
    }

    /// Stops an operation.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn stop_operation(&self, id: &str) -> Result<Operation, Error> {
        self.ask(&self.post(&format!("{OPERATIONS}/{}/stop", path_segment(id)), Bytes::new(), Repeat::Always)?).await
    }

    /// Continues a stopped operation.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn resume_operation(&self, id: &str) -> Result<Operation, Error> {
        self.ask(&self.post(&format!("{OPERATIONS}/{}/resume", path_segment(id)), Bytes::new(), Repeat::Always)?).await
    }

    async fn start_operation(&self, path: &str, bulk: &Bulk, confirm: Option<&str>) -> Result<Operation, Error> {
        let mut filter = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in bulk.filter.conditions()? {
            filter.entry(*name).or_default().push(value.as_str());
        }
        let Bulk { is_all: all, is_dry_run: dry_run, rate_per_second, saved_state, force, when_full, .. } = *bulk;
        let request = BulkRequest { filter, all, dry_run, rate_per_second, confirm, saved_state, force, when_full };
        self.ask(&self.post(path, body(&request), Repeat::IfDefinite)?).await
    }
}
