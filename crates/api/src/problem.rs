//! The body of every error response: the members of RFC 9457, codeQ's `error`, and our own.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use crate::code::Code;
use crate::json;
use crate::names::Mistake;

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Error code, for programs.
    pub code: Code,
    /// Explanation and advice, for people. Contains no secrets or internal addresses.
    pub detail: String,
    /// codeQ's text for this error. `None`: the title of the code is used.
    pub error: Option<Cow<'static, str>>,
    /// The invalid input, as a dotted path.
    pub field: Option<String>,
    /// Delay before a retry, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// The task that an idempotency key is bound to.
    pub task_id: Option<String>,
    /// URL at which to repeat the request.
    pub location: Option<String>,
    /// Advice for the operator.
    pub hint: Option<String>,
    /// URL and name of the leader.
    pub leader: Option<(String, String)>,
    /// The numbers behind a refused membership change, by name.
    pub numbers: Vec<(&'static str, u64)>,
    /// The rate limit that the request exceeded.
    pub limit: Option<RateLimit>,
}

/// A rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Name of the bucket.
    pub scope: &'static str,
    /// Kind of the request.
    pub operation: &'static str,
    /// Number of requests that the limit allows in a minute.
    pub per_minute: u64,
}

/// Maximum length of a text of a problem, in bytes. It can repeat a value of the request, and can go into the log.
const TEXT_BYTES_MAX: usize = 2_000;

/// Replaces the middle of a text that is too long by `…`.
fn shortened(text: String) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text;
    }
    let half = TEXT_BYTES_MAX / 2;
    format!("{}…{}", &text[..text.floor_char_boundary(half)], &text[text.ceil_char_boundary(text.len() - half)..])
}

impl Problem {
    /// Creates a problem with an explanation.
    pub fn new(code: Code, detail: impl Into<String>) -> Problem {
        Problem {
            code,
            detail: shortened(detail.into()),
            error: None,
            field: None,
            retry_after_ms: None,
            task_id: None,
            location: None,
            hint: None,
            leader: None,
            numbers: Vec::new(),
            limit: None,
        }
    }

    /// Sets codeQ's text.
    #[must_use]
    pub fn error(self, error: impl Into<Cow<'static, str>>) -> Problem {
        let error = match error.into() {
            Cow::Owned(text) => shortened(text).into(),
            fixed @ Cow::Borrowed(_) => fixed,
        };
        Problem { error: Some(error), ..self }
    }

    /// Sets the invalid input.
    #[must_use]
    pub fn field(self, field: impl Into<String>) -> Problem {
        Problem { field: Some(shortened(field.into())), ..self }
    }

    /// Sets the delay before a retry, in milliseconds.
    #[must_use]
    pub fn retry_after(self, ms: u64) -> Problem {
        Problem { retry_after_ms: Some(ms), ..self }
    }

    /// codeQ's text, or the title of the code.
    pub fn error_text(&self) -> &str {
        self.error.as_deref().unwrap_or(self.code.title())
    }

    /// Returns the body of the response.
    pub fn body<'a>(&'a self, request_id: &'a str) -> ProblemBody<'a> {
        ProblemBody {
            kind: format!("urn:codeq:error:{}", self.code.name()),
            title: self.code.title(),
            status: self.code.status(),
            detail: &self.detail,
            error: self.error_text(),
            code: self.code.name(),
            definite: self.code.is_definite(),
            request_id,
            field: self.field.as_deref(),
            retry_after_seconds: self.retry_after_ms.map(|ms| ms.div_ceil(1000)),
            retry_after_ms: self.retry_after_ms,
            scope: self.limit.map(|limit| limit.scope),
            operation: self.limit.map(|limit| limit.operation),
            task_id: self.task_id.as_deref(),
            hint: self.hint.as_deref(),
            leader: self.leader.as_ref().map(|(url, _)| url.as_str()).filter(|url| !url.is_empty()),
            leader_id: self.leader.as_ref().map(|(_, name)| name.as_str()),
            numbers: &self.numbers,
        }
    }

