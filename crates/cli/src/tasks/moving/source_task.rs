//! A task of the source cluster, and the creation that continues it in another one.

use anyhow::Context;
use api::time::Time;
use serde_json::Value;

use crate::tasks::moving::file::{Fields, JsonText, Task};
use crate::tasks::received::{Members, ReceivedTask};

/// The fields of a task that a creation has under the same name.
const OPTIONS: [&str; 8] =
    ["priority", "webhook", "retry", "expiresAt", "attemptTimeoutSeconds", "labels", "orderingKey", "fairnessKey"];

/// The fields of a task that say how its last attempt has failed.
const FAILURE: [&str; 3] = ["error", "errorType", "errorStack"];

/// The start of the keys of producer sessions. Old stored tasks can have one as their idempotency key.
const SESSION_KEY_PREFIX: &str = "codeq-session:";

/// The start of the key of a task that has none of its own. The server recognises such keys, and divides their tasks
/// among the shards of a spread queue.
pub(super) const IMPORT_KEY_PREFIX: &str = "import:";

/// Returns those of the members `names` that are present, including any parts that this version does not know.
pub(super) fn copy(members: &Members, names: &[&str]) -> Fields {
    names.iter().filter_map(|&name| Some((name.to_owned(), members.get(name)?.get().parse().ok()?))).collect()
}

/// Returns the idempotency key that the task's producer has chosen.
pub(super) fn own_key(source: &ReceivedTask) -> Option<String> {
    let key = source.task().idempotency_key;
    (!key.is_empty() && !key.starts_with(SESSION_KEY_PREFIX)).then(|| key.into())
}

pub(super) fn is_debounced(source: &ReceivedTask) -> bool {
    source.members.get("idempotencyMode").is_some_and(|mode| mode.get() == r#""debounce""#)
}

/// Returns the properties that cannot move, each with what `--force` makes of it.
pub(super) fn obstacles(source: &ReceivedTask) -> impl Iterator<Item = (&'static str, &'static str)> {
    let options = source.options();
    let all = [
        (source.task().state == "LEASED", "is leased", "it moves as a ready task, and can run twice"),
        (options.batch_id.is_some(), "belongs to a batch", "it moves without the batch and its inputs"),
        (options.saved_state_omitted, "has saved state", "it moves without it, and repeats its steps"),
        (source.members.contains_key("payloadEncoding"), "has a binary payload", "the payload becomes a base64 string"),
    ];
    all.into_iter().filter_map(|(applies, what, effect)| applies.then_some((what, effect)))
}

/// Returns the creation of the task. Without `key`, it gets one from its id, so that an import can be repeated.
pub(super) fn creation(source: &ReceivedTask, key: Option<String>, run_at: Option<Time>) -> anyhow::Result<Task> {
    let task = source.task();
    let id = task.id.as_str();
    let mut options = copy(&source.members, &OPTIONS);
    // The attempt of a leased task does not count, as after a release.
    let used = task.attempts.saturating_sub((task.state == "LEASED").into());
    options.insert("maxAttempts".into(), task.max_attempts.saturating_sub(used).max(1).into());
    options.extend(run_at.map(|time| ("runAt".into(), time.to_string().into())));
    // The other modes bind a key for as long as `untilEnded`, but a repeated import would replace the task.
    let mode = source.members.get("idempotencyMode").and_then(|mode| serde_json::from_str(mode.get()).ok());
    if key.is_some() && matches!(mode, Some("untilEnded" | "replace" | "debounce")) {
        options.insert("idempotencyMode".into(), "untilEnded".into());
    }
    options.insert("idempotencyKey".into(), Value::String(key.unwrap_or_else(|| format!("{IMPORT_KEY_PREFIX}{id}"))));
    let headers = [("traceparent", task.trace_parent), ("tracestate", task.trace_state)];
    let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
    Ok(Task {
        id: id.into(),
        number: None,
        queue: task.command.into(),
        payload: JsonText(source.members.get("payload").context("the server has not sent a payload")?.clone()),
        options,
        headers: headers.map(|(name, value)| (name.into(), value.into())).collect(),
        failure: Fields::new(),
    })
}

/// Returns the creation of a dead letter. Its own idempotency key may have expired long ago, so binding it again would
/// make the next task with that key a repeat.
pub(super) fn dead_letter(source: &ReceivedTask) -> anyhow::Result<Task> {
    creation(source, None, None).map(|task| with_attempts(task, source))
}

/// Adds the attempts so far to the creation of a task.
pub(super) fn with_attempts(mut task: Task, source: &ReceivedTask) -> Task {
    task.options.insert("maxAttempts".into(), source.task().max_attempts.into());
    let mut failure = copy(&source.members, &FAILURE);
    failure.insert("attempts".into(), source.task().attempts.into());
    // A live task has its error under another name.
    failure.extend(copy(&source.members, &["lastError"]).into_values().map(|error| ("error".to_owned(), error)));
    Task { failure, ..task }
}
