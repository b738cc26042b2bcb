//! The rights of every kind of token on every route, and the isolation of tenants.
//!
//! The routes come from `/openapi.json`, which the server generates from its table of routes. A route without a row in
//! [`ROUTES`] fails the test.

use std::collections::BTreeSet;

use auth::AuthSettings;
use config::settings::Settings;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::client::{Client, Response, text};
use crate::issuer::{KeyServer, SigningKey, now};
use crate::keys::settled;
use crate::recipes::settings_of;
use crate::roles::{token_file, with_roles};
use crate::server::{Running, provider, settings, settings_in};

/// Routes with the same rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Producer,
    Claim,
    Heartbeat,
    Abandon,
    Nack,
    Result,
    Subscribe,
    Any,
    Admin,
    Viewer,
    Join,
    Operator,
    Root,
    Metrics,
    /// Open to everybody. Not a column of the tables of rights.
    Open,
    /// Needs no token, but the headers of the dashboard. Not a column either.
    SignIn,
}

use Group::{
    Abandon, Admin, Any, Claim, Heartbeat, Join, Metrics, Nack, Open, Operator, Producer, Result, Root, SignIn,
    Subscribe, Viewer,
};

pub(crate) const ROUTES: &[(Group, &str)] = &[
    (Producer, "POST /v1/codeq/tasks"),
    (Producer, "POST /v1/codeq/tasks/batch"),
    (Producer, "POST /v1/codeq/tasks/{id}/cancel"),
    (Producer, "PATCH /v1/codeq/tasks/{id}"),
    (Producer, "PUT /v1/codeq/schedules/{command}/{name}"),
    (Producer, "DELETE /v1/codeq/schedules/{command}/{name}"),
    (Producer, "POST /v1/codeq/schedules/{command}/{name}/pause"),
    (Producer, "POST /v1/codeq/schedules/{command}/{name}/resume"),
    (Producer, "POST /v1/codeq/schedules/{command}/{name}/run"),
    (Producer, "PUT /v1/codeq/schedule-owners/{owner}"),
    (Producer, "POST /v1/codeq/batches"),
    (Producer, "POST /v1/codeq/batches/{id}/tasks"),
    (Producer, "POST /v1/codeq/batches/{id}/cancel"),
    (Producer, "POST /v1/codeq/values/put"),
    (Producer, "POST /v1/codeq/values/read"),
    (Producer, "POST /v1/codeq/values/members"),
    (Producer, "POST /v1/codeq/values/delete"),
    (Producer, "POST /v1/codeq/channels/publish"),
    (Producer, "POST /v1/codeq/channels/read"),
    (Claim, "POST /v1/codeq/tasks/claim"),
    (Claim, "POST /v1/codeq/tasks/claim/batch"),
    (Heartbeat, "POST /v1/codeq/tasks/{id}/heartbeat"),
    (Heartbeat, "POST /v1/codeq/tasks/batch/heartbeat"),
    (Heartbeat, "POST /v1/codeq/tasks/{id}/start"),
    (Heartbeat, "POST /v1/codeq/tasks/{id}/save"),
    (Heartbeat, "POST /v1/codeq/tasks/{id}/logs"),
    (Result, "POST /v1/codeq/tasks/{id}/children"),
    (Abandon, "POST /v1/codeq/tasks/{id}/abandon"),
    (Nack, "POST /v1/codeq/tasks/{id}/nack"),
    (Producer, "POST /v1/codeq/tasks/{id}/resubmit"),
    (Result, "POST /v1/codeq/tasks/{id}/result"),
    (Result, "POST /v1/codeq/tasks/batch/results"),
    (Subscribe, "POST /v1/codeq/workers/subscriptions"),
    (Subscribe, "POST /v1/codeq/workers/subscriptions/{id}/heartbeat"),
    (Subscribe, "GET /v1/codeq/workers/subscriptions"),
    (Subscribe, "DELETE /v1/codeq/workers/subscriptions/{id}"),
    (Any, "GET /v1/codeq/tasks"),
    (Any, "GET /v1/codeq/tasks/{id}"),
    (Any, "GET /v1/codeq/tasks/{id}/events"),
    (Any, "GET /v1/codeq/tasks/{id}/history"),
    (Any, "GET /v1/codeq/tasks/{id}/logs"),
    (Any, "GET /v1/codeq/tasks/{id}/result"),
    (Any, "GET /v1/codeq/tasks/{id}/artifacts/{name}"),
    (Any, "GET /v1/codeq/batches"),
    (Any, "GET /v1/codeq/batches/{id}"),
    (Any, "GET /v1/codeq/batches/{id}/results"),
    (Any, "GET /v1/codeq/batches/{id}/tasks"),
    (Any, "GET /v1/codeq/events"),
    (Any, "GET /v1/codeq/dlq"),
    (Any, "GET /v1/codeq/dlq/groups"),
    (Any, "GET /v1/codeq/usage"),
    (Any, "GET /v1/codeq/queues"),
    (Any, "GET /v1/codeq/queues/{command}"),
    (Any, "GET /v1/codeq/schedules"),
    (Any, "GET /v1/codeq/schedules/{command}/{name}"),
    (Any, "GET /v1/codeq/whoami"),
    (Any, "GET /v1/codeq/raft/status"),
    (Any, "GET /v1/codeq/workers"),
    (Any, "GET /v1/codeq/overview"),
    (Any, "GET /v1/codeq/overview/chart"),
    (Any, "GET /v1/codeq/queues/{command}/chart"),
    (Any, "GET /v1/codeq/stream"),
    (Any, "GET /ui/me"),
    (Admin, "GET /v1/codeq/admin/queues"),
    (Admin, "GET /v1/codeq/admin/queues/{command}"),
    (Admin, "GET /v1/codeq/admin/topics"),
    (Admin, "GET /v1/codeq/admin/topics/{command}"),
    (Admin, "PUT /v1/codeq/admin/topics/{command}"),
    (Admin, "PATCH /v1/codeq/admin/topics/{command}"),
    (Admin, "DELETE /v1/codeq/admin/topics/{command}"),
    (Admin, "POST /v1/codeq/admin/tasks/cleanup"),
    (Admin, "POST /v1/codeq/admin/values/cleanup"),
    (Admin, "GET /v1/codeq/operations"),
    (Admin, "GET /v1/codeq/operations/{id}"),
    (Admin, "POST /v1/codeq/operations/{id}/resume"),
    (Admin, "POST /v1/codeq/operations/{id}/stop"),
    (Admin, "POST /v1/codeq/tasks/cancel"),
    (Admin, "POST /v1/codeq/tasks/retry"),
    (Admin, "POST /v1/codeq/tasks/{id}/redrive"),
    (Admin, "POST /v1/codeq/tasks/{id}/redeliver"),
    (Admin, "GET /v1/codeq/webhooks"),
    (Admin, "POST /v1/codeq/webhooks/redeliver"),
    (Admin, "POST /v1/codeq/webhooks/purge"),
    (Admin, "POST /v1/codeq/webhooks/secret"),
    (Admin, "POST /v1/codeq/tasks/import"),
    (Admin, "POST /v1/codeq/dlq/purge"),
    (Admin, "POST /v1/codeq/dlq/redrive"),
    (Admin, "POST /v1/codeq/batches/{id}/redrive"),
    (Admin, "POST /v1/codeq/batches/{id}/rerun"),
    (Admin, "POST /v1/codeq/batches/{id}/skip"),
    (Admin, "POST /v1/codeq/workers/{instance}/drain"),
    (Admin, "POST /v1/codeq/queues/{command}/pause"),
    (Admin, "DELETE /v1/codeq/queues/{command}"),
    (Admin, "POST /v1/codeq/queues/{command}/purge"),
    (Admin, "POST /v1/codeq/queues/{command}/resume"),
    (Any, "GET /"),
    (Any, "GET /web/status"),
    (Any, "GET /api/{question}"),
    (Any, "GET /cluster/alarms"),
    (Any, "GET /cluster/check/quorum"),
    (Any, "GET /cluster/elections"),
    (Any, "GET /cluster/groups"),
    (Any, "GET /cluster/health-reports"),
    (Any, "GET /cluster/leader"),
    (Any, "GET /cluster/nodes"),
    (Any, "GET /cluster/nodes/{node}"),
    (Any, "GET /cluster/status"),
    (Any, "GET /cluster/timeline"),
    (Viewer, "GET /cluster/events"),
    (Viewer, "GET /cluster/settings"),
    (Join, "POST /cluster/join"),
    (Viewer, "GET /v1/codeq/tenants"),
    (Viewer, "GET /v1/codeq/tenants/{tenant}"),
    (Operator, "PUT /v1/codeq/tenants/{tenant}"),
    (Viewer, "GET /v1/codeq/tenants/{tenant}/quota"),
    (Operator, "PUT /v1/codeq/tenants/{tenant}/quota"),
    (Viewer, "GET /v1/codeq/tenants/{tenant}/storage"),
    (Operator, "PUT /v1/codeq/tenants/{tenant}/storage"),
    (Operator, "GET /cluster/monitor"),
    (Operator, "GET /cluster/snapshot"),
    (Operator, "POST /cluster/snapshot/trigger"),
    (Operator, "POST /cluster/leader/step-down"),
    (Operator, "POST /cluster/leader/transfer"),
    (Operator, "POST /cluster/leave"),
    (Operator, "POST /cluster/time/reset"),
    (Operator, "POST /cluster/members"),
    (Operator, "DELETE /cluster/members/{node}"),
    (Operator, "POST /cluster/members/{node}/demote"),
    (Operator, "POST /cluster/members/{node}/promote"),
    (Operator, "POST /cluster/members/{node}/replace"),
    (Operator, "POST /cluster/reload"),
    (Root, "POST /cluster/members/{node}/trust"),
    (Root, "PUT /cluster/snapshot"),
    (Root, "GET /cluster/debug-bundle"),
    (Root, "GET /cluster/tokens"),
    (Root, "POST /cluster/tokens"),
    (Root, "DELETE /cluster/tokens/{id}"),
    (Metrics, "GET /metrics"),
    (Open, "GET /v1/codeq/whoami/explain"),
    (Open, "GET /openapi.json"),
    (Open, "GET /v1/codeq/openapi.json"),
    (SignIn, "POST /ui/login"),
    (SignIn, "POST /ui/logout"),
    (SignIn, "POST /ui/sso/start"),
    (SignIn, "POST /ui/sso/finish"),
    (SignIn, "POST /ui/sso/refresh"),
    (Open, "GET /ui/sso"),
    (Open, "GET /ui"),
    (Open, "GET /ui/{file}"),
    (Open, "GET /healthz"),
    (Open, "GET /livez"),
    (Open, "GET /readyz"),
    (Open, "GET /readyz/{check}"),
    (Open, "GET /cluster/health"),
    (Open, "GET /cluster/leader-check"),
    (Open, "GET /cluster/leader-check/{code}"),
    (Open, "GET /api/_ping"),
    (Open, "GET /api/lb-check"),
    (Open, "GET /api/leader-check"),
    (Open, "GET /api/leader-check/{code}"),
    (Open, "GET /api/raft-health"),
    (Open, "GET /api/routed-leader-check"),
    (Open, "GET /api/routed-leader-check/{code}"),
    (Open, "GET /unknown"),
];

