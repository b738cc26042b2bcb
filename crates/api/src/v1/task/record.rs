//! A task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{RawJson, Writer};
use crate::time::Time;
use crate::v1::task::fields::{Id, Location, PayloadEncoding, State, Status};
use crate::v1::task::options::TaskOptions;

/// A task. Members that are empty or 0 are omitted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Task<'a, StateName = State> {
    /// The id. A waiting task has its reference instead: the id of its batch, a dot, and its number.
    pub id: Id,
    /// The name of the queue.
    pub command: &'a str,
    /// The payload, with its original bytes. Lists have it only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub payload: Option<RawJson<'a>>,
    /// 0 to 9; 9 is claimed first.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority: u8,
    /// The URL that receives the result.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub webhook: &'a str,
    /// The W3C trace context of the creation.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub trace_parent: &'a str,
    /// The vendor-specific part of the trace context.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub trace_state: &'a str,
    /// The state in codeQ's terms.
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub status: Status,
    /// Where codeQ would keep the task.
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub last_known_location: Location,
    /// The worker that holds the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_id: Option<&'a str>,
    /// The estimated end of the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_until: Option<Time>,
    /// The number of deliveries so far.
    #[serde(skip_serializing_if = "is_zero")]
    pub attempts: u32,
    /// The maximum number of deliveries. 0 for a waiting task that leaves it to its queue.
    pub max_attempts: u32,
    /// The error with which the task ended.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error: &'a str,
    /// Present if a worker has submitted a result.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub result_key: &'a str,
    /// The tenant.
    pub tenant_id: &'a str,
    /// The time of the creation.
    pub created_at: Time,
    /// The time of the last change of the state.
    pub updated_at: Time,
    /// The state.
    pub state: StateName,
    /// The time at which the task becomes ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_at: Option<Time>,
    /// The error of the last failed attempt, while the task has not ended.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub last_error: &'a str,
    /// The class of the exception behind `error` or `lastError`, if the worker reported it.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error_type: &'a str,
    /// The stack trace of that exception. A line in its middle says if bytes are missing.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error_stack: &'a str,
    /// The type and the message of the error in one line. Only in lists, and only if it differs from the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_summary: Option<Box<str>>,
    /// The time at which the task ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The token of the lease. Only in the response to a claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_token: Option<&'a str>,
    /// The duration of the lease. Only in the response to a claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The idempotency key.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub idempotency_key: &'a str,
    /// Present if the payload is a string that holds bytes which are not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub payload_encoding: Option<PayloadEncoding>,
    /// The size of the payload. Only in lists that omit the payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_bytes: Option<u64>,
    /// The beginning of the payload as text. Only in lists, on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_preview: Option<&'a str>,
    /// The worker that holds the task is asked to stop.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancel_requested: bool,
    /// The label of a dead letter, from the policy of its queue.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub dead_letter_topic: &'a str,
    /// The name of the schedule that created the task.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub schedule_id: &'a str,
    /// The time for which the schedule created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduled_for: Option<Time>,
    /// The result. Only in lists, on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub result: Option<RawJson<'a>>,
    /// The members that few tasks have.
    #[serde(flatten)]
    #[schemars(with = "TaskOptions<'a>")]
    #[serde(skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub options: Option<TaskOptions<'a>>,
}

