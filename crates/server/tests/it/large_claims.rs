//! `Prefer: count`: a claim gets more tasks than its field `count` allows.

use serde_json::{Value, json};

use crate::server::{Running, settings};

async fn fill(server: &Running, payload: &Value, requests: usize, tasks: usize) {
    let tasks = json!({"tasks": vec![json!({"command": "mail", "payload": payload}); tasks]});
    for _ in 0..requests {
        server.client().post("/tasks/batch", tasks.clone()).await.expect(200);
    }
}

/// Returns the number of tasks that a claim for ten gets with a preference.
async fn claimed(server: &Running, preference: &str) -> usize {
    let client = server.client().header("Prefer", preference);
    let answer = client.post("/tasks/claim/batch", json!({"commands": ["mail"], "count": 10})).await.expect(200);
    answer["tasks"].as_array().expect("it is a list").len()
}

/// Goal: the preference raises the count up to the limit. It never lowers it, and an invalid one is ignored.
#[tokio::test]
async fn a_claim_gets_the_count_that_it_prefers() {
    let server = Running::open().await;
    fill(&server, &json!(1), 3, 100).await;
    for (preference, expected) in
        [("count=64", 64), ("wait=1, Count=\"11\"", 11), ("count=70000", 100), ("count=3", 10), ("count=-1", 10)]
    {
        assert_eq!(claimed(&server, preference).await, expected, "{preference}");
    }
    server.stop().await;
}

/// Goal: the preference does not lift a limit that an operator has set.
#[tokio::test]
async fn the_limit_of_the_operator_applies() {
    let mut own = settings();
    (own.limits.batch_claim_max, own.limits.large_claim_max) = (10, 10);
    let server = Running::start(own).await;
    fill(&server, &json!(1), 1, 100).await;
    assert_eq!(claimed(&server, "count=64").await, 10);
    server.stop().await;
}

/// Goal: a larger claim stays small enough for every client, and the tasks that it leaves are still ready.
#[tokio::test]
async fn a_larger_claim_ends_at_its_size() {
    let mut own = settings();
    (own.limits.body_bytes_max, own.limits.payload_bytes_max) = (1 << 20, 1 << 20);
    let server = Running::start(own).await;
    fill(&server, &json!("x".repeat(300 << 10)), 10, 2).await;
    assert_eq!(claimed(&server, "count=64").await, 13);
    assert_eq!(claimed(&server, "count=64").await, 7);
    server.stop().await;
}
