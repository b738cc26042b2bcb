//! Responses and their common headers.

use std::borrow::Cow;

use api::problem::RateLimit;
use api::{Code, Problem};
use base::Position;
use bytes::Bytes;
use cluster::http::{Form, HttpAnswer};
use data_encoding::HEXLOWER;
use hyper::Response;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName, HeaderValue,
    LINK, LOCATION, RETRY_AFTER, SET_COOKIE, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use service::artifacts::BYTES;
use service::reading::LastContact;
use service::room::Reservation;
use sha2::{Digest, Sha256};
use transport::{Body, Pieces};

use crate::pending_bodies::UNCOUNTED_MAX;
use crate::prefer::Return;

/// An HTTP response with a body.
pub(crate) type HttpResponse = Response<Body>;

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const CODEQ_POSITION: HeaderName = HeaderName::from_static("codeq-position");
const CODEQ_SERVED_BY: HeaderName = HeaderName::from_static("codeq-served-by");
const CODEQ_CONSISTENCY: HeaderName = HeaderName::from_static("codeq-consistency");
const CODEQ_LAST_CONTACT: HeaderName = HeaderName::from_static("codeq-last-contact-ms");
const CODEQ_MISSING: HeaderName = HeaderName::from_static("codeq-missing");
const IDEMPOTENCY_REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");
const PROBLEM: HeaderValue = HeaderValue::from_static("application/problem+json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");
const OWN_CONTENT_ONLY: HeaderValue =
    HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; base-uri 'none'");
const LINES: HeaderValue = HeaderValue::from_static("application/x-ndjson");
const METRICS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
const EVENTS: HeaderValue = HeaderValue::from_static("text/event-stream");
const TAR: HeaderValue = HeaderValue::from_static("application/x-tar");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
const RATE_LIMIT: HeaderName = HeaderName::from_static("ratelimit");
const RATE_LIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
const MINIMAL: HeaderValue = HeaderValue::from_static("return=minimal");
const STALE: HeaderValue = HeaderValue::from_static("stale");
const TRUE: HeaderValue = HeaderValue::from_static("true");
/// The supported authentication schemes. For `Basic`, a browser prompts its user for a password, which is the token.
const BASIC: HeaderValue = HeaderValue::from_static("Basic realm=\"codeq\"");
const BEARER: HeaderValue = HeaderValue::from_static("Bearer realm=\"codeq\"");
const BEARER_REFUSED: HeaderValue = HeaderValue::from_static("Bearer realm=\"codeq\", error=\"invalid_token\"");

/// The response of a route.
#[derive(Debug)]
pub(crate) struct Reply {
    status: u16,
    kind: Kind,
    form: Return,
    body: Vec<u8>,
    positions: Vec<Position>,
    /// Boxed, because a response is moved many times on its way to the connection.
    rare: Option<Box<Rare>>,
}

/// The parts that most responses lack.
#[derive(Debug, Default)]
struct Rare {
    /// A streamed body that replaces the complete one.
    pieces: Option<Pieces>,
    /// The memory of the body.
    room: Reservation,
    /// The body of the request, if this one repeats large parts of it.
    request: Bytes,
    replayed: bool,
    /// The age of the data, unless the read was linearizable.
    age: Option<LastContact>,
    /// Names of the nodes that did not respond.
    missing: Vec<String>,
    /// Path and query of the next page of a list.
    next: Option<String>,
    /// Path of the created resource, or of another page.
    location: Option<String>,
    /// Further headers.
    headers: Vec<(HeaderName, HeaderValue)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Json,
    Text,
    Html,
    Lines,
    Metrics,
    Problem,
    Tar,
    Events,
    /// A file of this media type.
    File(&'static str),
    Empty,
}

/// Converts a response of the cluster's own pages.
impl From<HttpAnswer> for Reply {
    fn from(made: HttpAnswer) -> Reply {
        let kind = match made.content_type.split_once(';').map_or(made.content_type, |(kind, _)| kind) {
            "application/json" => Kind::Json,
            "application/problem+json" => Kind::Problem,
            "application/x-ndjson" => Kind::Lines,
            _ => Kind::Text,
        };
        let mut answer = Reply::new(made.status, kind, made.body);
        answer.rare().missing = made.missing;
        answer
    }
}

impl Reply {
    /// A JSON response whose body `write` appends.
    pub(crate) fn json(status: u16, write: impl FnOnce(&mut Vec<u8>)) -> Reply {
        let mut body = Vec::with_capacity(512);
        write(&mut body);
        Reply::of_json(status, body)
    }

