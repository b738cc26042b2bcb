//! Batches: tasks that belong together, depend on each other, and have callback tasks.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::{Call, body, path_segment};
use crate::routes::create::add_trace;
use crate::task::NewTask;

const BATCHES: &str = "/v1/codeq/batches";

/// A task of a batch.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BatchTask {
    #[serde(flatten)]
    task: NewTask,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    depends_on: Vec<String>,
}

impl BatchTask {
    /// Gives the task a name, by which later tasks of the batch depend on it.
    #[must_use]
    pub fn named(mut self, name: &str) -> BatchTask {
        self.name = name.into();
        self
    }

    /// Starts the task after the task `name` has completed. The worker finds its result in
    /// [`Task::depends_on`](crate::Task::depends_on).
    #[must_use]
    pub fn after(mut self, name: &str) -> BatchTask {
        self.depends_on.push(name.into());
        self
    }
}

impl From<NewTask> for BatchTask {
    fn from(task: NewTask) -> BatchTask {
        BatchTask { task, name: String::new(), depends_on: Vec::new() }
    }
}

/// A batch to create.
#[derive(Clone, Debug, Default, Serialize)]
pub struct NewBatch {
    tasks: Vec<BatchTask>,
    callbacks: BTreeMap<&'static str, NewTask>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    open: bool,
}

impl NewBatch {
    /// Creates a batch without tasks.
    pub fn new() -> NewBatch {
        NewBatch::default()
    }

    /// Adds a task.
    #[must_use]
    pub fn task(mut self, task: impl Into<BatchTask>) -> NewBatch {
        self.tasks.push(task.into());
        self
    }

    /// Creates `task` once, when no task of the batch runs or can start.
    #[must_use]
    pub fn when_ended(mut self, task: NewTask) -> NewBatch {
        self.callbacks.insert("ended", task);
        self
    }

    /// Creates `task` once, when all tasks of the batch have completed.
    #[must_use]
    pub fn when_succeeded(mut self, task: NewTask) -> NewBatch {
        self.callbacks.insert("succeeded", task);
        self
    }

    /// Creates `task` once, when the first task of the batch has failed or is dead.
    #[must_use]
    pub fn when_died(mut self, task: NewTask) -> NewBatch {
        self.callbacks.insert("died", task);
        self
    }

    /// Allows to add tasks later. The batch ends only after [`Client::seal_batch`].
    #[must_use]
    pub fn open(mut self) -> NewBatch {
        self.open = true;
        self
    }
}

/// A batch as the server returns it.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Batch {
    /// The id.
    pub batch_id: String,
    /// Whether no tasks can be added.
    pub sealed: bool,
    /// Whether it was cancelled.
    pub cancelled: bool,
    /// The number of tasks by state.
    pub counts: BatchCounts,
}

/// The number of tasks of a batch by state, without callback tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct BatchCounts {
    /// Tasks that wait for others.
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
}

/// The state of a task in a batch.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BatchTaskState {
    /// The name. May be empty.
    #[serde(default)]
    pub name: String,
    /// `WAITING` until it starts, then `ACTIVE`, and after its end `COMPLETED`, `FAILED`, `DEAD` or `CANCELLED`.
    pub state: String,
    /// The id. Empty until the task has started.
    #[serde(default)]
    pub task_id: String,
}

impl Client {
    /// Creates a batch with all its tasks, or nothing.
    ///
    /// ```
    /// # async fn example(client: codeq_client::Client) -> Result<(), codeq_client::Error> {
    /// use codeq_client::{BatchTask, NewBatch, NewTask};
    ///
    /// let video = "intro.mp4";
    /// let batch = NewBatch::new()
    ///     .task(BatchTask::from(NewTask::new("transcode", video)?).named("transcode"))
    ///     .task(BatchTask::from(NewTask::new("subtitles", video)?).named("subtitles"))
    ///     .task(BatchTask::from(NewTask::new("publish", video)?).after("transcode").after("subtitles"))
    ///     .when_died(NewTask::new("alert", video)?);
    /// let batch = client.create_batch(&batch).await?;
    /// assert_eq!((batch.counts.active, batch.counts.waiting), (2, 1));
    /// # Ok(())
    /// # }
    /// # let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    /// # runtime.block_on(async {
    /// #     let server = codeq_testserver::TestServer::start().await;
    /// #     example(server.client()).await.expect("it runs");
    /// #     server.stop().await;
    /// # });
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. `invalid_dependency` if a task depends on one that does not come before it.
    pub async fn create_batch(&self, batch: &NewBatch) -> Result<Batch, Error> {
        let hooked = |(event, task): (&&'static str, &NewTask)| (*event, self.shared.hooks.before_create(task.clone()));
        let callbacks = batch.callbacks.iter().map(hooked).collect();
        let batch = NewBatch { tasks: self.hooked(&batch.tasks), callbacks, open: batch.open };
        self.ask(&traced(self.post(BATCHES, body(&batch), Repeat::Always)?.keyed(), &batch.tasks)).await
    }

    /// Returns the tasks of a batch in their order, without callback tasks.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_tasks(&self, id: &str) -> Result<Vec<BatchTaskState>, Error> {
        self.all_pages(&format!("{BATCHES}/{}/tasks", path_segment(id)), "tasks").await
    }

    /// Adds tasks to an open batch.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if no tasks can be added.
    pub async fn add_to_batch(&self, id: &str, tasks: &[BatchTask]) -> Result<Batch, Error> {
        #[derive(Serialize)]
        struct More<'a> {
            tasks: &'a [BatchTask],
        }
        let path = format!("{BATCHES}/{}/tasks", path_segment(id));
        let tasks = &self.hooked(tasks);
        self.ask(&traced(self.post(&path, body(&More { tasks }), Repeat::Always)?.keyed(), tasks)).await
    }

    /// Returns a batch.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn batch(&self, id: &str) -> Result<Batch, Error> {
        self.ask(&self.get(&format!("{BATCHES}/{}", path_segment(id)))?).await
    }

    /// Seals a batch: no more tasks can be added, so that it can end.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn seal_batch(&self, id: &str) -> Result<Batch, Error> {
        let path = format!("{BATCHES}/{}/tasks", path_segment(id));
        self.ask(&self.post(&path, Bytes::from_static(b"{\"seal\":true}"), Repeat::Always)?.keyed()).await
    }

    /// Cancels a batch. Waiting tasks do not start, and the workers of leased ones are asked to stop.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn cancel_batch(&self, id: &str) -> Result<Batch, Error> {
        let path = format!("{BATCHES}/{}/cancel", path_segment(id));
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::Always)?).await
    }

    /// Returns the tasks as the hooks have changed them.
    fn hooked(&self, tasks: &[BatchTask]) -> Vec<BatchTask> {
        let hooked = |member: BatchTask| BatchTask { task: self.shared.hooks.before_create(member.task), ..member };
        tasks.iter().cloned().map(hooked).collect()
    }
}

/// Adds the first trace context of `tasks`. A request has only one.
fn traced(mut call: Call, tasks: &[BatchTask]) -> Call {
    if let Some(member) = tasks.iter().find(|member| member.task.trace_parent.is_some()) {
        add_trace(&mut call, &member.task);
    }
    call
}
