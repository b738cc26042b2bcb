//! Errors, grouped by what the caller should do.

use std::fmt;
use std::time::Duration;

use api::Code;
use serde::Deserialize;

/// The code of a response that is not from a codeq server, for example that of a proxy.
const UNEXPECTED_RESPONSE: &str = "unexpected_response";

/// The reason why a call failed.
///
/// `Refused`, `Unavailable` and `Unusable` are *definite*: the call had no effect. After `Unknown`, it may have had
/// one.
#[derive(Clone, Debug)]
pub enum Error {
    /// The server refused the request. It would refuse the same request again.
    Refused(Box<Problem>),
    /// No server accepted the request within the time limit. The caller may retry it. If a server answered, the text
    /// ends with its error code in parentheses.
    Unavailable(String),
    /// The client sent the request but received no usable answer. The request may have had an effect.
    Unknown(String),
    /// The client did not send the request: an endpoint, the token, a payload or another argument is invalid.
    Unusable(String),
}

impl Error {
    /// Returns true if the call certainly had no effect.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Error::Unknown(_))
    }

    /// Returns true if a server refused the request with `code`.
    pub fn is(&self, code: Code) -> bool {
        self.problem().is_some_and(|problem| problem.code == code.name())
    }

    /// Returns the server's error response if it refused the request.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Error::Refused(problem) => Some(problem),
            _ => None,
        }
    }

    /// Returns the server's error code. If no server answered, returns `unavailable`, and `invalid_argument` if the
    /// client did not send the request. A response that is not from a codeq server has `unexpected_response`.
    pub fn code(&self) -> &str {
        match self {
            Error::Refused(problem) => &problem.code,
            Error::Unavailable(why) => {
                let known = Code::ALL.iter().map(|code| code.name());
                known.chain([UNEXPECTED_RESPONSE]).find(|code| Some(*code) == code_in(why)).unwrap_or("unavailable")
            }
            Error::Unknown(why) if code_in(why) == Some(UNEXPECTED_RESPONSE) => UNEXPECTED_RESPONSE,
            Error::Unknown(_) => "unavailable",
            Error::Unusable(_) => "invalid_argument",
        }
    }

    /// Returns the refusal of a call that ends without capacity, if that is the reason.
    pub(crate) fn lack_of_capacity(&self) -> Option<&Problem> {
        self.problem().filter(|problem| problem.lacks_capacity())
    }

    /// The error for a call that no server answered.
    pub(crate) fn unanswered(why: impl fmt::Display) -> Error {
        Error::Unavailable(format!("no server answers: {why}"))
    }

    /// The error for a call that servers could not accept, for example because their disks are full. `problem`: the
    /// last answer.
    pub(crate) fn unavailable(problem: &Problem) -> Error {
        Error::Unavailable(problem.to_string())
    }

    /// The error for a successful response whose body is not what the route returns.
    pub(crate) fn unexpected(status: u16, why: impl fmt::Display) -> Error {
        Error::Unknown(format!("status {status}, invalid response body: {why} ({UNEXPECTED_RESPONSE})"))
    }

    pub(crate) fn unusable(what: &str, why: impl fmt::Display) -> Error {
        Error::Unusable(format!("{what}: {why}"))
    }
}

/// Returns the error code in the last parentheses of `text`.
fn code_in(text: &str) -> Option<&str> {
    text.rsplit_once('(').and_then(|(_, last)| last.split([',', ')']).next())
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Refused(problem) => problem.fmt(f),
            Error::Unavailable(why) => f.write_str(why),
            Error::Unknown(why) => write!(f, "the outcome is unknown, the request may have taken effect: {why}"),
            Error::Unusable(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}

/// The body of an error response. Codes unknown to this version are kept as received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// The error code, for programs. See [`Code::name`].
    pub code: String,
    /// The cause and the remedy, for people.
    pub detail: String,
    /// The fixed description of the error code.
    pub error: String,
    /// Whether the request certainly had no effect.
    pub definite: bool,
    /// The invalid input, as a dotted path.
    pub field: Option<String>,
    /// The remedy for the operator.
    pub hint: Option<String>,
    /// The task to which the idempotency key is bound.
    pub task_id: Option<String>,
    /// The id of the request in the server's log.
    pub request_id: String,
    /// Time after which the client may retry, in milliseconds.
    retry_after_ms: Option<u64>,
}

impl Problem {
    /// Parses an error response. Returns `None` if it is not from a codeq server.
    pub(crate) fn read(status: u16, body: &[u8]) -> Option<Problem> {
        let problem: Problem = serde_json::from_slice(body).ok()?;
        (!problem.code.is_empty()).then_some(Problem { status, ..problem })
    }

    /// A refusal that is not from a codeq server.
    pub(crate) fn foreign(status: u16, detail: String) -> Problem {
        Problem { status, code: UNEXPECTED_RESPONSE.into(), detail, definite: true, ..Problem::default() }
    }

    /// Whether another endpoint may accept the request that this one would refuse again. One that is too large must
    /// become smaller instead.
    pub(crate) fn is_local(&self) -> bool {
        self.is_final() && (self.status < 400 || self.code == UNEXPECTED_RESPONSE && self.status != 413)
    }

    /// Whether the server refuses the request until other tasks have ended or were deleted.
    pub(crate) fn lacks_capacity(&self) -> bool {
        [Code::NoSpace, Code::QuotaExceeded, Code::QueueFull].iter().any(|code| self.code == code.name())
    }

    /// The description of the error.
    pub(crate) fn text(&self) -> &str {
        if self.detail.is_empty() { &self.error } else { &self.detail }
    }

    /// Returns the time after which the client may retry, if the server named one.
    pub fn retry_after(&self) -> Option<Duration> {
        self.retry_after_ms.map(Duration::from_millis)
    }

    /// Whether the same request would be refused again, regardless of the server's current state.
    pub(crate) fn is_final(&self) -> bool {
        // A proxy answers 404 while it has no route to the server.
        let lacks_route = self.status == 404 && self.code == UNEXPECTED_RESPONSE;
        self.definite && !lacks_route && !matches!(self.status, 408 | 429 | 503 | 507)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}", self.text(), self.code)?;
        if let Some(field) = &self.field {
            write!(f, ", field {field}")?;
        }
        f.write_str(")")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response of another server is not parsed as a problem. An error code of a later version is.
    #[test]
    fn a_problem_is_read_as_it_was_sent() {
        let body = br#"{"type":"urn:codeq:error:overloaded","status":503,"detail":"full","error":"x",
            "code":"overloaded","definite":true,"retryAfterMs":1200,"leader":"http://b"}"#;
        let problem = Problem::read(503, body).expect("it is one");
        assert_eq!(problem.retry_after(), Some(Duration::from_millis(1200)));
        assert!(!problem.is_final());
        assert_eq!(problem.to_string(), "full (overloaded)");
        let later = Problem::read(409, br#"{"code":"of_tomorrow","definite":true,"error":"no"}"#).expect("it is one");
        assert!(later.is_final());
        assert_eq!(later.to_string(), "no (of_tomorrow)");
        for foreign in [&b"<html>502 Bad Gateway</html>"[..], b"{}", b"", b"{\"error\":\"x\"}"] {
            assert_eq!(Problem::read(502, foreign), None);
        }
    }
}