/// The refusals in the tables of rights: status, code, and codeQ's text if it has one. `+` allows the request.
const REFUSALS: [(&str, u16, &str, &str); 14] = [
    ("origin", 403, "origin_not_allowed", ""),
    ("missing", 401, "missing_credentials", "missing Authorization header"),
    ("unknown", 401, "invalid_credentials", "invalid token"),
    ("expired", 401, "token_expired", "invalid token"),
    ("producers?", 401, "auth_not_configured", "producer validator not configured"),
    ("workers?", 401, "auth_not_configured", "worker validator not configured"),
    ("claims", 403, "worker_claims_missing", ""),
    ("scope", 403, "missing_scope", "missing scope"),
    ("admin", 403, "admin_required", "unauthorized. Admin only"),
    ("tenant", 403, "tenant_invalid", "invalid tenant claims"),
    ("role", 403, "operator_required", ""),
    ("no-role", 403, "role_required", ""),
    ("reader", 403, "read_only_token", ""),
    ("hidden", 403, "payloads_hidden", ""),
];

/// Whether a route of producers only reads values or channels.
pub(crate) fn reads_values(route: &str) -> bool {
    ["/values/read", "/values/members", "/channels/read"].iter().any(|end| route.ends_with(end))
}

/// Whether a route of administrators is also open to applications.
fn controls(route: &str) -> bool {
    ["/redrive", "/retry", "/rerun", "/skip", "/cancel", "/pause", "/resume", "/stop"]
        .iter()
        .any(|end| route.ends_with(end))
}

