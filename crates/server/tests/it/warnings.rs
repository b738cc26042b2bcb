//! No silent change: a field takes effect, is refused, or is listed in the `warnings` of the answer.

use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::server::Running;

/// A task for the queue `mail` with one more field.
fn mail(field: &str, value: Value) -> Value {
    let mut task = json!({"command": "mail", "payload": 1});
    task[field] = value;
    task
}

/// The fields about which an answer warns.
fn warned(answer: &Value) -> Vec<&str> {
    answer["warnings"].as_array().into_iter().flatten().map(|warning| text(warning, "field")).collect()
}

/// Claims a task, and returns the path below which a worker reports about it.
async fn claim(client: &Client) -> String {
    format!("/tasks/{}", text(&client.post("/tasks/claim", json!({})).await.expect(200), "id"))
}

/// Checks that every route that takes tasks refuses a field. A batch takes `dependsOn`.
async fn check_refused(client: &Client, field: &str) {
    let task = mail(field, json!(["x"]));
    let problem = client.post("/tasks", task.clone()).await.problem(400, "invalid_field");
    assert!(text(&problem, "detail").contains(field), "{problem}");
    let item = &client.post("/tasks/batch", json!({"tasks": [task]})).await.expect(200)["results"][0];
    assert_eq!((&item["code"], &item["field"]), (&json!("invalid_field"), &json!(format!("tasks[0].{field}"))));
    let schedule = json!({"intervalSeconds": 60, "task": task}).to_string();
    client.send("PUT", "/v1/codeq/schedules/mail/x", Some(schedule.as_bytes())).await.problem(400, "invalid_field");
    if field != "dependsOn" {
        client.post("/batches", json!({"tasks": [task]})).await.problem(400, "invalid_field");
    }
}

/// Goal: a field of another route or of codeQ, or a near miss of one, creates no task in either dialect.
#[tokio::test]
async fn misplaced_fields_are_refused_on_every_route() {
    let server = Running::open().await;
    let (native, codeq) = (server.client(), server.client().header("Codeq-Payload", "string"));
    for field in ["dependsOn", "dependOn", "depends-on", "deps", "needs", "taskId", "jobId", "deduplicationKey", "cron"]
    {
        check_refused(&native, field).await;
        check_refused(&codeq, field).await;
    }
    for field in ["orderKey", "uniqueKey", "timeoutSeconds", "maxAttempt", "backoff"] {
        check_refused(&native, field).await;
    }
    let behind_another = r#"{"command": "mail", "payload": 1, "delay": 5, "deps": ["a"]}"#;
    codeq.post_text("/tasks", behind_another).await.problem(400, "invalid_field");
    let with_callbacks = json!({"tasks": [mail("priority", json!(1))], "callbacks": {"ended": {}}});
    native.post("/tasks/batch", with_callbacks).await.problem(400, "invalid_field");
    assert_eq!(native.depths("mail").await, [0; 4]);
    for empty in [mail("taskId", json!("")), mail("deduplicationKey", Value::Null), mail("dependsOn", json!([]))] {
        assert_eq!(codeq.post("/tasks", empty).await.expect(202).get("warnings"), None);
    }
    assert_eq!(warned(&codeq.post("/tasks", mail("orderKey", json!("k"))).await.expect(202)), ["orderKey"]);
    server.stop().await;
}

