//! Converts tasks and results to their shapes in the API, which responses, streams and webhooks share.

use std::collections::BTreeMap;

use api::json::{self, RawJson, Seconds};
use api::time::Time;
use api::v1::task::{self as api_task, Id, Labels, ResultRecord, ResultStatus, Task, TaskOptions};
use auth::{Action, Principal};
use base::{Millis, ScheduleTime};
use queue::artifacts::Artifact;
use queue::failure::summary;
use queue::op::{Create, CreationKey};
use queue::options::{IdempotencyMode, PayloadEncoding, TaskMetadata};
use queue::outcome::{Created, State};
use queue::queue_policy::OwnBackoff;
use queue::{BackoffPolicy, Payload, TaskView};

/// Returns a task, with its payload if that was read.
pub fn task(view: &TaskView) -> Task<'_> {
    let new = TaskBasics {
        id: Id::new(view.id.text()),
        tenant: &view.tenant,
        command: &view.command,
        state: view.state,
        created_at: view.created_at,
        metadata: view.options.as_deref(),
    };
    let payload = match &view.payload {
        Payload::Resident(bytes) => Some(RawJson(bytes)),
        Payload::Stored(_) => None,
    };
    let has_ended = has_ended(view.state);
    let details = view.error_details();
    let mut task = Task {
        payload,
        priority: view.priority,
        webhook: &view.webhook,
        worker_id: view.worker.as_deref(),
        lease_until: view.lease_until.map(time),
        attempts: view.attempts,
        max_attempts: view.max_attempts,
        error: if has_ended { &view.error } else { "" },
        result_key: if matches!(view.state, State::Completed | State::Failed) { Task::RESULT_KEY } else { "" },
        updated_at: time(view.updated_at),
        run_at: view.run_at.map(time),
        last_error: if has_ended { "" } else { &view.error },
        error_type: details.kind,
        error_stack: details.stack,
        finished_at: view.finished_at.map(time),
        idempotency_key: &view.idempotency_key,
        cancel_requested: view.cancel_requested,
        ..new.into_task()
    };
    if let Some(instance) = &view.instance {
        task.options.get_or_insert_default().instance = Some(instance);
    }
    task
}

/// Removes from a task what `principal` may not read.
pub fn visible_to<'a>(principal: &Principal, task: Task<'a>) -> Task<'a> {
    if principal.may_in(Action::ReadPayloads, task.command) {
        return task;
    }
    // An error often repeats the payload, and its stack can be a whole log.
    let task = Task { error: "", last_error: "", error_stack: "", error_summary: None, ..task };
    let mut options = TaskOptions { saved_state: BTreeMap::new(), redacted: true, ..task.options.unwrap_or_default() };
    options.depends_on.iter_mut().for_each(|dependency| (dependency.result, dependency.error) = (None, None));
    let (payload, webhook) = (Some(RawJson(b"null")), origin_of(task.webhook));
    Task { payload, payload_preview: None, result: None, webhook, options: Some(options), ..task }
}

/// Returns a webhook's URL without its path and its query, where receivers put their keys.
pub(crate) fn origin_of(url: &str) -> &str {
    // URLs may have any number of slashes or backslashes after their scheme.
    let host = url.split_once(':').map_or(url, |(_, rest)| rest).trim_start_matches(['/', '\\']);
    let end = host.find(['/', '\\', '?', '#']).unwrap_or(host.len());
    &url[..url.len() - host.len() + end]
}

/// Returns a task of a list, with its result and the beginning of its payload if they were read. If its payload was
/// not read, it has the payload's length instead.
pub fn listed<'a>(view: &'a TaskView, payload_preview: Option<&'a str>) -> Task<'a> {
    let payload_bytes = match view.payload {
        Payload::Resident(_) => None,
        Payload::Stored(bytes) => Some(u64::from(bytes)),
    };
    let error_summary = error_summary(view.error_details().kind, &view.error);
    let result = view.result.as_deref().map(RawJson);
    let mut listed = Task { payload_bytes, payload_preview, result, error_summary, ..task(view) };
    if let Some(options) = &mut listed.options {
        options.depends_on.clear();
        options.saved_state_omitted = !std::mem::take(&mut options.saved_state).is_empty();
    }
    listed
}

/// Returns the line by which a list shows an error, unless that is the message itself.
pub(crate) fn error_summary(kind: &str, message: &str) -> Option<Box<str>> {
    Some(summary(kind, message)).filter(|line| line != message).map(Into::into)
}

