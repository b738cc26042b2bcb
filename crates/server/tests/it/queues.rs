//! The deletion of queues, the series of queues in the metrics, and the quotas of tenants.

use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::server::{Running, settings};

async fn put(client: &Client, path: &str, body: Value) -> Response {
    client.send("PUT", path, Some(body.to_string().as_bytes())).await
}

/// Claims and completes a task.
async fn work(client: &Client, command: &str) {
    let task = client.post("/tasks/claim", json!({"commands": [command]})).await.expect(200);
    let result = json!({"status": "COMPLETED", "result": {}});
    client.post(&format!("/tasks/{}/result", text(&task, "id")), result).await.expect(200);
}

/// Goal: only an empty queue is deleted, with its counters, policy and pause. Its ended tasks, its keys and its waiting
/// claims remain.
#[tokio::test]
async fn an_empty_queue_is_deleted() {
    const QUEUE: &str = "/v1/codeq/queues/mail";
    const SCHEDULE: &str = "/v1/codeq/schedules/mail/daily";
    let server = Running::open().await;
    let client = server.client();
    let keyed = json!({"command": "mail", "payload": 1, "idempotencyKey": "k"});
    let first = client.create(keyed.clone()).await;
    client.send("DELETE", QUEUE, None).await.problem(409, "queue_not_empty");
    work(&client, "mail").await;
    assert!(put(&client, SCHEDULE, json!({"cron": "0 0 29 2 *", "task": {"payload": 1}})).await.status < 300);
    let refused = client.send("DELETE", QUEUE, None).await.problem(409, "queue_not_empty");
    assert!(text(&refused, "detail").contains("schedules"), "{refused}");
    assert_eq!(client.send("DELETE", SCHEDULE, None).await.status, 204);
    client.send("PATCH", "/v1/codeq/admin/topics/mail", Some(br#"{"maxConsumers": 1}"#)).await.expect(201);
    client.post("/queues/mail/pause", json!({})).await.expect(200);
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.post("/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 30})).await }
    });
    client.until_waiting(1).await;
    let sorted =
        async || client.get("/v1/codeq/queues?order=-ready&consistency=linearizable&wait=10s").await.expect(200);
    assert_eq!(sorted().await["queues"][0]["command"], "mail");

    for _ in 0..2 {
        assert_eq!(client.send("DELETE", QUEUE, None).await.status, 204);
    }
    assert_eq!(client.get("/v1/codeq/queues").await.expect(200)["queues"], json!([]));
    assert_eq!(sorted().await["queues"], json!([]), "the figures of dashboards follow");
    client.get("/v1/codeq/admin/topics/mail").await.problem(404, "topic_not_found");
    assert_eq!(client.task(&first).await["state"], "COMPLETED");
    assert_eq!(client.create(keyed).await, first);
    let second = client.create(json!({"command": "mail", "payload": 2})).await;
    assert_eq!(waiting.await.expect("the claim ends").expect(200)["id"], *second);
    assert_eq!(client.get(QUEUE).await.expect(200)["enqueuedTotal"], 1);
    server.stop().await;
}

/// Goal: drained queues give their series, gauges and counters, to a queue with tasks.
#[tokio::test]
async fn empty_queues_hide_no_others_in_the_metrics() {
    let mut few = settings();
    few.metrics_commands_max = 2;
    let server = Running::start(few).await;
    let client = server.client();
    for command in ["a", "b", "c"] {
        client.create(json!({"command": command, "payload": 1})).await;
        work(&client, command).await;
    }
    for sample in [
        r#"codeq_queue_depth{command="payments",queue="ready"} 1"#,
        r#"codeq_task_created_total{command="payments"} 1"#,
    ] {
        client.create(json!({"command": "payments", "payload": 1})).await;
        let page = client.get("/metrics").await.text();
        assert!(page.lines().any(|line| line == sample), "{sample} in {page}");
        assert_eq!(page.lines().filter(|line| line.starts_with("codeq_dlq_depth{")).count(), 3, "two and other");
    }
    server.stop().await;
}

/// Goal: a tenant at its quota gets a definite refusal for new tasks and batches. Repetitions, claims and results
/// continue, and make room.
#[tokio::test]
async fn a_tenant_has_a_quota() {
    const QUOTA: &str = "/v1/codeq/tenants/default/quota";
    let mut settings = settings();
    settings.node.shards = 2;
    let server = Running::start(settings).await;
    let client = server.client();
    for quota in [json!({"maxTasks": 1}), json!({"maxTasks": 0}), json!({"maxBytes": -1})] {
        put(&client, QUOTA, quota).await.problem(422, "policy_invalid");
    }
    put(&client, QUOTA, json!({"maxTask": 4})).await.problem(400, "invalid_body");
    put(&client, "/v1/codeq/tenants/No/quota", json!({})).await.problem(400, "invalid_field");
    put(&client, "/v1/codeq/tenants/*/quota", json!({"maxTasks": 4})).await.expect(200);
    assert_eq!(put(&client, QUOTA, json!({"maxBytes": 20})).await.expect(200), json!({"maxBytes": 20}));

    let task = json!({"command": "mail", "payload": 1});
    let keyed = json!({"command": "mail", "payload": 123, "idempotencyKey": "k"});
    client.create(task.clone()).await;
    let first = client.create(keyed.clone()).await;
    let refused = client.post("/tasks", task.clone()).await.problem(429, "quota_exceeded");
    assert!(refused["definite"] == true && text(&refused, "detail").contains("maxTasks"), "{refused}");
    let held = client.post("/batches", json!({"tasks": [task]})).await.expect(201);
    assert_eq!(client.depths("mail").await, [2, 0, 0, 0]);
    client.post(&format!("/batches/{}/cancel", text(&held, "batchId")), json!({})).await.expect(200);
    assert_eq!(client.create(keyed).await, first);
    let usage = client.get(QUOTA).await.expect(200);
    assert_eq!(["tasks", "maxTasks", "bytes", "maxBytes"].map(|name| usage[name].as_u64()), [2, 4, 4, 20].map(Some));
    assert_eq!((&usage["own"], &usage["shards"][1]["maxTasks"]), (&json!({"maxBytes": 20}), &json!(2)));

    work(&client, "mail").await;
    let edit = async |payload: &str| {
        let body = json!({"payload": payload}).to_string();
        client.send("PATCH", &format!("/v1/codeq/tasks/{first}"), Some(body.as_bytes())).await
    };
    edit("ten bytes").await.expect(200);
    edit("more than that").await.problem(429, "quota_exceeded");
    client.post("/tasks", task.clone()).await.problem(429, "quota_exceeded");
    edit("less").await.expect(200);
    client.create(task).await;
    server.stop().await;
}
