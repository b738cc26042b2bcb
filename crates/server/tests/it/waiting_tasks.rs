//! Reads and lists the tasks that wait in batches.

use serde_json::{Value, json};

use crate::batches::work;
use crate::client::{Client, text};
use crate::server::{Running, settings_in, settings_with_tokens};

async fn page(client: &Client, query: &str) -> Value {
    client.get(&format!("/v1/codeq/tasks?consistency=linearizable&wait=30s&{query}")).await.expect(200)
}

/// Returns the payloads of a list, which it reads in pages of one task.
async fn payloads(client: &Client, query: &str) -> Value {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = page(client, &format!("include=payload&limit=1&{query}{cursor}")).await;
        found.extend(page["tasks"].as_array().expect("a list").iter().map(|task| task["payload"].clone()));
        let Some(next) = page["nextCursor"].as_str() else { return Value::Array(found) };
        cursor = format!("&cursor={next}");
    }
}

/// Goal: tasks that wait for another one or for room are found only on request, and their references outlast the wait.
#[tokio::test]
async fn a_waiting_task_is_read_and_found() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(&directory.path().join("data"));
    settings.node.shards = 4;
    let server = Running::start(settings).await;
    let client = server.client();
    client.send("PATCH", "/v1/codeq/admin/topics/one", Some(br#"{"limits": {"maxPending": 1}}"#)).await.expect(201);
    let tasks = json!([
        {"name": "a", "command": "one", "payload": 10},
        {"name": "b", "command": "two", "payload": 777_123, "dependsOn": ["a"]},
        {"command": "one", "payload": 30, "labels": {"region": "eu"}},
    ]);
    let batch = client.post("/batches", json!({"tasks": tasks})).await.expect(201);
    let reference = |number: u32| format!("{}.{number}", text(&batch, "batchId"));
    let (dependent, held) = (client.task(&reference(1)).await, client.task(&reference(2)).await);
    assert_eq!((text(&dependent, "id"), text(&dependent, "state")), (reference(1).as_str(), "WAITING"));
    assert_eq!(dependent["waiting"], json!({"name": "b", "dependsOn": [reference(0)]}));
    assert_eq!((&held["waiting"], &held["payload"]), (&json!({"limit": "maxPending"}), &json!(30)));
    for (query, expected) in [
        ("status=PENDING", json!([10])),
        ("state=WAITING&state=READY", json!([10, 777_123, 30])),
        ("state=WAITING&payloadContains=777123", json!([777_123])),
        ("state=WAITING&command=one&label=region:eu", json!([30])),
        ("state=WAITING&status=FAILED", json!([])),
    ] {
        assert_eq!(payloads(&client, query).await, expected, "{query}");
    }
    client.get("/v1/codeq/tasks?state=WAITING&order=-finished").await.problem(400, "invalid_filter");
    client.get(&format!("/v1/codeq/tasks/{}", reference(3))).await.problem(404, "task_not_found");
    client.get(&format!("/v1/codeq/tasks/{}/result", reference(2))).await.problem(404, "result_not_found");

    let path = format!("/v1/codeq/tasks/{}?waitSeconds=60", reference(2));
    let (read, last) = tokio::join!(client.get(&path), async {
        work(&client, "one", &json!({})).await;
        work(&client, "one", &json!({})).await
    });
    let read = read.expect(200);
    assert_eq!((&read["id"], text(&read, "state")), (&last["id"], "COMPLETED"));
    server.stop().await;
}

/// Goal: when one limit is raised and another one applies, all reads name the second. A bulk cancellation includes
/// the tasks, which then have no record for a rerun.
#[tokio::test]
async fn held_tasks_name_the_present_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(&directory.path().join("data"));
    settings.node.shards = 1;
    let server = Running::start(settings).await;
    let client = server.client();
    client.send("PATCH", "/v1/codeq/admin/topics/one", Some(br#"{"limits": {"maxPending": 1}}"#)).await.expect(201);
    let tasks = vec![json!({"command": "one", "payload": 0}); 3];
    let batch = client.post("/batches", json!({"tasks": tasks})).await.expect(201);
    let id = text(&batch, "batchId");
    client.send("PUT", "/v1/codeq/tenants/default/quota", Some(br#"{"maxTasks": 1}"#)).await.expect(200);
    client.send("PATCH", "/v1/codeq/admin/topics/one", Some(br#"{"limits": {"maxPending": 9}}"#)).await.expect(200);
    assert_eq!(client.task(&format!("{id}.2")).await["waiting"]["limit"], "maxTasks");
    assert_eq!(page(&client, "state=WAITING").await["tasks"][1]["waiting"]["limit"], "maxTasks");
    let read = client.get(&format!("/v1/codeq/batches/{id}")).await.expect(200);
    assert_eq!(read["heldBy"], json!([{"command": "one", "limit": "maxTasks", "tasks": 2}]));
    let members = client.get(&format!("/v1/codeq/batches/{id}/tasks")).await.expect(200);
    assert_eq!(members["tasks"][2]["heldBy"], "maxTasks");
    let cancelled = client.post("/tasks/cancel", json!({"filter": {"command": "one"}})).await.expect(202);
    assert_eq!(cancelled["inBatches"], 2, "{cancelled}");
    let members = client.get(&format!("/v1/codeq/batches/{id}/tasks")).await.expect(200);
    assert_eq!(json!([members["tasks"][1]["state"], members["tasks"][2]["state"]]), json!(["CANCELLED", "CANCELLED"]));
    let rerun = client.post(&format!("/batches/{id}/rerun"), json!({"task": 2})).await.expect(404);
    assert!(text(&rerun, "detail").contains("before it entered its queue"), "{rerun}");
    server.stop().await;
}

/// Goal: an added task names its parent. The list of a batch examines no task of others, with few and with many child
/// batches.
#[tokio::test]
async fn a_list_examines_only_its_batch() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(&directory.path().join("data"))).await;
    let client = server.client();
    client.post("/batches", json!({"tasks": vec![json!({"command": "leaf", "payload": 0}); 100]})).await.expect(201);
    let batch = client.post("/batches", json!({"tasks": [{"command": "root", "payload": 0}]})).await.expect(201);
    let root = client.post("/tasks/claim", json!({"commands": ["root"], "waitSeconds": 30})).await.expect(200);
    let (path, token) = (format!("/tasks/{}/children", text(&root, "id")), &root["leaseToken"]);
    let last = json!({"command": "sum", "payload": 0, "dependsOnAll": true});
    client.post(&path, json!({"leaseToken": token, "tasks": [last]})).await.expect(200);
    let of = |batch: &Value| format!("batchId={}", text(batch, "batchId"));
    assert_eq!(page(&client, &format!("{}&state=WAITING", of(&batch))).await["tasks"][0]["parentTaskId"], root["id"]);
    for number in 1..=16_usize {
        let child = json!({"name": number.to_string(), "tasks": [{"command": "leaf", "payload": number}]});
        let child = client.post(&path, json!({"leaseToken": token, "batch": child})).await.expect(200);
        for (listed, count) in [(&child, 1), (&batch, number + 1)].into_iter().filter(|_| number >= 15) {
            let found = page(&client, &of(listed)).await;
            assert_eq!(found["tasks"].as_array().map(Vec::len), Some(count));
            // A slow page moves to another thread, which reads some rows again.
            assert!(found["scanned"].as_u64().expect("a number") <= 2 * count as u64, "{found}");
        }
    }
    server.stop().await;
}

/// Goal: a token for some queues finds no waiting task of others, and another tenant reads none.
#[tokio::test]
async fn waiting_tasks_need_the_same_rights() {
    for (tenant, expected) in [("acme", json!([2])), ("other", json!([]))] {
        let producer = json!({"token": "p", "subject": "p", "raw": {"tenantId": "acme"}}).to_string();
        let worker = json!({
            "token": "w", "subject": "w", "raw": {"tenantId": tenant},
            "scopes": ["codeq:claim", "codeq:result"], "eventTypes": ["mail"],
        });
        let server = Running::start(settings_with_tokens(Some(&producer), Some(&worker.to_string()))).await;
        let tasks = json!([
            {"name": "a", "command": "pay", "payload": 0},
            {"command": "pay", "payload": 1, "dependsOn": ["a"]},
            {"command": "mail", "payload": 2, "dependsOn": ["a"]},
        ]);
        let batch = server.with_token("p").post("/batches", json!({"tasks": tasks})).await.expect(201);
        let worker = server.with_token("w");
        assert_eq!(payloads(&worker, "state=WAITING").await, expected);
        let read = worker.get(&format!("/v1/codeq/tasks/{}.2", text(&batch, "batchId"))).await;
        read.expect(if tenant == "acme" { 200 } else { 404 });
        server.stop().await;
    }
}
