//! The routes of the API, one method each.

use std::time::Duration;

use api::Code;
use bytes::Bytes;
use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use crate::client::{Call, Called, Client};
use crate::error::{Error, Problem};
use crate::repeat::Repeat;
use crate::task::{Created, Finished, NewTask, ResultRecord, Task, seconds};

/// Default limit of tasks in a batch on the server.
pub(crate) const CREATE_BATCH_MAX: usize = 100;
/// Size limit of a batch, in bytes: a quarter of the server's limit.
pub(crate) const BATCH_BYTES_MAX: usize = 4 << 20;
/// Longest time that a server waits for a result.
const RESULT_WAIT_MAX: Duration = Duration::from_secs(60);
/// Longest time that a server holds a claim.
pub(crate) const CLAIM_WAIT_MAX: Duration = Duration::from_secs(30);
/// The largest result that a server can be configured to accept, in bytes of JSON. The default limit is lower.
pub const RESULT_BYTES_MAX: usize = 3 << 20;
/// The longest error text that a server can be configured to keep, in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// A request to claim tasks.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<&'static str>,
    #[serde(skip_serializing_if = "String::is_empty")]
    instance: String,
    count: usize,
    #[serde(skip)]
    wait: Duration,
}

impl Claim {
    /// Claims one task from the queues `commands`, in this order. If `commands` is empty, claims from every queue that the token allows.
    pub fn of<N: Into<String>>(commands: impl IntoIterator<Item = N>) -> Claim {
        Claim { commands: commands.into_iter().map(Into::into).collect(), count: 1, ..Claim::default() }
    }

    /// Sets the maximum number of tasks, 1 to 10. Default: 1.
    #[must_use]
    pub fn count(mut self, count: usize) -> Claim {
        self.count = count;
        self
    }

    /// Sets the length of the leases. Default: the setting of the queue.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Claim {
        self.lease_seconds = Some(seconds(lease));
        self
    }

    /// Sets how long the server waits for a task, at most 30 s. Default: no wait.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Claim {
        self.wait = wait.min(CLAIM_WAIT_MAX);
        self.wait_seconds = Some(seconds(self.wait));
        self
    }

    /// Sets the name of this process, up to 64 characters of `A-Za-z0-9._:-`. Without it, the limit `max_consumers` of a queue counts all
    /// processes with the same token as one.
    #[must_use]
    pub fn instance(mut self, name: &str) -> Claim {
        self.instance = name.into();
        self
    }

    /// Claims the task with the highest priority among all queues, instead of emptying the queues in order.
    #[must_use]
    pub fn by_priority(mut self) -> Claim {
        self.order = Some("priority");
        self
    }
}

/// The outcome of an attempt, reported by the worker.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The task is completed. The result is a JSON object.
    Completed(Box<RawValue>),
    /// The task failed and must not be retried.
    Failed(String),
    /// The attempt failed. The server retries the task while attempts are left.
    Retry {
        /// The reason.
        error: String,
        /// The delay before the next attempt. `None` uses the queue's backoff.
        delay: Option<Duration>,
    },
}

impl Outcome {
    /// Creates a `Completed` outcome. A `null` result becomes `{}`. Any other value that is not an object is wrapped as `{"value": …}`.
    ///
    /// # Errors
    /// The result cannot be serialized as JSON.
    pub fn completed(result: &impl Serialize) -> Result<Outcome, serde_json::Error> {
        let result = to_raw_value(result)?;
        Ok(Outcome::Completed(match result.get().as_bytes() {
            [b'{', ..] => result,
            b"null" => RawValue::from_string("{}".into())?,
            _ => RawValue::from_string(format!("{{\"value\":{result}}}"))?,
        }))
    }
}

/// The state of a task after the server accepted an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// The task has ended with the reported outcome.
    Ended,
    /// The task waits for its next attempt.
    Requeued,
    /// The task is a dead letter: no attempts are left.
    Dead,
    /// The task was cancelled in the meantime.
    Cancelled,
}

/// An outcome in the format of the API.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    pub(crate) task_id: String,
    pub(crate) lease_token: String,
    pub(crate) status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retryable: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay_seconds: Option<f64>,
}