/// Returns the word for one route. Some words in the tables of rights allow only a part of their group.
fn word_for<'a>(word: &'a str, route: &str) -> &'a str {
    let path = route.strip_prefix("GET /v1/codeq/");
    let of_cluster = ["whoami", "raft/status", "overview", "overview/chart", "stream"];
    let is_of_cluster = path.is_none_or(|path| of_cluster.contains(&path));
    let spans_tenants = path.is_some_and(|path| ["tasks", "dlq", "dlq/groups", "queues", "usage"].contains(&path));
    let shows_payloads = ["/result", "/results", "/logs", "/artifacts/{name}"].iter().any(|end| route.ends_with(end));
    let (is_allowed, refusal) = match word {
        "cluster" => (is_of_cluster, "tenant"),
        "lists" => (is_of_cluster || spans_tenants, "tenant"),
        "reads" => (route.starts_with("GET "), "reader"),
        "control" => (route.starts_with("GET ") || controls(route), "admin"),
        "values" => (reads_values(route), "reader"),
        "nothing" => (false, if reads_values(route) { "hidden" } else { "reader" }),
        "outside" => (false, if reads_values(route) { "role" } else { "tenant" }),
        "outline" => (!shows_payloads, "hidden"),
        _ => (false, word),
    };
    if is_allowed { "+" } else { refusal }
}

