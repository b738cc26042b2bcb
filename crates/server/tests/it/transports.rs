//! One table of cases that runs through HTTP and through gRPC, with equal results.
//!
//! A case is written as the body of its HTTP request. Each transport has a server of its own. The test compares what
//! the client is told, and the task that the HTTP API shows afterwards.

use proto::Timestamp;
use proto::producer::{self, CreateTask, Label, ProducerEvent, Retry};
use proto::worker::{self, Abandon, Artifact, Heartbeat, Nack, Ready, ServerEvent, WorkerEvent};
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::{Client, Response};
use crate::server::Running;

/// The code of a case that succeeds.
const OK: &str = "";

/// The members of a task that differ between two servers.
const INCIDENTAL: [&str; 8] =
    ["id", "createdAt", "updatedAt", "finishedAt", "runAt", "expiresAt", "leaseUntil", "completedAt"];

/// What a client observes.
#[derive(Debug, Default, PartialEq)]
struct Observed {
    code: String,
    /// Only the acknowledgements of new tasks have warnings on both transports.
    warnings: Vec<String>,
    task: Value,
}

fn creations() -> Vec<(Value, &'static str)> {
    let mail = |mut fields: Value| {
        fields["command"] = json!("mail");
        fields
    };
    let in_session = |count: u64| format!("codeq-session:{:032x}:{}:{}", 7, (count << 32) + 77, count << 32);
    vec![
        (mail(json!({})), OK),
        (json!({"command": " mail "}), OK),
        (json!({"command": " "}), "invalid_command"),
        (json!({"command": "a b"}), "invalid_command"),
        (json!({"command": "x".repeat(129)}), "invalid_command"),
        (mail(json!({"payload": [1, "two"]})), OK),
        (mail(json!({"payload": "x".repeat(5_000)})), "payload_too_large"),
        (mail(json!({"priority": 12})), OK),
        (mail(json!({"priority": -1})), OK),
        (mail(json!({"maxAttempts": 3})), OK),
        (mail(json!({"maxAttempts": -3})), OK),
        (mail(json!({"maxAttempts": 2_000_000_000})), OK),
        (mail(json!({"delaySeconds": 60})), OK),
        (mail(json!({"delaySeconds": -1})), "invalid_delay"),
        (mail(json!({"delaySeconds": 2_000_000_000})), "invalid_delay"),
        (mail(json!({"runAt": "2020-01-01T00:00:00Z", "delaySeconds": 60})), OK),
        (mail(json!({"runAt": "2999-01-01T00:00:00Z"})), "invalid_run_at"),
        (mail(json!({"webhook": "ftp://example.com"})), "invalid_webhook_url"),
        (mail(json!({"idempotencyKey": " "})), OK),
        (mail(json!({"idempotencyKey": "k".repeat(257)})), "invalid_idempotency_key"),
        (mail(json!({"idempotencyKey": "k", "payload": {"a": 1.0}})), OK),
        // The same key again: with the same bytes, with the same value, and with another value.
        (mail(json!({"idempotencyKey": "k", "payload": {"a": 1.0}})), OK),
        (mail(json!({"idempotencyKey": "k", "payload": {"a": 1}})), OK),
        (mail(json!({"idempotencyKey": "k", "payload": {"a": 2}})), "idempotency_conflict"),
        (mail(json!({"idempotencyKey": in_session(2)})), OK),
        (mail(json!({"idempotencyKey": in_session(1)})), "sequence_settled"),
        (mail(json!({"idempotencyKey": "l", "idempotencyMode": "untilEnded"})), OK),
        (mail(json!({"idempotencyMode": "replace"})), "invalid_field"),
        (mail(json!({"idempotencyKey": "m", "idempotencyMode": "never"})), "invalid_field"),
        (mail(json!({"orderingKey": "a", "fairnessKey": "b", "labels": {"region": "eu"}})), OK),
        (mail(json!({"orderingKey": "a\n"})), "invalid_field"),
        (mail(json!({"labels": {"a b": "c"}})), "invalid_field"),
        (mail(json!({"retry": {"policy": "fixed", "baseSeconds": 2, "maxSeconds": 5}})), OK),
        (mail(json!({"retry": {"policy": "random"}})), "invalid_field"),
        (mail(json!({"attemptTimeoutSeconds": 30, "expiresInSeconds": 600})), OK),
        (mail(json!({"attemptTimeoutSeconds": 0})), "invalid_field"),
        (mail(json!({"expiresInSeconds": 5, "delaySeconds": 60})), "invalid_field"),
        (mail(json!({"expiresAt": "2020-01-01T00:00:00Z"})), "invalid_field"),
        // Of several mistakes, both report the same one.
        (json!({"command": "a b", "delaySeconds": -1, "webhook": "x"}), "invalid_command"),
        (mail(json!({"delaySeconds": -1, "webhook": "x", "orderingKey": "\n"})), "invalid_delay"),
    ]
}