    /// Returns the members with which an item of a response reports this problem.
    pub fn item(&self) -> ItemProblem<'_> {
        // codeQ's texts name the cause. The title of a code does not.
        let needs_detail = self.error.is_none();
        ItemProblem {
            error: self.error_text(),
            code: self.code.name(),
            status: self.code.status(),
            definite: self.code.is_definite(),
            task_id: self.task_id.as_deref(),
            detail: needs_detail.then_some(&self.detail),
            field: self.field.as_deref().filter(|_| needs_detail),
        }
    }

    /// Appends the response body to `out`.
    pub fn write(&self, request_id: &str, out: &mut Vec<u8>) {
        json::append(&self.body(request_id), out);
    }
}

impl Mistake {
    /// Returns the refusal of the name.
    pub fn problem(&self) -> Box<Problem> {
        Box::new(Problem::new(Code::InvalidField, self.to_string()).field(&*self.name))
    }
}

/// An error, in the format of RFC 9457.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
// Some routes below `/cluster/` send only these three members.
#[schemars(rename = "Problem", extend("required" = ["status", "error", "code"]))]
pub struct ProblemBody<'a> {
    /// The code as a URN.
    #[serde(rename = "type")]
    pub kind: String,
    /// The title of the code.
    pub title: &'a str,
    /// The HTTP status.
    pub status: u16,
    /// Explanation and advice, for people.
    pub detail: &'a str,
    /// codeQ's text for this error, or the title.
    pub error: &'a str,
    /// The stable code, for programs. Later versions can add codes.
    #[schemars(extend("examples" = Code::ALL.iter().map(|code| code.name()).collect::<Vec<_>>()))]
    pub code: &'a str,
    /// Whether it is certain that the request had no effect.
    pub definite: bool,
    /// The id under which the server's log has the request.
    pub request_id: &'a str,
    /// The invalid input, as a dotted path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<&'a str>,
    /// Delay before a retry, rounded up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_seconds: Option<u64>,
    /// Delay before a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// The rate limit that the request exceeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<&'a str>,
    /// The kind of request that this rate limit counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<&'a str>,
    /// The task that the idempotency key is bound to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<&'a str>,
    /// Advice for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<&'a str>,
    /// The URL of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<&'a str>,
    /// The name of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_id: Option<&'a str>,
    /// The numbers behind a refused membership change, by name.
    #[serde(skip_serializing_if = "<[_]>::is_empty", serialize_with = "in_order")]
    #[schemars(with = "std::collections::BTreeMap<String, u64>")]
    pub numbers: &'a [(&'static str, u64)],
}

/// The error of one item in a request that has several.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ItemProblem<'a> {
    /// codeQ's text for this error, or the title of the code.
    pub error: &'a str,
    /// The stable code, for programs.
    pub code: &'a str,
    /// The HTTP status that a request with only this item would have had.
    pub status: u16,
    /// Whether it is certain that the item had no effect.
    pub definite: bool,
    /// The task that the error is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<&'a str>,
    /// Explanation and advice, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<&'a str>,
    /// The invalid input, as a dotted path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<&'a str>,
}

/// A part of an accepted request that the server changed or ignored.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Warning<'a> {
    /// The field, as a dotted path.
    pub field: &'a str,
    /// What the server did instead, and why.
    pub detail: &'a str,
}

/// Writes pairs as the members of an object.
fn in_order<S: Serializer>(members: &[(&str, u64)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(members.iter().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_has_all_members_it_needs_and_no_others() {
        let mut out = Vec::new();
        Problem::new(Code::InvalidRunAt, "it is \"soon\"")
            .error("invalid 'runAt'")
            .field("runAt")
            .write("r1", &mut out);
        let text = String::from_utf8(out).expect("JSON is text");
        assert_eq!(
            text,
            "{\"type\":\"urn:codeq:error:invalid_run_at\",\"title\":\"invalid time\",\"status\":400,\"detail\":\"it is \
             \\\"soon\\\"\",\"error\":\"invalid \
             'runAt'\",\"code\":\"invalid_run_at\",\"definite\":true,\"requestId\":\"r1\",\"field\":\"runAt\"}"
        );
        let mut out = Vec::new();
        Problem::new(Code::Overloaded, "full").retry_after(1200).write("r2", &mut out);
        let text = String::from_utf8(out).expect("JSON is text");
        assert!(text.ends_with("\"retryAfterSeconds\":2,\"retryAfterMs\":1200}"), "{text}");
    }
}