/// Calls every route as `client`. `rights` has a word for each group before `Open`, in their order.
pub(crate) async fn check(client: &Client, rights: &str) {
    let rights: Vec<&str> = rights.split_whitespace().collect();
    assert_eq!(rights.len(), Open as usize, "{rights:?}");
    for (number, (group, route)) in ROUTES.iter().enumerate() {
        let for_everybody = if *group == SignIn { "origin" } else { "+" };
        let expected = word_for(rights.get(*group as usize).copied().unwrap_or(for_everybody), route);
        // Each route from its own address, so that refused tokens are not limited.
        let client = client.from([127, 0, 2, number as u8]);
        let answer = call(&client, route, "00001234-5678-8000-8000-000000000007").await;
        let Some((_, status, code, error)) = REFUSALS.iter().find(|(word, ..)| *word == expected) else {
            assert_eq!(expected, "+");
            assert!(![401, 403].contains(&answer.status), "{route}: {}", answer.text());
            continue;
        };
        let problem = answer.expect(answer.status);
        let found = (answer.status, problem["code"].as_str());
        assert_eq!(found, (*status, Some(*code)), "{route}: {}", answer.text());
        assert!(error.is_empty() || text(&problem, "error") == *error, "{route}: {problem}");
    }
}

/// Calls a route with this id in its path, and with a body that it accepts.
async fn call(client: &Client, route: &str, id: &str) -> Response {
    let (method, path) = route.split_once(' ').expect("a method and a path");
    let path = path.replace("{id}", id).replace("{command}", "mail").replace("{node}", "n1");
    let path = path
        .replace("{name}", "a")
        .replace("{owner}", "shop")
        .replace("{instance}", "web:7")
        .replace("{tenant}", "acme")
        .replace("{code}", "503")
        .replace("{check}", "leader")
        .replace("{question}", "raft-status");
    let body = match route {
        "POST /v1/codeq/tasks/{id}/result" => json!({"status": "COMPLETED", "result": {}}),
        "POST /v1/codeq/tasks/{id}/resubmit" => json!({"leaseToken": "none", "payload": 1}),
        "PATCH /v1/codeq/tasks/{id}" => json!({"priority": 3}),
        _ => json!({}),
    };
    let body = body.to_string();
    client.send(method, &path, (!["GET", "DELETE"].contains(&method)).then_some(body.as_bytes())).await
}

/// A `multi` provider of static tokens. Each row has a token, its tenant, its scopes, its event types, and further
/// claims.
pub(crate) fn tokens(rows: &[(&str, &str, &[&str], &[&str], Value)], more: &[Value]) -> String {
    let members = rows.iter().map(|(token, tenant, scopes, event_types, claims)| {
        let mut raw = claims.clone();
        raw["tenantId"] = json!(tenant);
        let config = json!({"token": token, "subject": token, "scopes": scopes, "eventTypes": event_types, "raw": raw});
        json!({"type": "static", "config": config})
    });
    json!({"providers": members.chain(more.iter().cloned()).collect::<Vec<Value>>()}).to_string()
}

/// The scopes of a worker, one for each group of worker routes.
const SCOPES: [&str; 6] =
    ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result", "codeq:subscribe"];

/// Goal: every route of the server has its expected rights in `ROUTES`, and no other route does.
#[tokio::test]
async fn every_route_has_its_rights() {
    let server = Running::open().await;
    let document = server.client().get("/openapi.json").await.expect(200);
    let paths = document["paths"].as_object().expect("there are paths");
    let routes = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("a path has methods").keys();
        methods.map(move |method| format!("{} {path}", method.to_ascii_uppercase()))
    });
    let routes: BTreeSet<String> = routes.collect();
    let known: BTreeSet<String> = ROUTES.iter().map(|(_, route)| (*route).to_owned()).collect();
    let difference: Vec<&String> = routes.symmetric_difference(&known).collect();
    assert_eq!(difference, ["GET /unknown"], "add these routes to ROUTES with their rights, or remove them");
    server.stop().await;
}

