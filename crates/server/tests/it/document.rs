//! Compares `/openapi.json` with the responses of the server.

use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::server::{Running, settings_in};
use crate::webhooks::{Receiver, with_loopback};

/// Replaces the parameters in a path with values. `ids`: the id of a task, and of what some paths contain.
fn filled(path: &str, ids: &[(&str, &str)]) -> String {
    let &(_, id) = ids.iter().rfind(|(part, _)| path.contains(part)).expect("the first one is in each path");
    let parameters = [
        ("id", id),
        ("command", "mail"),
        ("tenant", "acme"),
        ("name", "nightly"),
        ("owner", "shop"),
        ("node", "n1"),
        ("check", "leader"),
        ("code", "503"),
        ("question", "lb-check"),
        ("file", "index.html"),
    ];
    parameters.iter().fold(path.to_owned(), |path, (name, value)| path.replace(&format!("{{{name}}}"), value))
}

/// Sends a request without a body.
async fn send(client: &Client, method: &str, path: &str) -> Response {
    let method = method.to_ascii_uppercase();
    client.raw(&client.request(&method, path, (method != "GET").then_some(b""))).await
}

/// Goal: the status and the content type of every response are in the document. A route refuses a request without a
/// body exactly if the document marks the body as required.
#[tokio::test]
async fn every_route_is_as_described() {
    let directory = tempfile::tempdir().expect("a directory");
    let receiver = Receiver::start(&[200]).await;
    let server = Running::start(with_loopback(settings_in(&directory.path().join("data")))).await;
    let client = server.client();
    let task = client.create(json!({"command": "mail", "payload": 1, "webhook": receiver.url})).await;
    client.post("/tasks/claim", json!({})).await.expect(200);
    client.post(&format!("/tasks/{task}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    let operation = client.post("/dlq/redrive", json!({"dryRun": true})).await.expect(202);
    let batch = client.post("/batches", json!({"open": true})).await.expect(201);
    let ids =
        [("/", &*task), ("/operations/", text(&operation, "operationId")), ("/batches/", text(&batch, "batchId"))];
    let status = client.get("/cluster/status").await.expect(200);
    let document = client.get("/openapi.json").await.expect(200);
    let (mut answered_well, mut differences) = (0, Vec::new());
    for (path, methods) in document["paths"].as_object().expect("there are paths") {
        for (method, described) in methods.as_object().expect("a path has methods") {
            let called = filled(path, &ids);
            let confirmed = format!("{called}?confirm={}", text(&status, "clusterId"));
            let deleted = format!("{called}?deletionPolicy=Delete");
            let called = match &**method {
                "put" if path.starts_with("/cluster/") => confirmed,
                "delete" if path.contains("/topics/") => deleted,
                _ => called,
            };
            let answered = send(&client, method, &called).await;
            let is_refused = answered.status >= 400;
            let responses = &described["responses"];
            let expected = match &responses[answered.status.to_string()] {
                Value::Null if is_refused => &responses["default"],
                expected => expected,
            };
            let kind = answered.header("content-type").and_then(|kind| kind.split(';').next());
            let kinds = expected["content"].as_object().into_iter().flatten().map(|(kind, _)| kind.split(';').next());
            let is_of_a_kind = kinds.clone().any(|known| known == kind) || (kind.is_none() && kinds.count() == 0);
            let body = if is_refused { answered.text() } else { String::new() };
            let needs_body = answered.status == 400 || body.contains("restore_refused");
            let is_required = described["requestBody"]["required"] == true;
            if expected.is_null() || !is_of_a_kind || needs_body != is_required {
                let answer = format!("{} {kind:?} {body}", answered.status);
                differences.push(format!("{method} {path}, body required: {is_required}: {answer}"));
            }
            answered_well += usize::from(!is_refused);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(answered_well > 40, "only {answered_well} routes were served");
    server.stop().await;
}