/// Each claim finds a task in the queue `low`, and one of a higher priority in `high`.
fn claims() -> Vec<(Value, &'static str)> {
    let many: Vec<String> = (0..=100).map(|number| format!("q{number}")).collect();
    vec![
        (json!({}), OK),
        (json!({"commands": ["low", "high"]}), OK),
        (json!({"commands": ["low", "high"], "order": "priority"}), OK),
        (json!({"commands": [" low "]}), OK),
        (json!({"commands": ["", "low", " "]}), OK),
        (json!({"commands": vec!["low"; 101]}), OK),
        (json!({"commands": ["low"], "leaseSeconds": -5}), OK),
        (json!({"commands": ["", " "]}), "invalid_command"),
        (json!({"commands": ["low", "a b"]}), "invalid_command"),
        (json!({"commands": many}), "invalid_field"),
        (json!({"commands": ["low"], "order": "random"}), "invalid_field"),
    ]
}

/// Each report is about a task that was just claimed. It has the task's lease token unless it names another one.
fn reports() -> Vec<(&'static str, Value, &'static str)> {
    let file = |name: &str| json!([{"name": name, "url": "https://example.com/a"}]);
    vec![
        ("result", json!({"status": "COMPLETED", "result": {"a": 1}}), OK),
        ("result", json!({"status": "COMPLETED", "result": [1, 2]}), OK),
        ("result", json!({"status": "COMPLETED", "result": "text", "error": "a remark"}), OK),
        ("result", json!({"status": "COMPLETED", "result": {}, "retryable": true}), OK),
        ("result", json!({"status": "COMPLETED", "result": {}, "artifacts": file("a/b.txt")}), OK),
        ("result", json!({"status": "COMPLETED", "result": {}, "artifacts": file("../b")}), "invalid_artifact"),
        ("result", json!({"status": "COMPLETED", "result": "x".repeat(5_000)}), "result_too_large"),
        ("result", json!({"status": "FAILED", "error": "no"}), OK),
        ("result", json!({"status": "FAILED", "error": "no", "result": {"half": true}}), OK),
        ("result", json!({"status": "FAILED", "error": "later", "retryable": true, "delaySeconds": 600}), OK),
        ("result", json!({"status": "FAILED", "error": " "}), "invalid_result"),
        ("result", json!({"status": "DONE"}), "invalid_result"),
        ("result", json!({"status": "DONE", "leaseToken": "1-1-x"}), "lease_lost"),
        ("result", json!({"status": "COMPLETED", "result": {}, "leaseToken": "1-1-x"}), "lease_lost"),
        ("heartbeat", json!({"extendSeconds": 60}), OK),
        ("heartbeat", json!({"extendSeconds": -1, "progress": 40, "progressText": "reading"}), OK),
        ("heartbeat", json!({"progress": 101}), "invalid_field"),
        ("heartbeat", json!({"progressText": "reading"}), "invalid_field"),
        ("heartbeat", json!({"progress": 101, "leaseToken": "1-1-x"}), "lease_lost"),
        ("nack", json!({"delaySeconds": 600, "reason": "busy"}), OK),
        ("nack", json!({"delaySeconds": 0, "reason": "x".repeat(9_000)}), OK),
        ("nack", json!({"delaySeconds": 2_000_000_000}), "invalid_delay"),
        ("nack", json!({"leaseToken": "1-1-x"}), "lease_lost"),
        ("abandon", json!({}), OK),
        ("abandon", json!({"delaySeconds": 600}), OK),
        ("abandon", json!({"delaySeconds": 2_000_000_000}), "invalid_delay"),
    ]
}

#[tokio::test]
async fn new_tasks_have_equal_results() {
    let (http, grpc) = (Running::open().await, Running::open().await);
    let mut stream = Call::producer(grpc.addr(), producer::Hello::default()).await;
    for (mut case, code) in creations() {
        // Only JSON can omit a payload, so a stream sends `null` for it.
        case["payload"] = case["payload"].take();
        let over_http = create_over_http(&http.client(), &case).await;
        assert_eq!(over_http.code, code, "{case}");
        assert_eq!(create_over_grpc(&mut stream, &grpc.client(), &case).await, over_http, "{case}");
    }
    http.stop().await;
    grpc.stop().await;
}

#[tokio::test]
async fn claims_have_equal_results() {
    let (http, grpc) = (Running::open().await, Running::open().await);
    let hello = worker::Hello { features: vec!["ready-errors"], ..Default::default() };
    let mut stream = Call::worker(grpc.addr(), hello).await;
    for (case, code) in claims() {
        for server in [&http, &grpc] {
            server.client().create(json!({"command": "low", "payload": case})).await;
            server.client().create(json!({"command": "high", "payload": case, "priority": 9})).await;
        }
        let claimed = json_of(&http.client().post("/tasks/claim", case.clone()).await);
        let over_http = observe(&http.client(), text(&claimed, "code"), claimed["id"].as_str()).await;
        assert_eq!(over_http.code, code, "{case}");
        assert_eq!(claim_over_grpc(&mut stream, &grpc.client(), &case).await, over_http, "{case}");
    }
    http.stop().await;
    grpc.stop().await;
}

