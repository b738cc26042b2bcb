//! The way of a request through HTTP: find its route, admit it, read its body, call the handler, write the response.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use api::{ApiResult, Code, Problem};
use auth::is_ambient;
use auth::rate_limits::Quota;
use base::Position;
use base::rng::mix;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use service::explain::explain;
use service::shards::Node;
use service::warnings::{WarningLog, Warnings};
use transport::Source;

use crate::admission::admit;
use crate::audit::Audit;
use crate::call::{Call, request_id};
use crate::cluster::backups::restore;
use crate::compat::dialect::{self, codeq_header};
use crate::context::Context;
use crate::credentials::is_from_dashboard;
use crate::dashboard::files::home;
use crate::read_request::{BodyLimit, check_head, read_body};
use crate::reply::{HttpResponse, Reply, problem_response};
use crate::route::{Matched, RequestBody, Serving, ready};
use crate::routes;
use crate::tasks::result::refuse_unread;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// What a browser accepts as the answer to a request for a stream.
const EVENTS: &str = "text/event-stream";

/// Serves the HTTP requests of one thread.
pub struct Edge {
    ctx: Context,
    audit: Arc<Audit>,
    warning_log: WarningLog,
    /// Makes the ids of this thread's requests differ from all others.
    seed: u64,
    requests: AtomicU64,
}

impl Edge {
    pub(super) fn new(ctx: Context, audit: Arc<Audit>) -> Edge {
        let seed = getrandom::u64().expect("the operating system has random numbers");
        Edge { ctx, audit, warning_log: WarningLog::default(), seed, requests: AtomicU64::new(0) }
    }

    /// Answers a request. Failures and panics become error responses.
    pub fn answer(&self, request: Request<Incoming>, from: Source) -> impl Future<Output = HttpResponse> {
        let (head, body) = request.into_parts();
        self.respond(Box::new(head), body, from)
    }

    async fn respond(&self, mut head: Box<Parts>, body: Incoming, from: Source) -> HttpResponse {
        let begun = Instant::now();
        let state = &*self.ctx.state;
        state.site.strip(&mut head.uri);
        let uri = head.uri.clone();
        let path = uri.path();
        let matched = routes::find(&head.method, path);
        let index = matched.as_ref().ok().map(|matched| matched.index);
        let span = match &matched {
            Ok(Matched { route, .. }) if state.traces.is_on() && route.path.starts_with("/v1/codeq") => {
                let creates = route.quota == Some(Quota::CreateTask);
                let span = state.traces.serve(&mut head.headers, head.method.as_str(), route.path, creates);
                span.map(|span| span.with_url(path, state.site.is_encrypted(&head.headers, from)))
            }
            _ => None,
        };
        let request_id = request_id(&head.headers, || {
            // An id to search logs by needs to be unique, not secret.
            let number = self.requests.fetch_add(2, Ordering::Relaxed);
            [mix(self.seed ^ number), mix(self.seed ^ (number + 1))]
        });
        let is_api = path.starts_with("/v1/codeq");
        let is_write = head.method == Method::POST;
        let is_verbose =
            path.starts_with("/cluster/") || codeq_header(&head.headers, "x-codeq-verbose").is_some_and(|on| on == "1");
        let by_script =
            is_from_dashboard(&head.headers) || head.headers.get(ACCEPT).is_some_and(|accept| accept == EVENTS);
        let mut response = match self.serve(matched, head, body, from).await {
            Ok(reply) => {
                let leader = if is_write { executor(state.node(), reply.positions()) } else { None };
                reply.into_response(request_id, leader.as_ref().unwrap_or(&state.name), is_api)
            }
            Err(mut problem) => {
                explain(&self.ctx.shards, &mut problem);
                let allow = (problem.code == Code::MethodNotAllowed).then(|| routes::allowed(path));
                problem_response(&problem, request_id, &state.name, is_api, allow.as_deref())
            }
        };
        if is_verbose {
            add_leader(state.node(), &mut response);
        }
        state.traffic.record(index, response.status().as_u16(), begun.elapsed());
        // Anyone can send requests without a valid token, so they are not recorded.
        if let Some(span) = span.filter(|_| response.status() != StatusCode::UNAUTHORIZED) {
            span.end(&state.traces, response.status().as_u16());
        }
        if by_script && response.status() == StatusCode::UNAUTHORIZED {
            offer_no_password(&mut response);
        }
        response
    }

