//! Responses to producers and workers: new and claimed tasks, leases and results.

use schemars::JsonSchema;
use serde::Serialize;

use crate::json::{Writer, append};
use crate::problem::ItemProblem;
use crate::time::Time;
use crate::v1::task::{Id, ResultRecord, Task};

/// The outcomes of several new tasks, in the order of the request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CreatedTasks<'a> {
    /// One for each task.
    pub results: Vec<Item<'a, CreatedTask<'a>>>,
}

/// A task that exists after the request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CreatedTask<'a> {
    /// The new task, or the first task of its idempotency key.
    pub task: Task<'a>,
    /// Whether an earlier request has created the task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
}

/// The outcomes of imported tasks, in the order of the request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ArrivedTasks<'a> {
    /// One for each task.
    pub results: Vec<Item<'a, ArrivedTask>>,
}

/// A task that exists after the request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ArrivedTask {
    /// Its id in this cluster.
    pub id: Id,
    /// Whether an earlier request with its idempotency key has added it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
}

/// The tasks that a claim has leased.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClaimedTasks<'a> {
    /// At least one task.
    pub tasks: Vec<Task<'a>>,
}

/// The outcome of one of several items of a request.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Item<'a, T> {
    /// The item has taken effect.
    Done(T),
    /// The item was refused, or its outcome is unknown.
    Failed(ItemProblem<'a>),
}

/// The outcome of an item that names a task.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub struct TaskItem<'a, T> {
    /// The id as the request had it.
    pub task_id: &'a str,
    /// The outcome.
    #[serde(flatten)]
    pub outcome: Item<'a, T>,
}

/// An extended lease.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Extended {
    /// Always `true`.
    pub ok: bool,
    /// The estimated end of the lease.
    pub lease_until: Time,
    /// The remaining length of the lease.
    pub lease_ms: u64,
    /// Whether the worker should stop the task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancel_requested: bool,
}

/// The outcomes of several heartbeats, in the order of the request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ExtendedLeases<'a> {
    /// One for each heartbeat.
    pub results: Vec<TaskItem<'a, Extended>>,
}

/// Where a task is after an attempt that has not finished it.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReturnStatus {
    /// In its queue.
    Requeued,
    /// Among the dead letters.
    Dlq,
    /// Cancelled, because its worker had been asked to stop.
    Cancelled,
}

/// A released task.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct Abandoned {
    /// Never `dlq`, because the attempt does not count.
    pub status: ReturnStatus,
}

/// A failed attempt that may be retried.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Nacked {
    /// The task, if the request was a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<Id>,
    /// Where the task is now.
    pub status: ReturnStatus,
    /// The time until the next attempt, rounded up.
    pub delay_seconds: u64,
    /// The time until the next attempt.
    pub delay_ms: u64,
    /// The attempts so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
}

/// The effect of a result.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Submitted<'a> {
    /// The task has ended.
    Finished(ResultRecord<'a>),
    /// The attempt has failed, and may be retried.
    Nacked(Nacked),
}

/// An accepted result.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub struct SubmittedResult<'a> {
    /// Its effect.
    pub result: Submitted<'a>,
}

/// The outcomes of several results, in the order of the request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SubmittedResults<'a> {
    /// One for each result.
    pub results: Vec<TaskItem<'a, SubmittedResult<'a>>>,
}

// The responses below are as frequent as tasks, so they have writers that do not parse payloads and results again.

impl CreatedTasks<'_> {
    /// Appends the same JSON as `Serialize`.
    pub fn write(&self, out: &mut Vec<u8>) {
        write_list("results", &self.results, out, |result, out| match result {
            Item::Done(CreatedTask { task, replayed }) => {
                let mut item = Writer::object(out);
                item.value("task", |out| task.write(out));
                if *replayed {
                    item.flag("replayed", true);
                }
                item.end();
            }
            Item::Failed(problem) => append(problem, out),
        });
    }
}

impl ClaimedTasks<'_> {
    /// Appends the same JSON as `Serialize`.
    pub fn write(&self, out: &mut Vec<u8>) {
        write_list("tasks", &self.tasks, out, Task::write);
    }
}

impl Submitted<'_> {
    /// Appends the same JSON as `Serialize`.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Submitted::Finished(record) => record.write(out),
            Submitted::Nacked(nacked) => append(nacked, out),
        }
    }
}

impl SubmittedResults<'_> {
    /// Appends the same JSON as `Serialize`.
    pub fn write(&self, out: &mut Vec<u8>) {
        write_list("results", &self.results, out, |result, out| match &result.outcome {
            Item::Done(done) => {
                let mut item = Writer::object(out);
                item.text("taskId", result.task_id);
                item.value("result", |out| done.result.write(out));
                item.end();
            }
            Item::Failed(_) => append(result, out),
        });
    }
}

/// Appends an object whose only member is a list.
fn write_list<T>(name: &str, items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>)) {
    let mut body = Writer::object(out);
    body.value(name, |out| {
        let mut list = Writer::array(out);
        items.iter().for_each(|item| list.element(|out| write(item, out)));
        list.end();
    });
    body.end();
}

impl<'a, T> Item<'a, T> {
    /// Returns the item for an outcome, whose value `convert` turns into a `T`.
    pub fn of<V>(outcome: &'a crate::ApiResult<V>, convert: impl FnOnce(&'a V) -> T) -> Item<'a, T> {
        match outcome {
            Ok(value) => Item::Done(convert(value)),
            Err(problem) => Item::Failed(problem.item()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{RawJson, to_vec};
    use crate::v1::task::ResultStatus;
    use crate::{Code, Problem};

    /// Goal: the writer of results gives the bytes that their schema describes.
    #[test]
    fn written_results_equal_derived_ones() {
        let task_id = Id::new([b'7'; 36]);
        let record = ResultRecord {
            task_id,
            status: ResultStatus::Completed,
            result: Some(RawJson(b"[1, 2]")),
            error: "",
            error_type: "",
            error_stack: "",
            artifacts: Vec::new(),
            completed_at: Time(5),
            attempt: 1,
        };
        let status = ReturnStatus::Dlq;
        let nacked = Nacked { task_id: Some(task_id), status, delay_seconds: 0, delay_ms: 0, attempts: Some(3) };
        let problem = Problem::new(Code::LeaseLost, "too late");
        let outcomes = [
            Item::Done(SubmittedResult { result: Submitted::Finished(record) }),
            Item::Done(SubmittedResult { result: Submitted::Nacked(nacked) }),
            Item::Failed(problem.item()),
        ];
        let results = SubmittedResults { results: outcomes.map(|outcome| TaskItem { task_id: "a", outcome }).into() };
        let mut written = Vec::new();
        results.write(&mut written);
        assert_eq!(String::from_utf8(written), String::from_utf8(to_vec(&results)));
    }
}

/// The response to saved values, or to text for a log.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Saved {
    /// Always true.
    pub ok: bool,
}