#[tokio::test]
async fn reports_have_equal_results() {
    let (http, grpc) = (Running::open().await, Running::open().await);
    let mut stream = Call::worker(grpc.addr(), worker::Hello::default()).await;
    for (number, (route, case, code)) in reports().into_iter().enumerate() {
        let queue = format!("q{number}");
        let (id, body) = lease(&http.client(), &queue, &case).await;
        let reported = json_of(&http.client().post(&format!("/tasks/{id}/{route}"), body).await);
        let over_http = observe(&http.client(), text(&reported, "code"), Some(&id)).await;
        assert_eq!(over_http.code, code, "{route} {case}");
        let (id, body) = lease(&grpc.client(), &queue, &case).await;
        let code = report_over_grpc(&mut stream, route, &id, &body).await;
        assert_eq!(observe(&grpc.client(), &code, Some(&id)).await, over_http, "{route} {case}");
    }
    http.stop().await;
    grpc.stop().await;
}

/// Goal: both transports refuse a task without a queue, each with the code that it was released with.
#[tokio::test]
async fn a_missing_queue_keeps_its_codes() {
    let server = Running::open().await;
    let mut stream = Call::producer(server.addr(), producer::Hello::default()).await;
    let case = json!({"command": "", "payload": 1});
    assert_eq!(create_over_http(&server.client(), &case).await.code, "invalid_body");
    assert_eq!(create_over_grpc(&mut stream, &server.client(), &case).await.code, "invalid_command");
    server.stop().await;
}

/// Goal: this difference between the transports remains, because codeQ's clients rely on it.
#[tokio::test]
async fn an_absent_result_is_null_over_http_and_an_object_over_grpc() {
    let server = Running::open().await;
    let client = server.client();
    let case = json!({"status": "COMPLETED"});
    let (id, body) = lease(&client, "http", &case).await;
    client.post(&format!("/tasks/{id}/result"), body).await.expect(200);
    assert_eq!(observe(&client, OK, Some(&id)).await.task["result"]["result"], Value::Null);
    let (id, body) = lease(&client, "grpc", &case).await;
    let mut stream = Call::worker(server.addr(), worker::Hello::default()).await;
    assert_eq!(report_over_grpc(&mut stream, "result", &id, &body).await, OK);
    assert_eq!(observe(&client, OK, Some(&id)).await.task["result"]["result"], json!({}));
    server.stop().await;
}

/// Creates and claims a task. Returns its id, and the case with the lease token.
async fn lease(client: &Client, queue: &str, case: &Value) -> (String, Value) {
    let id = client.create(json!({"command": queue, "payload": 1})).await;
    let task = client.post("/tasks/claim", json!({"commands": [queue]})).await.expect(200);
    let mut body = case.clone();
    if body.get("leaseToken").is_none() {
        body["leaseToken"] = task["leaseToken"].clone();
    }
    (id, body)
}

/// Reads a task and its result. Of the members that differ between servers, only their presence remains.
async fn observe(client: &Client, code: &str, id: Option<&str>) -> Observed {
    let Some(id) = id else { return Observed { code: code.into(), ..Observed::default() } };
    let mut task = client.task(id).await;
    let mut result = json_of(&client.get(&format!("/v1/codeq/tasks/{id}/result")).await)["result"].take();
    for object in [&mut task, &mut result] {
        for name in INCIDENTAL.into_iter().chain(["taskId"]) {
            object.get_mut(name).map(Value::take);
        }
    }
    task["result"] = result;
    Observed { code: code.into(), warnings: Vec::new(), task }
}

fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).expect("the response is JSON")
}

async fn create_over_http(client: &Client, case: &Value) -> Observed {
    let created = json_of(&client.post("/tasks", case.clone()).await);
    let warnings = list(&created, "warnings").iter();
    let warnings = warnings.map(|warning| format!("{}: {}", text(warning, "field"), text(warning, "detail")));
    Observed { warnings: warnings.collect(), ..observe(client, text(&created, "code"), created["id"].as_str()).await }
}

