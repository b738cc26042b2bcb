//! Tokens that their issuer has bound to one queue. All tests bind them to `mail`; the tenant also has `payments`.

use auth::scope;
use proto::producer::{self, CreateTask, ProducerEvent};
use proto::worker::{self, Ready, ServerEvent, WorkerEvent};
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::text;
use crate::server::{Running, settings_with_tokens};

const REFUSED: &str = "event_type_not_allowed";

fn bound(policy: &str, topic: &str) -> Value {
    json!({"tid": "acme", "codeq_binding": {"uid": "u", "generation": 1, "policy": policy, "topicId": topic}})
}

/// Starts a server with the bound tokens `publish` and `subscribe`, and the tokens `producer` and `worker` for all
/// queues. Both workers have the same subject. The server is as lenient as its settings allow.
async fn start(further_producers: &[Value]) -> Running {
    let mut producers = vec![
        json!({"token": "producer", "raw": {"tid": "acme"}}),
        json!({
            "token": "publish", "scopes": ["codeq:publish"], "eventTypes": ["mail"],
            "raw": bound("Publish", "acme.mail"),
        }),
    ];
    producers.extend_from_slice(further_producers);
    let scopes = scope::OF_WORKERS;
    let workers = json!({"tokens": [
        {"token": "worker", "subject": "pod", "scopes": scopes, "eventTypes": ["*"], "raw": {"tid": "acme"}},
        {"token": "subscribe", "subject": "pod", "scopes": scopes, "raw": bound("Subscribe", "acme.mail")},
    ]});
    let mut settings =
        settings_with_tokens(Some(&json!({"tokens": producers}).to_string()), Some(&workers.to_string()));
    settings.auth.allow_producer_as_worker = true;
    settings.http.trusts_role_header = true;
    Running::start(settings).await
}

fn task(command: &str) -> Value {
    json!({"command": command, "payload": 1})
}

/// Creates a task in `payments`, claims it with the token for all queues, and returns it.
async fn leased_payment(server: &Running) -> Value {
    server.with_token("producer").create(task("payments")).await;
    server.with_token("worker").post("/tasks/claim", json!({"commands": ["payments"]})).await.expect(200)
}

/// Goal: a producer creates and reads tasks only in its queue, over HTTP and gRPC, and never becomes a worker.
#[tokio::test]
async fn a_bound_producer_gets_no_other_queue() {
    let server = start(&[]).await;
    let client = server.with_token("publish");
    let own = client.create(task("mail")).await;
    assert_eq!(client.task(&own).await["command"], "mail");
    client.post("/tasks/batch", json!({"tasks": [task("mail")]})).await.expect(200);
    client.post("/tasks", task("payments")).await.problem(403, REFUSED);
    client.post("/tasks/batch", json!({"tasks": [task("mail"), task("payments")]})).await.problem(403, REFUSED);
    assert_ne!(client.post("/tasks/claim", json!({})).await.status, 200);

    let mut stream = Call::producer(server.addr(), producer::Hello { token: "publish", ..Default::default() }).await;
    for (command, is_created) in [("mail", true), ("payments", false)] {
        stream.produce(&ProducerEvent::CreateTask(CreateTask { command, ..Default::default() }));
        let message = stream.next().await;
        let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
            panic!("no acknowledgement");
        };
        assert_eq!(ack.ok, is_created, "{command}");
    }
    stream.cut();
    let listed = server.with_token("producer").get("/v1/codeq/tasks?consistency=linearizable").await.text();
    assert!(listed.contains("mail") && !listed.contains("payments"), "{listed}");
    server.stop().await;
}

