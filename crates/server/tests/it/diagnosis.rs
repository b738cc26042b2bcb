//! Why a task failed and where it ran: logs, instances, searches by payload, and what read-only roles see of them.

use auth::AuthSettings;
use config::settings::Settings;
use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::rights::tokens;
use crate::server::{Running, provider, settings, settings_in};

async fn claim(client: &Client, instance: &str) -> Value {
    client.post("/tasks/claim", json!({"commands": ["pay"], "instance": instance, "waitSeconds": 30})).await.expect(200)
}

async fn report(client: &Client, task: &Value, verb: &str, mut body: Value) -> Response {
    body["leaseToken"] = task["leaseToken"].clone();
    client.post(&format!("/tasks/{}/{verb}", text(task, "id")), body).await
}

async fn read(client: &Client, id: &str, rest: &str) -> Value {
    client.get(&format!("/v1/codeq/tasks/{id}{rest}")).await.expect(200)
}

/// Returns the member `name` of the tasks that match, the oldest first, and the number of examined tasks.
async fn search(client: &Client, query: &str, name: &str) -> (Vec<Value>, u64) {
    let (mut found, mut scanned, mut cursor) = (Vec::new(), 0, String::new());
    loop {
        let path = format!("/v1/codeq/tasks?consistency=linearizable&wait=30s&order=created&limit=3&{query}{cursor}");
        let page = client.get(&path).await.expect(200);
        found.extend(page["tasks"].as_array().expect("a list").iter().map(|task| task[name].clone()));
        scanned += page["scanned"].as_u64().expect("a number");
        let Some(next) = page["nextCursor"].as_str() else { return (found, scanned) };
        cursor = format!("&cursor={next}");
    }
}