/// Goal: every kind of token has exactly its rights on every route, whatever other headers the request has.
#[tokio::test]
async fn each_token_has_its_rights() {
    let key = SigningKey::new("one", "EdDSA");
    let keys = KeyServer::start(&[&key]).await;
    let jwks = [json!({"type": "jwks", "config": keys.config("/keys", &json!({"algorithms": ["EdDSA"]}))})];
    let none = json!({});
    let producers = [
        ("producer", "acme", &["codeq:claim", "codeq:administrator"][..], &["*"][..], none.clone()),
        ("tenant-admin", "acme", &[], &[], json!({"role": "Admin"})),
        ("tenant-viewer", "acme", &["codeq:admin"], &[], json!({"role": "Viewer"})),
        ("observer", "acme", &[], &[], json!({"role": "observer"})),
        ("admin-by-scope", "acme", &["codeq:admin"], &[], none.clone()),
        ("operator-by-claim", "acme", &[], &[], json!({"clusterRole": "operator"})),
        ("operator-by-scope", "acme", &["codeq:operator"], &[], none.clone()),
        ("no-tenant", "Acme", &[], &[], none.clone()),
    ];
    let workers = [
        ("worker", "acme", &SCOPES[..], &["*"][..], none.clone()),
        ("claimer", "acme", &["codeq:claim", "codeq:admin"], &["*"], none.clone()),
        ("reporter", "acme", &["codeq:nack", "codeq:result"], &["*"], none.clone()),
        ("no-queues", "acme", &SCOPES, &[], none.clone()),
        ("no-scopes", "acme", &[], &["*"], none.clone()),
    ];
    let auth = AuthSettings {
        producer: Some(provider("multi", &tokens(&producers, &jwks))),
        worker: Some(provider("multi", &tokens(&workers, &jwks))),
        ..AuthSettings::default()
    };
    let (_folder, roles) = token_file();
    let settings = Settings { auth, ..settings() };
    let server = Running::start(with_roles(&roles, settings)).await;
    let [issued, expired, torn] = [
        json!({"scope": "codeq:claim", "eventTypes": ["*"], "role": "admin"}),
        json!({"exp": now() - 90}),
        json!({"tenant_id": "other"}),
    ]
    .map(|claims| key.token(&claims));
    #[rustfmt::skip]
    let rows = [
        // The columns after the token: create, claim, extend, abandon, nack, result, subscribe, read, admin, viewer,
        // join, operate, root, metrics.
        ("unknown",           "unknown unknown unknown unknown unknown unknown unknown unknown unknown unknown unknown \
                               unknown unknown unknown"),
        (&*expired,           "expired expired expired expired expired expired expired expired expired expired expired \
                               expired expired expired"),
        (&*torn,              "tenant  tenant  tenant  tenant  tenant  tenant  tenant  tenant  tenant  tenant  tenant  \
                               tenant  tenant  tenant"),
        ("no-tenant",         "tenant  unknown unknown unknown unknown unknown unknown tenant  tenant  tenant  tenant  \
                               tenant  tenant  tenant"),
        ("producer",          "+       unknown unknown unknown unknown unknown unknown +       admin   role    role    \
                               role    role    role"),
        ("tenant-admin",      "+       unknown unknown unknown unknown unknown unknown +       +       role    role    \
                               role    role    role"),
        ("tenant-viewer",     "values  unknown unknown unknown unknown unknown unknown +       reads   role    role    \
                               role    role    role"),
        ("observer",          "nothing unknown unknown unknown unknown unknown unknown outline reads   role    role    \
                               role    role    role"),
        ("admin-by-scope",    "+       unknown unknown unknown unknown unknown unknown +       +       role    role    \
                               role    role    role"),
        ("worker",            "unknown +       +       +       +       +       +       +       unknown role    role    \
                               role    role    role"),
        ("claimer",           "unknown +       scope   scope   scope   scope   scope   +       unknown role    role    \
                               role    role    role"),
        ("reporter",          "unknown scope   scope   scope   +       +       scope   +       unknown role    role    \
                               role    role    role"),
        ("no-queues",         "unknown claims  claims  claims  claims  claims  claims  unknown unknown unknown unknown \
                               unknown unknown unknown"),
        ("no-scopes",         "unknown claims  claims  claims  claims  claims  claims  +       unknown role    role    \
                               role    role    role"),
        (&*issued,            "+       +       scope   scope   scope   scope   scope   +       +       role    role    \
                               role    role    role"),
        ("operator-by-claim", "+       unknown unknown unknown unknown unknown unknown +       +       +       +       \
                               +       role    +"),
        ("operator-by-scope", "+       unknown unknown unknown unknown unknown unknown +       +       +       +       \
                               +       role    +"),
        ("metrics",           "unknown unknown unknown unknown unknown unknown unknown role    unknown role    role    \
                               role    role    +"),
        ("join",              "unknown unknown unknown unknown unknown unknown unknown role    unknown role    +       \
                               role    role    role"),
        ("viewer",            "unknown unknown unknown unknown unknown unknown unknown cluster unknown +       role    \
                               role    role    +"),
        ("operator",          "tenant  unknown unknown unknown unknown unknown unknown lists   tenant  +       +       \
                               +       role    +"),
        ("admin",             "tenant  unknown unknown unknown unknown unknown unknown lists   tenant  +       +       \
                               +       +       +"),
    ];
    for (token, rights) in rows {
        check(&server.with_token(token), rights).await;
    }
    let none = "missing ".repeat(Open as usize);
    check(&server.client(), &none).await;
    check(&server.client().header("X-Role", "ADMIN").header("X-Forwarded-User", "tenant-admin"), &none).await;
    let (_, producer) = rows.iter().find(|(token, _)| *token == "producer").expect("it has a row");
    check(&server.with_token("producer").header("X-Role", "ADMIN"), producer).await;
    // An operator of the cluster acts in a tenant by its name.
    let everywhere = "+ unknown unknown unknown unknown unknown unknown + + + + + role +";
    check(&server.with_token("operator").header("Codeq-Tenant", "acme"), everywhere).await;
    server.stop().await;
}

