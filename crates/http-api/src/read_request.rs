//! Checks the head of a request, and reads its body, within the limits of the settings.

use api::{ApiResult, Code, Problem};
use bytes::Bytes;
use config::settings::Settings;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, CONTENT_LENGTH, HOST};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Version};
use service::error::invalid_body;

use crate::pending_bodies::{PendingBodies, PendingBody};
use crate::route::{Route, SMALL_BODY_BYTES_MAX};

/// Checks what the parser does not: the size of the head, and `Host`.
pub(super) fn check_head(head: &Parts, header_bytes_max: usize) -> ApiResult<()> {
    let line = head.uri.path_and_query().map_or(0, |path| path.as_str().len());
    if line > 8 << 10 {
        return Err(Box::new(Problem::new(Code::UriTooLong, "a request line has at most 8 KiB")));
    }
    let headers: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    if headers > header_bytes_max {
        let detail = format!("all headers together have at most {header_bytes_max} bytes (http.maxHeaderBytes)");
        return Err(Box::new(Problem::new(Code::HeadersTooLarge, detail)));
    }
    check_host(head)
}

/// Checks `Host` as RFC 9112, section 3.2 demands: at most one, valid, and required in HTTP/1.1. HTTP/2 may name the
/// host in the URI instead.
fn check_host(head: &Parts) -> ApiResult<()> {
    let refused = |detail| Err(Box::new(Problem::new(Code::InvalidField, detail).field("Host")));
    let mut hosts = head.headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (None, _) if head.version == Version::HTTP_11 => refused("an HTTP/1.1 request needs the header Host"),
        (Some(_), Some(_)) => refused("the request has several Host headers"),
        (Some(host), None) if !is_host(host.as_bytes()) => {
            refused("the header Host must be a host with an optional port")
        }
        _ => Ok(()),
    }
}

/// Whether `value` is `host [":" port]`. The host may be empty, as in a request for a URI without a host.
fn is_host(value: &[u8]) -> bool {
    // The usual forms, a name or an IPv4 address, need no parser.
    let name = value.iter().take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-')).count();
    if let (1..=253, [] | [b':', ..]) = (name, &value[name..]) {
        return is_port(value.get(name + 1..).unwrap_or_default());
    }
    let Ok(authority) = Authority::try_from(value) else { return value.is_empty() };
    let port = authority.as_str().strip_prefix(authority.host());
    port.is_some_and(|port| port.is_empty() || port.as_bytes().strip_prefix(b":").is_some_and(is_port))
}

/// Whether `text` is a port, or empty.
fn is_port(text: &[u8]) -> bool {
    let add = |port: u16, digit: &u8| port.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)? as u16);
    text.iter().try_fold(0, add).is_some()
}

/// The limit of a route's body.
#[derive(Clone, Copy)]
pub(super) struct BodyLimit {
    bytes: usize,
    /// Where it comes from.
    name: &'static str,
}

impl BodyLimit {
    pub(super) fn of(route: &Route, settings: &Settings) -> BodyLimit {
        match settings.limits.body_bytes_max {
            bytes if route.has_large_body || bytes <= SMALL_BODY_BYTES_MAX => {
                BodyLimit { bytes, name: "limits.maxBodyBytes" }
            }
            _ => BodyLimit { bytes: SMALL_BODY_BYTES_MAX, name: "the limit of routes without payloads" },
        }
    }

    /// Refuses a request that announces a larger body.
    pub(super) fn check(self, headers: &HeaderMap) -> ApiResult<()> {
        let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        if length.is_some_and(|length| length > self.bytes as u64) { Err(self.exceeded()) } else { Ok(()) }
    }

    fn exceeded(self) -> Box<Problem> {
        Box::new(Problem::new(Code::BodyTooLarge, format!("a body has at most {} bytes ({})", self.bytes, self.name)))
    }
}

/// Reads a whole body.
pub(super) async fn read_body(
    settings: &Settings,
    limit: BodyLimit,
    bodies: &PendingBodies,
    headers: &HeaderMap,
    body: Incoming,
) -> ApiResult<Bytes> {
    limit.check(headers)?;
    if let Some(encoding) = headers.get(CONTENT_ENCODING)
        && !encoding.as_bytes().eq_ignore_ascii_case(b"identity")
    {
        return Err(Box::new(Problem::new(
            Code::UnsupportedEncoding,
            "compressed bodies are not supported; send the body without Content-Encoding",
        )));
    }
    let mut read = std::pin::pin!(receive(limit, bodies, body));
    // Most bodies arrive together with the head and need no timer.
    let at_once = std::future::poll_fn(|context| std::task::Poll::Ready(read.as_mut().poll(context))).await;
    match at_once {
        std::task::Poll::Ready(read) => read,
        std::task::Poll::Pending => {
            let timeout = settings.http.body_timeout.to_std();
            let late = |_| Box::new(Problem::new(Code::RequestTimeout, "the body did not arrive in time"));
            Box::pin(tokio::time::timeout(timeout, read)).await.map_err(late)?
        }
    }
}

/// Receives a body. One for which there is no room is still read to its end, so that the client receives
/// the response.
async fn receive(limit: BodyLimit, bodies: &PendingBodies, body: Incoming) -> ApiResult<Bytes> {
    let mut body = Limited::new(body, limit.bytes);
    let mut pending = Some(bodies.begin());
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| match error.is::<LengthLimitError>() {
            true => limit.exceeded(),
            false => invalid_body("the body ended early"),
        })?;
        if let Ok(piece) = frame.into_data() {
            pending = pending.and_then(|pending| pending.with(piece));
        }
    }
    pending.map(PendingBody::finish).ok_or_else(|| {
        let detail = "the server is receiving too many large requests (limits.pendingBodyBytes); retry the request";
        Box::new(Problem::new(Code::Overloaded, detail).retry_after(1000))
    })
}
