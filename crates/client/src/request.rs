//! Requests: those that a program builds for any route, and the form in which the client sends and retries them.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Method, Request};
use serde::Serialize;
use tokio::time::Instant;

use crate::connection::Answer;
use crate::error::Error;
use crate::key::idempotency_key;
use crate::repeat::Repeat;

/// Name and version of this library.
pub(crate) const USER_AGENT_NAME: &str = concat!("codeq-rust/", env!("CARGO_PKG_VERSION"));

/// A request to any route.
#[derive(Clone, Debug)]
pub struct AnyRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Bytes,
    pub(crate) repeat: Repeat,
    pub(crate) wait: Duration,
}

/// A request with its retry policy.
pub(crate) struct Call {
    pub(crate) request: Request<Bytes>,
    pub(crate) repeat: Repeat,
    /// Time that the server may hold the request, in addition to the response timeout.
    pub(crate) wait: Duration,
    /// Time for retries, which never ends an attempt. `None` uses the client's patience, which may do so.
    pub(crate) patience: Option<Duration>,
    /// The time from which the patience counts.
    pub(crate) begun: Instant,
    /// Whether a lack of capacity ends the call with [`Error::Refused`], because the caller retries it.
    pub(crate) ends_without_capacity: bool,
}

/// The result of a call.
pub(crate) struct CallResult {
    pub(crate) outcome: Result<Answer, Error>,
    /// Whether an attempt before the last one may have had an effect.
    pub(crate) maybe_done: bool,
}

impl AnyRequest {
    /// Creates a GET request. `path` begins with a slash and may contain a query string.
    pub fn get(path: &str) -> AnyRequest {
        AnyRequest { method: Method::GET, ..AnyRequest::post(path, Bytes::new(), Repeat::Always) }
    }

    /// Creates a POST request. `repeat` says whether the client may retry it after a lost answer.
    pub fn post(path: &str, body: impl Into<Bytes>, repeat: Repeat) -> AnyRequest {
        AnyRequest {
            method: Method::POST,
            path: path.to_owned(),
            headers: Vec::new(),
            body: body.into(),
            repeat,
            wait: Duration::ZERO,
        }
    }

    /// Creates a PATCH request. `repeat` says whether the client may retry it after a lost answer.
    pub fn patch(path: &str, body: impl Into<Bytes>, repeat: Repeat) -> AnyRequest {
        AnyRequest { method: Method::PATCH, ..AnyRequest::post(path, body, repeat) }
    }

    /// Creates a PUT request. [`Client::upload`](crate::Client::upload) supplies the body.
    pub fn put(path: &str) -> AnyRequest {
        AnyRequest { method: Method::PUT, ..AnyRequest::post(path, Bytes::new(), Repeat::IfDefinite) }
    }

    /// Creates a DELETE request. `repeat` says whether the client may retry it after a lost answer.
    pub fn delete(path: &str, repeat: Repeat) -> AnyRequest {
        AnyRequest { method: Method::DELETE, ..AnyRequest::post(path, Bytes::new(), repeat) }
    }

    /// Sets the body.
    #[must_use]
    pub fn body(self, body: impl Into<Bytes>) -> AnyRequest {
        AnyRequest { body: body.into(), ..self }
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> AnyRequest {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the time that the request asks the server to wait before it answers. The response timeout is extended by
    /// `wait`.
    #[must_use]
    pub fn waiting(self, wait: Duration) -> AnyRequest {
        AnyRequest { wait, ..self }
    }
}

impl Call {
    /// Sets the time that the server may hold the request before it answers.
    pub(crate) fn waiting(mut self, wait: Duration) -> Call {
        self.wait = wait;
        self
    }

    pub(crate) fn header(&mut self, name: HeaderName, value: HeaderValue) {
        self.request.headers_mut().insert(name, value);
    }

    /// Adds an idempotency key, so that a repeated call has no further effect.
    pub(crate) fn keyed(mut self) -> Call {
        let key = HeaderValue::try_from(idempotency_key()).expect("a generated key consists of digits and letters");
        self.header(HeaderName::from_static("idempotency-key"), key);
        self
    }
}

pub(crate) fn body(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("request bodies have string keys").into()
}

/// Percent-encodes `segment` for use as one segment of a path.
pub fn path_segment(segment: &str) -> String {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~:".contains(byte);
    let bytes = segment.bytes();
    bytes.map(|byte| if plain(&byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_cannot_leave_its_place() {
        assert_eq!(path_segment("a/../b?c=%20 ü"), "a%2F..%2Fb%3Fc%3D%2520%20%C3%BC");
        assert_eq!(path_segment("mail:eu.west-1_x"), "mail:eu.west-1_x");
    }
}