    /// A JSON response.
    pub(crate) fn of(status: u16, body: &impl serde::Serialize) -> Reply {
        Reply::of_json(status, api::json::to_vec(body))
    }

    /// A JSON response with this body.
    pub(crate) fn of_json(status: u16, body: Vec<u8>) -> Reply {
        Reply::new(status, Kind::Json, body)
    }

    /// A response without a body.
    pub(crate) fn empty(status: u16) -> Reply {
        Reply::new(status, Kind::Empty, Vec::new())
    }

    /// A plain text response, for people and probes.
    pub(crate) fn text(status: u16, text: impl Into<String>) -> Reply {
        Reply::new(status, Kind::Text, text.into().into_bytes())
    }

    /// An HTML page. Its content security policy forbids it to load other resources.
    pub(crate) fn html(text: String) -> Reply {
        Reply::new(200, Kind::Html, text.into_bytes())
    }

    /// A complete file.
    pub(crate) fn file_of(media_type: &'static str, content: Vec<u8>) -> Reply {
        Reply::new(200, Kind::File(media_type), content)
    }

    /// Metrics in Prometheus' text format.
    pub(crate) fn metrics(text: String) -> Reply {
        Reply::new(200, Kind::Metrics, text.into_bytes())
    }

    /// A tar file that the server creates while it sends it. `name` is the suggested file name.
    pub(crate) fn file(name: &str, pieces: Pieces) -> Reply {
        let disposition = HeaderValue::try_from(format!("attachment; filename=\"{name}\""));
        let disposition =
            disposition.expect("file names consist of node names and numbers, which are valid in headers");
        Reply::long(Kind::Tar, pieces).headers([(CONTENT_DISPOSITION, disposition)])
    }

    /// A stream that has no fixed end.
    pub(crate) fn stream(form: Form, pieces: Pieces) -> Reply {
        let kind = match form {
            Form::Lines => Kind::Lines,
            Form::Events => Kind::Events,
        };
        Reply::long(kind, pieces)
    }