impl Task<'_> {
    /// The value of `result_key`, as in codeQ.
    pub const RESULT_KEY: &'static str = "codeq:results";

    /// Appends the same bytes as [`json::append`](crate::json::append), without parsing the payload. For the
    /// responses to creates and claims.
    pub fn write(&self, out: &mut Vec<u8>) {
        let mut object = Writer::object(out);
        object.plain("id", self.id.as_str());
        object.text("command", self.command);
        if let Some(RawJson(payload)) = self.payload {
            object.raw("payload", payload);
        }
        maybe_number(&mut object, "priority", Some(self.priority.into()).filter(|priority| *priority > 0));
        maybe_text(&mut object, "webhook", self.webhook);
        maybe_text(&mut object, "traceParent", self.trace_parent);
        maybe_text(&mut object, "traceState", self.trace_state);
        object.plain("status", self.status.name());
        object.plain("lastKnownLocation", self.last_known_location.name());
        if let Some(worker) = self.worker_id {
            object.text("workerId", worker);
        }
        maybe_time(&mut object, "leaseUntil", self.lease_until);
        maybe_number(&mut object, "attempts", Some(self.attempts.into()).filter(|attempts| *attempts > 0));
        object.number("maxAttempts", self.max_attempts.into());
        maybe_text(&mut object, "error", self.error);
        maybe_text(&mut object, "resultKey", self.result_key);
        object.text("tenantId", self.tenant_id);
        object.time("createdAt", self.created_at.0);
        object.time("updatedAt", self.updated_at.0);
        object.plain("state", self.state.name());
        maybe_time(&mut object, "runAt", self.run_at);
        maybe_text(&mut object, "lastError", self.last_error);
        maybe_text(&mut object, "errorType", self.error_type);
        maybe_text(&mut object, "errorStack", self.error_stack);
        if let Some(summary) = &self.error_summary {
            object.text("errorSummary", summary);
        }
        maybe_time(&mut object, "finishedAt", self.finished_at);
        if let Some(token) = self.lease_token {
            object.text("leaseToken", token);
        }
        maybe_number(&mut object, "leaseMs", self.lease_ms);
        maybe_text(&mut object, "idempotencyKey", self.idempotency_key);
        maybe_text(&mut object, "payloadEncoding", self.payload_encoding.map_or("", PayloadEncoding::name));
        maybe_number(&mut object, "payloadBytes", self.payload_bytes);
        if let Some(preview) = self.payload_preview {
            object.text("payloadPreview", preview);
        }
        if self.cancel_requested {
            object.flag("cancelRequested", true);
        }
        maybe_text(&mut object, "deadLetterTopic", self.dead_letter_topic);
        maybe_text(&mut object, "scheduleId", self.schedule_id);
        maybe_time(&mut object, "scheduledFor", self.scheduled_for);
        if let Some(RawJson(result)) = self.result {
            object.raw("result", result);
        }
        if let Some(options) = &self.options {
            object.members(options);
        }
        object.end();
    }
}

pub(super) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

#[inline]
pub(super) fn maybe_text(object: &mut Writer<'_>, name: &str, text: &str) {
    if !text.is_empty() {
        object.text(name, text);
    }
}

#[inline]
fn maybe_number(object: &mut Writer<'_>, name: &str, number: Option<u64>) {
    if let Some(number) = number {
        object.number(name, number);
    }
}

#[inline]
fn maybe_time(object: &mut Writer<'_>, name: &str, time: Option<Time>) {
    if let Some(Time(ms)) = time {
        object.time(name, ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{self, Seconds};

    /// Returns a task with all members, or with only the required ones.
    fn task(is_full: bool) -> Task<'static> {
        let text = if is_full { "a \"text\"\n\u{8}" } else { "" };
        let time = is_full.then_some(Time(1_767_225_600_123));
        let raw = is_full.then_some(RawJson(b"{\"a\" : 1.50}"));
        Task {
            id: Id::new(*b"7b06e441-4628-8000-8000-000000030000"),
            command: text,
            payload: raw,
            priority: is_full.into(),
            webhook: text,
            trace_parent: text,
            trace_state: text,
            status: Status::InProgress,
            last_known_location: Location::InProgressSet,
            worker_id: is_full.then_some(text),
            lease_until: time,
            attempts: is_full.into(),
            max_attempts: 5,
            error: text,
            result_key: text,
            tenant_id: text,
            created_at: Time(1),
            updated_at: Time(2),
            state: State::Leased,
            run_at: time,
            last_error: text,
            error_type: text,
            error_stack: text,
            error_summary: is_full.then(|| text.into()),
            finished_at: time,
            lease_token: is_full.then_some(text),
            lease_ms: is_full.then_some(0),
            idempotency_key: text,
            payload_encoding: is_full.then_some(PayloadEncoding::Base64),
            payload_bytes: is_full.then_some(0),
            payload_preview: is_full.then_some(""),
            cancel_requested: is_full,
            dead_letter_topic: text,
            schedule_id: text,
            scheduled_for: time,
            result: raw,
            options: is_full
                .then(|| TaskOptions { attempt_timeout_seconds: Some(Seconds(1_500)), ..TaskOptions::default() }),
        }
    }

    #[test]
    fn the_writer_and_serde_give_equal_bytes() {
        for task in [task(true), task(false), Task { options: Some(TaskOptions::default()), ..task(false) }] {
            let mut by_hand = Vec::new();
            task.write(&mut by_hand);
            assert_eq!(String::from_utf8(by_hand), String::from_utf8(json::to_vec(&task)));
        }
    }
}
