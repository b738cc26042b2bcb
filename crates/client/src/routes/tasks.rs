//! Reads, changes, cancels and redrives tasks.

use std::time::{Duration, SystemTime};

use api::Code;
use bytes::Bytes;
use hyper::Method;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::client::Client;
use crate::error::Error;
use crate::json;
use crate::repeat::Repeat;
use crate::request::{body, path_segment};
use crate::routes::optional;
use crate::task::{Task, rfc3339, seconds};

/// Changes for [`Client::edit`]. What is not set stays as it is.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskEdit {
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    run_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    saved_state: Option<SavedState>,
}

/// What an edit or a redrive does with the steps and values that a task has saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum SavedState {
    /// The next attempt receives them.
    Keep,
    /// All steps run again.
    Clear,
}

impl TaskEdit {
    /// Changes nothing.
    pub fn new() -> TaskEdit {
        TaskEdit::default()
    }

    /// Replaces the payload.
    ///
    /// # Errors
    /// `Error::Unusable` if `payload` cannot be serialized as JSON, or is `null`.
    pub fn payload(self, payload: &(impl Serialize + ?Sized)) -> Result<TaskEdit, Error> {
        let payload = json::write(payload).map_err(|why| Error::unusable("cannot serialize the payload", why))?;
        if payload.get() == "null" {
            return Err(Error::Unusable("an edit cannot set the payload to null".into()));
        }
        Ok(TaskEdit { payload: Some(payload), ..self })
    }

    /// Keeps or clears the saved state. By default, a changed payload clears it, with a warning.
    #[must_use]
    pub fn saved_state(self, choice: SavedState) -> TaskEdit {
        TaskEdit { saved_state: Some(choice), ..self }
    }

    /// Sets the priority, 0 to 9.
    #[must_use]
    pub fn priority(self, priority: u8) -> TaskEdit {
        TaskEdit { priority: Some(priority), ..self }
    }

    /// Makes the task ready after `delay`, from now.
    #[must_use]
    pub fn delay(self, delay: Duration) -> TaskEdit {
        TaskEdit { delay_seconds: Some(seconds(delay)), ..self }
    }

    /// Makes the task ready at `time`. Overrides [`delay`](TaskEdit::delay).
    #[must_use]
    pub fn run_at(self, time: SystemTime) -> TaskEdit {
        TaskEdit { run_at: Some(rfc3339(time)), ..self }
    }

    /// Sets the number of attempts after which the task becomes a dead letter.
    #[must_use]
    pub fn max_attempts(self, attempts: u32) -> TaskEdit {
        TaskEdit { max_attempts: Some(attempts), ..self }
    }

    /// Sets the URL that receives a webhook when the task ends.
    #[must_use]
    pub fn webhook(self, url: &str) -> TaskEdit {
        TaskEdit { webhook: Some(url.into()), ..self }
    }
}

impl Client {
    /// Returns the task `id`, or `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn task(&self, id: &str) -> Result<Option<Task>, Error> {
        let call = self.get(&format!("/v1/codeq/tasks/{}", path_segment(id)))?;
        optional(self.ask(&call).await, Code::TaskNotFound)
    }

    /// The same as [`Client::task`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn task_details(&self, id: &str) -> Result<Option<Task>, Error> {
        self.task(id).await
    }

    /// Cancels a task. Without `force`, the worker of a leased task is asked to stop. With `force`, the worker loses
    /// its lease immediately.
    ///
    /// # Errors
    /// See [`Error`]. `already_finished` if the task has ended.
    pub async fn cancel(&self, id: &str, reason: &str, force: bool) -> Result<Task, Error> {
        let body = serde_json::json!({"reason": reason, "force": force});
        let path = format!("/v1/codeq/tasks/{}/cancel", path_segment(id));
        self.ask(&self.post(&path, body.to_string().into(), Repeat::Always)?).await
    }

    /// Returns a failed, dead or cancelled task to its queue and resets its attempts.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token. `not_finished` if the task has not ended,
    /// `idempotency_conflict` if another task holds its unique key, `batch_sealed` if its batch no longer takes it.
    pub async fn redrive(&self, id: &str) -> Result<Task, Error> {
        let path = format!("/v1/codeq/tasks/{}/redrive", path_segment(id));
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::IfDefinite)?).await
    }

    /// Like [`Client::redrive`], which keeps the saved state, with the choice to clear it.
    ///
    /// # Errors
    /// As for [`Client::redrive`].
    pub async fn redrive_with(&self, id: &str, saved_state: SavedState) -> Result<Task, Error> {
        let path = format!("/v1/codeq/tasks/{}/redrive", path_segment(id));
        let body = body(&serde_json::json!({"savedState": saved_state}));
        self.ask(&self.post(&path, body, Repeat::IfDefinite)?).await
    }

    /// Like [`Client::redrive`]. `force` says whether to ignore unique keys, ordering keys, the size of the payload and
    /// the state of the batch.
    ///
    /// # Errors
    /// As for [`Client::redrive`].
    pub async fn redrive_forced(&self, id: &str, force: bool) -> Result<Task, Error> {
        let path = format!("/v1/codeq/tasks/{}/redrive", path_segment(id));
        self.ask(&self.post(&path, body(&serde_json::json!({"force": force})), Repeat::IfDefinite)?).await
    }

    /// Changes a task that is ready, delayed or dead.
    ///
    /// # Errors
    /// See [`Error`]. The server refuses a task in another state.
    pub async fn edit(&self, id: &str, edit: &TaskEdit) -> Result<Task, Error> {
        let path = format!("/v1/codeq/tasks/{}?redirect=false", path_segment(id));
        self.ask(&self.prepare(Method::PATCH, &path, body(edit), Repeat::Always)?).await
    }
}