    /// The content of an artifact. Browsers must not interpret it, because a worker chose it.
    pub(crate) fn artifact(media_type: &str, content: Vec<u8>) -> Reply {
        let digest = HEXLOWER.encode(&Sha256::digest(&content)[..16]);
        let etag = HeaderValue::try_from(format!("\"{digest}\"")).expect("hexadecimal digits");
        let headers = [
            (CONTENT_TYPE, HeaderValue::try_from(media_type).unwrap_or(HeaderValue::from_static(BYTES))),
            (CONTENT_DISPOSITION, HeaderValue::from_static("attachment")),
            (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
            (CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox")),
            (ETAG, etag),
        ];
        Reply::new(200, Kind::Empty, content).headers(headers)
    }

    fn new(status: u16, kind: Kind, body: Vec<u8>) -> Reply {
        Reply { status, kind, form: Return::Representation, body, positions: Vec::new(), rare: None }
    }

    fn long(kind: Kind, pieces: Pieces) -> Reply {
        let mut answer = Reply::new(200, kind, Vec::new());
        answer.rare().pieces = Some(pieces);
        answer
    }

    /// Returns the body, if it is a file that is sent after the handler has returned.
    pub(crate) fn download(&mut self) -> Option<&mut Pieces> {
        self.rare.as_mut()?.pieces.as_mut().filter(|pieces| pieces.left.is_some())
    }

    fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    /// Adds the log position that the response reflects.
    pub(crate) fn at(mut self, position: Position) -> Reply {
        self.positions.push(position);
        self
    }

    /// Adds the log positions of several shards that the response reflects.
    pub(crate) fn at_all(mut self, positions: impl IntoIterator<Item = Position>) -> Reply {
        self.positions.extend(positions);
        self
    }

    /// Marks the response as a replay: it shows the task that an earlier request created.
    pub(crate) fn replayed(mut self) -> Reply {
        self.rare().replayed = true;
        self
    }

    /// States the form of the body, so that the response confirms a preference of the client.
    pub(crate) fn in_form(mut self, form: Return) -> Reply {
        self.form = form;
        self
    }

    /// Adds the age of data that was read without the leader.
    pub(crate) fn age(mut self, age: Option<LastContact>) -> Reply {
        if age.is_some() {
            self.rare().age = age;
        }
        self
    }

    /// Keeps `room` reserved until the body is sent.
    pub(crate) fn within(mut self, room: &Reservation) -> Reply {
        if room.is_counted() {
            self.rare().room = room.clone();
        }
        self
    }

    /// Lets the body of the request count until a large response is sent, which repeats its payloads or results.
    pub(crate) fn repeating(mut self, request: &Bytes) -> Reply {
        if self.body.len() > UNCOUNTED_MAX {
            self.rare().request = request.clone();
        }
        self
    }

    /// Adds the path and query of the next page.
    pub(crate) fn link(mut self, next: Option<String>) -> Reply {
        if next.is_some() {
            self.rare().next = next;
        }
        self
    }

    /// Moves the link to the next page below the path where the client sees this server.
    pub(crate) fn below<'a>(mut self, prefix: impl FnOnce() -> Cow<'a, str>) -> Reply {
        if let Some(Rare { next: Some(next), .. }) = self.rare.as_deref_mut() {
            next.insert_str(0, &prefix());
        }
        self
    }

    /// Adds headers. They replace those that the server sets by itself.
    pub(crate) fn headers(mut self, headers: impl IntoIterator<Item = (HeaderName, HeaderValue)>) -> Reply {
        self.rare().headers.extend(headers);
        self
    }

    /// Adds the path of the created resource, or of another page.
    pub(crate) fn location(mut self, path: String) -> Reply {
        self.rare().location = Some(path);
        self
    }

    /// Changes the body of a JSON response.
    pub(crate) fn map_json(mut self, change: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Reply {
        if self.kind == Kind::Json {
            self.body = change(self.body);
        }
        self
    }

    /// The log positions that the response reflects.
    pub(crate) fn positions(&self) -> &[Position] {
        &self.positions
    }

    /// Builds the HTTP response with all headers. `node` is the name of the node that executed the request.
    pub(crate) fn into_response(self, request_id: HeaderValue, node: &HeaderValue, is_api: bool) -> HttpResponse {
        let body = match self.rare.as_deref() {
            Some(Rare { room, request, .. }) if room.is_counted() || !request.is_empty() => {
                Bytes::from_owner(ReservedBody::new(self.body, room.clone(), request.clone()))
            }
            _ => Bytes::from(self.body),
        };
        let mut response = Response::new(Body::Whole(Some(body).filter(|body| !body.is_empty())));
        *response.status_mut() = hyper::StatusCode::from_u16(self.status).expect("routes use valid status codes");
        let headers = response.headers_mut();
        match self.kind {
            Kind::Json => headers.insert(CONTENT_TYPE, JSON),
            Kind::Problem => headers.insert(CONTENT_TYPE, PROBLEM),
            Kind::Text => headers.insert(CONTENT_TYPE, TEXT),
            Kind::Html => {
                headers.insert(CONTENT_SECURITY_POLICY, OWN_CONTENT_ONLY);
                headers.insert(CACHE_CONTROL, NO_STORE);
                headers.insert(CONTENT_TYPE, HTML)
            }
            Kind::Lines => headers.insert(CONTENT_TYPE, LINES),
            Kind::Metrics => headers.insert(CONTENT_TYPE, METRICS),
            Kind::Tar => headers.insert(CONTENT_TYPE, TAR),
            Kind::File(media_type) => headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type)),
            Kind::Events => {
                headers.insert(CACHE_CONTROL, NO_STORE);
                headers.insert(CONTENT_TYPE, EVENTS)
            }
            Kind::Empty => None,
        };
        headers.insert(X_REQUEST_ID, request_id);
        headers.insert(CODEQ_SERVED_BY, node.clone());
        if is_api {
            headers.insert(CACHE_CONTROL, NO_STORE);
        }
        if !self.positions.is_empty() {
            headers.insert(CODEQ_POSITION, joined(&self.positions));
        }
        if self.form == Return::Minimal {
            headers.insert(PREFERENCE_APPLIED, MINIMAL);
        }
        if let Some(rare) = self.rare {
            rare.add_to(&mut response);
        }
        response
    }
}

/// A body that frees its room when the connection has written it.
struct ReservedBody {
    bytes: Vec<u8>,
    _room: Reservation,
    _request: Bytes,
}

impl ReservedBody {
    fn new(mut bytes: Vec<u8>, room: Reservation, request: Bytes) -> ReservedBody {
        bytes.shrink_to_fit();
        room.shrink_to(bytes.len());
        ReservedBody { bytes, _room: room, _request: request }
    }
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Rare {
    fn add_to(self, response: &mut HttpResponse) {
        if let Some(pieces) = self.pieces {
            *response.body_mut() = Body::Pieces(pieces);
        }
        let headers = response.headers_mut();
        if let Some(link) = self.next.and_then(|next| HeaderValue::try_from(format!("<{next}>; rel=\"next\"")).ok()) {
            headers.insert(LINK, link);
        }
        if let Some(location) = self.location.and_then(|path| HeaderValue::try_from(path).ok()) {
            headers.insert(LOCATION, location);
        }
        if self.replayed {
            headers.insert(IDEMPOTENCY_REPLAYED, TRUE);
        }
        if !self.missing.is_empty()
            && let Ok(missing) = HeaderValue::try_from(self.missing.join(","))
        {
            headers.insert(CODEQ_MISSING, missing);
        }
        if let Some(LastContact(ago)) = self.age {
            headers.insert(CODEQ_CONSISTENCY, STALE);
            if let Some(ago) = ago {
                headers.insert(CODEQ_LAST_CONTACT, HeaderValue::from(ago.0));
            }
        }
        for (name, value) in self.headers {
            if name == SET_COOKIE {
                headers.append(name, value);
            } else {
                headers.insert(name, value);
            }
        }
    }
}

fn joined(positions: &[Position]) -> HeaderValue {
    let mut text = Vec::with_capacity(24 * positions.len());
    for (place, position) in positions.iter().enumerate() {
        if place > 0 {
            text.push(b',');
        }
        api::json::write_number(u64::from(position.shard.0), &mut text);
        text.push(b':');
        api::json::write_number(position.term.0, &mut text);
        text.push(b':');
        api::json::write_number(position.index.0, &mut text);
    }
    HeaderValue::try_from(text).expect("digits, colons and commas")
}

/// Builds the response for a problem.
pub(crate) fn problem_response(
    problem: &Problem,
    request_id: HeaderValue,
    node: &HeaderValue,
    is_api: bool,
    allow: Option<&str>,
) -> HttpResponse {
    let mut body = Vec::with_capacity(512);
    problem.write(request_id.to_str().unwrap_or_default(), &mut body);
    let mut answer = Reply::new(problem.code.status(), Kind::Json, body).into_response(request_id, node, is_api);
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, PROBLEM);
    if let Some(ms) = problem.retry_after_ms {
        headers.insert(RETRY_AFTER, HeaderValue::from(ms.div_ceil(1000)));
    }
    if let Some(RateLimit { scope, per_minute, .. }) = problem.limit {
        let seconds = problem.retry_after_ms.unwrap_or_default().div_ceil(1000);
        let header = |text: String| HeaderValue::try_from(text).expect("names and numbers are valid in headers");
        headers.insert(RATE_LIMIT_POLICY, header(format!("\"{scope}\";q={per_minute};w=60")));
        headers.insert(RATE_LIMIT, header(format!("\"{scope}\";r=0;t={seconds}")));
    }
    if let Some(location) = problem.location.as_deref().and_then(|location| HeaderValue::try_from(location).ok()) {
        headers.insert(LOCATION, location);
    }
    if let Some(allow) = allow.and_then(|allow| HeaderValue::from_str(allow).ok()) {
        headers.insert(ALLOW, allow);
    }
    if problem.code.status() == 401 {
        let is_refused = matches!(problem.code, Code::InvalidCredentials | Code::TokenExpired);
        headers.append(WWW_AUTHENTICATE, BASIC);
        headers.append(WWW_AUTHENTICATE, if is_refused { BEARER_REFUSED } else { BEARER });
    }
    answer
}
