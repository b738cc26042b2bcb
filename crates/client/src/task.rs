//! Tasks: new ones, existing ones and their results.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::v1::TopicBackoff;
use serde::de::{DeserializeOwned, Deserializer};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::artifact::Artifact;
use crate::error::Error;
use crate::json;

/// A task to create.
///
/// ```
/// # use std::time::Duration;
/// # use codeq_client::NewTask;
/// let mail = serde_json::json!({"to": "ada@example.com"});
/// let task = NewTask::new("mail", &mail)?.priority(5).delay(Duration::from_secs(60)).max_attempts(3);
/// # Ok::<(), codeq_client::Error>(())
/// ```
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewTask {
    pub(crate) command: String,
    pub(crate) payload: Box<RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) run_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) webhook: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) idempotency_key: Option<String>,
    /// Boxed, because a task is moved several times on its way.
    #[serde(flatten)]
    pub(crate) extra: Option<Box<ExtraOptions>>,
    /// HTTP requests have it in a header.
    #[serde(skip)]
    pub(crate) trace_parent: Option<String>,
}

/// Properties that few new tasks have.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExtraOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retry: Option<TopicBackoff>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_in_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attempt_timeout_seconds: Option<f64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) idempotency_mode: Option<Cow<'static, str>>,
    /// Set by the producer session, for a debounced task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) session_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ordering_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fairness_key: Option<String>,
}

/// How long an idempotency key is bound to a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IdempotencyMode {
    /// For a time after the creation, a day unless the server has another setting. A creation with the same key returns
    /// the first task.
    #[default]
    Window,
    /// Until the task has ended. A creation with the same key returns the first task.
    UntilEnded,
    /// Until the task has ended. A creation with the same key replaces the first task if it still waits, and returns it
    /// otherwise.
    Replace,
}

impl NewTask {
    pub(crate) fn extra(&self) -> &ExtraOptions {
        static NONE: LazyLock<ExtraOptions> = LazyLock::new(ExtraOptions::default);
        self.extra.as_deref().unwrap_or(&NONE)
    }

    /// Creates a task for the queue `command`. `payload` is any JSON value.
    ///
    /// # Errors
    /// `Error::Unusable` if `payload` cannot be serialized as JSON, or contains NaN or infinity.
    pub fn new(command: &str, payload: &(impl Serialize + ?Sized)) -> Result<NewTask, Error> {
        let payload = json::write(payload).map_err(|why| Error::unusable("cannot serialize the payload", why))?;
        Ok(NewTask {
            command: command.into(),
            payload,
            priority: None,
            delay_seconds: None,
            run_at: None,
            max_attempts: None,
            webhook: None,
            idempotency_key: None,
            extra: None,
            trace_parent: None,
        })
    }

    /// Returns the name of the queue.
    pub fn command(&self) -> &str {
        &self.command
    }

    /// Returns the payload.
    pub fn payload(&self) -> &RawValue {
        &self.payload
    }

    /// Returns the context that [`trace_parent`](NewTask::trace_parent) has set.
    pub fn trace_context(&self) -> Option<&str> {
        self.trace_parent.as_deref()
    }

    /// Sets the priority, 0 to 9. Workers claim tasks with a higher priority first. Default: 0.
    #[must_use]
    pub fn priority(mut self, priority: u8) -> NewTask {
        self.priority = Some(priority);
        self
    }

    /// Delays the task by `delay`, with a precision of 1 ms.
    #[must_use]
    pub fn delay(mut self, delay: Duration) -> NewTask {
        self.delay_seconds = Some(seconds(delay));
        self
    }

    /// Delays the task until `time`. Overrides [`delay`](NewTask::delay).
    #[must_use]
    pub fn run_at(mut self, time: SystemTime) -> NewTask {
        self.run_at = Some(rfc3339(time));
        self
    }

    /// Delays the task until `time`, in RFC 3339 format. The server validates the format.
    #[must_use]
    pub fn run_at_text(mut self, time: &str) -> NewTask {
        self.run_at = Some(time.into());
        self
    }

