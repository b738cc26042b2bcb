//! Lists of batches, and of the tasks of a batch.

use std::time::SystemTime;

use serde::Deserialize;

use crate::batch_state::{Batch, BatchState};
use crate::batches::{BATCHES, batch_path};
use crate::client::Client;
use crate::error::Error;
use crate::page::{Page, Paging};
use crate::task::maybe_time;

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

    /// Omits child batches.
    pub fn outermost(self) -> BatchFilter {
        self.and("outermost", "true")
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
    /// The name of its queue.
    pub command: String,
    /// The number of the task that has added it.
    pub parent: Option<u32>,
    /// The limit at which it waits for room: `maxPending`, `maxTasks` or `maxBytes`.
    pub held_by: String,
    /// The error of a task that has not completed.
    pub error: String,
    /// Whether the batch continues without it. Its state is then `CANCELLED`.
    pub skipped: bool,
    /// Whether its inputs have changed since its start.
    pub outdated: bool,
    /// The number of its discarded runs.
    pub reruns: u32,
    /// When it last entered its queue.
    #[serde(deserialize_with = "maybe_time")]
    pub started_at: Option<SystemTime>,
    /// When it has ended.
    #[serde(deserialize_with = "maybe_time")]
    pub finished_at: Option<SystemTime>,
}

impl Client {
    /// Returns a page of the batches that match `filter`, newest first. It can lack the changes of the last second.
    ///
    /// # Errors
    /// See [`Error`]. `event_type_not_allowed` if the token is limited to some queues.
    pub async fn batches(&self, filter: &BatchFilter, paging: &Paging) -> Result<Page<Batch>, Error> {
        self.page(BATCHES, "batches", &filter.conditions, paging).await
    }

    /// Returns a page of the tasks and child batches of a batch in their order, without callback tasks.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_members(&self, id: &str, paging: &Paging) -> Result<Page<BatchMember>, Error> {
        self.page(&batch_path(id, "/tasks"), "tasks", &[], paging).await
    }
}