/// Goal: a worker processes the tasks of its queue, and cannot report about others, even with their lease token.
#[tokio::test]
async fn a_bound_worker_gets_no_other_queue() {
    let server = start(&[]).await;
    let client = server.with_token("subscribe");
    let payment = leased_payment(&server).await;
    let (id, lease_token) = (text(&payment, "id"), text(&payment, "leaseToken"));
    server.with_token("producer").create(task("payments")).await;
    let own = server.with_token("producer").create(task("mail")).await;

    client.post("/tasks/claim", json!({"commands": ["payments"]})).await.problem(403, REFUSED);
    assert_eq!(client.post("/tasks/claim", json!({})).await.expect(200)["id"], json!(own));
    client.post("/tasks/batch/heartbeat", json!({"heartbeats": [{"taskId": own}]})).await.expect(200);
    client.post(&format!("/tasks/{own}/result"), json!({"status": "COMPLETED"})).await.expect(200);
    let result = json!({"taskId": id, "leaseToken": lease_token, "status": "COMPLETED"});
    client.post("/tasks/batch/results", json!({"results": [result]})).await.problem(403, REFUSED);
    client.post("/tasks/batch/heartbeat", json!({"heartbeats": [{"taskId": id}]})).await.problem(403, REFUSED);

    let own = server.with_token("producer").create(task("mail")).await;
    let mut stream = Call::worker(server.addr(), worker::Hello { token: "subscribe", ..Default::default() }).await;
    stream.work(&WorkerEvent::Ready(Ready::default()));
    stream.next().await;
    for (task_id, lease_token, code) in [(&*own, "", ""), (id, lease_token, REFUSED), (id, "", REFUSED)] {
        let result =
            worker::Result { task_id, lease_token, status: "COMPLETED", result_json: b"{}", ..Default::default() };
        stream.work(&WorkerEvent::Result(result));
        let message = stream.next().await;
        let Ok(Some(ServerEvent::ResultAck(ack))) = ServerEvent::read(&message) else { panic!("no acknowledgement") };
        assert_eq!((ack.ok, ack.code), (code.is_empty(), code));
    }
    stream.cut();
    assert_eq!(server.with_token("producer").task(id).await["status"], "IN_PROGRESS");
    server.stop().await;
}

/// Goal: every route of the API that needs a token refuses a bound one, unless it is known to stay within the queue.
/// Each request names the other queue, or one of its tasks.
#[tokio::test]
async fn no_route_reaches_another_queue() {
    // The refusals of both tokens together would make one server throttle the address.
    for token in ["publish", "subscribe"] {
        try_all_routes(token).await;
    }
}

async fn try_all_routes(token: &str) {
    let server = start(&[]).await;
    let payment = leased_payment(&server).await;
    let document = server.client().get("/openapi.json").await.expect(200);
    let within = ["POST /tasks", "POST /tasks/batch", "POST /tasks/claim", "GET /whoami", "GET /raft/status"];
    let of_lists = ["POST /tasks/claim/batch", "POST /tasks/batch/results", "POST /tasks/batch/heartbeat"];
    let mut tried = 0;
    for (template, methods) in document["paths"].as_object().expect("paths") {
        let path = template.replace("{id}", text(&payment, "id")).replace("{command}", "payments");
        let path = path.replace(['{', '}', '*'], "");
        for method in methods.as_object().expect("methods").keys().map(|method| method.to_uppercase()) {
            let route = format!("{method} {}", template.trim_start_matches("/v1/codeq"));
            let body = (method != "GET").then_some(&b"{}"[..]);
            let is_open = server.client().send(&method, &path, body).await.status != 401;
            if is_open || within.contains(&&*route) || of_lists.contains(&&*route) {
                continue;
            }
            let answer = server.with_token(token).header("X-Role", "ADMIN").send(&method, &path, body).await;
            let is_hidden = answer.status == 404 && answer.text().contains("task_not_found");
            assert!(is_hidden || matches!(answer.status, 401 | 403), "{route} with {token}: {answer:?}");
            tried += 1;
        }
    }
    assert!(tried > 75, "{tried}");
    server.stop().await;
}

/// Goal: a token whose binding is invalid, or whose other claims grant more, is refused with the reason.
#[tokio::test]
async fn an_invalid_binding_grants_nothing() {
    let mail = bound("Publish", "acme.mail");
    let cases = [
        (json!({"token": "a", "raw": {"tid": "acme", "codeq_binding": null}}), "policy"),
        (json!({"token": "b", "raw": bound("Publish", "other.mail")}), "topicId"),
        (json!({"token": "c", "raw": bound("Publish", "acme.*")}), "topicId"),
        (json!({"token": "d", "raw": mail, "eventTypes": ["*"]}), "eventTypes"),
        (json!({"token": "e", "raw": mail, "scopes": ["codeq:admin"]}), "administer"),
    ];
    let server = start(&cases.clone().map(|(token, _)| token)).await;
    for (token, reason) in &cases {
        let refused = server.with_token(text(token, "token")).post("/tasks", task("mail")).await.problem(403, REFUSED);
        assert!(text(&refused, "detail").contains(reason), "{refused}");
    }
    server.stop().await;
}