    /// Sets the number of attempts after which the task becomes a dead letter. Default: the setting of the queue.
    #[must_use]
    pub fn max_attempts(mut self, attempts: u32) -> NewTask {
        self.max_attempts = Some(attempts);
        self
    }

    /// Sets the URL that receives a webhook when the task ends.
    #[must_use]
    pub fn webhook(mut self, url: &str) -> NewTask {
        self.webhook = Some(url.into());
        self
    }

    /// Sets the idempotency key. Creating a task with the same key again within 24 hours returns the first task. By
    /// default, the client generates a key, so that a retry after a lost answer creates no second task. Set a key if
    /// your program may create the same task again after a restart.
    #[must_use]
    pub fn idempotency_key(mut self, key: &str) -> NewTask {
        self.idempotency_key = Some(key.into());
        self
    }

    /// Sets how long the idempotency key is bound. Set the key too.
    #[must_use]
    pub fn idempotency_mode(mut self, mode: IdempotencyMode) -> NewTask {
        let name = match mode {
            IdempotencyMode::Window => "window",
            IdempotencyMode::UntilEnded => "untilEnded",
            IdempotencyMode::Replace => "replace",
        };
        self.extra.get_or_insert_default().idempotency_mode = Some(name.into());
        self
    }

    /// Debounces the tasks of the idempotency key, in place of an [`IdempotencyMode`]. Set the key too. The task
    /// replaces one with the key that waits, and starts after one that runs.
    #[must_use]
    pub fn debounced(mut self) -> NewTask {
        self.extra.get_or_insert_default().idempotency_mode = Some("debounce".into());
        self
    }

    /// Sets the ordering key. Tasks of a queue with the same key run one after the other.
    #[must_use]
    pub fn ordering_key(mut self, key: &str) -> NewTask {
        self.extra.get_or_insert_default().ordering_key = Some(key.into());
        self
    }

    /// Sets the fairness key, for example a customer. The keys of a queue take turns, and each can have its limit.
    #[must_use]
    pub fn fairness_key(mut self, key: &str) -> NewTask {
        self.extra.get_or_insert_default().fairness_key = Some(key.into());
        self
    }

    /// Sets the delays between the attempts of this task. Fields that are 0 or empty have the values of the queue.
    #[must_use]
    pub fn retry(mut self, backoff: TopicBackoff) -> NewTask {
        self.extra.get_or_insert_default().retry = Some(backoff);
        self
    }

    /// Cancels the task with the error `EXPIRED` if no worker has it after `length`.
    #[must_use]
    pub fn expires_in(mut self, length: Duration) -> NewTask {
        self.extra.get_or_insert_default().expires_in_seconds = Some(seconds(length));
        self
    }

    /// Cancels the task with the error `EXPIRED` if no worker has it at `time`, in RFC 3339 format. Overrides
    /// [`expires_in`](NewTask::expires_in).
    #[must_use]
    pub fn expires_at(mut self, time: &str) -> NewTask {
        self.extra.get_or_insert_default().expires_at = Some(time.into());
        self
    }

    /// Limits the duration of an attempt, 1 s to 30 days. Heartbeats do not extend a lease beyond it.
    #[must_use]
    pub fn attempt_timeout(mut self, longest: Duration) -> NewTask {
        self.extra.get_or_insert_default().attempt_timeout_seconds = Some(seconds(longest));
        self
    }

    /// Adds a label, by which lists find the task. A task can have 16 labels.
    #[must_use]
    pub fn label(mut self, name: &str, value: &str) -> NewTask {
        self.extra.get_or_insert_default().labels.insert(name.into(), value.into());
        self
    }

    /// Sets the W3C trace context of the task, the value of `traceparent`. In a handler, `job.task().trace_parent`
    /// continues the trace of its own task. All tasks of a batch get the context of the first one that has any.
    #[must_use]
    pub fn trace_parent(mut self, context: &str) -> NewTask {
        self.trace_parent = Some(context.into()).filter(|context: &String| !context.is_empty());
        self
    }