/// Goal: every role that the rules of an issuer can give has exactly its rights on every route, whatever standard
/// claims the token has.
#[tokio::test]
async fn each_role_of_a_rule_has_its_rights() {
    let key = SigningKey::new("one", "EdDSA");
    let keys = KeyServer::start(&[&key]).await;
    let mut rules = vec![json!({"when": {"groups": "{role}"}, "tenant": "acme", "queues": "*"})];
    for (_, role) in auth::ClusterRole::NAMES {
        rules.push(json!({"when": {"groups": format!("cluster-{role}")}, "clusterRole": role}));
    }
    let file = json!({"auth": {"issuers": [keys.config("/keys", &json!({"rules": rules}))]}});
    let server = Running::start(settings_of(&file.to_string())).await;
    // The columns: create, the six of workers, read, admin, viewer, join, operate, root, metrics.
    #[rustfmt::skip]
    let rows = [
        ("none",                    "no-role", "no-role", "no-role no-role no-role no-role no-role no-role no-role"),
        ("producer",                "+",       "claims",  "+       admin   role    role    role    role    role"),
        ("worker",                  "no-role", "+",       "+       admin   role    role    role    role    role"),
        ("producer worker",         "+",       "+",       "+       admin   role    role    role    role    role"),
        ("application",             "+",       "claims",  "+       control role    role    role    role    role"),
        ("admin",                   "+",       "claims",  "+       +       role    role    role    role    role"),
        ("viewer",                  "values",  "claims",  "+       reads   role    role    role    role    role"),
        ("observer",                "nothing", "claims",  "outline reads   role    role    role    role    role"),
        ("observer cluster-viewer", "nothing", "claims",  "outline reads   +       role    role    role    +"),
        ("cluster-metrics",         "outside", "claims",  "role    admin   role    role    role    role    +"),
        ("cluster-join",            "outside", "claims",  "role    admin   role    +       role    role    role"),
        ("cluster-viewer",          "tenant",  "claims",  "cluster admin   +       role    role    role    +"),
        ("cluster-operator",        "tenant",  "claims",  "lists   tenant  +       +       +       role    +"),
        ("cluster-admin",           "tenant",  "claims",  "lists   tenant  +       +       +       +       +"),
    ];
    for (groups, create, work, others) in rows {
        let groups: Vec<&str> = groups.split(' ').collect();
        let claims =
            json!({"groups": groups, "role": "admin", "clusterRole": "admin", "scope": SCOPES, "eventTypes": "*"});
        let client = server.with_token(&key.token(&claims));
        settled(&client).await;
        check(&client, &format!("{create} {} {others}", [work; 6].join(" "))).await;
    }
    server.stop().await;
}