/// Returns a new task. The outcome contains only the fields that the log decides; the others come from the operation.
pub fn created<'a>(create: &'a Create<'_>, created: &Created) -> Task<'a> {
    let new = TaskBasics {
        id: Id::new(created.id.text()),
        tenant: create.tenant,
        command: create.command,
        state: if created.run_at.is_some() { State::Delayed } else { State::Ready },
        created_at: created.at,
        metadata: create.options.as_deref(),
    };
    Task {
        payload: Some(RawJson(create.payload)),
        priority: created.priority.unwrap_or(create.priority),
        webhook: create.webhook,
        max_attempts: created.max_attempts,
        run_at: created.run_at.map(time),
        idempotency_key: create.key.map(CreationKey::stored_text).unwrap_or_default(),
        ..new.into_task()
    }
}

/// What a new task and a stored one both have.
struct TaskBasics<'a> {
    id: Id,
    tenant: &'a str,
    command: &'a str,
    state: State,
    created_at: ScheduleTime,
    metadata: Option<&'a TaskMetadata>,
}

impl<'a> TaskBasics<'a> {
    /// Returns the task without any other member.
    #[inline]
    fn into_task(self) -> Task<'a> {
        let TaskBasics { id, tenant, command, created_at, metadata, .. } = self;
        let state = state(self.state);
        let (schedule_id, slot) = slot_of(metadata);
        Task {
            id,
            command,
            payload: None,
            priority: 0,
            webhook: "",
            trace_parent: trace_parent(metadata),
            trace_state: trace_state(metadata),
            status: state.status(),
            last_known_location: state.location(),
            worker_id: None,
            lease_until: None,
            attempts: 0,
            max_attempts: 0,
            error: "",
            result_key: "",
            tenant_id: tenant,
            created_at: time(created_at),
            updated_at: time(created_at),
            state,
            run_at: None,
            last_error: "",
            error_type: "",
            error_stack: "",
            error_summary: None,
            finished_at: None,
            lease_token: None,
            lease_ms: None,
            idempotency_key: "",
            payload_encoding: metadata.and_then(|metadata| metadata.payload_encoding).map(|encoding| match encoding {
                PayloadEncoding::Text => api_task::PayloadEncoding::Text,
                PayloadEncoding::Base64 => api_task::PayloadEncoding::Base64,
            }),
            payload_bytes: None,
            payload_preview: None,
            cancel_requested: false,
            dead_letter_topic: metadata.and_then(|metadata| metadata.dead_letter_topic.as_deref()).unwrap_or_default(),
            schedule_id,
            scheduled_for: slot.map(Time),
            result: None,
            options: metadata.map(|metadata| options(metadata, created_at)),
        }
    }
}

/// Returns the options of a task that was created at `created_at`.
pub fn options(metadata: &TaskMetadata, created_at: ScheduleTime) -> TaskOptions<'_> {
    TaskOptions {
        batch_id: metadata.batch.as_ref().map(|batch| &*batch.id),
        parent_task_id: metadata.batch.as_ref().and_then(|batch| batch.parent.as_deref()),
        waiting: None,
        retry: metadata.retry.as_ref().map(backoff),
        expires_at: metadata.expires_in.map(|length| created_at + length).or(metadata.expires_at).map(time),
        attempt_timeout_seconds: metadata.attempt_timeout.map(seconds),
        labels: (!metadata.labels.is_empty()).then_some(Labels(&metadata.labels)),
        idempotency_mode: metadata.idempotency_mode.map(|mode| match mode {
            IdempotencyMode::UntilEnded => api_task::IdempotencyMode::UntilEnded,
            IdempotencyMode::Replace => api_task::IdempotencyMode::Replace,
            IdempotencyMode::Debounce => api_task::IdempotencyMode::Debounce,
        }),
        ordering_key: metadata.ordering_key.as_deref(),
        fairness_key: metadata.fairness_key.as_deref(),
        progress: metadata.progress.as_ref().map(|progress| progress.percent),
        progress_text: metadata.progress.as_ref().map_or("", |progress| &progress.text),
        depends_on: dependencies(metadata),
        saved_state: saved_state(metadata),
        saved_state_omitted: false,
        has_logs: metadata.logs.is_some(),
        instance: None,
        redacted: false,
    }
}

fn saved_state(metadata: &TaskMetadata) -> BTreeMap<&str, RawJson<'_>> {
    metadata.saved.iter().map(|(name, value)| (&**name, RawJson(value.as_bytes()))).collect()
}

fn backoff(backoff: &OwnBackoff) -> api_task::Backoff {
    let unless_zero = |delay: Option<Millis>| delay.filter(|delay| delay.0 > 0).map(seconds);
    api_task::Backoff {
        policy: backoff.policy.map(|policy| match policy {
            BackoffPolicy::Fixed => api_task::BackoffPolicy::Fixed,
            BackoffPolicy::Linear => api_task::BackoffPolicy::Linear,
            BackoffPolicy::Exponential => api_task::BackoffPolicy::Exponential,
            BackoffPolicy::ExpEqualJitter => api_task::BackoffPolicy::ExpEqualJitter,
            BackoffPolicy::ExpFullJitter => api_task::BackoffPolicy::ExpFullJitter,
        }),
        base_seconds: unless_zero(backoff.base),
        max_seconds: unless_zero(backoff.max),
    }
}

