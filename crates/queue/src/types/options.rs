//! The rare properties of a task, in one value. A live task keeps them packed (`state::extras`).
//!
//! Logs and checkpoints contain them as JSON. A property that a replica does not know could change how it treats the
//! task, so unknown members are an error.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::codec::Malformed;
use base::{Millis, ScheduleTime};
use serde::{Deserialize, Serialize};

use crate::types::artifacts::Artifact;
use crate::types::failure::{ErrorDetails, Failure, StoredDetails};
use crate::types::logs::Logs;
use crate::types::queue_policy::OwnBackoff;
use crate::types::session::SessionKey;

/// Properties that few tasks have. Absent ones need no space anywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct TaskMetadata {
    /// The W3C trace context of the creation: the header `traceparent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_parent: Option<Box<str>>,
    /// The header `tracestate`. Only with `trace_parent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_state: Option<Box<str>>,
    /// The encoding of the bytes in the payload, which is then a JSON string. `None`: the payload is the JSON value
    /// that the producer sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<PayloadEncoding>,
    /// The label of a dead letter: `dead_letter_topic` in the policy that its queue had when the task died.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<Box<str>>,
    /// How many times the task had ended with a webhook before its last redrive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endings: Option<u32>,
    /// The attempts that it has gained, one for each [resubmission](crate::op::End::Resubmit).
    #[serde(skip_serializing_if = "is_zero")]
    pub gained_attempts: u32,
    /// The schedule that created the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduled: Option<Box<Scheduled>>,
    /// The artifacts of the task's result.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<Artifact>,
    /// The delays between the attempts of this task. Fields that it does not set have the values of the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<OwnBackoff>,
    /// From this time on, no worker gets the task. A task that waits at this time is cancelled with the error
    /// [`EXPIRED`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<ScheduleTime>,
    /// The time from the creation to `expires_at`. Only in the operation: the creation replaces it by `expires_at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Millis>,
    /// Maximum time from a claim to the end of its lease, including extensions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt_timeout: Option<Millis>,
    /// Names with values, for searches.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<Box<str>, Box<str>>,
    /// What the last worker has reported about its progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// How long the idempotency key is bound. `None`: for the idempotency window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_mode: Option<IdempotencyMode>,
    /// The place of the request in its producer session. An `idempotency_mode` alone cannot tell a late copy of a
    /// request from a new one. Only in the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_key: Option<Box<SessionKey>>,
    /// Tasks of a queue with the same ordering key run one after the other.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<Box<str>>,
    /// The fairness keys of a queue share its workers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fairness_key: Option<Box<str>>,
    /// The place of the task in its batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<Box<BatchPart>>,
    /// The task is the first of a new batch. Only in the operation: the creation replaces it by `batch`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub starts_batch: bool,
    /// The node has found that no other shard has this task, after so many [moves](crate::spread::Spread::moves) of its
    /// queue. Only in the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub absent_after_moves: Option<u32>,
    /// A leased task creates this one to continue its work. Only in the operation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_successor: bool,
    /// The task is a retry or a dead letter of another cluster. Only in the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_attempt: Option<Box<LastAttempt>>,
    /// The type and the stack trace of the task's error. They are replaced or removed whenever the error changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<StoredDetails>>,
    /// What the attempts have saved for later ones: JSON values by name. Removed when the task completes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub saved: BTreeMap<Box<str>, Box<str>>,
    /// What the attempts have logged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs: Option<Box<Logs>>,
}

/// How the last attempt of a task has failed in another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LastAttempt {
    /// Whether the task is a dead letter. Otherwise it waits for its next attempt, and holds up its ordering key.
    pub is_dead: bool,
    /// The number of its attempts.
    pub number: u32,
    /// Its error.
    pub error: Box<str>,
    /// The class of the exception. May be empty.
    pub error_type: Box<str>,
    /// The stack trace. May be empty.
    pub error_stack: Box<str>,
}

impl LastAttempt {
    pub(crate) fn failure(&self) -> Failure<'_> {
        Failure {
            message: &self.error,
            details: Some(ErrorDetails { kind: &self.error_type, stack: &self.error_stack }),
        }
    }
}

/// Maximum size of the names and values in [`TaskMetadata::saved`], in bytes.
pub const SAVED_BYTES_MAX: usize = 64 << 10;

