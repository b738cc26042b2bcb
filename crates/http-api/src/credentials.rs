//! The token of a request: in the header `Authorization`, or in the cookie of a dashboard.

use std::borrow::Cow;

use api::{ApiResult, Code, Problem};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use service::shards::Node;

use crate::cookies::Cookie;
use crate::headers;
use crate::site::Site;

/// The token that a request sends.
pub(crate) struct Token<'a> {
    /// The value of the header `Authorization`, or what it would be with the token of the cookie.
    pub(crate) authorization: Cow<'a, [u8]>,
    /// A browser sends a cookie by itself, so pages of other sites can cause such requests.
    pub(crate) by_cookie: bool,
}

impl<'a> Token<'a> {
    /// Returns the token in the header `Authorization`, or else in the cookie.
    pub(crate) fn of(node: &Node, head: &'a Parts) -> Option<Token<'a>> {
        if let Some(given) = head.headers.get(AUTHORIZATION) {
            return Some(Token { authorization: given.as_bytes().into(), by_cookie: false });
        }
        let token = Cookie::Token.read(node, &head.headers)?;
        Some(Token { authorization: bearer(&token).into(), by_cookie: true })
    }
}

/// Refuses a request that a page of another site may have caused. `Sec-Fetch-Site` does not help: browsers omit it
/// without TLS.
pub(crate) fn check_is_dashboard(site: &Site, head: &Parts) -> ApiResult<()> {
    let text = |name| head.headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let is_own = text(ORIGIN).is_some_and(|origin| site.is_own(origin, text(HOST).or(head.uri.host())));
    if is_own && is_from_dashboard(&head.headers) {
        return Ok(());
    }
    let detail = "with a cookie, the server accepts changes only from its own dashboard: with the header \
                  X-Codeq-UI: 1, and an Origin equal to Host or publicUrl";
    Err(Box::new(Problem::new(Code::OriginNotAllowed, detail)))
}

/// Whether a request comes from the dashboard, which names itself so that it gets no password dialog and its changes
/// are accepted.
pub(crate) fn is_from_dashboard(headers: &HeaderMap) -> bool {
    headers::first(headers, "x-codeq-ui").is_some_and(|value| value == "1")
}

/// The value of the header `Authorization` for a token.
pub(crate) fn bearer(token: &str) -> Vec<u8> {
    format!("Bearer {token}").into_bytes()
}
