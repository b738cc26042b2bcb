//! Describes each route as an operation.

use api::problem::ProblemBody;
use auth::Action;
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use crate::openapi::parameters;
use crate::openapi::schemas::Schemas;
use crate::route::{RequestBody, ResponseBody, Route, SMALL_BODY_BYTES_MAX, Schema, schema};

/// An OpenAPI 3.1 document.
#[derive(JsonSchema)]
#[schemars(rename = "OpenApi")]
#[expect(dead_code, reason = "it only describes what `document` returns")]
pub(crate) struct Document {
    /// The version of OpenAPI.
    openapi: String,
    /// The name, the version and the license of the API.
    info: Map<String, Value>,
    /// The operations by path and method.
    paths: Map<String, Value>,
    /// The schemas of the bodies, and the security scheme.
    components: Map<String, Value>,
}

/// Returns the document that describes `routes`.
pub(crate) fn document(routes: &[Route]) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    for route in routes {
        paths[route.path.replace("*}", "}")][route.method.as_str().to_ascii_lowercase()] =
            operation(route, &mut schemas);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "codeq",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "A durable, multi-tenant task queue. Errors are RFC 9457 problems; clients read `code`.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {
            "schemas": schemas.finish(),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    })
}

/// The group of a route: the first part of its path.
fn tag_of(path: &str) -> &str {
    // Subscriptions cause webhooks. codeQ's API has them below the workers.
    if path.contains("/subscriptions") {
        return "webhooks";
    }
    path.split('/').find(|part| !matches!(*part, "" | "v1" | "codeq")).unwrap_or("page")
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let (rights, security) = access(route.action);
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.summary,
        "description": rights,
        "tags": [tag_of(route.path)],
        "security": security,
        "responses": responses(route, schemas),
    });
    if route.audited.is_some() {
        operation["x-audited"] = true.into();
    }
    let parameters = parameters::of(route);
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    let (required, content) = match route.body {
        RequestBody::None => return operation,
        RequestBody::Optional(schema) => (false, json!({"application/json": {"schema": schemas.request(schema)}})),
        RequestBody::Required(schema) => (true, json!({"application/json": {"schema": schemas.request(schema)}})),
        RequestBody::Archive => (true, json!({"application/x-tar": {}})),
    };
    operation["requestBody"] = json!({"required": required, "content": content});
    if !matches!(route.body, RequestBody::Archive) {
        let limit = if route.has_large_body { json!("limits.maxBodyBytes") } else { json!(SMALL_BODY_BYTES_MAX) };
        operation["requestBody"]["x-max-bytes"] = limit;
    }
    operation
}

/// Returns the rights that a route requires: as a sentence, and as its security requirements.
fn access(action: Action) -> (String, Value) {
    let rights = match action {
        Action::Open => return ("No token needed.".into(), json!([])),
        Action::Metrics => "Cluster role `metrics` or `viewer`.",
        Action::Identify | Action::ViewStatus => "Any token of the tenant.",
        Action::ReadTask | Action::Read | Action::List => "Any token of the tenant, for its queues.",
        Action::ReadPayloads => "Any token of the tenant but an observer's, for its queues.",
        Action::ReadValues => "Producer or viewer of the tenant.",
        Action::Create | Action::Manage => "Producer token.",
        Action::Work => "Worker token.",
        Action::Claim | Action::Extend | Action::Release | Action::Nack | Action::Complete | Action::Subscribe => {
            &format!("Worker token with scope `{}`.", action.scope().unwrap_or_default())
        }
        Action::Inspect => "Administrator, application, viewer or observer of the tenant.",
        Action::Control => "Administrator or application of the tenant.",
        Action::Administer => "Administrator of the tenant.",
        Action::Join => "Cluster role `join` or `operator`.",
        Action::ViewCluster => "Cluster role `viewer`.",
        Action::Operate => "Cluster role `operator`.",
        Action::AdministerCluster => "Cluster role `admin`.",
    };
    (rights.into(), json!([{"token": []}]))
}

fn responses(route: &Route, schemas: &mut Schemas) -> Value {
    let problem = json!({
        "application/problem+json": {"schema": schemas.response(schema::<ProblemBody<'_>>())},
        "text/plain": {"schema": {"type": "string"}},
    });
    let error = "An error. `definite` says whether it is certain that the request had no effect.";
    let mut responses = json!({"default": {"description": error, "content": problem}});
    for (status, body) in &route.responses {
        let response = &mut responses[status.to_string()];
        if response.is_null() {
            let reason = hyper::StatusCode::from_u16(*status).ok().and_then(|status| status.canonical_reason());
            response["description"] = json!(reason);
            // A problem may come with the same status.
            if *status >= 400 {
                response["content"] = problem.clone();
            }
        }
        if route.query.contains(&"prefer") {
            let about = "`return=minimal`, if the response has the form that the header `Prefer` asks for.";
            response["headers"] = json!({"Preference-Applied": {"description": about, "schema": {"type": "string"}}});
        }
        let Some((media_type, schema)) = content(body, schemas) else { continue };
        if route.path.starts_with("/v1/codeq") && matches!(body, ResponseBody::Json(_)) {
            schemas.allow_warnings(&schema);
        }
        response["content"][media_type] = json!({"schema": schema});
    }
    responses
}

/// Returns the media type and the schema of a body. The schema of a stream is that of each line or event.
fn content(body: &ResponseBody, schemas: &mut Schemas) -> Option<(&'static str, Value)> {
    Some(match body {
        ResponseBody::Json(schema) => ("application/json; charset=utf-8", schemas.response(*schema)),
        ResponseBody::Plain(schema) => ("application/json", schemas.response(*schema)),
        ResponseBody::Text => ("text/plain", json!({"type": "string"})),
        ResponseBody::Html => ("text/html", json!({"type": "string"})),
        ResponseBody::Lines(schema) => ("application/x-ndjson", schemas.response(*schema)),
        ResponseBody::Events(events) => {
            let events: Vec<Value> = events.iter().map(|(name, data)| event(name, *data, schemas)).collect();
            ("text/event-stream", json!({"anyOf": events}))
        }
        ResponseBody::Bytes => ("*/*", json!({})),
        ResponseBody::Tar => ("application/x-tar", json!({})),
        ResponseBody::Nothing => return None,
    })
}

/// Returns the schema of a server-sent event, whose data is JSON in a string.
fn event(name: &str, data: Schema, schemas: &mut Schemas) -> Value {
    let name = match name.strip_suffix('*') {
        Some(prefix) => json!({"type": "string", "pattern": format!("^{}", prefix.replace('.', "\\."))}),
        None => json!({"type": "string", "const": name}),
    };
    let data =
        json!({"type": "string", "contentMediaType": "application/json", "contentSchema": schemas.response(data)});
    json!({"type": "object", "properties": {"id": {"type": "string"}, "event": name, "data": data}})
}
