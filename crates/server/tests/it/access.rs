//! Access control: tokens and their claims, the order of checks, and servers that require no tokens. `rights` has the
//! rights on each route.

use serde_json::json;

use crate::client::text;
use crate::rights::check;
use crate::server::{Running, settings, settings_with_tokens};

const PRODUCER: &str = r#"{"token": "p-token", "subject": "maker", "raw": {"tenantId": "acme"}}"#;
const ADMIN: &str = r#"{"token": "p-token", "subject": "boss", "raw": {"tenantId": "acme", "role": "Admin"}}"#;

/// The scopes of a worker, one for each worker route.
const SCOPES: [&str; 6] =
    ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result", "codeq:subscribe"];

fn worker(tenant: &str, event_types: &[&str], scopes: &[&str]) -> String {
    let raw = json!({"tenantId": tenant});
    let config = json!({"token": "w-token", "subject": "w1", "eventTypes": event_types, "scopes": scopes, "raw": raw});
    config.to_string()
}

/// Goal: a header without a token, or with an unknown scheme, is refused with codeQ's text.
#[tokio::test]
async fn a_header_needs_a_token() {
    let server = Running::start(settings_with_tokens(Some(PRODUCER), None)).await;
    let status = "/v1/codeq/raft/status";
    let refused = server.client().header("Authorization", "").get(status).await;
    assert_eq!(refused.problem(401, "missing_credentials")["error"], "missing Authorization header");
    for header in ["p-token", "Bearer", "Basic cC10b2tlbjo=", "Bearer\tp-token"] {
        let refused = server.client().header("Authorization", header).get(status).await;
        assert_eq!(refused.problem(401, "invalid_credentials")["error"], "invalid Authorization format", "{header}");
    }
    server.stop().await;
}

/// Goal: the letter case of the scheme and the space around a token are ignored. All other differences count.
#[tokio::test]
async fn a_token_is_compared_exactly() {
    let server = Running::start(settings_with_tokens(Some(PRODUCER), None)).await;
    for header in ["Bearer p-token", "bearer p-token", "BEARER   p-token  "] {
        let client = server.client().header("Authorization", header);
        client.create(json!({"command": "mail", "payload": 1})).await;
    }
    for token in ["P-token", "p-toke", "p-token0", "p-token p-token", "\"p-token\"", &"p".repeat(8 << 10)] {
        let answered = server.with_token(token).post("/tasks", json!({"command": "mail", "payload": 1})).await;
        assert_eq!(text(&answered.problem(401, "invalid_credentials"), "error"), "invalid token", "{token}");
    }
    let in_query = server.client().get("/v1/codeq/raft/status?token=p-token&access_token=p-token").await;
    in_query.problem(401, "missing_credentials");
    server.stop().await;
}

/// Goal: without a token provider for workers or producers, their routes accept no token. If the setting allows it, a
/// producer's token also works as a worker's token, for all queues.
#[tokio::test]
async fn sides_may_be_missing_or_joined() {
    let all = worker("acme", &["*"], &SCOPES);
    let server = Running::start(settings_with_tokens(Some(ADMIN), None)).await;
    let rights = "+ workers? workers? workers? workers? workers? workers? + + role role role role role";
    check(&server.with_token("p-token"), rights).await;
    server.stop().await;

    let server = Running::start(settings_with_tokens(None, Some(&all))).await;
    check(&server.with_token("w-token"), "producers? + + + + + + + producers? role role role role role").await;
    let unknown = "unknown unknown unknown unknown unknown unknown";
    let rights = format!("producers? {unknown} unknown producers? unknown unknown unknown unknown unknown");
    check(&server.with_token("p-token"), &rights).await;
    server.stop().await;

    for workers in [None, Some(&*all)] {
        let mut joined = settings_with_tokens(Some(ADMIN), workers);
        joined.auth.allow_producer_as_worker = true;
        let server = Running::start(joined).await;
        let client = server.with_token("p-token");
        check(&client, "+ + + + + + + + + role role role role role").await;
        let id = client.create(json!({"command": "any-queue", "payload": 1})).await;
        let task = client.post("/tasks/claim", json!({"commands": ["any-queue"]})).await.expect(200);
        assert_eq!((text(&task, "id"), text(&task, "workerId")), (&*id, "boss"));
        let of_workers =
            if workers.is_some() { unknown } else { "workers? workers? workers? workers? workers? workers?" };
        let rights = format!("unknown {of_workers} unknown unknown unknown unknown unknown unknown unknown");
        check(&server.with_token("unknown"), &rights).await;
        server.stop().await;
    }
}

