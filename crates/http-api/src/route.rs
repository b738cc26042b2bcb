//! A route: method, path, action, limits, documentation and handler.

use std::borrow::Cow;
use std::pin::Pin;

use api::ApiResult;
use auth::Action;
use auth::rate_limits::Quota;
use hyper::Method;
use schemars::{JsonSchema, SchemaGenerator};

use crate::call::Call;
use crate::context::Context;
use crate::path::decode;
use crate::reply::Reply;

/// The reply of a handler, when it is there. Each request allocates and copies this future, so busy routes box their
/// rare branches.
pub(crate) type Serving<'a> = Pin<Box<dyn Future<Output = ApiResult<Reply>> + Send + 'a>>;

/// Serves a route. The last argument is the parameter of the path.
pub(crate) type Handler = for<'a> fn(&'a Context, &'a Call, &'a str) -> Serving<'a>;

/// Maximum size of a body, unless its route states otherwise. The largest policy has 140 KiB.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 256 << 10;

/// A route of the API.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path. `{name}` stands for one segment, and `{name*}` for the rest of the path. The handler receives two
    /// parameters with a slash between them.
    pub(crate) path: &'static str,
    /// What a token must be granted.
    pub(crate) action: Action,
    /// Whether it accepts `tenant=*`, with which an operator of the cluster reads all tenants together.
    pub(crate) is_of_all_tenants: bool,
    /// Whether it deletes or cancels what it selects by a name or a condition, which can match in any tenant.
    pub(crate) is_destructive: bool,
    /// Whether its body can have payloads, results or errors. Then `limits.maxBodyBytes` replaces
    /// [`SMALL_BODY_BYTES_MAX`].
    pub(crate) has_large_body: bool,
    /// The kind of object that it changes or reveals, if each request writes an audit line.
    pub(crate) audited: Option<&'static str>,
    /// The quota that each request uses.
    pub(crate) quota: Option<Quota>,
    /// The `operationId` in the OpenAPI document, from which generators name their methods.
    pub(crate) id: &'static str,
    pub(crate) summary: &'static str,
    /// The parameters of the query, by their keys in `openapi/parameters.rs`.
    pub(crate) query: &'static [&'static str],
    pub(crate) body: RequestBody,
    pub(crate) responses: Vec<(u16, ResponseBody)>,
    pub(crate) serve: Handler,
}

/// Derives the schema of a JSON body.
pub(crate) type Schema = fn(&mut SchemaGenerator) -> schemars::Schema;

/// Returns the schema of `T`.
pub(crate) fn schema<T: JsonSchema>() -> Schema {
    SchemaGenerator::subschema_for::<T>
}

/// The body of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestBody {
    None,
    /// JSON; a request without a body means `{}`.
    Optional(Schema),
    /// JSON; a request without a body is refused.
    Required(Schema),
    /// A backup, which is read while it arrives.
    Archive,
}