impl Report {
    pub(crate) fn new(task: &str, token: &str, outcome: Outcome) -> Report {
        let (status, result, error, retryable, delay) = match outcome {
            Outcome::Completed(result) => ("COMPLETED", Some(result), None, None, None),
            Outcome::Failed(error) => ("FAILED", None, Some(error), None, None),
            Outcome::Retry { error, delay } => ("FAILED", None, Some(error), Some(true), delay),
        };
        let error = error.map(|mut error| {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
            // The server refuses a blank reason.
            if error.trim().is_empty() { "no reason given".into() } else { error }
        });
        let delay_seconds = delay.map(seconds);
        let (task_id, lease_token) = (task.to_owned(), token.to_owned());
        Report { task_id, lease_token, status, result, error, retryable, delay_seconds }
    }

    /// Approximate size in a request, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        200 + self.result.as_ref().map_or(0, |result| result.get().len()) + self.error.as_ref().map_or(0, String::len)
    }
}

/// The answer to a report, of a result or of a nack.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Told {
    pub(crate) status: String,
    /// The time after which a requeued task is ready again.
    #[serde(default)]
    pub(crate) delay_ms: u64,
}

impl Told {
    pub(crate) fn settled(&self) -> Settled {
        match &*self.status {
            "requeued" => Settled::Requeued,
            "dlq" => Settled::Dead,
            "cancelled" => Settled::Cancelled,
            _ => Settled::Ended,
        }
    }

    pub(crate) fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms)
    }
}

/// The answer to a lease extension.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Extended {
    /// The remaining length of the lease, in milliseconds, counted from the time at which the request was sent.
    pub lease_ms: u64,
    /// Whether the worker is asked to stop because of a cancellation.
    #[serde(default)]
    pub cancel_requested: bool,
}

/// The number of tasks of a queue, by state.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueCounts {
    /// The name of the queue.
    pub command: String,
    /// Ready tasks.
    pub ready: u64,
    /// Delayed tasks.
    pub delayed: u64,
    /// Leased tasks.
    pub in_progress: u64,
    /// Dead letters.
    pub dlq: u64,
}

/// Adds the trace context of the tasks to their request, if they have the same one.
fn add_trace(call: &mut Call, tasks: &[&NewTask]) {
    let Some(context) = tasks.first().and_then(|task| task.trace_parent.as_deref()) else { return };
    let is_shared = tasks.iter().all(|task| task.trace_parent.as_deref() == Some(context));
    if let Some(value) = HeaderValue::from_str(context).ok().filter(|_| is_shared) {
        call.header(HeaderName::from_static("traceparent"), value);
    }
}

/// The result of one task of a batch.
#[derive(Deserialize)]
struct CreatedItem {
    task: Option<Task>,
    #[serde(default)]
    replayed: bool,
    #[serde(flatten)]
    problem: Problem,
}

#[derive(Deserialize)]
struct CreatedBatch {
    results: Vec<CreatedItem>,
}

#[derive(Deserialize)]
struct ClaimedBatch {
    tasks: Vec<Task>,
}

impl Client {
    /// Creates a task. Generates an idempotency key if the task has none, so that retries create only one task.
    ///
    /// # Errors
    /// See [`Error`]. `idempotency_conflict` if another task was created with the same key.
    pub async fn create(&self, mut task: NewTask) -> Result<Created, Error> {
        NewTask::add_keys(std::slice::from_mut(&mut task));
        let mut call = self.post("/v1/codeq/tasks", body(&task), Repeat::Always)?;
        add_trace(&mut call, &[&task]);
        let called = self.call(&call).await;
        let answer = called.outcome?;
        Ok(Created { task: answer.json()?, is_replayed: answer.is_replayed && !called.maybe_done })
    }

    /// Creates many tasks, up to 100 in a call. Returns one result per task, in the given order. Retries tasks that no server accepted or
    /// whose creation is uncertain.
    pub async fn create_all(&self, tasks: impl IntoIterator<Item = NewTask>) -> Vec<Result<Created, Error>> {
        let mut tasks: Vec<NewTask> = tasks.into_iter().collect();
        NewTask::add_keys(&mut tasks);
        let mut results = Vec::with_capacity(tasks.len());
        while results.len() < tasks.len() {
            let rest = &tasks[results.len()..];
            results.extend(self.create_some(&rest[..batch_length(rest)]).await);
        }
        results
    }

