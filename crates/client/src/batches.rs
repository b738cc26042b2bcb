//! Batches: tasks that belong together, depend on each other, and have callback tasks.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::batch_state::Batch;
use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::{Call, body, path_segment};
use crate::routes::BATCH_BYTES_MAX;
use crate::routes::create::add_trace;
use crate::task::NewTask;

pub(crate) const BATCHES: &str = "/v1/codeq/batches";

/// Maximum number of tasks in a request, if a list is sent in parts. Small requests delay others less.
const PART_TASKS_MAX: usize = 1_000;

pub(crate) fn batch_path(id: &str, rest: &str) -> String {
    format!("{BATCHES}/{}{rest}", path_segment(id))
}

/// What happens to a task if one on which it depends fails, is dead or is cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum IfFailed {
    /// It waits until that task is redriven and completes. This is the default.
    Wait,
    /// It is cancelled.
    Cancel,
    /// It starts nevertheless, without that result.
    Run,
}

/// An item of `dependsOn`.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum DependsOn {
    Name(String),
    Object { name: String, if_failed: IfFailed },
}

/// A task of a batch.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BatchTask {
    #[serde(flatten)]
    task: NewTask,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    depends_on: Vec<DependsOn>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    depends_on_all: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_failed: Option<IfFailed>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// The number of equal tasks before it in a list of children.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) occurrence: Option<u64>,
}

impl BatchTask {
    /// Gives the task a name, by which later tasks of the batch depend on it.
    #[must_use]
    pub fn named(mut self, name: &str) -> BatchTask {
        self.name = name.into();
        self
    }

    /// Identifies one of the [`Children`](crate::Children) of a task in all attempts, instead of its content. The
    /// server refuses it in any other task.
    #[must_use]
    pub fn key(mut self, key: &str) -> BatchTask {
        self.key = Some(key.into());
        self
    }

    /// Starts the task after the task `name` has completed. The worker finds its result in
    /// [`Job::dependencies`](crate::Job::dependencies).
    #[must_use]
    pub fn after(mut self, name: &str) -> BatchTask {
        self.depends_on.push(DependsOn::Name(name.into()));
        self
    }

    /// Like [`BatchTask::after`], and states what happens if that task does not complete.
    #[must_use]
    pub fn after_or(mut self, name: &str, if_failed: IfFailed) -> BatchTask {
        self.depends_on.push(DependsOn::Object { name: name.into(), if_failed });
        self
    }

    /// Starts the task after all other tasks of the sealed batch have completed, including those that running tasks
    /// add. The worker reads their results with [`Client::batch_results`].
    #[must_use]
    pub fn after_all(mut self) -> BatchTask {
        self.depends_on_all = true;
        self
    }

    /// States what happens if a task of [`BatchTask::after`] or [`BatchTask::after_all`] does not complete.
    #[must_use]
    pub fn if_failed(mut self, if_failed: IfFailed) -> BatchTask {
        self.if_failed = Some(if_failed);
        self
    }
}

impl From<NewTask> for BatchTask {
    fn from(task: NewTask) -> BatchTask {
        BatchTask {
            task,
            name: String::new(),
            depends_on: Vec::new(),
            depends_on_all: false,
            if_failed: None,
            key: None,
            occurrence: None,
        }
    }
}

/// A batch to create.
#[derive(Clone, Debug, Default, Serialize)]
pub struct NewBatch {
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    pub(crate) tasks: Vec<BatchTask>,
    callbacks: BTreeMap<&'static str, NewTask>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    open: bool,
    #[serde(rename = "whenFull", skip_serializing_if = "Option::is_none")]
    when_full: Option<WhenFull>,
    #[serde(rename = "onRedrive", skip_serializing_if = "Option::is_none")]
    on_redrive: Option<OnRedrive>,
}

/// What a request does if a queue or its tenant has no room for a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum WhenFull {
    /// The task waits for room.
    Wait,
    /// A batch is refused, and a redrive skips the task.
    Refuse,
}

/// What a redrive in a batch does with the tasks and callbacks that have followed from the failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum OnRedrive {
    /// They run again, and cancelled dependents start.
    Repeat,
    /// They keep their outcomes.
    Keep,
}

impl NewBatch {
    /// Creates a batch without tasks.
    pub fn new() -> NewBatch {
        NewBatch::default()
    }

    /// Gives the batch a name for people and for searches. It need not be unique.
    #[must_use]
    pub fn name(mut self, name: &str) -> NewBatch {
        self.name = name.into();
        self
    }

    /// Adds a label, for searches.
    #[must_use]
    pub fn label(mut self, name: &str, value: &str) -> NewBatch {
        self.labels.insert(name.into(), value.into());
        self
    }

    /// Adds a task.
    #[must_use]
    pub fn task(mut self, task: impl Into<BatchTask>) -> NewBatch {
        self.tasks.push(task.into());
        self
    }

    /// Creates `task` when no task of the batch runs or can start, and again if the batch continues and ends.
    #[must_use]
    pub fn when_ended(mut self, task: NewTask) -> NewBatch {
        self.callbacks.insert("ended", task);
        self
    }

    /// Creates `task` when all tasks of the batch have completed or were skipped.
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