/// Goal: a token without exactly one valid tenant gives no access.
#[tokio::test]
async fn a_token_needs_one_tenant() {
    for raw in [
        json!({"tenantId": "Acme"}),
        json!({"tenantId": ""}),
        json!({"tenantId": 7}),
        json!({"tid": "acme", "organization_id": "other"}),
        json!({"tenant_id": "a/b"}),
    ] {
        let config = json!({"token": "p-token", "subject": "acme", "raw": raw}).to_string();
        let server = Running::start(settings_with_tokens(Some(&config), None)).await;
        let answered = server.with_token("p-token").post("/tasks", json!({"command": "mail", "payload": 1})).await;
        let problem = answered.problem(403, "tenant_invalid");
        assert_eq!(text(&problem, "error"), "invalid tenant claims");
        server.stop().await;
    }
    // Without a tenant claim, the subject is the tenant.
    let server = Running::start(settings_with_tokens(Some(r#"{"token": "p-token", "subject": " acme "}"#), None)).await;
    let task = server.with_token("p-token").post("/tasks", json!({"command": "mail", "payload": 1})).await.expect(202);
    assert_eq!(text(&task, "tenantId"), "acme");
    server.stop().await;
}

/// Goal: a worker claims tasks only from the queues that its token names, also if the claim names no queue.
#[tokio::test]
async fn a_worker_is_kept_to_its_event_types() {
    let config = worker("acme", &["a", " b ", "Mail"], &SCOPES);
    let server = Running::start(settings_with_tokens(Some(PRODUCER), Some(&config))).await;
    let (producer, worker) = (server.with_token("p-token"), server.with_token("w-token"));
    let mut ids = Vec::new();
    for command in ["mail", "c", "a", "b"] {
        ids.push(producer.create(json!({"command": command, "payload": 1})).await);
    }
    for commands in [json!(["c"]), json!(["a", "c"]), json!(["mail"]), json!(["A"])] {
        for (path, more) in [("/tasks/claim", json!(null)), ("/tasks/claim/batch", json!(1))] {
            let claim = json!({"commands": commands, "waitSeconds": 30, "count": more});
            let problem = worker.post(path, claim).await.problem(403, "event_type_not_allowed");
            assert_eq!(text(&problem, "error"), "event type not allowed");
        }
    }
    for id in &ids[2..] {
        assert_eq!(worker.post("/tasks/claim", json!({})).await.expect(200)["id"], **id);
    }
    assert_eq!(worker.post("/tasks/claim", json!({})).await.status, 204);
    worker.task(&ids[2]).await;
    worker.get(&format!("/v1/codeq/tasks/{}", ids[0])).await.problem(403, "event_type_not_allowed");
    server.stop().await;
}

/// Goal: a lease belongs to its worker. Another subject can use it with the lease token, and only with that.
#[tokio::test]
async fn a_lease_belongs_to_its_holder() {
    let mut settings = settings_with_tokens(Some(ADMIN), Some(&worker("acme", &["*"], &SCOPES)));
    settings.auth.allow_producer_as_worker = true;
    let server = Running::start(settings).await;
    let (holder, other) = (server.with_token("w-token"), server.with_token("p-token"));
    let id = other.create(json!({"command": "mail", "payload": 1})).await;
    let task = holder.post("/tasks/claim", json!({})).await.expect(200);
    for (call, body) in [
        ("heartbeat", json!({})),
        ("abandon", json!({})),
        ("nack", json!({})),
        ("result", json!({"status": "COMPLETED", "result": {}, "workerId": "w1"})),
        // The check of the lease comes before the check of the result.
        ("result", json!({"status": "nonsense"})),
    ] {
        let problem = other.post(&format!("/tasks/{id}/{call}"), body).await.problem(403, "not_owner");
        assert_eq!(text(&problem, "error"), "not-owner");
    }
    let token = &task["leaseToken"];
    other.post(&format!("/tasks/{id}/heartbeat"), json!({"leaseToken": token})).await.expect(200);
    holder.post(&format!("/tasks/{id}/heartbeat"), json!({})).await.expect(200);
    let done = json!({"status": "COMPLETED", "result": {}, "leaseToken": token});
    other.post(&format!("/tasks/{id}/result"), done).await.expect(200);
    server.stop().await;
}

/// Goal: the server checks requests in the same order as codeQ, so that no response reveals data that the caller may
/// not see.
#[tokio::test]
async fn checks_are_made_in_order() {
    let config = worker("acme", &["a"], &["codeq:claim"]);
    let server = Running::start(settings_with_tokens(Some(PRODUCER), Some(&config))).await;
    let (anonymous, worker) = (server.client(), server.with_token("w-token"));
    anonymous.get("/v1/codeq/nowhere").await.problem(404, "route_not_found");
    anonymous.send("PUT", "/v1/codeq/tasks", None).await.problem(405, "method_not_allowed");
    let large = b"POST /v1/codeq/tasks HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\n";
    anonymous.raw(large).await.problem(413, "body_too_large");
    anonymous.post_text("/tasks", "{").await.problem(401, "missing_credentials");
    worker.post_text("/tasks/x/nack", "{").await.problem(403, "missing_scope");
    worker.header("Content-Encoding", "gzip").post_text("/tasks/x/nack", "{").await.problem(403, "missing_scope");
    worker.post_text("/tasks/claim", r#"{"commands":["b"],"order":1}"#).await.problem(400, "invalid_body");
    worker.post("/tasks/claim", json!({"commands": ["b", "c d"]})).await.problem(400, "invalid_command");
    worker.post("/tasks/claim", json!({"commands": ["b"], "order": "x"})).await.problem(400, "invalid_field");
    worker.post("/tasks/claim", json!({"commands": ["b"]})).await.problem(403, "event_type_not_allowed");
    server.stop().await;
}

/// Goal: after fifty invalid tokens, the server limits further attempts from the same address. Recently accepted tokens
/// still work there, and clients at other addresses are not affected.
#[tokio::test]
async fn trying_tokens_is_slowed_down() {
    let all = worker("acme", &["*"], &SCOPES);
    let server = Running::start(settings_with_tokens(Some(PRODUCER), Some(&all))).await;
    let status = "/v1/codeq/raft/status";
    let [producer, worker] = ["p-token", "w-token"].map(|token| server.with_token(token));
    for known in [&producer, &worker] {
        known.get(status).await.expect(200);
    }
    for number in 0..50 {
        // Requests without a token do not count as attempts.
        server.client().get(status).await.problem(401, "missing_credentials");
        server.with_token(&format!("guess-{number}")).get(status).await.problem(401, "invalid_credentials");
    }
    let refused = server.with_token("guess-50").get(status).await;
    assert_eq!(refused.problem(429, "auth_throttled")["retryAfterSeconds"], 60);
    for known in [&producer, &worker] {
        known.get(status).await.expect(200);
    }
    server.with_token("guess-51").from([127, 0, 0, 2]).get(status).await.problem(401, "invalid_credentials");
    assert_eq!(server.client().get("/healthz").await.status, 200);
    server.stop().await;
}

/// Goal: a server that requires no tokens accepts only requests from programs and web pages of this machine.
#[tokio::test]
async fn an_open_server_answers_this_machine_only() {
    let mut named = settings();
    named.auth.open = Some(auth::OpenMode { names: vec!["queue.lan".into()] });
    let server = Running::start(named).await;
    let at = |host: &str| server.client().header("Host", host);
    let task = json!({"command": "mail", "payload": 1});
    for host in ["localhost", "LOCALHOST:8080", "127.0.0.1", "127.9.9.9:1", "[::1]:8080", "queue.lan", "queue.lan:80"] {
        at(host).create(task.clone()).await;
    }
    for host in ["evil.example", "localhost.evil.example", "127.0.0.1.nip.io", "10.0.0.1", "0.0.0.0", "[::2]"] {
        at(host).post("/tasks", task.clone()).await.problem(403, "origin_not_allowed");
        at(host).get("/v1/codeq/raft/status").await.problem(403, "origin_not_allowed");
        assert_eq!(at(host).get("/healthz").await.status, 200, "probes are open to all");
    }
    let page = |origin: &str| at("localhost:8080").header("Origin", origin);
    page("http://localhost:8080").create(task.clone()).await;
    for origin in ["http://evil.example", "null", "", "http://localhost:9090", "http://localhost:8080.evil.example"] {
        page(origin).post("/tasks", task.clone()).await.problem(403, "origin_not_allowed");
        page(origin).get("/v1/codeq/raft/status").await.expect(200);
    }
    // A host in the request line does not replace the check of the `Host` header.
    let request = b"GET http://localhost/v1/codeq/raft/status HTTP/1.1\r\nHost: evil.example\r\n\r\n";
    server.client().raw(request).await.problem(403, "origin_not_allowed");
    // The server ignores the token and uses the default tenant.
    let task = server.with_token("any").post("/tasks", task).await.expect(202);
    assert_eq!(text(&task, "tenantId"), "default");
    assert_eq!(server.client().depths("mail").await, [9, 0, 0, 0]);
    server.stop().await;
}
