//! The outcome of an attempt, as a worker reports it, and the answers of the server to a worker.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::artifact::NewArtifact;
use crate::error_detail::ErrorDetail;
use crate::json;
use crate::task::{ResultRecord, seconds};

/// The largest result that a server can be configured to accept, in bytes of JSON. The default limit is lower.
pub const RESULT_BYTES_MAX: usize = 3 << 20;

/// The longest error text that a server can be configured to keep, in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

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
    /// Creates a `Completed` outcome. A `null` result becomes `{}`. Any other value that is not an object is wrapped as
    /// `{"value": …}`.
    ///
    /// # Errors
    /// The result cannot be serialized as JSON, or contains NaN or infinity.
    pub fn completed(result: &impl Serialize) -> Result<Outcome, serde_json::Error> {
        let result = json::write(result)?;
        Ok(Outcome::Completed(match result.get().as_bytes() {
            [b'{', ..] => result,
            b"null" => RawValue::from_string("{}".into())?,
            _ => RawValue::from_string(format!("{{\"value\":{result}}}"))?,
        }))
    }

    /// The error, unless the task is completed.
    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Outcome::Completed(_) => None,
            Outcome::Failed(error) | Outcome::Retry { error, .. } => Some(error),
        }
    }
}

/// An outcome with everything that a worker reports beside it.
#[derive(Clone, Debug)]
pub(crate) struct Ending {
    pub(crate) outcome: Outcome,
    pub(crate) detail: Option<Box<ErrorDetail>>,
    pub(crate) artifacts: Vec<NewArtifact>,
}

impl Ending {
    pub(crate) fn error_type(&self) -> &str {
        self.detail.as_deref().map_or("", ErrorDetail::error_type)
    }

    pub(crate) fn error_stack(&self) -> &str {
        self.detail.as_deref().map_or("", ErrorDetail::stack)
    }
}

impl From<Outcome> for Ending {
    fn from(outcome: Outcome) -> Ending {
        Ending { outcome, detail: None, artifacts: Vec::new() }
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

impl Settled {
    /// Converts the status in an answer of the server.
    pub(crate) fn of_status(status: &str) -> Settled {
        match status {
            "requeued" => Settled::Requeued,
            "dlq" => Settled::Dead,
            "cancelled" => Settled::Cancelled,
            _ => Settled::Ended,
        }
    }
}

/// An outcome in the format of the API.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report<'a> {
    pub(crate) task_id: &'a str,
    pub(crate) lease_token: &'a str,
    pub(crate) status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(crate) artifacts: &'a [NewArtifact],
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) error_type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) error_stack: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retryable: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay_seconds: Option<f64>,
}

impl<'a> Report<'a> {
    pub(crate) fn new(task_id: &'a str, lease_token: &'a str, ending: &'a Ending) -> Report<'a> {
        let failed = Report {
            task_id,
            lease_token,
            status: "FAILED",
            result: None,
            artifacts: &ending.artifacts,
            error: ending.outcome.error().map(acceptable),
            error_type: ending.error_type(),
            error_stack: ending.error_stack(),
            retryable: None,
            delay_seconds: None,
        };
        match &ending.outcome {
            Outcome::Completed(result) => Report { status: "COMPLETED", result: Some(result), ..failed },
            Outcome::Failed(_) => failed,
            Outcome::Retry { delay, .. } => {
                Report { retryable: Some(true), delay_seconds: delay.map(seconds), ..failed }
            }
        }
    }

    /// Approximate size in a request, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let texts = [self.result.map_or("", RawValue::get), self.error.unwrap_or_default(), self.error_stack];
        200 + texts.map(str::len).iter().sum::<usize>() + self.artifacts.iter().map(NewArtifact::bytes).sum::<usize>()
    }
}

/// An error text that the server accepts: not too long, and not blank.
fn acceptable(error: &str) -> &str {
    let error = &error[..error.floor_char_boundary(ERROR_BYTES_MAX)];
    if error.trim().is_empty() { "no reason given" } else { error }
}

/// The answer to a report, of a result or of a nack.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReportAck {
    #[serde(rename = "status", deserialize_with = "settled")]
    pub(crate) settled: Settled,
    /// The time after which a requeued task is ready again.
    #[serde(default)]
    pub(crate) delay_ms: u64,
}

impl ReportAck {
    pub(crate) fn delay(self) -> Duration {
        Duration::from_millis(self.delay_ms)
    }
}

fn settled<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Settled, D::Error> {
    String::deserialize(deserializer).map(|status| Settled::of_status(&status))
}

/// The answer to a lease extension.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Extended {
    /// The remaining length of the lease, in milliseconds, counted from the time at which the request was sent.
    pub lease_ms: u64,
    /// Whether the worker is asked to stop because of a cancellation.
    #[serde(default)]
    pub cancel_requested: bool,
}

impl Report<'_> {
    /// Whether `record` is the result of this report.
    pub(crate) fn is_in(&self, record: &ResultRecord) -> bool {
        let own = self.result.map(RawValue::get);
        let shown = record.result.as_ref().map(|result| result.get());
        self.status == record.status && own == shown && self.error.unwrap_or_default() == record.error
    }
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

    /// The server refuses an empty reason, so the client replaces it.
    #[test]
    fn a_failure_has_a_reason() {
        let ending = Outcome::Retry { error: " ".into(), delay: Some(Duration::ZERO) }.into();
        let report = Report::new("t", "l", &ending);
        assert_eq!(
            serde_json::to_string(&report).unwrap(),
            concat!(
                r#"{"taskId":"t","leaseToken":"l","status":"FAILED","error":"no reason given","retryable":true,"#,
                r#""delaySeconds":0.0}"#,
            )
        );
    }
}
