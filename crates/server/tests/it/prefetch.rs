//! Tasks that a worker claims before it can start them, and retries with a new payload.

use base::Millis;
use serde_json::json;

use crate::client::text;
use crate::server::{Running, settings};
use crate::workflows::{claim, report};

/// Goal: when a worker is lost, only the tasks that it has started lose an attempt.
#[tokio::test]
async fn a_prefetched_task_uses_no_attempt() {
    let own = settings();
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    for payload in 0..3 {
        client.post("/tasks", json!({"command": "mail", "payload": payload, "maxAttempts": 1})).await.expect(202);
    }
    let request = json!({"commands": ["mail"], "count": 3, "freeSlots": 1, "leaseSeconds": 600});
    let claimed = client.post("/tasks/claim/batch", request).await.expect(200);
    report(&client, &claimed["tasks"][1], "start", json!({})).await.expect(200);

    clock.advance(Millis(3_600_000));
    assert_eq!(claim(&client, "mail").await["payload"], 2);
    for started in [0, 1] {
        let path = format!("/v1/codeq/tasks/{}?waitSeconds=30", text(&claimed["tasks"][started], "id"));
        assert_eq!(client.get(&path).await.expect(200)["state"], "DEAD");
    }
    server.stop().await;
}

/// Goal: a task that its worker submits again stays the same task, also after its last attempt.
#[tokio::test]
async fn a_resubmitted_task_runs_again_with_its_new_payload() {
    let server = Running::open().await;
    let client = server.client();
    client.post("/tasks", json!({"command": "mail", "payload": 1, "maxAttempts": 1})).await.expect(202);
    let first = claim(&client, "mail").await;
    report(&client, &first, "resubmit", json!({"payload": 2, "delaySeconds": 0, "reason": "busy"})).await.expect(200);
    let second = claim(&client, "mail").await;
    assert_eq!([&second["id"], &second["payload"], &second["attempts"]], [&first["id"], &json!(2), &json!(2)]);
    server.stop().await;
}
