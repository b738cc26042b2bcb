//! The table of routes, and the search in it. Each file of handlers lists its own routes.

use std::sync::LazyLock;

use api::{Code, Problem};
use auth::Action;
use hyper::Method;

use crate::compat::{self, orchestrator};
use crate::path::{route_not_found, trimmed};
use crate::reply::Reply;
use crate::route::{Matched, Route, ready};
use crate::{cluster, dashboard, features, identity, openapi, queues, tasks};

/// All routes. A request takes the first one that matches, so those of producers and workers stand first.
pub(crate) static ALL: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let groups = [
        tasks::create::routes(),
        tasks::import::routes(),
        tasks::claim::routes(),
        tasks::result::routes(),
        tasks::lease::routes(),
        tasks::logs::routes(),
        tasks::list::routes(),
        tasks::read::routes(),
        tasks::events::routes(),
        tasks::history::routes(),
        tasks::edit::routes(),
        features::bulk::routes(),
        tasks::artifacts::routes(),
        features::webhooks::routes(),
        features::batches::routes(),
        features::schedules::routes(),
        features::subscriptions::routes(),
        features::values::routes(),
        features::channels::routes(),
        tasks::groups::routes(),
        queues::list::routes(),
        compat::codeq::routes(),
        queues::policies::routes(),
        queues::tenants::routes(),
        queues::usage::routes(),
        queues::workers::routes(),
        identity::routes(),
        dashboard::overview::routes(),
        dashboard::chart::routes(),
        dashboard::stream::routes(),
        compat::raft::routes(),
        compat::orchestrator::routes(),
        cluster::status::routes(),
        cluster::page::routes(),
        cluster::views::routes(),
        cluster::history::routes(),
        cluster::members::routes(),
        cluster::time::routes(),
        cluster::backups::routes(),
        cluster::tokens::routes(),
        cluster::bundle::routes(),
        dashboard::sign_in::routes(),
        dashboard::sso::routes(),
        dashboard::files::routes(),
        description(),
    ];
    groups.into_iter().flatten().collect()
});

/// The routes that describe all routes.
fn description() -> Vec<Route> {
    static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| api::json::to_vec(&openapi::document(&ALL)));
    let route = |path, id| {
        Route::new(Method::GET, path, Action::Open, |_, _, _| ready(Ok(Reply::of_json(200, TEXT.clone()))))
            .named(id, "Read this document")
            .returns::<openapi::Document>(200)
    };
    vec![route("/openapi.json", "getOpenApi"), route("/v1/codeq/openapi.json", "getOpenApiV1")]
}

/// Finds the route of a request. `HEAD` is served as `GET`.
///
/// # Errors
/// No route has this path, or those that have it take other methods.
pub(crate) fn find<'a>(method: &Method, path: &'a str) -> Result<Matched<'a>, Box<Problem>> {
    let path = trimmed(path);
    if let Some(instead) = orchestrator::action(path) {
        return Err(Box::new(Problem::new(Code::MethodNotAllowed, format!("use {instead} instead"))));
    }
    route_of(method, path).ok_or_else(|| match &*methods(path) {
        "" => route_not_found(&shortened(path)),
        allow => Box::new(Problem::new(Code::MethodNotAllowed, format!("this path takes {allow}"))),
    })
}

fn route_of<'a>(method: &Method, path: &'a str) -> Option<Matched<'a>> {
    let method = if *method == Method::HEAD { &Method::GET } else { method };
    let mut matching = ALL.iter().enumerate().filter(|(_, route)| route.method == *method);
    let found =
        matching.find_map(|(index, route)| route.parameter(path).map(|parameter| Matched { route, index, parameter }));
    // A fixed segment such as `claim` is the id of a task only for reads.
    let is_fixed = || ALL.iter().any(|route| route.path == path);
    found.filter(|found| *method == Method::GET || found.parameter.is_empty() || !is_fixed())
}

/// The methods of a path, for the header `Allow`; empty: no route has this path.
pub(crate) fn allowed(path: &str) -> String {
    let path = trimmed(path);
    if orchestrator::action(path).is_some() { String::new() } else { methods(path) }
}

