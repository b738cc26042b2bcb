//! The limits of a claim for many tasks.

use serde_json::{Value, json};

use crate::server::{Running, settings};

async fn fill(server: &Running, payload: &Value, requests: usize, tasks: usize) {
    let tasks = json!({"tasks": vec![json!({"command": "mail", "payload": payload}); tasks]});
    for _ in 0..requests {
        server.client().post("/tasks/batch", tasks.clone()).await.expect(200);
    }
}

/// Returns the number of tasks that a claim for `count` gets.
async fn claimed(server: &Running, count: usize) -> usize {
    let body = json!({"commands": ["mail"], "count": count});
    let answer = server.client().post("/tasks/claim/batch", body).await.expect(200);
    answer["tasks"].as_array().expect("it is a list").len()
}

/// Goal: a claim gets its count, up to 100. A lower limit of the operator shortens the claim, and does not refuse it.
#[tokio::test]
async fn a_claim_gets_its_count_within_the_limit_of_the_operator() {
    for (limit, expected) in [(100, [3, 64, 100]), (5, [3, 5, 5])] {
        let mut own = settings();
        own.limits.batch_claim_max = limit;
        let server = Running::start(own).await;
        fill(&server, &json!(1), 2, 100).await;
        assert_eq!([claimed(&server, 3).await, claimed(&server, 64).await, claimed(&server, 100).await], expected);
        server.stop().await;
    }
}

/// Goal: a large claim stays small enough for every client, and the tasks that it leaves are still ready.
#[tokio::test]
async fn a_large_claim_ends_at_its_size() {
    let mut own = settings();
    (own.limits.body_bytes_max, own.limits.payload_bytes_max) = (1 << 20, 1 << 20);
    let server = Running::start(own).await;
    fill(&server, &json!("x".repeat(300 << 10)), 10, 2).await;
    assert_eq!(claimed(&server, 64).await, 13);
    assert_eq!(claimed(&server, 64).await, 7);
    server.stop().await;
}