/// Goal: only operators act in another tenant than their own, by a header or by a parameter. The owner of the data
/// directory does so without a token, through the socket there.
#[tokio::test]
async fn only_operators_act_in_other_tenants() {
    let rows = [
        ("owner", "acme", &[][..], &[][..], json!({"role": "admin"})),
        ("operator", "ops", &[], &[], json!({"clusterRole": "operator"})),
    ];
    let auth = AuthSettings { producer: Some(provider("multi", &tokens(&rows, &[]))), ..AuthSettings::default() };
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(Settings { auth, ..settings_in(directory.path()) }).await;
    let (owner, operator) = (server.with_token("owner"), server.with_token("operator"));
    let id = owner.create(json!({"command": "mail", "payload": 1})).await;
    let task = format!("/v1/codeq/tasks/{id}");
    operator.get(&task).await.problem(404, "task_not_found");
    for name in ["Codeq-Tenant", "X-CodeQ-Tenant"] {
        assert_eq!(operator.header(name, " acme ").get(&task).await.expect(200)["tenantId"], "acme");
        assert_eq!(owner.header(name, "acme").get(&task).await.status, 200);
        owner.header(name, "ops").get(&task).await.problem(403, "operator_required");
    }
    let listed = operator.get("/v1/codeq/tasks?tenant=acme&consistency=linearizable").await.expect(200);
    assert_eq!(listed["tasks"][0]["id"], id);
    let elsewhere = operator.header("Codeq-Tenant", "ops");
    elsewhere.get(&format!("{task}?tenant=acme")).await.problem(400, "invalid_field");
    assert_eq!(operator.get("/v1/codeq/events?tenant=acme").await.status, 200);
    owner.get("/v1/codeq/queues?tenant=ops").await.problem(403, "operator_required");
    for name in ["Acme", ""] {
        let refused = operator.get(&format!("/v1/codeq/tasks?tenant={name}")).await;
        assert_eq!(text(&refused.problem(400, "invalid_field"), "field"), "tenant");
    }
    let created =
        operator.header("Codeq-Tenant", "acme").post("/tasks", json!({"command": "mail", "payload": 1})).await;
    assert_eq!(created.expect(202)["tenantId"], "acme");
    for (client, answer) in [(server.client(), "401"), (server.client().header("Codeq-Tenant", "acme"), "202")] {
        let mut socket = UnixStream::connect(directory.path().join("codeq.sock")).await.expect("the socket is there");
        let body = br#"{"command": "mail", "payload": 1}"#;
        socket.write_all(&client.request("POST", "/v1/codeq/tasks", Some(body))).await.expect("the server reads");
        let mut status = [0; 12];
        socket.read_exact(&mut status).await.expect("the server answers");
        assert_eq!(status, *format!("HTTP/1.1 {answer}").as_bytes());
    }
    assert_eq!(owner.depths("mail").await, [3, 0, 0, 0]);
    server.stop().await;
}

/// Goal: operators of the cluster list the tasks and queues of all tenants together, and only list them.
#[tokio::test]
async fn operators_list_all_tenants() {
    let admin = json!({"role": "admin"});
    let rows = [
        ("one", "acme", &[][..], &[][..], admin.clone()),
        ("two", "other", &[], &[], admin),
        ("operator", "ops", &[], &[], json!({"clusterRole": "operator"})),
    ];
    let auth = AuthSettings { producer: Some(provider("multi", &tokens(&rows, &[]))), ..AuthSettings::default() };
    let server = Running::start(Settings { auth, ..settings() }).await;
    let operator = server.with_token("operator");
    for (token, command) in [("one", "mail"), ("two", "mail"), ("two", "print")] {
        server.with_token(token).create(json!({"command": command, "payload": 1})).await;
    }
    let list = async |path: &str, name: &str| {
        let page = operator.get(&format!("/v1/codeq/{path}tenant=*&consistency=linearizable&wait=30s")).await;
        let items = page.expect(200)[name].as_array().expect("a list").clone();
        let item = |item: &Value| format!("{} {}", text(item, "tenantId"), text(item, "command"));
        (items.iter().map(item).collect::<Vec<_>>(), page.header("link").is_some())
    };
    assert_eq!(list("tasks?order=created&", "tasks").await.0, ["acme mail", "other mail", "other print"]);
    assert_eq!(list("tasks?command=print&", "tasks").await.0, ["other print"]);
    assert_eq!(
        list("queues?", "queues").await,
        (vec!["acme mail".into(), "other mail".into(), "other print".into()], false)
    );
    assert_eq!(list("queues?prefix=m&limit=1&", "queues").await, (vec!["acme mail".into()], true));
    let depths = operator.get("/v1/codeq/admin/queues?tenant=*&consistency=linearizable").await.expect(200);
    assert_eq!(
        (&depths["codeq:q:mail:acme:pending:0"], &depths["codeq:q:print:other:pending:0"]),
        (&json!(1), &json!(1))
    );
    server.with_token("one").get("/v1/codeq/tasks?tenant=*").await.problem(403, "operator_required");
    for path in ["tasks?order=queue&command=mail&state=READY&", "queues?order=-ready&"] {
        operator.get(&format!("/v1/codeq/{path}tenant=*")).await.problem(400, "invalid_filter");
    }
    operator.get("/v1/codeq/events?tenant=*").await.problem(400, "invalid_field");
    operator.get("/v1/codeq/admin/topics?tenant=*").await.problem(400, "invalid_field");
    let task = json!({"command": "mail", "payload": 1});
    operator.header("Codeq-Tenant", "*").post("/tasks", task).await.problem(400, "invalid_field");
    server.stop().await;
}