    /// Approximate size in a request, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let labels: usize = self.extra().labels.iter().map(|(name, value)| name.len() + value.len() + 6).sum();
        300 + self.payload.get().len() + labels
    }
}

/// Converts to seconds with up to three decimals, the unit of request bodies.
pub(crate) fn seconds(length: Duration) -> f64 {
    length.as_millis() as f64 / 1000.0
}

/// Converts to the format of times in requests.
pub(crate) fn rfc3339(time: SystemTime) -> String {
    let ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    String::from_utf8_lossy(&api::time::format(u64::try_from(ms).unwrap_or(u64::MAX))).into_owned()
}

/// The result of creating a task.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Created {
    /// The task in its current state.
    pub task: Task,
    /// Whether an earlier call with the same idempotency key created the task.
    pub is_replayed: bool,
}

/// The state of a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// Ready for a worker to claim.
    Ready,
    /// Not ready before its start time.
    Delayed,
    /// Leased to a worker.
    Leased,
    /// Completed by a worker.
    Completed,
    /// Failed without a retry.
    Failed,
    /// A dead letter: all attempts failed.
    Dead,
    /// Cancelled.
    Cancelled,
    /// A state unknown to this version, or that of a task that [waits in its batch](crate::Task::waiting).
    #[default]
    #[serde(other)]
    Other,
}

impl State {
    /// Returns true if the task has ended. Only a redrive can change it.
    pub fn has_ended(self) -> bool {
        matches!(self, State::Completed | State::Failed | State::Dead | State::Cancelled)
    }
}

/// A task as the server returns it. Texts that it lacks are empty.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Task {
    /// The task id.
    pub id: String,
    /// The name of the queue.
    pub command: String,
    /// The payload as sent. `None` in lists that omit payloads.
    #[serde(default)]
    pub payload: Option<Box<RawValue>>,
    /// The state.
    #[serde(default)]
    pub state: State,
    /// The priority, 0 to 9.
    #[serde(default)]
    pub priority: u8,
    /// The number of attempts, including the current one.
    #[serde(default)]
    pub attempts: u32,
    /// The maximum number of attempts.
    #[serde(default)]
    pub max_attempts: u32,
    /// The worker that holds the lease. Empty if the task is not leased.
    #[serde(default)]
    pub worker_id: String,
    /// The reason why the task failed. Empty if it is live or completed.
    #[serde(default)]
    pub error: String,
    /// The error of the last failed attempt of a live task. Empty if no attempt failed.
    #[serde(default)]
    pub last_error: String,
    /// The tenant.
    #[serde(default)]
    pub tenant_id: String,
    /// The idempotency key. Empty if there is none.
    #[serde(default)]
    pub idempotency_key: String,
    /// The W3C trace context, as in the header `traceparent`. Empty if the task belongs to no trace.
    #[serde(default)]
    pub trace_parent: String,
    /// The creation time.
    #[serde(deserialize_with = "time")]
    pub created_at: SystemTime,
    /// The time at which a delayed task becomes ready. `None` in other states.
    #[serde(default, deserialize_with = "maybe_time")]
    pub run_at: Option<SystemTime>,
    /// The time at which the task ended.
    #[serde(default, deserialize_with = "maybe_time")]
    pub finished_at: Option<SystemTime>,
    /// Whether the worker is asked to stop because of a cancellation.
    #[serde(default)]
    pub cancel_requested: bool,
    /// The name of the schedule that created the task. Empty if a client created it.
    #[serde(default)]
    pub schedule_id: String,
    /// The time for which the schedule created the task. It can be earlier than the creation.
    #[serde(default, deserialize_with = "maybe_time")]
    pub scheduled_for: Option<SystemTime>,
    /// The id of the batch. Empty if the task has none.
    #[serde(default)]
    pub batch_id: String,
    /// The tasks on which it depends. Not in lists.
    #[serde(default)]
    pub depends_on: Vec<Dependency>,
    /// The lease token. Only in the answer to a claim.
    #[serde(default)]
    pub lease_token: String,
    /// The length of the lease, in milliseconds. Only in the answer to a claim.
    #[serde(default)]
    pub lease_ms: u64,
    /// The time from which no worker gets the task.
    #[serde(default, deserialize_with = "maybe_time")]
    pub expires_at: Option<SystemTime>,
    /// The labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The progress that a worker has reported last, 0 to 100.
    #[serde(default)]
    pub progress: Option<u8>,
    /// The remark of that worker. May be empty.
    #[serde(default)]
    pub progress_text: String,
    /// The type of [`Task::error`] or [`Task::last_error`].
    #[serde(default)]
    pub error_type: String,
    /// The stack of that error. Lists may omit it.
    #[serde(default)]
    pub error_stack: String,
    /// The ordering key.
    #[serde(default)]
    pub ordering_key: String,
    /// The fairness key.
    #[serde(default)]
    pub fairness_key: String,
    /// The URL that receives the result.
    #[serde(default)]
    pub webhook: String,
    /// The maximum duration of an attempt, in seconds.
    #[serde(default)]
    pub attempt_timeout_seconds: Option<f64>,
    /// The result. Only in lists with [`TaskFilter::with_contents`](crate::TaskFilter::with_contents).
    #[serde(default)]
    pub result: Option<Box<RawValue>>,
    /// What its attempts have saved for later ones, by name. Not in lists.
    #[serde(default)]
    pub saved_state: BTreeMap<String, Box<RawValue>>,
    /// The process that holds the lease. The answer to a claim may omit it.
    #[serde(default)]
    pub instance: String,
    /// Whether [`Client::logs`](crate::Client::logs) has a log of the task. The answer to a claim may omit it.
    #[serde(default)]
    pub has_logs: bool,
    /// Whether the token may not read the payload, the result, the saved state and the logs.
    #[serde(default)]
    pub redacted: bool,
    /// The task that has added this one to its batch. The answer to a claim may omit it.
    #[serde(default)]
    pub parent_task_id: String,
    /// What it waits for in its batch. Its state is then [`State::Other`], and its id is a reference: the id of the
    /// batch, a dot and its number. The calls that read a task or wait for its result accept a reference.
    #[serde(default)]
    pub waiting: Option<Box<Waiting>>,
}

