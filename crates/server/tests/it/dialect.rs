//! The dialect of codeQ: each difference on which codeQ's clients depend, and the header that chooses for one request.

use config::settings::{Dialect, Names, Settings};
use serde_json::json;

use crate::client::{Client, text};
use crate::server::{Running, settings, settings_with_tokens};

/// Settings of a server in memory that answers as codeQ does.
fn codeqs() -> Settings {
    let mut settings = settings();
    settings.http.dialect = Dialect::Codeq;
    settings.limits.names = Names::Any;
    settings
}

/// A client of a server in codeQ's dialect, and the server.
async fn start() -> (Running, Client) {
    let server = Running::start(codeqs()).await;
    let client = server.client();
    (server, client)
}

/// Goal: every route that returns tasks returns the payload as text, with the bytes that were sent. A result stays a
/// JSON value.
#[tokio::test]
async fn payloads_are_texts() {
    let (server, client) = start().await;
    let sent = r#"{"b" : 1.50, "payload": [1, "é"]}"#;
    let new = format!(r#"{{"command":"mail","payload":{sent}}}"#);
    let created = client.post_text("/tasks", &new).await.expect(202);
    assert_eq!(created["payload"], sent);
    let batch = client.post_text("/tasks/batch", &format!(r#"{{"tasks":[{new}]}}"#)).await.expect(200);
    assert_eq!(batch["results"][0]["task"]["payload"], sent);
    let path = format!("/tasks/{}", text(&created, "id"));
    assert_eq!(client.task(text(&created, "id")).await["payload"], sent);
    assert_eq!(client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200)["payload"], sent);
    let claimed = client.post("/tasks/claim/batch", json!({"commands": ["mail"], "count": 2})).await.expect(200);
    assert_eq!(claimed["tasks"][0]["payload"], sent);
    let result = json!({"status": "COMPLETED", "result": {"payload": 1, "task": {"payload": 2}}});
    assert_eq!(client.post(&format!("{path}/result"), result.clone()).await.expect(200)["result"], result["result"]);
    let both = client.get(&format!("/v1/codeq{path}/result")).await.expect(200);
    assert_eq!((&both["task"]["payload"], &both["result"]["result"]), (&json!(sent), &result["result"]));
    let listed = client.get("/v1/codeq/tasks?include=payload&consistency=linearizable").await.expect(200);
    assert!(listed["tasks"].as_array().expect("a list").iter().all(|task| task["payload"] == sent), "{listed}");
    server.stop().await;
}

/// Goal: the header chooses the form for one request, in both spellings, whatever the setting. Another value is
/// refused.
#[tokio::test]
async fn a_header_chooses_for_one_request() {
    for (settings, default) in [(codeqs(), json!("[1]")), (settings(), json!([1]))] {
        let server = Running::start(settings).await;
        let client = server.client();
        let id = client.create(json!({"command": "mail", "payload": [1]})).await;
        assert_eq!(client.task(&id).await["payload"], default);
        for name in ["Codeq-Payload", "X-CodeQ-Payload"] {
            assert_eq!(client.header(name, "json").task(&id).await["payload"], json!([1]));
            assert_eq!(client.header(name, "string").task(&id).await["payload"], json!("[1]"));
        }
        let problem = client.header("Codeq-Payload", "xml").get(&format!("/v1/codeq/tasks/{id}")).await;
        assert_eq!(text(&problem.problem(400, "invalid_field"), "field"), "Codeq-Payload");
        server.stop().await;
    }
}

/// Goal: a nack with `delaySeconds: 0` delays the task by the backoff of its queue, which is 100 ms here. A client of
/// this server that chooses its own dialect gets no delay.
#[tokio::test]
async fn a_delay_of_zero_selects_the_backoff() {
    let (server, client) = start().await;
    client.create(json!({"command": "mail", "payload": 1})).await;
    let claim = json!({"commands": ["mail"], "waitSeconds": 30});
    for (client, delay) in [(client.clone(), 100), (client.header("Codeq-Payload", "json"), 0)] {
        let id = text(&client.post("/tasks/claim", claim.clone()).await.expect(200), "id").to_owned();
        let nacked = client.post(&format!("/tasks/{id}/nack"), json!({"delaySeconds": 0})).await.expect(200);
        assert_eq!((&nacked["status"], &nacked["delayMs"]), (&json!("requeued"), &json!(delay)));
    }
    server.stop().await;
}

/// Goal: a repeated idempotency key returns the first task, whatever the content of the request. Unknown fields are
/// ignored, even if they resemble known ones.
#[tokio::test]
async fn requests_are_read_as_codeq_reads_them() {
    let (server, client) = start().await;
    let first = client.create(json!({"command": "mail", "payload": 1, "idempotencyKey": "k"})).await;
    let again = json!({"command": "mail", "payload": 2, "priority": 3, "idempotencyKey": "k"});
    let again = client.post("/tasks", again).await;
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    let again = again.expect(202);
    assert_eq!((text(&again, "id"), &again["payload"]), (&*first, &json!("1")));
    let odd = json!({"Command": "sms", "PAYLOAD": 1, "delay": 60, "attempts": 9, "queue": "mail"});
    let odd = client.post("/tasks", odd).await.expect(202);
    assert_eq!((text(&odd, "command"), text(&odd, "state"), &odd["maxAttempts"]), ("sms", "READY", &json!(5)));
    let tasks = json!({"tasks": [{"command": "sms", "payload": 1, "retries": 2}]});
    assert!(client.post("/tasks/batch", tasks).await.expect(200)["results"][0]["task"].is_object());
    server.stop().await;
}

/// Goal: a queue can have any name that codeQ accepts. Every route that names a queue finds it, and the metrics stay
/// valid.
#[tokio::test]
async fn queues_have_any_name() {
    let (server, client) = start().await;
    for name in ["send mail/eu", "Grüße ☃", "a\"b\\c\nd", "*", "?a=1&b#c%20", &"x".repeat(1024)] {
        let path: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let id = client.create(json!({"command": name, "payload": 1})).await;
        assert_eq!(client.depths(&path).await, [1, 0, 0, 0], "{name:?}");
        let listed = client.get(&format!("/v1/codeq/tasks?consistency=linearizable&command={path}")).await.expect(200);
        assert_eq!(text(&listed["tasks"][0], "id"), id);
        client.post(&format!("/queues/{path}/pause"), json!({})).await.expect(200);
        assert_eq!(client.post("/tasks/claim", json!({"commands": [name]})).await.status, 204);
        client.post(&format!("/queues/{path}/resume"), json!({})).await.expect(200);
        let claimed = client.post("/tasks/claim", json!({"commands": [name]})).await.expect(200);
        assert_eq!((text(&claimed, "id"), text(&claimed, "command")), (&*id, name));
        client.post(&format!("/tasks/{id}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
        client.create(json!({"command": name, "payload": 1})).await;
        client.post(&format!("/queues/{path}/purge"), json!({"confirm": name})).await.expect(202);
    }
    let metrics = client.get("/metrics").await.text();
    assert!(metrics.contains(r#"codeq_task_created_total{command="a\"b\\c\nd"} 2"#), "{metrics}");
    for bad in [" \t".to_owned(), "x".repeat(1025)] {
        client.post("/tasks", json!({"command": bad, "payload": 1})).await.problem(400, "invalid_command");
    }
    server.stop().await;
}

/// Goal: in codeQ's development mode, the header `X-Role: ADMIN` makes a producer an administrator of its tenant.
/// Otherwise it has no effect, and it never helps a worker or an unknown token.
#[tokio::test]
async fn a_header_names_the_role_in_development() {
    let token =
        |token: &str| json!({"token": token, "subject": "acme", "scopes": ["codeq:claim"], "eventTypes": ["*"]});
    let [producer, worker] = ["producer", "worker"].map(|name| token(name).to_string());
    let auth = settings_with_tokens(Some(&producer), Some(&worker)).auth;
    for trusts_role_header in [true, false] {
        let mut settings = Settings { auth: auth.clone(), ..codeqs() };
        settings.http.trusts_role_header = trusts_role_header;
        let server = Running::start(settings).await;
        let ask = async |token: &str, role: &str| {
            let client = server.with_token(token).header("X-Role", role);
            client.get("/v1/codeq/admin/queues/mail").await.status
        };
        assert_eq!(ask("producer", "ADMIN").await, if trusts_role_header { 200 } else { 403 });
        assert_eq!(ask("producer", "USER").await, 403);
        assert_eq!((ask("worker", "ADMIN").await, ask("other", "ADMIN").await), (401, 401));
        let client = server.with_token("producer").header("X-Role", "ADMIN");
        assert_eq!(client.send("POST", "/cluster/reload", Some(b"")).await.status, 403);
        server.stop().await;
    }
}

/// Goal: the HTTP address of a peer is a base URL, as codeQ's guide says.
#[tokio::test]
async fn peers_have_base_urls() {
    let (server, client) = start().await;
    let status = client.get("/v1/codeq/raft/status").await.expect(200);
    assert!(text(&status["peers"][0], "httpAddr").starts_with("http://127.0.0.1:"), "{status}");
    server.stop().await;
}
