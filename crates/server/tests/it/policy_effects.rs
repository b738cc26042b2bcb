//! Redrives and batches that meet the policy of a queue.

use base::Millis;
use harness::until;
use serde_json::json;

use crate::batches::{fail, show, work};
use crate::bulk::{ended, numbers};
use crate::client::text;
use crate::server::{Running, settings};
use crate::workflows::{claim, report, task, with};

/// Goal: the tasks that a bulk redrive has skipped return when their unique key is free and the size limit is gone.
#[tokio::test]
async fn a_skipped_task_is_redriven_after_its_obstacle_is_removed() {
    let server = Running::open().await;
    let client = server.client();
    let unique = with(task("index"), &json!({"idempotencyKey": "k", "idempotencyMode": "untilEnded"}));
    client.create(unique.clone()).await;
    client.create(json!({"command": "video", "payload": "x".repeat(100)})).await;
    for queue in ["index", "video"] {
        fail(&client, queue).await;
    }
    client.create(unique).await;
    client.change_policy("video", json!({"limits": {"maxPayloadBytes": 10}})).await;
    let retry = async || numbers(&ended(&client, &client.post("/tasks/retry", json!({})).await.expect(202)).await);
    assert_eq!(retry().await, [2, 0, 2]);

    work(&client, "index", &json!({})).await;
    client.change_policy("video", json!({"limits": {"maxPayloadBytes": null}})).await;

    assert_eq!(retry().await, [2, 2, 0]);
    server.stop().await;
}

/// Goal: a new batch, an addition and a child wait outside a full queue, and all of them run.
#[tokio::test]
async fn every_task_of_a_batch_enters_a_full_queue_later() {
    let server = Running::open().await;
    let client = server.client();
    client.change_policy("mail", json!({"limits": {"maxPending": 1}})).await;
    let first = client.post("/batches", json!({"tasks": [task("mail"), task("root")], "open": true})).await.expect(201);
    let more = json!({"tasks": [task("mail")]});
    let second = client.post("/batches", more.clone()).await.expect(201);
    let addition = format!("/batches/{}/tasks", text(&first, "batchId"));
    client.post(&addition, with(more.clone(), &json!({"seal": true}))).await.expect(200);
    let root = claim(&client, "root").await;
    report(&client, &root, "children", more).await.expect(200);
    report(&client, &root, "result", json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    assert_eq!(client.depths("mail").await, [1, 0, 0, 0]);

    for _ in 0..4 {
        work(&client, "mail", &json!({})).await;
    }

    for batch in [first, second] {
        until("the batch succeeds", || show(&client, &batch, ""), |shown| shown["state"] == "SUCCEEDED").await;
    }
    server.stop().await;
}

/// Goal: the results of a finished batch have a row for a task that its queue has deleted.
#[tokio::test]
async fn the_results_of_a_batch_mark_an_expired_one() {
    let settings = settings();
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let client = server.client();
    client.change_policy("brief", json!({"retentionSeconds": 1})).await;
    let batch = client.post("/batches", json!({"tasks": [task("brief"), task("kept")]})).await.expect(201);
    let brief = format!("/v1/codeq/tasks/{}", text(&work(&client, "brief", &json!({"n": 7})).await, "id"));
    work(&client, "kept", &json!({"n": 7})).await;
    until("the batch succeeds", || show(&client, &batch, ""), |shown| shown["state"] == "SUCCEEDED").await;

    clock.advance(Millis(60_000));
    client.create(task("other")).await;
    until("the task is deleted", async || client.get(&brief).await.status, |status| *status == 404).await;

    let rows = &show(&client, &batch, "/results").await["results"];
    assert_eq!(json!([rows[0]["resultOmitted"], rows[1]["result"]["n"]]), json!([true, 7]));
    server.stop().await;
}