    /// Creates the tasks with one request. Each must have an idempotency key.
    pub(crate) async fn create_some(&self, tasks: &[NewTask]) -> Vec<Result<Created, Error>> {
        let begun = Instant::now();
        let mut maybe_done = false;
        let mut results: Vec<Option<Result<Created, Error>>> = Vec::new();
        if let Some(line) = self.stream_of_tasks().get(self) {
            match line.create(tasks, self.timeout()).await {
                Ok(created) => results.extend(created.into_iter().map(|created| created.map(Ok))),
                Err(unanswered) => maybe_done = unanswered.maybe_done,
            }
        }
        results.resize_with(tasks.len(), || None);
        let mut open: Vec<usize> = (0..tasks.len()).filter(|place| results[*place].is_none()).collect();
        let mut tries = 0;
        while !open.is_empty() {
            tries += 1;
            let asked: Vec<&NewTask> = open.iter().map(|place| &tasks[*place]).collect();
            let items = self.create_once(&asked, begun, maybe_done).await;
            let mut again = Vec::new();
            for (place, item) in open.into_iter().zip(items) {
                let is_open = matches!(&item, Err(Error::Refused(problem)) if !problem.is_final());
                // Keep the latest result in case there is no time for another attempt.
                results[place] = Some(item.map_err(unsettled));
                if is_open {
                    again.push(place);
                }
            }
            open = again;
            if !open.is_empty() && !self.rest(begun, tries).await {
                break;
            }
        }
        results.into_iter().map(|result| result.expect("the first attempt sets every result")).collect()
    }