/// Goal: the answer names each value of a new task that the server or a policy has changed or ignored.
#[tokio::test]
async fn a_changed_task_has_warnings() {
    let server = Running::open().await;
    let client = server.client();
    for (field, value) in
        [("priority", 12), ("maxAttempts", 2_000_000), ("maxAttempts", -1), ("colour", 1), ("name", 1)]
    {
        assert_eq!(warned(&client.post("/tasks", mail(field, json!(value))).await.expect(202)), [field]);
    }
    let mut both = mail("runAt", json!("2001-01-01T00:00:00Z"));
    both["delaySeconds"] = json!(60);
    assert_eq!(warned(&client.post("/tasks?priority=3", both).await.expect(202)), ["priority", "delaySeconds"]);

    let policy = br#"{"maxAttempts": 3, "priorityTiers": [1, 5]}"#;
    client.send("PATCH", "/v1/codeq/admin/topics/mail", Some(policy)).await.expect(201);
    let task = client.post("/tasks", mail("maxAttempts", json!(25))).await.expect(202);
    let detail = "maxAttempts is 3, not 25: the policy of the queue allows no more";
    assert_eq!(task["warnings"], json!([{"field": "maxAttempts", "detail": detail}]));
    let tasks = json!({"tasks": [mail("priority", json!(5)), mail("priority", json!(7))]});
    assert_eq!(warned(&client.post("/tasks/batch", tasks).await.expect(200)), ["tasks[1].priority"]);
    let schedule = json!({"intervalSeconds": 3600, "task": mail("maxAttempts", json!(25))}).to_string();
    let schedule = client.send("PUT", "/v1/codeq/schedules/mail/x", Some(schedule.as_bytes())).await.expect(201);
    assert_eq!(warned(&schedule), ["maxAttempts"]);
    server.stop().await;
}

/// Goal: the same holds for the requests of a worker.
#[tokio::test]
async fn a_changed_report_has_warnings() {
    let server = Running::open().await;
    let client = server.client();
    client.create(mail("priority", json!(1))).await;
    let task = client.post("/tasks/claim", json!({"leaseSeconds": 86_400, "count": 5})).await.expect(200);
    assert_eq!(warned(&task), ["count", "leaseSeconds"]);
    let path = format!("/tasks/{}", text(&task, "id"));
    let heartbeat = json!({"extendSeconds": 86_400, "progress": 0.5, "progressText": "x".repeat(300)});
    let extended = client.post(&format!("{path}/heartbeat"), heartbeat).await.expect(200);
    assert_eq!(warned(&extended), ["progress", "progressText", "extendSeconds"]);
    let error = "x".repeat(17 << 10);
    let failed = json!({"status": "FAILED", "retryable": true, "error": error, "result": {}, "artifacts": [{}]});
    let failed = client.post(&format!("{path}/result"), failed).await.expect(200);
    assert_eq!(warned(&failed), ["error", "result", "artifacts"]);
    server.stop().await;
}

/// Goal: a label can have a name as in Kubernetes, and progress can have a fraction.
#[tokio::test]
async fn labels_with_slashes_and_fractions_of_progress_are_accepted() {
    let server = Running::open().await;
    let client = server.client();
    let id = client.create(mail("labels", json!({"app.kubernetes.io/name": "shop"}))).await;
    let list = client.get("/v1/codeq/tasks?label=app.kubernetes.io/name:shop&consistency=linearizable").await;
    assert_eq!(list.expect(200)["tasks"][0]["id"], id);
    let path = claim(&client).await;
    let extended = client.post(&format!("{path}/heartbeat"), json!({"progress": 99.9})).await.expect(200);
    assert_eq!((extended.get("warnings"), &client.task(&id).await["progress"]), (None, &json!(99)));
    client.post(&format!("{path}/heartbeat"), json!({"progress": 100.1})).await.problem(400, "invalid_field");
    server.stop().await;
}

/// Goal: a delay of an hour is kept wherever it is named, although the server's backoff ends at 15 minutes.
#[tokio::test]
async fn a_named_delay_is_kept() {
    let server = Running::open().await;
    let client = server.client();
    let hour = json!({"policy": "fixed", "baseSeconds": 3600});
    let policy = json!({"backoff": hour}).to_string();
    client.send("PATCH", "/v1/codeq/admin/topics/slow", Some(policy.as_bytes())).await.expect(201);
    let retryable = json!({"status": "FAILED", "error": "busy", "retryable": true, "delaySeconds": 3600});
    for (task, route, body) in [
        (mail("retry", hour), "nack", json!({})),
        (mail("command", json!("slow")), "nack", json!({})),
        (mail("priority", json!(0)), "nack", json!({"delaySeconds": 3600})),
        (mail("priority", json!(0)), "result", retryable),
    ] {
        client.create(task.clone()).await;
        let path = claim(&client).await;
        client.post(&format!("{path}/nack"), json!({"delaySeconds": 1e12})).await.problem(400, "invalid_delay");
        let nacked = client.post(&format!("{path}/{route}"), body).await.expect(200);
        assert_eq!((&nacked["delayMs"], nacked.get("warnings")), (&json!(3_600_000), None), "{task} {route}");
    }
    server.stop().await;
}

