//! Request bodies of batches. Their attributes describe required fields and ranges; the service checks them.

use schemars::JsonSchema;
use serde_json::value::RawValue;

use crate::json::{Int, Text};
use crate::v1::limits::{BATCH_TASKS_MAX, NAME_BYTES_MAX};
use crate::v1::requests::{CallbackTask, OnRedrive, WhenFull};
use crate::v1::task::Labels;
use crate::{json_enum, json_object};

json_object! {
    /// What the task of a batch has in addition to a [`CreateBody`].
    pub struct PartBody<'a> {
        /// Name by which later tasks depend on it.
        name: Text<'a> = "name",
        /// The tasks that must complete first.
        #[schemars(with = "Option<Vec<DependsOn>>")]
        depends_on: Vec<&'a RawValue> = "dependsOn",
        /// Whether it starts after all other tasks of the sealed batch, apart from those that wait for all too.
        depends_on_all: bool = "dependsOnAll",
        /// What happens if a task on which it depends fails, is dead or is cancelled. The default is `wait`.
        #[schemars(with = "Option<IfFailed>")]
        if_failed: Text<'a> = "ifFailed",
    }
}

json_object! {
    /// What identifies a task that a running task adds.
    pub struct ChildBody<'a> {
        /// Only for the children of a task. Identifies this one in all attempts. Without it, the content does.
        #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
        key: Text<'a> = "key",
        /// Only for the children of a task. The number of equal tasks before this one, for a list that takes several
        /// requests. The default counts those in this request, or in the attempt if the request has no key and no
        /// occurrence.
        #[schemars(range(min = 0))]
        occurrence: Int = "occurrence",
    }
}

json_object! {
    /// Selects a task of a batch.
    #[schemars(rename = "BatchTaskChoice", deny_unknown_fields)]
    pub struct PartChoiceBody<'a> {
        /// The name or the number of the task.
        #[schemars(with = "PartChoice")]
        task: &'a RawValue = "task",
        ..unknown
    }
}

/// The name or the number of a task in its batch.
#[derive(Debug, serde::Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "NameOrNumber")]
pub enum PartChoice {
    /// The name.
    Name(String),
    /// The number.
    Number(u32),
}

json_object! {
    /// A batch.
    #[schemars(rename = "NewBatch", deny_unknown_fields)]
    pub struct BatchBody<'a> {
        /// A name for people and for searches. It need not be unique.
        #[schemars(length(max = NAME_BYTES_MAX))]
        name: Text<'a> = "name",
        /// Names with values, for searches.
        #[schemars(with = "Option<Labels<'a>>")]
        labels: &'a RawValue = "labels",
        /// The tasks.
        #[schemars(with = "Option<Vec<BatchTask>>", length(max = BATCH_TASKS_MAX))]
        tasks: Vec<&'a RawValue> = "tasks",
        /// The tasks that the batch creates when it reaches a state.
        #[schemars(with = "Option<CallbacksBody<'a>>")]
        callbacks: &'a RawValue = "callbacks",
        /// Whether tasks can be added later.
        open: bool = "open",
        /// Whether tasks `wait` for room in a full queue, or the request is refused.
        #[schemars(with = "Option<WhenFull>")]
        when_full: Text<'a> = "whenFull",
        /// Whether a redrive will `repeat` what has followed from the failure, or `keep` it. Child batches inherit it.
        #[schemars(with = "Option<OnRedrive>")]
        on_redrive: Text<'a> = "onRedrive",
        ..unknown
    }
}

json_object! {
    /// The callback tasks of a batch.
    #[schemars(rename = "BatchCallbacks", deny_unknown_fields)]
    pub struct CallbacksBody<'a> {
        /// When no task runs or can start.
        #[schemars(with = "Option<CallbackTask>")]
        ended: &'a RawValue = "ended",
        /// When all tasks have completed.
        #[schemars(with = "Option<CallbackTask>")]
        succeeded: &'a RawValue = "succeeded",
        /// When a task has failed or is dead.
        #[schemars(with = "Option<CallbackTask>")]
        died: &'a RawValue = "died",
        ..unknown
    }
}

json_object! {
    /// More tasks of a batch.
    #[schemars(rename = "MoreTasks", deny_unknown_fields)]
    pub struct AddTasksBody<'a> {
        /// The tasks.
        #[schemars(with = "Option<Vec<BatchTask>>", length(max = BATCH_TASKS_MAX))]
        tasks: Vec<&'a RawValue> = "tasks",
        /// Whether no tasks can be added later.
        seal: bool = "seal",
        /// Whether tasks `wait` for room in a full queue, or the request is refused.
        #[schemars(with = "Option<WhenFull>")]
        when_full: Text<'a> = "whenFull",
        ..unknown
    }
}

json_object! {
    /// What a running task adds to its batch: either tasks or a child batch.
    #[schemars(rename = "Children", deny_unknown_fields)]
    pub struct ChildrenBody<'a> {
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// Identifies the request among those of this task, in all its attempts. A later request with this key has no
        /// effect. Without it, each child is recognised on its own.
        #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
        key: Text<'a> = "key",
        /// Tasks for the same batch.
        #[schemars(with = "Option<Vec<BatchTask>>", length(max = BATCH_TASKS_MAX))]
        tasks: Vec<&'a RawValue> = "tasks",
        /// A child batch, which cannot be open.
        #[schemars(with = "Option<BatchBody<'a>>")]
        batch: &'a RawValue = "batch",
        /// Identifies the child batch. A later request with this key adds the tasks that it lacks.
        #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
        batch_key: Text<'a> = "batchKey",
        /// Whether tasks `wait` for room in a full queue, or the request is refused.
        #[schemars(with = "Option<WhenFull>")]
        when_full: Text<'a> = "whenFull",
        ..unknown
    }
}

/// A task of a batch.
#[derive(Debug, JsonSchema)]
pub struct BatchTask {
    /// What every new task has.
    #[schemars(flatten)]
    pub task: CallbackTask,
    /// Its place in the batch.
    #[schemars(flatten)]
    pub part: PartBody<'static>,
    /// What identifies it as the child of a task.
    #[schemars(flatten)]
    pub child: ChildBody<'static>,
}

/// A dependency: the name of a task, or an object.
#[derive(Debug, JsonSchema)]
#[schemars(untagged)]
pub enum DependsOn {
    /// The name.
    Name(String),
    /// The name, and what happens if that task fails.
    Object(DependencyBody<'static>),
}

json_object! {
    /// A dependency that has its own `ifFailed`.
    #[schemars(rename = "NewDependency", deny_unknown_fields)]
    pub struct DependencyBody<'a> {
        /// The name of the task that must complete first.
        #[schemars(required)]
        name: Text<'a> = "name",
        /// What happens if that task fails, is dead or is cancelled.
        #[schemars(with = "Option<IfFailed>")]
        if_failed: Text<'a> = "ifFailed",
        ..unknown
    }
}

json_enum! {
    /// What happens to a task if one on which it depends fails, is dead or is cancelled.
    pub enum IfFailed {
        /// It waits for a redrive.
        Wait = "wait",
        /// It is cancelled.
        Cancel = "cancel",
        /// It starts nevertheless.
        Run = "run",
    }
}
