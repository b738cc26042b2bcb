//! Errors have a type and a stack trace, by which dead letters are grouped.

use proto::worker::{Hello, Nack, Ready, Result as Done, ServerEvent, WorkerEvent};
use queue::failure::{STACK_BYTES_MAX, TYPE_BYTES_MAX};
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::{Client, text};
use crate::operator::look_into;
use crate::server::{Running, settings_in};

const STACK: &str = "Traceback (most recent call last):\n  File \"job.py\", line 7, in run\nKeyError: 'last4'";

/// Creates and claims a task. Returns its id and lease token.
async fn leased(client: &Client, max_attempts: u32) -> [String; 2] {
    client.create(json!({"command": "mail", "payload": 1, "maxAttempts": max_attempts})).await;
    let task = client.post("/tasks/claim", json!({})).await.expect(200);
    ["id", "leaseToken"].map(|name| text(&task, name).to_owned())
}

/// Returns the body of a nack or a result with the details of an error.
fn with_details(mut body: Value) -> Value {
    (body["errorType"], body["errorStack"]) = ("KeyError".into(), STACK.into());
    body
}

#[track_caller]
fn check_details(shown: &Value) {
    assert_eq!((text(shown, "errorType"), text(shown, "errorStack")), ("KeyError", STACK), "{shown}");
}

/// Goal: every route that ends an attempt takes the details. Tasks, results, histories and the view `tasks` show them.
#[tokio::test]
async fn every_route_takes_and_shows_the_details() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let client = server.client();
    let failed = json!({"status": "FAILED", "error": "no card"});
    let artifacts = json!([{"name": "log", "contentBase64": "aGk="}]);
    let cases = [
        ("nack", json!({"reason": "no card", "delaySeconds": 600}), 2, "DELAYED"),
        ("nack", json!({"reason": "no card"}), 1, "DEAD"),
        ("result", json!({"status": "FAILED", "error": "no card", "retryable": true}), 1, "DEAD"),
        ("result", json!({"status": "FAILED", "error": "no card", "artifacts": artifacts}), 2, "FAILED"),
        ("result", failed.clone(), 2, "FAILED"),
        ("batch", failed, 2, "FAILED"),
    ];
    for (route, body, max_attempts, state) in cases.clone() {
        let ([id, _], mut body) = (leased(&client, max_attempts).await, with_details(body));
        let answer = if route == "batch" {
            body["taskId"] = id.clone().into();
            let answer = client.post("/tasks/batch/results", json!({"results": [body]})).await.expect(200);
            answer["results"][0]["result"].clone()
        } else {
            client.post(&format!("/tasks/{id}/{route}"), body).await.expect(200)
        };
        assert_eq!(answer.get("warnings"), None);
        let task = client.task(&id).await;
        assert_eq!(task["state"], state);
        check_details(&task);
        let history = client.get(&format!("/v1/codeq/tasks/{id}/history")).await.expect(200);
        check_details(&history["entries"][2]);
        if state == "FAILED" {
            check_details(&answer);
            check_details(&client.get(&format!("/v1/codeq/tasks/{id}/result")).await.expect(200)["result"]);
        }
    }
    server.stop().await;
    let query = "SELECT count(*) FROM tasks WHERE error = 'no card' AND error_type = 'KeyError' AND error_stack = ?";
    let count = look_into(&directory.path().join("shard-0.sqlite")).query_row(query, [STACK], |row| row.get(0));
    assert_eq!(count, Ok(cases.len() as u32));
}

/// Goal: a stream takes the details with a nack and with a result, and sends them with the next attempt.
#[tokio::test]
async fn a_stream_takes_and_shows_the_details() {
    let server = Running::open().await;
    let client = server.client();
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let [id, token] = leased(&client, 3).await;
    let (task_id, lease_token, error_stack) = (&*id, &*token, "at run");
    let nack = Nack { task_id, lease_token, delay_ms: Some(0), error_type: "Busy", error_stack, ..Nack::default() };
    worker.work(&WorkerEvent::Nack(nack));
    worker.next().await;
    worker.work(&WorkerEvent::Ready(Ready::default()));
    let message = worker.next().await;
    let Ok(Some(ServerEvent::TaskAssignment(assigned))) = ServerEvent::read(&message) else { panic!("no task") };
    let task = assigned.task.expect("it has a task");
    assert_eq!((task.error_type, task.error_stack), ("Busy", error_stack));
    let done = Done { task_id, lease_token: task.lease_token, status: "FAILED", error: "no card", ..Done::default() };
    worker.work(&WorkerEvent::Result(Done { error_type: "KeyError", error_stack: STACK, ..done }));
    worker.next().await;
    check_details(&client.task(&id).await);
    worker.cut();
    server.stop().await;
}

