//! The order in which a full server refuses its tenants and their work, and what its operator sees.

use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::server::{Running, settings};

fn task() -> Value {
    json!({"command": "mail", "payload": 1})
}

/// Creates a batch and claims its task.
async fn start_workflow(client: &Client) -> Value {
    client.post("/batches", json!({"tasks": [{"command": "split", "payload": 1}]})).await.expect(201);
    client
        .post("/tasks/claim", json!({"commands": ["split"], "leaseSeconds": 600, "waitSeconds": 30}))
        .await
        .expect(200)
}

fn as_successor(client: &Client, of: &Value) -> Client {
    client.header("Codeq-Successor-Of", &format!("{} {}", text(of, "id"), text(of, "leaseToken")))
}

/// Returns the statuses of a new task, a successor and a child. The payload tells the child from earlier ones.
async fn statuses(client: &Client, leased: &Value, payload: u64) -> [u16; 3] {
    let children = json!({"leaseToken": leased["leaseToken"], "tasks": [{"command": "mail", "payload": payload}]});
    [
        client.post("/tasks", task()).await.status,
        as_successor(client, leased).post("/tasks", task()).await.status,
        client.post(&format!("/tasks/{}/children", text(leased, "id")), children).await.status,
    ]
    .map(|status| if status < 300 { 200 } else { status })
}

/// Goal: the large tenant is refused before the small one, and new work before growth. The small one learns nothing
/// about the other. Method: the budget is so small that 200 schedules explain its use.
#[tokio::test]
async fn the_largest_tenant_is_refused_first() {
    let mut labelled = settings();
    labelled.metrics_by_tenant = true;
    let server = Running::start(labelled).await;
    let [large, small, all] = ["large", "small", "*"].map(|name| server.client().header("Codeq-Tenant", name));
    let schedule = json!({"intervalSeconds": 86_400, "task": {"payload": "x".repeat(4_000)}}).to_string();
    for number in 0..200 {
        large
            .send("PUT", &format!("/v1/codeq/schedules/report/n{number}"), Some(schedule.as_bytes()))
            .await
            .expect(201);
    }
    let (of_large, of_small) = (start_workflow(&large).await, start_workflow(&small).await);
    server.node().set_memory(3_600_000, 5_000_000);
    let is_current =
        |usage: &Value| usage["tenants"][1]["tenantId"] == "small" && usage["tenants"][1]["refused"].is_null();
    let usage =
        until("the small tenant is spared", async || all.get("/v1/codeq/usage").await.expect(200), is_current).await;
    let first = &usage["tenants"][0];
    assert!(first["refused"] == "newWork" && first["rows"][0]["kind"] == "schedules", "{usage}");
    assert_eq!(usage["node"]["memoryBudgetBytes"], 5_000_000);
    assert_eq!(small.get("/v1/codeq/usage").await.expect(200)["tenants"].as_array().unwrap().len(), 1);
    let metric = r#"codeq_usage_bytes{resource="memory",kind="schedules",command="",tenant="large"}"#;
    until("it is measured", async || large.metric(metric).await, |bytes| *bytes > 800_000.0).await;

    let batch = format!("/v1/codeq/batches/{}", text(&of_large, "batchId"));
    for (used, expected, holdup) in [
        (3_600_000, [[507, 200, 200], [200; 3]], Value::Null),
        (4_220_000, [[507; 3], [200; 3]], json!("memory")),
        (4_600_000, [[507; 3], [507; 3]], json!("memory")),
    ] {
        server.node().set_memory(used, 5_000_000);
        let found = [statuses(&large, &of_large, used).await, statuses(&small, &of_small, used).await];
        assert_eq!(found, expected, "{used}");
        assert_eq!(large.get(&batch).await.expect(200)["childrenRefused"], holdup);
    }
    let [of_large, of_small] = [large.post("/tasks", task()).await, small.post("/tasks", task()).await]
        .map(|answer| text(&answer.problem(507, "no_space"), "detail").to_owned());
    assert!(of_large.contains("`codeq schedule delete QUEUE NAME`, which deletes"), "{of_large}");
    assert!(
        of_small.contains("retry later") && !of_small.contains("large") && !of_small.contains("delete"),
        "{of_small}"
    );
    server.stop().await;
}

/// Goal: only a valid lease makes a successor. A lasting limit raises an alarm.
#[tokio::test]
async fn successors_pass_the_limit_of_live_tasks() {
    let mut few = settings();
    few.limits.live_tasks_max = 2;
    let server = Running::start(few).await;
    let client = server.client();
    client.create(task()).await;
    client.create(task()).await;
    let leased = client.post("/tasks/claim", json!({"leaseSeconds": 600})).await.expect(200);
    for header in ["none".to_owned(), format!("{} 7", text(&leased, "id"))] {
        client.header("Codeq-Successor-Of", &header).post("/tasks", task()).await.problem(507, "no_space");
    }
    as_successor(&client, &leased).header("Codeq-Tenant", "acme").post("/tasks", task()).await.problem(507, "no_space");
    for _ in 0..2 {
        as_successor(&client, &leased).post("/tasks", task()).await.expect(202);
    }
    client.until_alarm("limits.maxLiveTasks", true).await;
    for _ in 0..3 {
        let next = client.post("/tasks/claim", json!({})).await.expect(200);
        let result = json!({"status": "COMPLETED", "result": {}});
        client.post(&format!("/tasks/{}/result", text(&next, "id")), result).await.expect(200);
    }
    client.until_alarm("limits.maxLiveTasks", false).await;
    server.stop().await;
}

/// Goal: at the limit of live tasks, a parent gets its answer while its children wait. Only its end makes room.
#[tokio::test]
async fn children_wait_for_the_limit_of_live_tasks() {
    let mut one = settings();
    one.limits.live_tasks_max = 1;
    let server = Running::start(one).await;
    let client = server.client();
    let mut leased = start_workflow(&client).await;
    let batch = format!("/v1/codeq/batches/{}", text(&leased, "batchId"));
    for depth in 0..3 {
        let children = json!({"leaseToken": leased["leaseToken"], "tasks": [{"command": "mail", "payload": depth}]});
        client.post(&format!("/tasks/{}/children", text(&leased, "id")), children).await.expect(200);
        let result = json!({"status": "COMPLETED", "result": {}});
        client.post(&format!("/tasks/{}/result", text(&leased, "id")), result).await.expect(200);
        leased = client.post("/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 30})).await.expect(200);
    }
    assert_eq!(client.get(&batch).await.expect(200)["counts"]["active"], 1);
    server.stop().await;
}