async fn create_over_grpc(stream: &mut Call, client: &Client, case: &Value) -> Observed {
    let payload = case["payload"].to_string();
    let time = |name| api::time::parse(text(case, name)).map(Timestamp::from_millis);
    let labels = case["labels"].as_object().into_iter().flatten();
    stream.produce(&ProducerEvent::CreateTask(CreateTask {
        command: text(case, "command"),
        payload: payload.as_bytes(),
        priority: number(case, "priority").unwrap_or_default(),
        webhook: text(case, "webhook"),
        max_attempts: number(case, "maxAttempts").unwrap_or_default(),
        idempotency_key: text(case, "idempotencyKey"),
        run_at: time("runAt"),
        delay_seconds: number(case, "delaySeconds").unwrap_or_default(),
        ordering_key: text(case, "orderingKey"),
        fairness_key: text(case, "fairnessKey"),
        idempotency_mode: text(case, "idempotencyMode"),
        retry: case.get("retry").map(|retry| Retry {
            policy: text(retry, "policy"),
            base_ms: milliseconds(retry, "baseSeconds").unwrap_or_default(),
            max_ms: milliseconds(retry, "maxSeconds").unwrap_or_default(),
        }),
        expires_at: time("expiresAt"),
        expires_in_ms: milliseconds(case, "expiresInSeconds"),
        attempt_timeout_ms: milliseconds(case, "attemptTimeoutSeconds"),
        labels: labels.map(|(name, value)| Label { name, value: value.as_str().expect("a text") }).collect(),
        ..Default::default()
    }));
    let message = stream.next().await;
    let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
        panic!("no acknowledgement for {case}");
    };
    let warnings = ack.warnings.iter().map(|warning| (*warning).to_owned()).collect();
    Observed { warnings, ..observe(client, ack.code, ack.ok.then_some(ack.task_id)).await }
}

async fn claim_over_grpc(stream: &mut Call, client: &Client, case: &Value) -> Observed {
    stream.work(&WorkerEvent::Ready(Ready {
        commands: list(case, "commands").iter().map(|name| name.as_str().expect("a text")).collect(),
        lease_seconds: number(case, "leaseSeconds").unwrap_or_default(),
        order: text(case, "order"),
        ..Default::default()
    }));
    let message = stream.next().await;
    match ServerEvent::read(&message) {
        Ok(Some(ServerEvent::TaskAssignment(assigned))) => observe(client, OK, assigned.task.map(|task| task.id)).await,
        Ok(Some(ServerEvent::ServerError(error))) => observe(client, error.error_code, None).await,
        other => panic!("{other:?}"),
    }
}

/// Sends a report, and returns the code of its acknowledgement.
async fn report_over_grpc(stream: &mut Call, route: &str, task_id: &str, case: &Value) -> String {
    let lease_token = text(case, "leaseToken");
    let delay_ms = milliseconds(case, "delaySeconds");
    let result = case.get("result").map(Value::to_string).unwrap_or_default();
    let artifact = |file| Artifact { name: text(file, "name"), url: text(file, "url"), ..Default::default() };
    stream.work(&match route {
        "result" => WorkerEvent::Result(worker::Result {
            task_id,
            lease_token,
            delay_ms,
            status: text(case, "status"),
            result_json: result.as_bytes(),
            error: text(case, "error"),
            retryable: case["retryable"] == true,
            artifacts: list(case, "artifacts").iter().map(artifact).collect(),
            error_type: text(case, "errorType"),
            error_stack: text(case, "errorStack"),
        }),
        "heartbeat" => WorkerEvent::Heartbeat(Heartbeat {
            task_id,
            lease_token,
            extend_seconds: number(case, "extendSeconds").unwrap_or_default(),
            progress: number(case, "progress").map(i32::unsigned_abs),
            progress_text: text(case, "progressText"),
            extend_ms: None,
        }),
        "nack" => {
            let reason = text(case, "reason");
            let (error_type, error_stack) = (text(case, "errorType"), text(case, "errorStack"));
            let nack = Nack { task_id, lease_token, delay_ms, reason, error_type, error_stack, delay_seconds: None };
            WorkerEvent::Nack(nack)
        }
        _ => WorkerEvent::Abandon(Abandon { task_id, lease_token, delay_ms }),
    });
    let message = stream.next().await;
    match ServerEvent::read(&message) {
        Ok(Some(ServerEvent::ResultAck(ack))) => ack.code.into(),
        Ok(Some(ServerEvent::HeartbeatAck(ack))) => ack.code.into(),
        Ok(Some(ServerEvent::NackAck(ack))) => ack.code.into(),
        Ok(Some(ServerEvent::AbandonAck(ack))) => ack.code.into(),
        other => panic!("{other:?}"),
    }
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    object[name].as_str().unwrap_or_default()
}

fn list<'a>(object: &'a Value, name: &str) -> &'a [Value] {
    object[name].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn number(object: &Value, name: &str) -> Option<i32> {
    object[name].as_i64().map(|number| i32::try_from(number).expect("the cases fit into the messages"))
}

fn milliseconds(object: &Value, name: &str) -> Option<u64> {
    object[name].as_u64().map(|seconds| seconds * 1000)
}