/// The error of a task that has expired.
pub const EXPIRED: &str = "EXPIRED";

/// Maximum length of the text in a [`Progress`], in bytes. Longer texts are truncated at a character boundary.
pub const PROGRESS_BYTES_MAX: usize = 256;

/// The progress of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Progress {
    /// The completed part, 0 to 100.
    pub percent: u8,
    /// A remark for people. May be empty.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub text: Box<str>,
}

/// The creation of a task whose idempotency key is bound until the task has ended. Its payload may differ from that of
/// the first task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IdempotencyMode {
    /// If a task with the key has not ended, it is returned.
    UntilEnded,
    /// If a task with the key waits, the new one replaces it. If a worker holds it, it is returned.
    Replace,
    /// If a task with the key waits, the new one replaces it. If a worker holds it, the new one takes over the key.
    /// Their common ordering key keeps them from running at the same time.
    Debounce,
}

impl IdempotencyMode {
    /// All modes with their names in the API.
    pub const NAMES: [(IdempotencyMode, &'static str); 3] = [
        (IdempotencyMode::UntilEnded, "untilEnded"),
        (IdempotencyMode::Replace, "replace"),
        (IdempotencyMode::Debounce, "debounce"),
    ];
}

/// The schedule that created a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scheduled {
    /// The name of the schedule.
    pub name: Box<str>,
    /// The time for which it created the task, in ms. `None`: a client has requested the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u64>,
}

/// The place of a task in a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct BatchPart {
    /// The id of the batch.
    pub id: Box<str>,
    /// The number of the task in the batch.
    pub number: u32,
    /// The task has a name, so that others can need its result. Set only under the rules of version 0.3.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_name: bool,
    /// The queue's limit on payloads does not apply, because the task met it when it was added to the batch. Version
    /// 0.3 applies it.
    #[serde(rename = "admitted", skip_serializing_if = "std::ops::Not::not")]
    pub is_admitted: bool,
    /// The batch needs the task's result.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_result: bool,
    /// The tasks on which it depends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<Dependency>,
    /// The ids of the batches that contain the batch, the outermost first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Box<str>>,
    /// The task enters its queue only if that has room. Set under the rules of version 0.5, except for callback tasks,
    /// so the batch also recognises by it that a task has started under those rules.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_room: bool,
    /// The number of earlier tasks that the batch has created for this number and discarded.
    #[serde(skip_serializing_if = "is_zero")]
    pub run: u32,
    /// How often a new payload has discarded its children, also in earlier runs.
    #[serde(skip_serializing_if = "is_zero")]
    pub revision: u32,
    /// The id of the task that has added it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<Box<str>>,
    /// A forced redrive has let it run although its batch no longer counts it. It reports nothing to the batch.
    #[serde(rename = "detached", skip_serializing_if = "std::ops::Not::not")]
    pub is_detached: bool,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// An ended task on which another one depends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dependency {
    /// Its name in the batch.
    pub name: Box<str>,
    /// Its id. Empty if it was never created.
    pub task_id: Box<str>,
    /// The name of the state in which it has ended, unless it has completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Box<str>>,
    /// The batch continues without it.
    #[serde(default, rename = "skipped", skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
    /// The id of the child batch for which it stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<Box<str>>,
    /// A copy of its result, as JSON. Only under the rules of version 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<str>>,
    /// Where the home of the batch stores its result, or with `failure` its error. `None` if that is too large.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<StoredResult>,
    /// The stored result, after the server has read it for a response.
    #[serde(skip)]
    pub loaded: Option<Arc<str>>,
}

impl Dependency {
    /// Returns the size of the result that a worker receives.
    pub(crate) fn result_bytes(&self) -> usize {
        self.result.as_deref().map_or(0, str::len) + self.stored.map_or(0, |stored| stored.bytes as usize)
    }
}

/// A reference to a result in the home of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredResult {
    /// The key of its row.
    pub key: u64,
    /// The number of its task in the batch.
    pub number: u32,
    /// Its size.
    pub bytes: u32,
}

/// How a JSON string represents a payload that is not JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PayloadEncoding {
    /// The payload is the text of the string.
    Text,
    /// The string is the payload in Base64.
    Base64,
}

impl PayloadEncoding {
    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        match self {
            PayloadEncoding::Text => "text",
            PayloadEncoding::Base64 => "base64",
        }
    }
}