    /// Sends a batch over HTTP. `maybe_done`: an earlier attempt may have created the tasks.
    async fn create_once(&self, tasks: &[&NewTask], begun: Instant, maybe_done: bool) -> Vec<Result<Created, Error>> {
        #[derive(Serialize)]
        struct Batch<'a> {
            tasks: &'a [&'a NewTask],
        }
        let all = |error: Error| tasks.iter().map(|_| Err(error.clone())).collect();
        let call = match self.post("/v1/codeq/tasks/batch", body(&Batch { tasks }), Repeat::Always) {
            Ok(mut call) => {
                call.patience = Some(self.patience().saturating_sub(begun.elapsed()));
                add_trace(&mut call, tasks);
                call
            }
            Err(error) => return all(error),
        };
        let called = self.call(&call).await;
        let maybe_done = maybe_done || called.maybe_done;
        match called.outcome.and_then(|answer| answer.json::<CreatedBatch>()) {
            Err(error) => all(error),
            Ok(batch) if batch.results.len() != tasks.len() => all(Error::Unknown(format!(
                "the server returned {} results for {} tasks",
                batch.results.len(),
                tasks.len()
            ))),
            Ok(batch) => {
                let item = |item: CreatedItem| match item.task {
                    Some(task) => Ok(Created { task, is_replayed: item.replayed && !maybe_done }),
                    None => Err(Error::Refused(Box::new(item.problem))),
                };
                batch.results.into_iter().map(item).collect()
            }
        }
    }

    /// Returns the task `id`, or `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn task(&self, id: &str) -> Result<Option<Task>, Error> {
        let call = self.get(&format!("/v1/codeq/tasks/{}", escaped(id)))?;
        known(self.ask(&call).await, Code::TaskNotFound)
    }

    /// Waits up to `wait` for the task `id` to end and returns its result. Returns `None` if the task has not ended.
    ///
    /// # Errors
    /// See [`Error`]. `task_not_found` if the task does not exist.
    pub async fn finished(&self, id: &str, wait: Duration) -> Result<Option<Finished>, Error> {
        let begun = Instant::now();
        loop {
            let left = wait.saturating_sub(begun.elapsed());
            let wait = left.min(RESULT_WAIT_MAX);
            let path = format!("/v1/codeq/tasks/{}/result?waitSeconds={}", escaped(id), wait.as_secs_f64().ceil());
            let found = known(self.ask(&self.get(&path)?.waiting(wait)).await, Code::ResultNotFound)?;
            if found.is_some() || left <= RESULT_WAIT_MAX {
                return Ok(found);
            }
        }
    }

    /// Cancels a task. Without `force`, the worker of a leased task is asked to stop. With `force`, the worker loses its lease immediately.
    ///
    /// # Errors
    /// See [`Error`]. `already_finished` if the task has ended.
    pub async fn cancel(&self, id: &str, reason: &str, force: bool) -> Result<Task, Error> {
        let body = serde_json::json!({"reason": reason, "force": force});
        let path = format!("/v1/codeq/tasks/{}/cancel", escaped(id));
        self.ask(&self.post(&path, body.to_string().into(), Repeat::Always)?).await
    }

    /// Returns a failed, dead or cancelled task to its queue and resets its attempts.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token. `not_finished` if the task has not ended.
    pub async fn redrive(&self, id: &str) -> Result<Task, Error> {
        let path = format!("/v1/codeq/tasks/{}/redrive", escaped(id));
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::IfDefinite)?).await
    }

    /// Claims tasks. Returns an empty list if no task became ready in time. If the answer is lost, claimed tasks become ready again when
    /// their leases expire.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn claim(&self, claim: &Claim) -> Result<Vec<Task>, Error> {
        self.claim_within(claim, self.patience()).await
    }

    pub(crate) async fn claim_within(&self, claim: &Claim, patience: Duration) -> Result<Vec<Task>, Error> {
        let mut call = self.post("/v1/codeq/tasks/claim/batch", body(claim), Repeat::IfDefinite)?.waiting(claim.wait);
        call.patience = Some(patience);
        let answer = self.call(&call).await.outcome?;
        if answer.status == 204 {
            return Ok(Vec::new());
        }
        answer.json::<ClaimedBatch>().map(|batch| batch.tasks)
    }

    /// Extends the lease of the task `id` to `length` from now. `None` uses the setting of the queue.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn extend(&self, id: &str, token: &str, length: Option<Duration>) -> Result<Extended, Error> {
        self.extend_within(id, token, length, self.patience()).await
    }

    pub(crate) async fn extend_within(
        &self,
        id: &str,
        token: &str,
        length: Option<Duration>,
        patience: Duration,
    ) -> Result<Extended, Error> {
        let body = serde_json::json!({"leaseToken": token, "extendSeconds": length.map(seconds)});
        let path = format!("/v1/codeq/tasks/{}/heartbeat", escaped(id));
        let mut call = self.post(&path, body.to_string().into(), Repeat::Always)?;
        call.patience = Some(patience);
        self.ask(&call).await
    }

    /// Records the progress of an attempt, which clients see in the task, and extends its lease by the setting of the queue. `percent` is
    /// 0 to 100. The server keeps 256 bytes of `text`.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn progress(&self, id: &str, token: &str, percent: u8, text: &str) -> Result<Extended, Error> {
        self.report_progress(id, token, None, percent, text).await
    }

    /// `lease` is the new length of the lease.
    pub(crate) async fn report_progress(
        &self,
        id: &str,
        token: &str,
        lease: Option<Duration>,
        percent: u8,
        text: &str,
    ) -> Result<Extended, Error> {
        let mut body = serde_json::json!({"leaseToken": token, "progress": percent, "progressText": text});
        if let Some(lease) = lease {
            body["extendSeconds"] = seconds(lease).into();
        }
        let path = format!("/v1/codeq/tasks/{}/heartbeat", escaped(id));
        self.ask(&self.post(&path, body.to_string().into(), Repeat::Always)?).await
    }

    /// Reports the outcome of an attempt. `token` is the lease token. If an answer is lost, the client checks the state of the task.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn finish(&self, id: &str, token: &str, outcome: Outcome) -> Result<Settled, Error> {
        let report = Report::new(id, token, outcome);
        let path = format!("/v1/codeq/tasks/{}/result", escaped(id));
        let Called { outcome, maybe_done } = self.call(&self.post(&path, body(&report), Repeat::Always)?).await;
        match outcome {
            Ok(answer) => answer.json::<Told>().map(|told| told.settled()),
            Err(error) if maybe_done => self.settle(&report, error).await,
            Err(error) => Err(error),
        }
    }

    /// Resolves a refusal that may be caused by an earlier attempt of the same call: checks whether the task has the reported result.
    pub(crate) async fn settle(&self, report: &Report, error: Error) -> Result<Settled, Error> {
        let is_gone = error.is(Code::LeaseLost) || error.is(Code::NotInProgress);
        if !is_gone || report.retryable.is_some() {
            // The task does not show which report caused a retry.
            return if is_gone {
                Err(Error::Unknown(format!("the answer to an earlier attempt was lost; the retry failed: {error}")))
            } else {
                Err(error)
            };
        }
        let path = format!("/v1/codeq/tasks/{}/result", escaped(&report.task_id));
        match known::<Finished>(self.ask(&self.get(&path)?).await, Code::ResultNotFound)? {
            Some(Finished { result, .. }) if report.is_in(&result) => Ok(Settled::Ended),
            _ => Err(error),
        }
    }

    /// Releases a task. The task becomes ready again, and the attempt does not count.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn release(&self, id: &str, token: &str) -> Result<Settled, Error> {
        self.snooze(id, token, Duration::ZERO).await
    }

    /// Returns a task to its queue, from which workers get it after `delay`. The attempt does not count.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn snooze(&self, id: &str, token: &str, delay: Duration) -> Result<Settled, Error> {
        let body = serde_json::json!({"leaseToken": token, "delaySeconds": seconds(delay)}).to_string();
        let path = format!("/v1/codeq/tasks/{}/abandon", escaped(id));
        let told: Told = self.ask(&self.post(&path, body.into(), Repeat::Always)?).await?;
        Ok(told.settled())
    }

    /// Returns the number of tasks of the queue `command`, by state. All counts are zero for an unknown queue.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token.
    pub async fn queue(&self, command: &str) -> Result<QueueCounts, Error> {
        self.ask(&self.get(&format!("/v1/codeq/admin/queues/{}", escaped(command)))?).await
    }

    pub(crate) fn get(&self, path: &str) -> Result<crate::client::Call, Error> {
        self.prepare(Method::GET, path, Bytes::new(), Repeat::Always)
    }

    pub(crate) fn post(&self, path: &str, body: Bytes, repeat: Repeat) -> Result<crate::client::Call, Error> {
        // Every node accepts every request. `redirect=false` makes a node forward the request instead of redirecting the client.
        self.prepare(Method::POST, &format!("{path}?redirect=false"), body, repeat)
    }
}