/// Goal: each attempt has its log and its process, also if its lease expired, after the task's end and after a restart.
#[tokio::test]
async fn attempts_keep_their_logs_and_processes() {
    let directory = tempfile::tempdir().expect("a directory");
    let start = || {
        let mut settings = settings_in(directory.path());
        settings.limits.body_bytes_max = 1 << 20;
        settings.policy.lease.min = base::Millis(1);
        Running::start(settings)
    };
    let server = start().await;
    let client = server.client();
    let retry = json!({"policy": "fixed", "baseSeconds": 0.001});
    let id = client.create(json!({"command": "pay", "payload": 1, "retry": retry})).await;
    let first = claim(&client, "web-1:7").await;
    for _ in 0..2 {
        report(&client, &first, "logs", json!({"text": "charging\n", "offset": 0})).await.expect(200);
    }
    assert_eq!(read(&client, &id, "").await["instance"], "web-1:7");
    assert_eq!(search(&client, "instance=web-1:7", "hasLogs").await.0, [true]);
    assert_eq!(search(&client, "instance=web-2:8", "id").await.0.len(), 0);
    for (body, field) in [(json!({"text": "x".repeat(16_385)}), "text"), (json!({"text": "", "offset": -1}), "offset")]
    {
        assert_eq!(report(&client, &first, "logs", body).await.problem(400, "invalid_field")["field"], field);
    }
    report(&client, &first, "nack", json!({"reason": "no card"})).await.expect(200);
    let crashed = json!({"commands": ["pay"], "instance": "web-2:8", "waitSeconds": 30, "leaseSeconds": 0.01});
    client.post("/tasks/claim", crashed).await.expect(200);
    let third = claim(&client, "web-3:9").await;
    report(&client, &first, "logs", json!({"text": "late"})).await.problem(409, "lease_lost");
    for part in ["a", "b"] {
        report(&client, &third, "logs", json!({"text": part.repeat(16_384)})).await.expect(200);
    }
    report(&client, &third, "result", json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    server.stop().await;

    let server = start().await;
    let client = server.client();
    let (logs, history) = (read(&client, &id, "/logs").await, read(&client, &id, "/history").await);
    let entries = history["entries"].as_array().expect("a list");
    let named = entries.iter().filter_map(|entry| Some((text(entry, "type"), entry["actor"]["instance"].as_str()?)));
    assert_eq!(named.collect::<Vec<_>>(), [("retry", "web-1:7"), ("expired", "web-2:8")]);
    let [one, three] = &logs["logs"].as_array().expect("a list")[..] else { panic!("{logs}") };
    assert_eq!((text(one, "text"), &one["position"]), ("charging\n", &entries[1]["position"]));
    assert_eq!(
        (text(three, "instance"), &three["attempt"], &three["omittedBytes"]),
        ("web-3:9", &json!(3), &json!(16_384))
    );
    assert!(text(three, "text").contains("a\n... 16384 bytes are missing ...\nb"));
    server.stop().await;
}

/// Goal: a search finds live and ended tasks by their payloads across pages, and so does a bulk operation.
#[tokio::test]
async fn tasks_are_found_by_payload_and_by_short_id() {
    let server = Running::open().await;
    let client = server.client();
    let mut ids = Vec::new();
    for number in 0..100 {
        let payload =
            json!({"order": {"id": 100_000 + number}, "city": if number % 10 == 0 { "Köln" } else { "Bonn" }});
        ids.push(json!(client.create(json!({"command": "pay", "payload": payload, "maxAttempts": 1})).await));
    }
    for _ in 0..30 {
        report(&client, &claim(&client, "").await, "nack", json!({})).await.expect(200);
    }
    assert_eq!(search(&client, "payloadContains=100015", "id").await, (vec![ids[15].clone()], 100));
    assert_eq!(search(&client, "payloadField=order.id:100077&payloadField=city:Bonn", "id").await.0, ids[77..78]);
    let of_cologne: Vec<Value> = ids.iter().step_by(10).cloned().collect();
    assert_eq!(search(&client, "payloadContains=K%C3%96LN", "id").await.0, of_cologne);
    for id in [&ids[3], &ids[93]] {
        let short = id.as_str().and_then(|id| id.rsplit('-').next()).expect("an id").trim_start_matches('0');
        assert_eq!(search(&client, &format!("shortId={short}"), "id").await.0, std::slice::from_ref(id));
    }
    let redrive = client.post("/dlq/redrive", json!({"filter": {"payloadField": "city:Köln"}})).await.expect(202);
    let path = format!("/v1/codeq/operations/{}", text(&redrive, "operationId"));
    until("the redrive ends", async || client.get(&path).await.expect(200), |shown| shown["state"] != "RUNNING").await;
    assert_eq!(search(&client, "state=READY&payloadField=city:K%C3%B6ln", "id").await.0, of_cologne);
    assert_eq!(search(&client, "state=DEAD", "id").await.0.len(), 27);
    server.stop().await;
}

/// Goal: no route shows an observer a payload, a result, saved state or the text of an error. A viewer reads them.
#[tokio::test]
async fn an_observer_sees_no_payloads() {
    let role = |name: &'static str| (name, "acme", &[][..], &[][..], json!({"role": name}));
    let producer = Some(provider("multi", &tokens(&["admin", "viewer", "observer"].map(role), &[])));
    let auth = AuthSettings { producer, allow_producer_as_worker: true, ..AuthSettings::default() };
    let server = Running::start(Settings { auth, ..settings() }).await;
    let [admin, viewer, observer] = ["admin", "viewer", "observer"].map(|token| server.with_token(token));
    let task = |name, on: &[&str]| json!({"name": name, "command": "pay", "payload": "secret", "dependsOn": on});
    admin.post("/batches", json!({"tasks": [task("a", &[]), task("b", &["a"])]})).await.expect(201);
    let done = json!({"status": "COMPLETED", "result": {"card": "secret"}});
    report(&admin, &claim(&admin, "").await, "result", done).await.expect(200);
    let running = claim(&admin, "").await;
    report(&admin, &running, "save", json!({"state": {"card": "secret"}})).await.expect(200);
    let schedule = br#"{"intervalSeconds": 3600, "task": {"payload": "secret"}}"#;
    admin.send("PUT", "/v1/codeq/schedules/later/hourly", Some(schedule)).await.expect(201);
    let dead = admin.create(json!({"command": "pay", "payload": 1, "maxAttempts": 1})).await;
    let error = json!({"reason": "no secret", "errorType": "Declined", "errorStack": "at secret"});
    report(&admin, &claim(&admin, "").await, "nack", error).await.expect(200);

    let list = "tasks?consistency=linearizable&wait=30s&include=payload,result,preview";
    let search = json!({"filter": {"payloadContains": "secret"}, "dryRun": true});
    let operation =
        format!("operations/{}", text(&admin.post("/dlq/redrive", search).await.expect(202), "operationId"));
    let task = format!("tasks/{}", text(&running, "id"));
    let of_errors = ["dlq", "dlq/groups", &format!("tasks/{dead}"), &format!("tasks/{dead}/history")];
    for path in [list, &task, "schedules", "schedules/later/hourly", &operation, "operations"].iter().chain(&of_errors)
    {
        let path = format!("/v1/codeq/{path}");
        assert!(viewer.get(&path).await.expect(200).to_string().contains("secret"), "{path}");
        assert!(!observer.get(&path).await.expect(200).to_string().contains("secret"), "{path}");
    }
    assert_eq!(read(&observer, text(&running, "id"), "").await["redacted"], true);
    assert_eq!(read(&observer, &dead, "").await["errorType"], "Declined");
    for path in [
        "tasks?payloadContains=secret",
        "dlq?errorContains=secret",
        "dlq?payloadField=a:b",
        "dlq/groups?payloadContains=secret",
    ] {
        observer.get(&format!("/v1/codeq/{path}")).await.problem(403, "payloads_hidden");
    }
    viewer.post("/tasks/claim", json!({"commands": ["pay"]})).await.problem(403, "read_only_token");
    server.stop().await;
}