/// Returns the tasks on which a task depends, with their results.
fn dependencies(metadata: &TaskMetadata) -> Vec<api_task::Dependency<'_>> {
    let depends_on = metadata.batch.iter().flat_map(|batch| &batch.depends_on);
    let converted = depends_on.map(|on| {
        let (state, output) = (on.failure.as_deref(), on.loaded.as_deref().or(on.result.as_deref()));
        api_task::Dependency {
            name: &on.name,
            task_id: &on.task_id,
            state,
            result: output.filter(|_| state.is_none()).map(|result| RawJson(result.as_bytes())),
            result_omitted: output.is_none() && state.is_none(),
            error: state.and(output),
            skipped: on.is_skipped,
            child_batch_id: on.child.as_deref(),
        }
    });
    converted.collect()
}

/// Returns the result of an ended task.
pub fn result(view: &TaskView) -> ResultRecord<'_> {
    ResultRecord {
        task_id: Id::new(view.id.text()),
        status: if view.state == State::Completed { ResultStatus::Completed } else { ResultStatus::Failed },
        result: view.result.as_deref().map(RawJson),
        error: &view.error,
        error_type: view.error_details().kind,
        error_stack: view.error_details().stack,
        artifacts: view.options.iter().flat_map(|metadata| &metadata.artifacts).map(artifact).collect(),
        completed_at: time(view.finished_at.unwrap_or_default()),
        attempt: view.attempts,
    }
}

/// Returns an artifact of a result.
pub fn artifact(artifact: &Artifact) -> api_task::Artifact<'_> {
    let Artifact { name, url, content_type, size } = artifact;
    api_task::Artifact { name, url, content_type: content_type.as_deref(), size: *size }
}

/// Returns a state.
pub fn state(state: State) -> api_task::State {
    match state {
        State::Delayed => api_task::State::Delayed,
        State::Ready => api_task::State::Ready,
        State::Leased => api_task::State::Leased,
        State::Completed => api_task::State::Completed,
        State::Failed => api_task::State::Failed,
        State::Dead => api_task::State::Dead,
        State::Cancelled => api_task::State::Cancelled,
    }
}

/// Returns a time.
pub fn time(time: ScheduleTime) -> Time {
    Time(time.0)
}

/// Returns a duration.
pub fn seconds(length: Millis) -> Seconds {
    Seconds::from_ms(length.0)
}

/// An id's text as a string.
pub fn str_of(id: &[u8; 36]) -> &str {
    std::str::from_utf8(id).expect("hexadecimal digits")
}

/// Whether a task in this state has ended. It changes only through a request, such as a redrive.
pub fn has_ended(state: State) -> bool {
    matches!(state, State::Completed | State::Failed | State::Dead | State::Cancelled)
}

/// Returns the W3C trace context of a task's creation. Empty if it has none.
pub fn trace_parent(options: Option<&TaskMetadata>) -> &str {
    options.and_then(|options| options.trace_parent.as_deref()).unwrap_or_default()
}

/// Returns the vendor-specific part of the trace context. Empty if it has none.
pub fn trace_state(options: Option<&TaskMetadata>) -> &str {
    options.and_then(|options| options.trace_state.as_deref()).unwrap_or_default()
}

/// The id of a task's batch. Empty if it has none.
pub fn batch_of(options: Option<&TaskMetadata>) -> &str {
    options.and_then(|options| options.batch.as_deref()).map_or("", |batch| &batch.id)
}

/// The name of the schedule that created a task, and the time for which it did.
pub fn slot_of(options: Option<&TaskMetadata>) -> (&str, Option<u64>) {
    let scheduled = options.and_then(|options| options.scheduled.as_deref());
    scheduled.map_or(("", None), |scheduled| (&scheduled.name, scheduled.slot))
}

/// What the attempts of a task have saved, as JSON. `None` if they have saved nothing.
pub fn saved_state_of(options: Option<&TaskMetadata>) -> Option<Vec<u8>> {
    options.filter(|options| !options.saved.is_empty()).map(|options| json::to_vec(&saved_state(options)))
}

/// The tasks on which a task depends, with their results, as JSON. `None` if there are none.
pub fn dependencies_of(options: Option<&TaskMetadata>) -> Option<Vec<u8>> {
    Some(dependencies(options?)).filter(|all| !all.is_empty()).map(|all| json::to_vec(&all))
}

/// The list of artifacts as JSON. `None` if there are none.
pub fn artifacts_json<'a>(artifacts: impl IntoIterator<Item = &'a Artifact>) -> Option<Vec<u8>> {
    let artifacts: Vec<&Artifact> = artifacts.into_iter().collect();
    (!artifacts.is_empty()).then(|| serde_json::to_vec(&artifacts).expect("texts and numbers are JSON values"))
}