fn methods(path: &str) -> String {
    let all = [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    let taken: Vec<&str> = all.iter().filter(|method| route_of(method, path).is_some()).map(Method::as_str).collect();
    taken.join(", ")
}

/// The start of a path, for a message.
fn shortened(path: &str) -> String {
    path.chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    /// Goal: a generator of clients can name a method after each route.
    #[test]
    fn every_route_has_its_own_id() {
        let mut ids = BTreeSet::new();
        for Route { id, path, summary, responses, .. } in ALL.iter() {
            let is_camel_case =
                id.starts_with(|first: char| first.is_ascii_lowercase()) && id.chars().all(char::is_alphanumeric);
            assert!(is_camel_case && ids.insert(id), "{path} has the id {id:?}");
            assert!(!summary.is_empty() && !responses.is_empty(), "{path} has no summary or no response");
        }
    }

    /// Goal: no route that changes a tenant or the cluster escapes the audit trail, except those that create tasks or
    /// work on them, and those that Celery calls for each task. No route without a token takes a large body.
    #[test]
    fn every_administrative_change_is_audited() {
        for Route { method, action, id, audited, has_large_body, .. } in ALL.iter() {
            let of_celery = ["putValue", "readValues", "readMembers", "deleteValues", "publishMessage", "readChannel"];
            let is_ordinary =
                matches!(action, Action::Open | Action::Create) || action.is_work() || of_celery.contains(id);
            let is_change = *method != Method::GET && !is_ordinary && !["createBatch", "addBatchTasks"].contains(id);
            assert_eq!(audited.is_some(), is_change || id.starts_with("download"), "{id}");
            assert!(!has_large_body || *action != Action::Open, "{id}");
        }
    }

    /// Whether a schema says more about a body than "any value" or "any object".
    fn is_specific(schema: &Value, document: &Value) -> bool {
        let specific = |inner: &Value| is_specific(inner, document);
        if let Some(reference) = schema["$ref"].as_str() {
            return specific(document.pointer(&reference[1..]).expect("every reference has its schema"));
        }
        if let Some(choices) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
            return choices.iter().all(specific);
        }
        match schema["type"].as_str() {
            Some("array") => specific(&schema["items"]),
            Some("object") => {
                let others = &schema["additionalProperties"];
                schema["properties"].is_object() || *others == false || specific(others)
            }
            kind => kind.is_some(),
        }
    }

    #[test]
    fn every_json_body_has_a_specific_schema() {
        let document = openapi::document(&ALL);
        for route in ALL.iter() {
            let operation = &document["paths"][route.path.replace("*}", "}")][route.method.as_str().to_lowercase()];
            let bodies = operation["responses"].as_object().unwrap().values().chain([&operation["requestBody"]]);
            let contents = bodies.filter_map(|body| body["content"].as_object()).flatten();
            for (kind, content) in contents.filter(|(kind, _)| kind.contains("json") || kind.contains("event-stream")) {
                assert!(is_specific(&content["schema"], &document), "{} as {kind}: {content}", route.id);
            }
        }
    }

    /// Goal: no two types have the same name. The generator would number the second one.
    #[test]
    fn every_schema_has_its_own_name() {
        let document = openapi::document(&ALL);
        let names = document["components"]["schemas"].as_object().unwrap().keys();
        let numbered: Vec<_> = names.filter(|name| name.ends_with(|last: char| last.is_ascii_digit())).collect();
        assert!(numbered.is_empty(), "rename {numbered:?} with #[schemars(rename)]");
    }

    /// Checks which route serves a request, and with which parameter.
    fn check(method: &Method, path: &str, expected: &Result<(&str, &str), Code>) {
        let found = find(method, path);
        let found = found.as_ref().map(|found| (found.route.path, &*found.parameter)).map_err(|problem| problem.code);
        assert_eq!(&found, expected, "{method} {path}");
    }

    /// Goal: no route stands above another one that it hides, and the header `Allow` names each.
    #[test]
    fn every_route_serves_its_path() {
        for route in ALL.iter() {
            let path =
                route.path.split(['{', '}']).enumerate().map(|(index, part)| if index % 2 == 1 { "x" } else { part });
            let path: String = path.collect();
            let parameter = ["", "x", "x/x"][route.path.matches('{').count()];
            check(&route.method, &path, &Ok((route.path, parameter)));
            assert!(allowed(&path).contains(route.method.as_str()), "{path} does not allow {}", route.method);
        }
    }

    #[test]
    fn paths_lead_to_their_routes() {
        let (get, post) = (&Method::GET, &Method::POST);
        check(post, "/v1/codeq/tasks/", &Ok(("/v1/codeq/tasks", "")));
        check(&Method::HEAD, "/v1/codeq/tasks/x", &Ok(("/v1/codeq/tasks/{id}", "x")));
        let artifact = "/v1/codeq/tasks/{id}/artifacts/{name*}";
        check(get, "/v1/codeq/tasks/x/artifacts/a/b%20c", &Ok((artifact, "x/a/b c")));
        check(get, "/v1/codeq/tasks/x/artifacts/", &Err(Code::RouteNotFound));
        check(get, "/v1/codeq/schedules/a/b", &Ok(("/v1/codeq/schedules/{command}/{name}", "a/b")));
        check(post, "/v1/codeq/schedules/a/b/run", &Ok(("/v1/codeq/schedules/{command}/{name}/run", "a/b")));
        check(get, "/v1/codeq/schedules/a/b/c", &Err(Code::RouteNotFound));
        check(get, "/v1/codeq/queues/a%3Ab", &Ok(("/v1/codeq/queues/{command}", "a:b")));
        check(get, "/v1/codeq/tasks/a%2Fb", &Ok(("/v1/codeq/tasks/{id}", "a/b")));
        check(get, "/web/status/", &Ok(("/web/status", "")));
        check(get, "/api/leader-check/503", &Ok(("/api/leader-check/{code}", "503")));
        check(get, "/api/raft-yield/codeq2", &Err(Code::MethodNotAllowed));
    }

    #[test]
    fn fixed_segments_win_over_ids_where_their_method_is_asked_for() {
        check(&Method::GET, "/v1/codeq/tasks/claim", &Ok(("/v1/codeq/tasks/{id}", "claim")));
        check(&Method::POST, "/v1/codeq/tasks/claim", &Ok(("/v1/codeq/tasks/claim", "")));
        check(&Method::PUT, "/v1/codeq/tasks/claim", &Err(Code::MethodNotAllowed));
        check(&Method::PATCH, "/v1/codeq/tasks/claim", &Err(Code::MethodNotAllowed));
    }

    #[test]
    fn other_paths_and_methods_are_refused() {
        let get = &Method::GET;
        for path in [
            "",
            "/v1",
            "/v1/codeq",
            "/v1/codeq/",
            "/v1/codeq/tasks//result",
            "/v1/codeq/tasks/x/y/z",
            "/v1/codeq/tasks/x/unknown",
            "/V1/codeq/tasks/x",
            "/v1/codeq/../codeq/tasks/x",
            "/v1/codeq/tasks/%ff",
            "/v1/codeq/tasks/%zz",
            "/v1/codeq/tasks/%2",
            "//healthz",
            "/cluster/unknown",
            "/cluster/members/a/b",
            "/v1/codeq/tasks/claim//",
        ] {
            check(get, path, &Err(Code::RouteNotFound));
        }
        check(get, "/v1/codeq/tasks/batch/results", &Err(Code::MethodNotAllowed));
        check(get, "/cluster/members/node-a", &Err(Code::MethodNotAllowed));
        check(&Method::DELETE, "/v1/codeq/tasks/x", &Err(Code::MethodNotAllowed));
        check(&Method::POST, "/healthz", &Err(Code::MethodNotAllowed));
        check(&Method::POST, "/cluster/snapshot", &Err(Code::MethodNotAllowed));
        for (path, methods) in [
            ("/v1/codeq/tasks", "GET, HEAD, POST"),
            ("/v1/codeq/tasks/x", "GET, HEAD, PATCH"),
            ("/v1/codeq/tasks/x/result", "GET, HEAD, POST"),
            ("/v1/codeq/tasks/claim", "GET, HEAD, POST"),
            ("/healthz", "GET, HEAD"),
            ("/cluster/snapshot", "GET, HEAD, PUT"),
            ("/v1/codeq/admin/topics/x", "GET, HEAD, PUT, PATCH, DELETE"),
            ("/cluster/tokens", "GET, HEAD, POST"),
            ("/cluster/members/node-a", "DELETE"),
        ] {
            assert_eq!(allowed(path), methods, "{path}");
        }
    }
}
