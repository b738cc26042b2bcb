//! The token of a request: in the header `Authorization`, or in the cookie of a dashboard.

use std::borrow::Cow;

use api::{ApiResult, Code, Problem};
use auth::{Access, Authenticator, Credentials};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use service::shards::Node;
use transport::Source;

use crate::call::{Call, named_tenant};
use crate::cookies::Cookie;
use crate::headers;
use crate::site::Site;
use crate::state::HttpState;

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

/// Checks further rights of an authenticated request.
pub(crate) struct Rights<'a> {
    auth: &'a Authenticator,
    authorization: Option<Cow<'a, [u8]>>,
    tenant: Option<String>,
    from: Source,
}

impl<'a> Rights<'a> {
    /// Returns the rights of the token that `call` sends.
    pub(crate) fn of(state: &'a HttpState, call: &'a Call) -> Rights<'a> {
        let authorization = Token::of(state.node(), &call.head).map(|token| token.authorization);
        let tenant = named_tenant(&call.head).map(|tenant| tenant.to_string());
        Rights { auth: &state.auth, authorization, tenant, from: call.from }
    }

    /// Returns the rights of a token that a client offers in a body.
    pub(crate) fn of_token(auth: &'a Authenticator, token: &str, from: Source) -> Rights<'a> {
        Rights { auth, authorization: Some(bearer(token).into()), tenant: None, from }
    }

    pub(crate) fn credentials(&self) -> Credentials<'_> {
        Credentials {
            authorization: self.authorization.as_deref(),
            tenant: self.tenant.as_deref(),
            from: self.from.address(),
        }
    }

    /// Returns why the token does not permit `access`. `None`: it does.
    pub(crate) fn refusal(&self, access: Access) -> Option<String> {
        let checked = match self.authorization {
            None if self.from == Source::Socket => self.auth.owner(access, self.tenant.as_deref()).map(drop),
            _ => self.auth.allows(access, &self.credentials()),
        };
        checked.err().map(|problem| problem.detail)
    }
}

/// Why a token without a tenant cannot read tasks and queues.
pub(crate) const NO_TENANT: &str = "the token belongs to no tenant; an operator can name one with the parameter tenant";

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

fn bearer(token: &str) -> Vec<u8> {
    format!("Bearer {token}").into_bytes()
}