    async fn serve(
        &self,
        matched: ApiResult<Matched<'_>>,
        head: Box<Parts>,
        body: Incoming,
        from: Source,
    ) -> ApiResult<Reply> {
        let state = &*self.ctx.state;
        let settings = &*state.settings;
        check_head(&head, settings.http.header_bytes_max)?;
        let matched = matched?;
        if matched.route.path == "/"
            && let Some(home) = home(state, &head, from)
        {
            return Ok(home);
        }
        let is_archive = matches!(matched.route.body, RequestBody::Archive);
        let limit = BodyLimit::of(matched.route, settings);
        // A result that is too large still ends its attempt, which needs the principal.
        if !is_archive && !matched.is_result() {
            limit.check(&head.headers)?;
        }
        let (principal, action) = admit(&self.ctx, &self.audit, &matched, &head, from).await?;
        let dialect = dialect::of(settings.http.dialect, &head.headers)?;
        let (warnings, object) = (Warnings::default(), OnceLock::new());
        let mut call = Call { head, body: Bytes::new(), principal, action, dialect, from, warnings, object };
        if is_archive {
            return self.run(&matched, &call, Box::pin(restore(&self.ctx.shards, settings, &call, body))).await;
        }
        call.body = match read_body(settings, limit, &state.bodies, &call.head.headers, body).await {
            Err(problem) if problem.code == Code::BodyTooLarge && matched.is_result() => {
                let reporting = &self.ctx.service.reporting;
                return Err(Box::pin(refuse_unread(reporting, &call.principal, &matched.parameter, problem)).await);
            }
            body => body?,
        };
        // Editors of Windows begin a file with it.
        if call.body.starts_with(BYTE_ORDER_MARK) {
            call.body = call.body.slice(BYTE_ORDER_MARK.len()..);
        }
        let reply = self.run(&matched, &call, self.dispatch(&matched, &call)).await?;
        let reply = dialect::write(dialect, reply).below(|| state.site.prefix(&call.head.headers, from));
        self.warning_log.write(&call.principal.tenant, &call.warnings);
        Ok(reply.map_json(|json| call.warnings.append_to(json)).repeating(&call.body))
    }

    /// Returns the handler's future. It is boxed, so it is only as large as its route needs.
    fn dispatch<'a>(&'a self, matched: &'a Matched<'a>, call: &'a Call) -> Serving<'a> {
        let Matched { route, parameter, .. } = matched;
        if let Err(elsewhere) = self.ctx.redirects.check_path(call, route.path, parameter) {
            return ready(Err(elsewhere));
        }
        matched.serve(&self.ctx, call)
    }

    /// Runs a handler, and writes its audit line. A panic ends this request and no other.
    async fn run(&self, matched: &Matched<'_>, call: &Call, serving: Serving<'_>) -> ApiResult<Reply> {
        let entry = self.audit.begin(matched, call);
        let mut outcome = catch_panic(AssertUnwindSafe(serving)).await;
        entry.into_iter().for_each(|entry| entry.end(&mut outcome));
        outcome
    }
}

/// Adds term, applied index and leader of group 0, as this node knows them.
fn add_leader(node: &Node, response: &mut HttpResponse) {
    let inspection = node.inspect();
    let Some(first) = inspection.shards.first() else { return };
    let leader = inspection.leader().map(|leader| leader.name).unwrap_or_default();
    let headers = response.headers_mut();
    headers.insert("codeq-term", HeaderValue::from(first.consensus.term.0));
    headers.insert("codeq-index", HeaderValue::from(first.applied.0));
    headers.extend(HeaderValue::try_from(leader).ok().map(|leader| (HeaderName::from_static("codeq-leader"), leader)));
}

/// The name of the node that executed a write, if it was one other node. This node joins the results of several
/// leaders.
fn executor(node: &Node, positions: &[Position]) -> Option<HeaderValue> {
    let mut executors = positions.iter().map(|position| node.executor(*position));
    let first = executors.next()?.filter(|first| *first != node.id())?;
    let is_alone = executors.all(|other| other == Some(first));
    is_alone.then(|| HeaderValue::from_str(&node.member(first)?.name).ok()).flatten()
}

/// Removes the offer of Basic authentication, for which a browser would open its password dialog over the page whose
/// script asked.
fn offer_no_password(response: &mut HttpResponse) {
    let offers: Vec<HeaderValue> = response.headers().get_all(WWW_AUTHENTICATE).iter().cloned().collect();
    response.headers_mut().remove(WWW_AUTHENTICATE);
    for offer in offers.into_iter().filter(|offer| !is_ambient(Some(offer.as_bytes()))) {
        response.headers_mut().append(WWW_AUTHENTICATE, offer);
    }
}

/// Turns a panic into an error response.
async fn catch_panic(serving: AssertUnwindSafe<impl Future<Output = ApiResult<Reply>> + Unpin>) -> ApiResult<Reply> {
    let mut serving = serving.0;
    let caught = std::future::poll_fn(|context| {
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| Pin::new(&mut serving).poll(context)));
        match polled {
            Ok(std::task::Poll::Pending) => std::task::Poll::Pending,
            Ok(std::task::Poll::Ready(outcome)) => std::task::Poll::Ready(Ok(outcome)),
            Err(panic) => std::task::Poll::Ready(Err(panic)),
        }
    });
    caught.await.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        tracing::error!(
            event = "http.panic",
            message = text.unwrap_or("?"),
            "a request failed because of a bug in the server"
        );
        Err(Box::new(Problem::new(
            Code::Internal,
            "unexpected failure; the server's log has details under the request id",
        )))
    })
}
