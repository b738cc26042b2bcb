//! The body of every error response: the members of RFC 9457, codeQ's `error`, and our own.

use std::borrow::Cow;

use crate::Code;
use crate::json::Writer;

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

impl Problem {
    /// Creates a problem with an explanation.
    pub fn new(code: Code, detail: impl Into<String>) -> Problem {
        Problem {
            code,
            detail: detail.into(),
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
        Problem { error: Some(error.into()), ..self }
    }

    /// Sets the invalid input.
    #[must_use]
    pub fn field(self, field: impl Into<String>) -> Problem {
        Problem { field: Some(field.into()), ..self }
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

    /// Appends the response body to `out`.
    pub fn write(&self, request_id: &str, out: &mut Vec<u8>) {
        let mut body = Writer::object(out);
        body.text("type", &format!("urn:codeq:error:{}", self.code.name()));
        body.text("title", self.code.title());
        body.number("status", u64::from(self.code.status()));
        body.text("detail", &self.detail);
        body.text("error", self.error_text());
        body.text("code", self.code.name());
        body.flag("definite", self.code.is_definite());
        body.text("requestId", request_id);
        if let Some(field) = &self.field {
            body.text("field", field);
        }
        if let Some(ms) = self.retry_after_ms {
            body.number("retryAfterSeconds", ms.div_ceil(1000));
            body.number("retryAfterMs", ms);
        }
        if let Some(RateLimit { scope, operation, .. }) = self.limit {
            body.text("scope", scope);
            body.text("operation", operation);
        }
        if let Some(task_id) = &self.task_id {
            body.text("taskId", task_id);
        }
        if let Some(hint) = &self.hint {
            body.text("hint", hint);
        }
        if let Some((url, name)) = &self.leader {
            if !url.is_empty() {
                body.text("leader", url);
            }
            body.text("leaderId", name);
        }
        if !self.numbers.is_empty() {
            body.value("numbers", |out| {
                let mut numbers = Writer::object(out);
                self.numbers.iter().for_each(|(name, number)| numbers.number(name, *number));
                numbers.end();
            });
        }
        body.end();
    }

    /// Appends the error members of an item in a batch response.
    pub fn write_item(&self, item: &mut Writer<'_>) {
        item.text("error", self.error_text());
        item.text("code", self.code.name());
        item.number("status", u64::from(self.code.status()));
        item.flag("definite", self.code.is_definite());
        if let Some(task_id) = &self.task_id {
            item.text("taskId", task_id);
        }
        // codeQ's texts name the cause. The title of a code does not.
        if self.error.is_none() {
            item.text("detail", &self.detail);
            self.field.iter().for_each(|field| item.text("field", field));
        }
    }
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
            "{\"type\":\"urn:codeq:error:invalid_run_at\",\"title\":\"invalid time\",\"status\":400,\
             \"detail\":\"it is \\\"soon\\\"\",\"error\":\"invalid 'runAt'\",\"code\":\"invalid_run_at\",\"definite\":true,\
             \"requestId\":\"r1\",\"field\":\"runAt\"}"
        );
        let mut out = Vec::new();
        Problem::new(Code::Overloaded, "full").retry_after(1200).write("r2", &mut out);
        let text = String::from_utf8(out).expect("JSON is text");
        assert!(text.ends_with("\"retryAfterSeconds\":2,\"retryAfterMs\":1200}"), "{text}");
    }
}