impl Report {
    /// Whether `record` is the result of this report.
    fn is_in(&self, record: &ResultRecord) -> bool {
        let own = self.result.as_ref().map(|result| result.get());
        let shown = record.result.as_ref().map(|result| result.get());
        self.status == record.status && own == shown && self.error.as_deref().unwrap_or_default() == record.error
    }
}

/// Converts the error `absent` to `None`.
pub(crate) fn known<T>(answer: Result<T, Error>, absent: Code) -> Result<Option<T>, Error> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is(absent) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Converts the error of a batch item that is not a final refusal.
fn unsettled(error: Error) -> Error {
    match error {
        Error::Refused(problem) if !problem.definite => Error::Unknown(problem.to_string()),
        Error::Refused(problem) if !problem.is_final() => Error::unavailable(&problem),
        other => other,
    }
}

/// The number of tasks at the start of `tasks` that fit into one call.
pub(crate) fn batch_length(tasks: &[NewTask]) -> usize {
    let mut bytes = 0;
    let fits = tasks.iter().take(CREATE_BATCH_MAX).take_while(|task| {
        bytes += task.bytes();
        bytes <= BATCH_BYTES_MAX
    });
    fits.count().max(1)
}

pub(crate) fn body(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("request bodies have string keys").into()
}

/// Percent-encodes `segment` for use as one segment of a path.
pub fn escaped(segment: &str) -> String {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~:".contains(byte);
    let bytes = segment.bytes();
    bytes.map(|byte| if plain(&byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_always_an_object() {
        for (value, expected) in [
            (serde_json::json!({"a": 1}), r#"{"a":1}"#),
            (serde_json::json!(null), "{}"),
            (serde_json::json!([1]), r#"{"value":[1]}"#),
            (serde_json::json!("x"), r#"{"value":"x"}"#),
        ] {
            let Outcome::Completed(result) = Outcome::completed(&value).expect("it is JSON") else { unreachable!() };
            assert_eq!(result.get(), expected);
        }
    }

    #[test]
    fn a_segment_cannot_leave_its_place() {
        assert_eq!(escaped("a/../b?c=%20 ü"), "a%2F..%2Fb%3Fc%3D%2520%20%C3%BC");
        assert_eq!(escaped("mail:eu.west-1_x"), "mail:eu.west-1_x");
    }

    /// The server refuses an empty reason, so the client replaces it.
    #[test]
    fn a_failure_has_a_reason() {
        let report = Report::new("t", "l", Outcome::Retry { error: " ".into(), delay: Some(Duration::ZERO) });
        assert_eq!(
            serde_json::to_string(&report).unwrap(),
            r#"{"taskId":"t","leaseToken":"l","status":"FAILED","error":"no reason given","retryable":true,"delaySeconds":0.0}"#
        );
    }
}
