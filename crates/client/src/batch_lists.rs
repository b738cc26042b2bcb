//! Lists of batches, and of the tasks and the results of a batch.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::batches::{BATCHES, BatchCounts, batch_path};
use crate::client::Client;
use crate::error::Error;
use crate::page::{Page, Paging};
use crate::task::{State, time, value_of};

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
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BatchDetails {
    /// The id.
    pub batch_id: String,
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
    /// The number of tasks by state. A child batch counts as one task.
    pub counts: BatchCounts,
    /// The creation time.
    #[serde(deserialize_with = "time")]
    pub created_at: SystemTime,
    /// The time of the last change.
    #[serde(deserialize_with = "time")]
    pub updated_at: SystemTime,
}

/// Conditions that a batch must meet.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct BatchFilter {
    conditions: Vec<(&'static str, String)>,
}

impl BatchFilter {
    /// Creates a filter that selects all batches.
    pub fn new() -> BatchFilter {
        BatchFilter::default()
    }

    /// Selects batches in this state. Several calls select any of their states.
    pub fn state(self, state: BatchState) -> BatchFilter {
        self.and("state", format!("{state:?}").to_uppercase())
    }

    /// Selects batches with this name.
    pub fn name(self, name: &str) -> BatchFilter {
        self.and("name", name)
    }

    /// Selects batches whose name contains this text, in any letter case.
    pub fn search(self, text: &str) -> BatchFilter {
        self.and("search", text)
    }

    /// Selects batches with this label. A batch must have the labels of all calls.
    pub fn label(self, name: &str, value: &str) -> BatchFilter {
        self.and("label", format!("{name}:{value}"))
    }

    /// Selects the child batches of this batch.
    pub fn parent(self, id: &str) -> BatchFilter {
        self.and("parentId", id)
    }

    fn and(mut self, name: &'static str, value: impl Into<String>) -> BatchFilter {
        self.conditions.push((name, value.into()));
        self
    }
}

/// A task or a child batch in a batch. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct BatchMember {
    /// Its number in the batch.
    pub number: u32,
    /// Its name.
    pub name: String,
    /// `WAITING` until it starts, then `ACTIVE`, and after its end `COMPLETED`, `FAILED`, `DEAD` or `CANCELLED`.
    pub state: String,
    /// The id of the task, once it has started.
    pub task_id: String,
    /// The child batch for which it stands.
    pub child_batch_id: String,
    /// The numbers of the tasks on which it depends.
    pub depends_on: Vec<u32>,
    /// Whether it depends on all.
    pub depends_on_all: bool,
}

/// An ended task of a batch. Texts that it lacks are empty.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BatchResult {
    /// Its number in the batch.
    pub number: u32,
    /// Its name.
    #[serde(default)]
    pub name: String,
    /// The state in which it has ended.
    pub state: State,
    /// The id of the task.
    #[serde(default)]
    pub task_id: String,
    /// The child batch for which it stands. It has no result.
    #[serde(default)]
    pub child_batch_id: String,
    /// The result of a completed task. `None` if it is no longer kept.
    #[serde(default)]
    pub result: Option<Box<RawValue>>,
}

impl BatchResult {
    /// Parses the value that the handler has returned, as [`ResultRecord::value`](crate::ResultRecord::value) does.
    ///
    /// # Errors
    /// There is no result, or it does not match `T`.
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        value_of(self.result.as_deref())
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

    /// Returns a page of the batches that match `filter`, newest first. It can lack the changes of the last second.
    ///
    /// # Errors
    /// See [`Error`]. `event_type_not_allowed` if the token is limited to some queues.
    pub async fn batches(&self, filter: &BatchFilter, paging: &Paging) -> Result<Page<BatchDetails>, Error> {
        self.page(BATCHES, "batches", &filter.conditions, paging).await
    }

    /// Returns a page of the tasks and child batches of a batch in their order, without callback tasks.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_members(&self, id: &str, paging: &Paging) -> Result<Page<BatchMember>, Error> {
        self.page(&batch_path(id, "/tasks"), "tasks", &[], paging).await
    }

    /// Returns a page of the ended tasks of a batch with their results, without tasks that wait for all.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_results(&self, id: &str, paging: &Paging) -> Result<Page<BatchResult>, Error> {
        self.page(&batch_path(id, "/results"), "results", &[], paging).await
    }
}
