//! The results that the tasks of a batch read. A missing one is an error.

use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::value::RawValue;

use crate::batches::batch_path;
use crate::client::Client;
use crate::error::Error;
use crate::page::{Page, Paging};
use crate::task::{Dependency, State, value_of};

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
    /// Its queue. A child batch has none.
    #[serde(default)]
    pub command: String,
    /// The number of the task that has added it.
    #[serde(default)]
    pub parent: Option<u32>,
    /// The child batch for which it stands. Its result needs [`ResultsOf::Children`].
    #[serde(default)]
    pub child_batch_id: String,
    /// The result of a completed task. Prefer [`value`](BatchResult::value), which reports a missing one.
    #[serde(default)]
    pub result: Option<Box<RawValue>>,
    /// Whether the task has completed, but its result is no longer kept.
    #[serde(default)]
    pub result_omitted: bool,
    /// Whether the child batch has succeeded without a task that depends on all.
    #[serde(default)]
    pub no_result: bool,
    /// The error of a task that has not completed.
    #[serde(default)]
    pub error: String,
    /// Whether the batch continues without it. Its state is then `Cancelled`.
    #[serde(default)]
    pub skipped: bool,
}

impl BatchResult {
    /// Parses the value that the handler has returned, as [`ResultRecord::value`](crate::ResultRecord::value) does.
    ///
    /// # Errors
    /// There is no result, or it does not match `T`. An `Option` is `None` for a task that has failed, is dead or was
    /// cancelled, and for a child batch whose result was not requested. A skipped task is always an error.
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        let because = |why: &str| Err(missing(&self.number.to_string(), why));
        match value_of(self.result.as_deref()) {
            _ if self.result_omitted => because("it is no longer kept"),
            _ if self.skipped => because("it was skipped"),
            _ if self.no_result => because("no task that depends on all has completed in this child batch"),
            Err(_) if self.state != State::Completed => Err(not_completed(&self.number.to_string(), &self.error)),
            Err(_) if self.result.is_none() && !self.child_batch_id.is_empty() => {
                because("it is a child batch; read it with ResultsOf::Children")
            }
            parsed => parsed,
        }
    }

    /// Like [`value`](BatchResult::value), but a task that has not completed is an error for every type.
    ///
    /// # Errors
    /// There is no result, or it does not match `T`. The message has the error of a failed task.
    pub fn completed_value<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        match self.state {
            State::Completed => self.value(),
            _ if self.skipped => self.value(),
            _ => Err(not_completed(&self.number.to_string(), &self.error)),
        }
    }
}

/// Further results for [`Client::batch_results_with`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResultsOf {
    /// The result of each child batch: that of its last task that depends on all.
    Children,
    /// The tasks that depend on all, and their dependents.
    Final,
}

impl Dependency {
    /// Parses the value that the handler has returned, as [`ResultRecord::value`](crate::ResultRecord::value) does.
    ///
    /// # Errors
    /// The task has not completed, or its result is omitted or does not match `T`.
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        match self.state {
            _ if self.skipped => Err(missing(&self.name, "it was skipped")),
            Some(_) => Err(not_completed(&self.name, &self.error)),
            None if self.result_omitted => Err(missing(&self.name, "it is not included; read it with batch_results")),
            None => value_of(self.result.as_deref()),
        }
    }
}

fn missing(task: &str, why: &str) -> serde_json::Error {
    serde_json::Error::custom(format!("the result of task {task} of the batch is missing: {why}"))
}

fn not_completed(task: &str, error: &str) -> serde_json::Error {
    missing(task, format!("it has not completed: {error}").trim_end_matches([':', ' ']))
}

impl Client {
    /// Returns a page of the ended tasks of a batch with their results, without tasks that wait for all.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_results(&self, id: &str, paging: &Paging) -> Result<Page<BatchResult>, Error> {
        self.batch_results_with(id, &[], paging).await
    }

    /// Like [`Client::batch_results`], with further results.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_results_with(
        &self,
        id: &str,
        further: &[ResultsOf],
        paging: &Paging,
    ) -> Result<Page<BatchResult>, Error> {
        let names: Vec<String> = further.iter().map(|kind| format!("{kind:?}").to_lowercase()).collect();
        self.page(&batch_path(id, "/results"), "results", &[("include", names.join(","))], paging).await
    }

    /// Like [`Client::batch_results`], with only the tasks of `queues`.
    ///
    /// # Errors
    /// See [`Error`]. `batch_not_found` if the batch does not exist.
    pub async fn batch_results_of(
        &self,
        id: &str,
        queues: &[&str],
        paging: &Paging,
    ) -> Result<Page<BatchResult>, Error> {
        if queues.is_empty() || queues.contains(&"") {
            return Err(Error::Unusable("name the queues whose results you want".into()));
        }
        let queues: Vec<_> = queues.iter().map(|queue| ("command", (*queue).to_owned())).collect();
        self.page(&batch_path(id, "/results"), "results", &queues, paging).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Even a type that accepts `null` does not hide a missing result.
    #[test]
    fn a_missing_result_is_an_error() {
        let value = |members: &str| {
            let task: BatchResult = serde_json::from_str(&format!(r#"{{"number":3,{members}}}"#)).unwrap();
            task.value::<Option<u32>>().ok()
        };
        assert_eq!(value(r#""state":"COMPLETED","result":{"value":7}"#), Some(Some(7)));
        assert_eq!(value(r#""state":"COMPLETED","result":{}"#), Some(None));
        assert_eq!(value(r#""state":"DEAD""#), Some(None));
        assert_eq!(value(r#""state":"COMPLETED","resultOmitted":true"#), None);
        assert_eq!(value(r#""state":"COMPLETED","noResult":true"#), None);
        assert_eq!(value(r#""state":"CANCELLED","skipped":true"#), None);
        let dead: BatchResult = serde_json::from_str(r#"{"number":3,"state":"DEAD","error":"no stock"}"#).unwrap();
        assert!(dead.completed_value::<Option<u32>>().unwrap_err().to_string().ends_with("not completed: no stock"));
        for json in [r#"{"resultOmitted":true}"#, r#"{"state":"DEAD"}"#] {
            assert!(serde_json::from_str::<Dependency>(json).unwrap().value::<Option<u32>>().is_err());
        }
    }
}
