//! Waits for results, and downloads their artifacts.

use std::time::Duration;

use api::Code;
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{Client, LAST_ATTEMPT_MIN};
use crate::error::Error;
use crate::key::jitter;
use crate::repeat::repetition_pause;
use crate::request::path_segment;
use crate::routes::optional;
use crate::task::{Finished, seconds};

/// Longest time that a server waits for a result.
const RESULT_WAIT_MAX: Duration = Duration::from_secs(60);

impl Client {
    /// Waits up to `wait` for the task `id` to end and returns its result. Returns `None` if no result has arrived by
    /// then. The wait outlasts a restart of the server. With zero, this is an ordinary read.
    ///
    /// # Errors
    /// See [`Error`]. `task_not_found` if the task does not exist.
    pub async fn finished(&self, id: &str, wait: Duration) -> Result<Option<Finished>, Error> {
        let path = format!("/v1/codeq/tasks/{}/result", path_segment(id));
        if wait.is_zero() {
            return optional(self.ask(&self.get(&path)?).await, Code::ResultNotFound);
        }
        let answered = timeout(wait.saturating_add(LAST_ATTEMPT_MIN), self.await_result(&path, wait)).await;
        answered.inspect_err(|_| self.shared.servers.current().on_silence()).unwrap_or(Ok(None))
    }

    /// The same as [`Client::finished`].
    ///
    /// # Errors
    /// See [`Error`]. `task_not_found` if the task does not exist.
    pub async fn ended(&self, id: &str, wait: Duration) -> Result<Option<Finished>, Error> {
        self.finished(id, wait).await
    }

    /// Downloads a file of the result of the task `id`. If the server keeps files in a directory, the endpoints of the
    /// client must include the node that has the file.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn artifact(&self, id: &str, name: &str) -> Result<Bytes, Error> {
        let call = self.get(&format!("/v1/codeq/tasks/{}/artifacts/{}", path_segment(id), path_segment(name)))?;
        self.call(&call).await.outcome.map(|answer| answer.body)
    }

    async fn await_result(&self, path: &str, wait: Duration) -> Result<Option<Finished>, Error> {
        let begun = Instant::now();
        let left = || wait.saturating_sub(begun.elapsed());
        let mut tries: u32 = 0;
        loop {
            // If too many calls wait at the server already, this one polls.
            let permit = self.shared.waits.try_acquire().ok();
            let held = if permit.is_some() { left().min(RESULT_WAIT_MAX) } else { Duration::ZERO };
            let mut call = self.get(&format!("{path}?waitSeconds={}", seconds(held)))?.waiting(held);
            call.patience = Some(if self.patience().is_zero() { Duration::ZERO } else { left() });
            let called = if permit.is_some() { self.call_at_once(&call).await } else { self.call(&call).await };
            drop(permit);
            let found = optional(called.outcome.and_then(|answer| self.read(&answer)), Code::ResultNotFound)?;
            if found.is_some() || left().is_zero() {
                return Ok(found);
            }
            tries = if held == RESULT_WAIT_MAX { 1 } else { tries.saturating_add(1) };
            sleep(repetition_pause(tries, jitter()).min(left())).await;
        }
    }
}