/// Goal: no report is refused because of its details, and none loses a part of them in silence.
#[tokio::test]
async fn what_a_task_does_not_keep_is_named() {
    let server = Running::open().await;
    let client = server.client();
    let report = async |route: &str, body: Value| {
        let [id, _] = leased(&client, 2).await;
        let answer = client.post(&format!("/tasks/{id}/{route}"), body).await.expect(200);
        let warned = answer["warnings"].as_array().into_iter().flatten().map(|warning| text(warning, "field"));
        (warned.collect::<Vec<_>>().join(" "), client.task(&id).await)
    };
    let long = format!("first{}last", "é".repeat(STACK_BYTES_MAX / 2));
    let body = json!({"status": "FAILED", "error": "no card", "errorType": &long[..301], "errorStack": long});
    let (warned, task) = report("result", body).await;
    assert_eq!((&*warned, text(&task, "errorType")), ("errorType", &long[..TYPE_BYTES_MAX - 1]));
    let stack = text(&task, "errorStack");
    assert!(stack.len() <= STACK_BYTES_MAX && stack.contains("bytes are missing") && stack.ends_with("last"));

    let (warned, task) = report("result", with_details(json!({"status": "COMPLETED", "result": {}}))).await;
    assert_eq!((&*warned, task.get("errorType")), ("errorType errorStack", None));

    let [id, _] = leased(&client, 2).await;
    server.node().set_memory(99 << 20, 100 << 20);
    let body = with_details(json!({"delaySeconds": 600}));
    let answer = client.post(&format!("/tasks/{id}/nack"), body).await.expect(200);
    assert_eq!(answer["warnings"][0]["field"], "errorStack");
    let (task, missing) = (client.task(&id).await, format!("\n... {} bytes are missing ...\n", STACK.len()));
    assert_eq!((text(&task, "errorType"), text(&task, "errorStack")), ("KeyError", &*missing));
    server.node().set_memory(0, 100 << 20);
    server.stop().await;
}

/// Goal: traces with the same beginning are grouped by their exceptions, and equal messages by their types. A
/// fingerprint selects exactly its group.
#[tokio::test]
async fn dead_letters_are_grouped_by_what_failed() {
    let server = Running::open().await;
    let client = server.client();
    let frames = "  File \"/app/job.py\", line 7, in run\n    run()\n".repeat(9);
    let trace = |last| json!({"reason": format!("exit status 1: Traceback (most recent call last):\n{frames}{last}")});
    let typed = |kind| json!({"reason": "failed", "errorType": kind});
    let expected = [
        (trace("KeyError: 'last4'"), 4, "KeyError: 'last4'"),
        (trace("TimeoutError: after 3 s"), 3, "TimeoutError: after 3 s"),
        (typed("Http404"), 2, "Http404: failed"),
        (typed("Http503"), 1, "Http503: failed"),
    ];
    for (body, count, _) in &expected {
        for _ in 0..*count {
            let [id, _] = leased(&client, 1).await;
            client.post(&format!("/tasks/{id}/nack"), body.clone()).await.expect(200);
        }
    }
    let answer = client.get("/v1/codeq/dlq/groups?consistency=linearizable&wait=30s").await.expect(200);
    let groups = answer["groups"].as_array().expect("a list");
    assert_eq!(groups.len(), expected.len());
    for (group, (body, count, summary)) in groups.iter().zip(expected) {
        assert_eq!((text(group, "errorSummary"), &group["errorType"]), (summary, &body["errorType"]));
        let listed = client.get(&format!("/v1/codeq/dlq?fingerprint={}", text(group, "fingerprint"))).await.expect(200);
        let tasks = listed["tasks"].as_array().expect("a list");
        assert_eq!(tasks.iter().map(|task| text(task, "errorSummary")).collect::<Vec<_>>(), vec![summary; count]);
        let history = client.get(&format!("/v1/codeq/tasks/{}/history", text(&tasks[0], "id"))).await.expect(200);
        assert!(summary.ends_with(text(&history["entries"][2], "reason").lines().last().expect("it has a reason")));
    }
    server.stop().await;
}

#[tokio::test]
async fn a_refused_delay_keeps_the_error() {
    let server = Running::open().await;
    let client = server.client();
    let [id, _] = leased(&client, 2).await;
    let failure = json!({"status": "FAILED", "retryable": true, "error": "no toner", "delaySeconds": 4e9});
    client.post(&format!("/tasks/{id}/result"), failure).await.problem(400, "invalid_delay");
    let task = client.task(&id).await;
    let error = text(&task, "lastError");
    assert!(error.starts_with("invalid_delay: ") && error.ends_with("; the attempt had failed: no toner"), "{error}");
    server.stop().await;
}

/// Goal: failed tasks have groups too. A group shows its frame and its variants, whose fingerprints select their tasks.
#[tokio::test]
async fn failed_tasks_are_grouped_with_their_variants() {
    let server = Running::open().await;
    let client = server.client();
    for error in ["HTTP 402 for 7", "HTTP 402 for 7", "HTTP 402 for 8", "HTTP 503 for 7"] {
        let [id, _] = leased(&client, 1).await;
        let body = with_details(json!({"status": "FAILED", "error": error}));
        client.post(&format!("/tasks/{id}/result"), body).await.expect(200);
    }
    let answer = client.get("/v1/codeq/dlq/groups?state=FAILED&consistency=linearizable&wait=30s").await.expect(200);
    let groups = answer["groups"].as_array().expect("a list");
    let titles: Vec<&str> = groups.iter().map(|group| text(group, "title")).collect();
    assert_eq!(titles, ["KeyError: HTTP 402 for <*>", "KeyError: HTTP 503 for 7"]);
    assert_eq!((text(&groups[1], "location"), groups[1].get("variants")), ("run (job.py)", None));
    for (shown, count) in [(&groups[0], 3_usize), (&groups[0]["variants"][0], 2), (&groups[0]["variants"][1], 1)] {
        let path = format!("/v1/codeq/tasks?fingerprint={}", text(shown, "fingerprint"));
        assert_eq!(client.get(&path).await.expect(200)["tasks"].as_array().map(Vec::len), Some(count));
        assert_eq!(shown["count"], count);
    }
    assert_eq!(client.get("/v1/codeq/dlq/groups").await.expect(200)["groups"], json!([]));
    client.get("/v1/codeq/dlq/groups?state=READY").await.problem(400, "invalid_filter");
    server.stop().await;
}
