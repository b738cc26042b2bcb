//! The calls that change the course of a batch.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::batch_state::Batch;
use crate::batches::batch_path;
use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::body;

/// Selects a task of a batch. A `&str` and a `u32` convert to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[non_exhaustive]
pub enum NameOrNumber {
    /// Its name.
    Name(String),
    /// Its number in the batch.
    Number(u32),
}

impl From<&str> for NameOrNumber {
    fn from(name: &str) -> NameOrNumber {
        NameOrNumber::Name(name.into())
    }
}

impl From<u32> for NameOrNumber {
    fn from(number: u32) -> NameOrNumber {
        NameOrNumber::Number(number)
    }
}

impl Client {
    /// Runs an ended task of a batch again, with all tasks that follow from it. Requires an administrator's token.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if the batch has succeeded or is cancelled, `not_finished` if the task has not
    /// ended, `task_not_found` if one of the tasks is no longer kept.
    pub async fn rerun_batch(&self, id: &str, task: impl Into<NameOrNumber>) -> Result<Batch, Error> {
        let body = body(&BTreeMap::from([("task", task.into())]));
        self.ask(&self.post(&batch_path(id, "/rerun"), body, Repeat::IfDefinite)?).await
    }

    /// Continues a batch without a task that waits, or has ended without completing. Requires an administrator's token.
    ///
    /// # Errors
    /// See [`Error`]. `batch_sealed` if the batch has succeeded or is cancelled, `not_finished` if the task is active,
    /// `already_finished` if it has completed.
    pub async fn skip_in_batch(&self, id: &str, task: impl Into<NameOrNumber>) -> Result<Batch, Error> {
        let body = body(&BTreeMap::from([("task", task.into())]));
        self.ask(&self.post(&batch_path(id, "/skip"), body, Repeat::Always)?).await
    }
}