    /// Sets whether its tasks wait for room. Default: [`WhenFull::Wait`].
    #[must_use]
    pub fn when_full(self, choice: WhenFull) -> NewBatch {
        NewBatch { when_full: Some(choice), ..self }
    }

    /// Sets what a redrive repeats. Not for a child batch, which follows its parent. Default:
    /// [`OnRedrive::Repeat`].
    #[must_use]
    pub fn on_redrive(self, choice: OnRedrive) -> NewBatch {
        NewBatch { on_redrive: Some(choice), ..self }
    }
}

/// The state of a task in a batch.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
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
        let batch = self.hooked_batch(batch.clone());
        self.ask(&traced(self.post(BATCHES, body(&batch), Repeat::Always)?.keyed(), &batch.tasks)).await
    }

    /// Returns the tasks of a batch in their order, without callback tasks.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_tasks(&self, id: &str) -> Result<Vec<BatchTaskState>, Error> {
        self.all_pages(&batch_path(id, "/tasks"), "tasks").await
    }

    /// Adds tasks to an open batch.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if no tasks can be added.
    pub async fn add_to_batch(&self, id: &str, tasks: &[BatchTask]) -> Result<Batch, Error> {
        self.add_part(id, &self.hooked(tasks.to_vec()).collect::<Vec<_>>(), None).await
    }

    /// Like [`Client::add_to_batch`], with the choice whether the tasks wait for room.
    ///
    /// # Errors
    /// As for [`Client::add_to_batch`].
    pub async fn add_to_batch_with(&self, id: &str, tasks: &[BatchTask], when_full: WhenFull) -> Result<Batch, Error> {
        self.add_part(id, &self.hooked(tasks.to_vec()).collect::<Vec<_>>(), Some(when_full)).await
    }

    /// Adds any number of tasks to an open batch, in as many requests as they need.
    ///
    /// # Errors
    /// As for [`Client::add_to_batch`]. The tasks of earlier requests remain in the batch.
    pub async fn add_in_parts(&self, id: &str, tasks: impl IntoIterator<Item = BatchTask>) -> Result<(), Error> {
        for part in in_parts(self.hooked(tasks)) {
            self.add_part(id, &part, None).await?;
        }
        Ok(())
    }

    async fn add_part(&self, id: &str, tasks: &[BatchTask], when_full: Option<WhenFull>) -> Result<Batch, Error> {
        #[derive(Serialize)]
        struct Part<'a> {
            tasks: &'a [BatchTask],
            #[serde(rename = "whenFull", skip_serializing_if = "Option::is_none")]
            when_full: Option<WhenFull>,
        }
        let call = self.post(&batch_path(id, "/tasks"), body(&Part { tasks, when_full }), Repeat::Always)?;
        self.ask(&traced(call.keyed(), tasks)).await
    }

    /// Returns a batch.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn batch(&self, id: &str) -> Result<Batch, Error> {
        self.ask(&self.get(&batch_path(id, ""))?).await
    }

    /// The same as [`Client::batch`].
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn batch_details(&self, id: &str) -> Result<Batch, Error> {
        self.batch(id).await
    }

    /// Seals a batch: no more tasks can be added, so that it can end.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn seal_batch(&self, id: &str) -> Result<Batch, Error> {
        let path = batch_path(id, "/tasks");
        self.ask(&self.post(&path, Bytes::from_static(b"{\"seal\":true}"), Repeat::Always)?.keyed()).await
    }

    /// Cancels a batch. Waiting tasks do not start, and the workers of leased ones are asked to stop.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if it does not exist.
    pub async fn cancel_batch(&self, id: &str) -> Result<Batch, Error> {
        let path = batch_path(id, "/cancel");
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::Always)?).await
    }

    /// Returns the tasks as the hooks have changed them.
    pub(crate) fn hooked(&self, tasks: impl IntoIterator<Item = BatchTask>) -> impl Iterator<Item = BatchTask> {
        tasks.into_iter().map(|member| BatchTask { task: self.shared.hooks.before_create(member.task), ..member })
    }

    pub(crate) fn hooked_batch(&self, batch: NewBatch) -> NewBatch {
        let callbacks = batch.callbacks.into_iter().map(|(when, task)| (when, self.shared.hooks.before_create(task)));
        NewBatch { callbacks: callbacks.collect(), tasks: self.hooked(batch.tasks).collect(), ..batch }
    }
}

/// Divides tasks into requests. The same tasks always give the same parts.
pub(crate) fn in_parts(tasks: impl Iterator<Item = BatchTask>) -> impl Iterator<Item = Vec<BatchTask>> {
    let mut sized = tasks.map(|task| (body(&task).len(), task)).peekable();
    std::iter::from_fn(move || {
        let (mut bytes, first) = sized.next()?;
        let mut part = vec![first];
        while part.len() < PART_TASKS_MAX
            && let Some((more, task)) = sized.next_if(|(more, _)| bytes + more <= BATCH_BYTES_MAX)
        {
            bytes += more;
            part.push(task);
        }
        Some(part)
    })
}

/// Adds the first trace context of `tasks`. A request has only one.
pub(crate) fn traced(mut call: Call, tasks: &[BatchTask]) -> Call {
    if let Some(member) = tasks.iter().find(|member| member.task.trace_parent.is_some()) {
        add_trace(&mut call, &member.task);
    }
    call
}