/// Goal: on every route with an id, the response for an object of another tenant is the same as for one that never
/// existed, and the object does not change. An idempotency key belongs to its tenant.
#[tokio::test]
async fn objects_of_another_tenant_do_not_exist() {
    let of = |token: &'static str, tenant| (token, tenant, &SCOPES[..], &["*"][..], json!({"role": "admin"}));
    let [producers, workers] = [["owner", "stranger"], ["worker", "strange-worker"]]
        .map(|[ours, theirs]| tokens(&[of(ours, "acme"), of(theirs, "other")], &[]));
    let auth = AuthSettings {
        producer: Some(provider("multi", &producers)),
        worker: Some(provider("multi", &workers)),
        ..AuthSettings::default()
    };
    let server = Running::start(Settings { auth, ..settings() }).await;
    let [owner, stranger, worker, strange_worker] =
        ["owner", "stranger", "worker", "strange-worker"].map(|token| server.with_token(token));
    let task =
        |command: &str| json!({"command": command, "payload": {"secret": 1}, "maxAttempts": 1, "idempotencyKey": "k"});
    let mut tasks = Vec::new();
    for command in ["ready", "leased", "dead", "done"] {
        tasks.push(owner.create(task(command)).await);
        if command != "ready" {
            worker.post("/tasks/claim", json!({"commands": [command]})).await.expect(200);
        }
    }
    worker.post(&format!("/tasks/{}/nack", tasks[2]), json!({})).await.expect(200);
    worker.post(&format!("/tasks/{}/result", tasks[3]), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    let operation = owner.post("/dlq/redrive", json!({"dryRun": true})).await.expect(202);
    let operation = text(&operation, "operationId").to_owned();
    let list = "/v1/codeq/tasks?consistency=linearizable&wait=30s";
    let before = owner.get(list).await.expect(200);

    let canonical = |response: &Response| {
        let mut problem = response.expect(404);
        problem["requestId"] = json!(null);
        let mut names: Vec<String> = response.headers.iter().map(|(name, _)| name.clone()).collect();
        names.sort();
        (problem, names)
    };
    let of_objects = ROUTES.iter().filter(|(_, route)| route.contains("/v1/codeq/") && route.contains("{id}"));
    for (group, route) in of_objects {
        let is_of_workers = matches!(group, Heartbeat | Abandon | Nack | Result | Subscribe);
        let client = if is_of_workers { &strange_worker } else { &stranger };
        let ids = if route.contains("/operations/") { std::slice::from_ref(&operation) } else { &tasks[..] };
        for id in ids {
            let unknown = format!("{}ffffff", &id[..id.len() - 6]);
            let (foreign, nothing) = (call(client, route, id).await, call(client, route, &unknown).await);
            assert_eq!(canonical(&foreign), canonical(&nothing), "{route}");
        }
    }
    let results = json!({"results": [{"taskId": tasks[1], "status": "COMPLETED", "result": {}}]});
    let items = strange_worker.post("/tasks/batch/results", results).await.expect(200);
    assert_eq!(text(&items["results"][0], "code"), "task_not_found");
    for commands in [json!(["ready"]), json!(null)] {
        assert_eq!(strange_worker.post("/tasks/claim", json!({"commands": commands})).await.status, 204);
    }
    assert_eq!(stranger.depths("ready").await, [0; 4]);
    let created = stranger.post("/tasks", task("ready")).await;
    assert_eq!((created.status, created.header("idempotency-replayed")), (202, None));
    assert!(!tasks.contains(&text(&created.expect(202), "id").to_owned()));
    assert_eq!(owner.get(list).await.expect(200), before);
    server.stop().await;
}