/// Goal: a worker learns that a field of its report had no effect.
#[tokio::test]
async fn unknown_fields_of_a_report_are_named() {
    let server = Running::open().await;
    let client = server.client();
    for (route, body, field) in [
        ("result", json!({"status": "COMPLETED", "output": 1}), "output"),
        ("nack", json!({"error": "boom", "delaySeconds": 3600}), "error"),
        ("abandon", json!({"until": "tomorrow"}), "until"),
    ] {
        client.create(mail("priority", json!(0))).await;
        let path = format!("{}/{route}", claim(&client).await);
        assert_eq!(warned(&client.post(&path, body).await.expect(200)), [field]);
    }
    server.stop().await;
}

/// Goal: while a task runs, `replace` says that it discards the next payload, and `debounce` runs it afterwards. That
/// also holds for a key that is too long for an ordering key.
#[tokio::test]
async fn no_change_is_discarded_in_silence() {
    let server = Running::open().await;
    let client = server.client();
    fn change(key: &str, mode: &str, version: u32) -> Value {
        json!({"command": "mail", "payload": version, "idempotencyKey": key, "idempotencyMode": mode})
    }
    let create = async |task: Value| client.post("/tasks", task).await.expect(202);
    create(change("r", "replace", 1)).await;
    claim(&client).await;
    assert_eq!(warned(&create(change("r", "replace", 2)).await), ["payload"]);

    for key in ["d", &"long".repeat(64)] {
        create(change(key, "debounce", 1)).await;
        let running = claim(&client).await;
        for version in [2, 3] {
            assert_eq!(create(change(key, "debounce", version)).await.get("warnings"), None);
        }
        assert_eq!(client.post("/tasks/claim", json!({})).await.status, 204);
        client.post(&format!("{running}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
        assert_eq!(client.post("/tasks/claim", json!({})).await.expect(200)["payload"], 3);
    }
    let mut ordered = change("d", "debounce", 4);
    ordered["orderingKey"] = json!("other");
    assert_eq!(client.post("/tasks", ordered).await.problem(400, "invalid_field")["field"], "orderingKey");
    server.stop().await;
}

/// Goal: with a session key, a late copy of a request replaces no newer task. Another value of that field, which
/// earlier releases ignored, gets a warning.
#[tokio::test]
async fn a_late_request_replaces_no_newer_change() {
    let server = Running::open().await;
    let client = server.client();
    let change = |version: u32, session_key: String| {
        json!({"command": "mail", "payload": version, "idempotencyKey": "k", "idempotencyMode": "debounce",
               "sessionKey": session_key})
    };
    let in_session = |version, floor| change(version, format!("codeq-session:{:032x}:{version}:{floor}", 7));
    assert_eq!(warned(&client.post("/tasks", change(0, "mine".into())).await.expect(202)), ["sessionKey"]);
    let first = client.post("/tasks", in_session(1, 1)).await.expect(202);
    client.post("/tasks", in_session(2, 1)).await.expect(202);
    assert_eq!(client.post("/tasks", in_session(1, 1)).await.expect(202)["id"], first["id"]);
    client.post("/tasks", in_session(3, 3)).await.expect(202);
    client.post("/tasks", in_session(2, 1)).await.problem(409, "sequence_settled");
    assert_eq!(client.post("/tasks/claim", json!({})).await.expect(200)["payload"], 3);
    server.stop().await;
}