impl TaskMetadata {
    /// Whether a schedule has created the task at one of its times, and not on request.
    pub fn is_of_slot(&self) -> bool {
        self.scheduled.as_ref().is_some_and(|scheduled| scheduled.slot.is_some())
    }

    /// Returns the options to store with a task: `None` if there are none.
    pub fn stored(self) -> Option<Arc<TaskMetadata>> {
        (self != TaskMetadata::default()).then(|| Arc::new(self))
    }

    /// Returns the length of the texts.
    pub fn size(&self) -> usize {
        let progress = self.progress.as_ref().map_or(0, |progress| progress.text.len());
        let texts = [&self.trace_parent, &self.trace_state, &self.ordering_key, &self.fairness_key];
        let results = self.batch.iter().flat_map(|batch| &batch.depends_on).map(Dependency::result_bytes);
        let ErrorDetails { kind, stack } = TaskMetadata::error_details(Some(self));
        let logs = self.logs.as_deref().map_or(0, Logs::size);
        let others = [pair_bytes(&self.labels), progress, pair_bytes(&self.saved), logs, kind.len(), stack.len()];
        texts.into_iter().flatten().map(|text| text.len()).chain(results).chain(others).sum()
    }

    /// Removes the saved state from the stored options of a task.
    pub fn forget_saved(options: &mut Option<Arc<TaskMetadata>>) {
        if let Some(others) = options.take_if(|options| !options.saved.is_empty()) {
            *options = TaskMetadata { saved: BTreeMap::new(), ..Arc::unwrap_or_clone(others) }.stored();
        }
    }

    /// Raises [`BatchPart::revision`], if the task has a batch that knows its children. Returns whether it has.
    pub fn disown_children(&mut self) -> bool {
        let Some(part) = self.batch.as_mut().filter(|part| part.waits_for_room) else { return false };
        part.revision += 1;
        true
    }

    /// Sets [`BatchPart::is_detached`] in the stored options of a task.
    pub fn detach(options: &mut Option<Arc<TaskMetadata>>) {
        if let Some(part) = options.as_mut().and_then(|options| Arc::make_mut(options).batch.as_mut()) {
            part.is_detached = true;
        }
    }

    /// Returns the details of the error of a task with these options. They are empty if it has none.
    pub fn error_details(options: Option<&TaskMetadata>) -> ErrorDetails<'_> {
        options.and_then(|options| options.error.as_deref()).map(StoredDetails::borrowed).unwrap_or_default()
    }

    /// Replaces or removes the details of the error in the stored options of a task.
    pub(crate) fn set_error(options: &mut Option<Arc<TaskMetadata>>, error: Option<Box<StoredDetails>>) {
        if error.is_some() || options.as_ref().is_some_and(|options| options.error.is_some()) {
            let others = options.take().map(Arc::unwrap_or_clone).unwrap_or_default();
            *options = TaskMetadata { error, ..others }.stored();
        }
    }

    /// Returns the options as JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("options are JSON values")
    }

    /// Reads the output of [`TaskMetadata::to_json`]. An empty text stands for a task without options.
    ///
    /// # Errors
    /// This version does not know an option, or the text is not an object of options.
    pub fn from_json(text: &str) -> Result<Option<Arc<TaskMetadata>>, Malformed> {
        if text.is_empty() {
            return Ok(None);
        }
        serde_json::from_str(text).map(TaskMetadata::stored).map_err(|_| Malformed)
    }
}

/// Returns the length of the names and values.
pub(crate) fn pair_bytes(pairs: &BTreeMap<Box<str>, Box<str>>) -> usize {
    pairs.iter().map(|(name, value)| name.len() + value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_present_options_are_written_and_unknown_ones_are_refused() {
        let options = TaskMetadata { payload_encoding: Some(PayloadEncoding::Base64), ..TaskMetadata::default() };
        assert_eq!(options.to_json(), r#"{"payloadEncoding":"base64"}"#);
        assert_eq!(TaskMetadata::from_json(&options.to_json()), Ok(options.stored()));
        assert_eq!(TaskMetadata::from_json(""), Ok(None));
        assert_eq!(TaskMetadata::from_json("{}"), Ok(None));
        assert_eq!(TaskMetadata::from_json(r#"{"colour":"red"}"#), Err(Malformed));
    }
}