/// What a task waits for in its batch. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Waiting {
    /// The name of the task in its batch.
    pub name: String,
    /// The limit at which it waits for room: `maxPending`, `maxTasks` or `maxBytes`.
    pub limit: String,
    /// The references of the tasks on which it depends, including those that have ended.
    pub depends_on: Vec<String>,
    /// Whether it depends on all other tasks.
    pub depends_on_all: bool,
}

/// An ended task on which another one depends. Texts that it lacks are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Dependency {
    /// Its name in the batch.
    pub name: String,
    /// Its id.
    pub task_id: String,
    /// The state in which it has ended, unless it has completed.
    pub state: Option<State>,
    /// Its result. Prefer [`value`](Dependency::value).
    pub result: Option<Box<RawValue>>,
    /// Whether its result is not included, for example because of its size. See
    /// [`Client::batch_results`](crate::Client::batch_results).
    pub result_omitted: bool,
    /// Its error, unless it has completed.
    pub error: String,
    /// Whether the batch continues without it.
    pub skipped: bool,
    /// The child batch whose failure has started the callback task `died`.
    pub child_batch_id: String,
}

impl Task {
    /// Parses the payload.
    ///
    /// # Errors
    /// The payload does not match `T`.
    pub fn payload<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.payload.as_ref().map_or("null", |payload| payload.get()))
    }
}