/// The body of a response.
#[derive(Clone, Debug)]
pub(crate) enum ResponseBody {
    Json(Schema),
    /// The same as [`ResponseBody::Json`] without the charset that routes under `/v1` name.
    Plain(Schema),
    Text,
    Html,
    /// One JSON value on each line.
    Lines(Schema),
    /// Server-sent events: their names, each with the schema of its data. `*` in a name stands for any text.
    Events(Vec<(&'static str, Schema)>),
    Tar,
    /// Any media type.
    Bytes,
    Nothing,
}

impl Route {
    /// Returns a route that has no parameters and no body.
    pub(crate) fn new(method: Method, path: &'static str, action: Action, serve: Handler) -> Route {
        let body = RequestBody::None;
        Route {
            method,
            path,
            action,
            is_of_all_tenants: false,
            is_destructive: false,
            has_large_body: false,
            audited: None,
            quota: None,
            id: "",
            summary: "",
            query: &[],
            body,
            responses: Vec::new(),
            serve,
        }
    }

    /// Sets the `operationId` and the summary.
    pub(crate) fn named(self, id: &'static str, summary: &'static str) -> Route {
        Route { id, summary, ..self }
    }

    pub(crate) fn of_all_tenants(self) -> Route {
        Route { is_of_all_tenants: true, ..self }
    }

    pub(crate) fn destructive(self) -> Route {
        Route { is_destructive: true, ..self }
    }

    pub(crate) fn large_body(self) -> Route {
        Route { has_large_body: true, ..self }
    }

    pub(crate) fn audited(self, object: &'static str) -> Route {
        Route { audited: Some(object), ..self }
    }

    pub(crate) fn quota(self, quota: Quota) -> Route {
        Route { quota: Some(quota), ..self }
    }

    pub(crate) fn query(self, query: &'static [&'static str]) -> Route {
        Route { query, ..self }
    }

    pub(crate) fn body(self, body: RequestBody) -> Route {
        Route { body, ..self }
    }

    /// Declares a required JSON body.
    pub(crate) fn takes<T: JsonSchema>(self) -> Route {
        self.body(RequestBody::Required(schema::<T>()))
    }

    /// Declares an optional JSON body.
    pub(crate) fn may_take<T: JsonSchema>(self) -> Route {
        self.body(RequestBody::Optional(schema::<T>()))
    }

    pub(crate) fn responds(mut self, status: u16, body: ResponseBody) -> Route {
        self.responses.push((status, body));
        self
    }

    /// Declares a JSON response.
    pub(crate) fn returns<T: JsonSchema>(self, status: u16) -> Route {
        self.responds(status, ResponseBody::Json(schema::<T>()))
    }

    /// Declares a stream of server-sent events.
    pub(crate) fn streams(self, events: impl Into<Vec<(&'static str, Schema)>>) -> Route {
        self.responds(200, ResponseBody::Events(events.into()))
    }

    /// The parameter of `path`, or an empty text where the route has none. `None`: `path` belongs to another route.
    pub(crate) fn parameter<'a>(&self, path: &'a str) -> Option<Cow<'a, str>> {
        // Most routes differ in their last character, which is faster to compare.
        if !self.path.ends_with('}') && self.path.as_bytes().last() != path.as_bytes().last() {
            return None;
        }
        let Some((before, rest)) = self.path.split_once('{') else {
            return (self.path == path).then_some(Cow::Borrowed(""));
        };
        let (name, after) = rest.split_once('}')?;
        if let Some((between, rest)) = after.split_once('{') {
            let (name, end) = rest.split_once('}')?;
            let (segment, rest) = path.strip_prefix(before)?.strip_suffix(end)?.split_once(between)?;
            let is_whole = !segment.contains('/') && (name.ends_with('*') || !rest.contains('/'));
            let is_whole = is_whole && !segment.is_empty() && !rest.is_empty();
            return if is_whole {
                decode(&format!("{segment}/{rest}")).map(|both| both.into_owned().into())
            } else {
                None
            };
        }
        let segment = path.strip_prefix(before)?.strip_suffix(after)?;
        if segment.contains('/') && !name.ends_with('*') { None } else { decode(segment) }
    }
}

/// The route that serves a request, and the parameter of its path; empty: it has none.
pub(crate) struct Matched<'a> {
    pub(crate) route: &'static Route,
    /// The index of the route in the table of all routes.
    pub(crate) index: usize,
    pub(crate) parameter: Cow<'a, str>,
}

impl Matched<'_> {
    /// Runs the handler.
    pub(crate) fn serve<'a>(&'a self, ctx: &'a Context, call: &'a Call) -> Serving<'a> {
        (self.route.serve)(ctx, call, &self.parameter)
    }

    /// Whether it submits the result of one task.
    pub(crate) fn is_result(&self) -> bool {
        self.route.method == Method::POST && self.route.path == "/v1/codeq/tasks/{id}/result"
    }

    /// Whether it changes the cluster or this node.
    pub(crate) fn changes_the_cluster(&self) -> bool {
        self.route.method != Method::GET
            && matches!(self.route.action, Action::Join | Action::Operate | Action::AdministerCluster)
    }
}

/// Wraps the reply of a handler that does not wait.
pub(crate) fn ready<'a>(reply: ApiResult<Reply>) -> Serving<'a> {
    Box::pin(std::future::ready(reply))
}