/// The result of a task.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ResultRecord {
    /// `COMPLETED` or `FAILED`.
    pub status: String,
    /// The result that the worker returned, a JSON object. `None` if there is none.
    #[serde(default)]
    pub result: Option<Box<RawValue>>,
    /// The reason of the failure, or a remark.
    #[serde(default)]
    pub error: String,
    /// The attempt that ended the task. 0 if no attempt did.
    #[serde(default)]
    pub attempt: u32,
    /// The type of the error. May be empty.
    #[serde(default)]
    pub error_type: String,
    /// The stack of the error. May be empty.
    #[serde(default)]
    pub error_stack: String,
    /// The files of the result.
    #[serde(default)]
    pub artifacts: Vec<Artifact>,
}

impl ResultRecord {
    /// Returns true if the task completed.
    pub fn is_completed(&self) -> bool {
        self.status == "COMPLETED"
    }

    /// Parses the result.
    ///
    /// # Errors
    /// There is no result, or it does not match `T`.
    pub fn result<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.result.as_ref().map_or("null", |result| result.get()))
    }

    /// Parses the value that a handler has returned. Unlike [`result`](ResultRecord::result), it also accepts the forms
    /// in which SDKs store values that are not objects: `{"value": …}`, and `{}` for nothing.
    ///
    /// # Errors
    /// There is no result, or it does not match `T`.
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        value_of(self.result.as_deref())
    }
}

/// Parses the value of a handler in its result.
pub(crate) fn value_of<T: DeserializeOwned>(result: Option<&RawValue>) -> Result<T, serde_json::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Wrapped {
        value: Option<Box<RawValue>>,
    }
    serde_json::from_str(result.map_or("null", RawValue::get)).or_else(|misfit| {
        match serde_json::from_str(result.map_or("null", RawValue::get)) {
            Ok(Wrapped { value }) => serde_json::from_str(value.as_deref().map_or("null", RawValue::get)),
            Err(_) => Err(misfit),
        }
    })
}

/// A task that has ended, with its result.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Finished {
    /// The task.
    pub task: Task,
    /// The result.
    pub result: ResultRecord,
}

pub(crate) fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SystemTime, D::Error> {
    maybe_time(deserializer)?.ok_or_else(|| serde::de::Error::custom("missing time"))
}

pub(crate) fn maybe_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SystemTime>, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
    let ms = api::time::parse(&text).ok_or_else(|| serde::de::Error::custom(format!("invalid time {text:?}")))?;
    Ok(Some(UNIX_EPOCH + Duration::from_millis(ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Omits unset fields and writes the others in the format of the API.
    #[test]
    fn a_new_task_is_written_as_the_server_reads_it() {
        let plain = NewTask::new("a", &[1, 2]).expect("it is JSON");
        assert_eq!(serde_json::to_string(&plain).unwrap(), r#"{"command":"a","payload":[1,2]}"#);
        let full = plain
            .priority(9)
            .delay(Duration::from_millis(1500))
            .run_at(UNIX_EPOCH + Duration::from_secs(1))
            .max_attempts(3)
            .idempotency_key("k")
            .webhook("http://h/");
        assert_eq!(
            serde_json::to_string(&full).unwrap(),
            concat!(
                r#"{"command":"a","payload":[1,2],"priority":9,"delaySeconds":1.5,"#,
                r#""runAt":"1970-01-01T00:00:01.000Z","maxAttempts":3,"webhook":"http://h/","idempotencyKey":"k"}"#,
            )
        );
        assert!(matches!(NewTask::new("a", &[f64::NAN]), Err(Error::Unusable(_))));
    }

    /// Fields and states of a later server do not break parsing.
    #[test]
    fn a_task_of_a_later_server_is_read() {
        let text = concat!(
            r#"{"id":"x","command":"a","payload":{"n":12345678901234567890123},"state":"RESTING","#,
            r#""createdAt":"1970-01-01T00:00:01.000Z","new":[1]}"#,
        );
        let task: Task = serde_json::from_str(text).expect("it is a task");
        assert_eq!(task.state, State::Other);
        assert_eq!(task.payload.expect("it has one").get(), r#"{"n":12345678901234567890123}"#);
        assert_eq!(task.created_at, UNIX_EPOCH + Duration::from_secs(1));
    }
}
