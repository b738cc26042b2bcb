//! Redrives and edits that meet other features: saved steps, unique keys, limits, batches and delays.

use harness::until;
use serde_json::{Value, json};

use crate::bulk::{claim, ended, numbers};
use crate::client::{Client, text};
use crate::server::Running;

/// Claims a task of the queue `pay`, saves a step, and ends the attempt with `verb`. Returns the task's id.
async fn attempt(client: &Client, verb: &str, body: Value) -> String {
    let task = claim(client, "pay").await.expect("it is ready");
    let id = text(&task, "id");
    client.post(&format!("/tasks/{id}/save"), json!({"state": {"label": 1}})).await.expect(200);
    client.post(&format!("/tasks/{id}/{verb}"), body).await.expect(200);
    id.to_owned()
}

async fn fail(client: &Client) -> String {
    attempt(client, "result", json!({"status": "FAILED", "error": "no"})).await
}

/// Runs a bulk operation to its end.
async fn run(client: &Client, path: &str, body: Value) -> Value {
    ended(client, &client.post(path, body).await.expect(202)).await
}

/// Goal: the edit of a waiting task, that of a dead one and a redrive treat saved steps alike.
#[tokio::test]
async fn a_changed_payload_clears_the_saved_steps() {
    let server = Running::open().await;
    let client = server.client();
    for (verb, method, rest) in [("abandon", "PATCH", ""), ("nack", "PATCH", ""), ("nack", "POST", "/redrive")] {
        for (body, is_kept, warns) in [
            (r#"{"payload": [2]}"#, false, true),
            (r#"{"payload": [ 1 ]}"#, true, false),
            (r#"{"payload": [2], "savedState": "keep"}"#, true, false),
            (r#"{"savedState": "clear"}"#, false, false),
        ] {
            client.create(json!({"command": "pay", "payload": [1], "maxAttempts": 1})).await;
            let id = attempt(&client, verb, json!({})).await;
            let path = format!("/v1/codeq/tasks/{id}{rest}");
            client.send(method, &path, Some(br#"{"savedState": "drop"}"#)).await.problem(400, "invalid_field");
            let answer = client.send(method, &path, Some(body.as_bytes())).await.expect(200);
            assert_eq!(answer["warnings"][0]["field"] == "savedState", warns, "{verb} {method} {body}");
            assert_eq!(client.task(&id).await["savedState"]["label"] == 1, is_kept, "{verb} {method} {body}");
            claim(&client, "pay").await;
        }
    }
    server.stop().await;
}

/// Goal: one route retries tasks in every state from which they can run again.
#[tokio::test]
async fn failed_cancelled_and_delayed_tasks_are_retried() {
    let server = Running::open().await;
    let client = server.client();
    client.create(json!({"command": "pay", "payload": 1})).await;
    client.create(json!({"command": "pay", "payload": 2})).await;
    let failed = fail(&client).await;
    let delayed = attempt(&client, "abandon", json!({"delaySeconds": 3600})).await;
    let cancelled = client.create(json!({"command": "pay", "payload": 3})).await;
    client.post(&format!("/tasks/{cancelled}/cancel"), json!({})).await.expect(200);
    assert_eq!(numbers(&run(&client, "/tasks/retry", json!({})).await), [1, 1, 0]);
    let others = json!({"filter": {"state": ["DELAYED", "CANCELLED"]}, "savedState": "clear"});
    assert_eq!(numbers(&run(&client, "/tasks/retry", others).await), [2, 2, 0]);
    assert_eq!(client.depths("pay").await, [3, 0, 0, 0]);
    assert_eq!(client.task(&failed).await["savedState"]["label"], 1);
    assert!(client.task(&delayed).await["savedState"].is_null());
    client.post("/tasks/retry", json!({"filter": {"state": "COMPLETED"}})).await.problem(400, "invalid_field");
    server.stop().await;
}

/// Goal: what refuses one redrive is counted by a bulk one, which waits at a full queue.
#[tokio::test]
async fn a_redrive_follows_the_rules_for_new_tasks() {
    let server = Running::open().await;
    let client = server.client();
    let unique = json!({"command": "pay", "payload": 1, "idempotencyKey": "k", "idempotencyMode": "untilEnded"});
    let mut ids = Vec::new();
    for task in [unique.clone(), json!({"command": "pay", "payload": 123_456}), json!({"command": "pay", "payload": 1})]
    {
        client.create(task).await;
        ids.push(fail(&client).await);
    }
    client.create(unique).await;
    let limits = json!({"maxPending": 1, "maxPayloadBytes": 5});
    let policy = json!({"priorityTiers": [0], "maxAttempts": 3, "deadLetterTopicRef": "dead", "limits": limits});
    client.send("PUT", "/v1/codeq/admin/topics/pay", Some(policy.to_string().as_bytes())).await.expect(201);
    let refusals = [(409, "idempotency_conflict"), (413, "payload_too_large"), (429, "queue_full")];
    for (id, (status, code)) in ids.iter().zip(refusals) {
        client.post(&format!("/tasks/{id}/redrive"), json!({})).await.problem(status, code);
    }
    let begun = client.post("/tasks/retry", json!({})).await.expect(202);
    let path = format!("/v1/codeq/operations/{}", text(&begun, "operationId"));
    let shown = async || client.get(&path).await.expect(200);
    let held = until("the redrive waits", shown, |operation| operation["heldBy"].is_array()).await;
    assert_eq!(held["heldBy"], json!([{"command": "pay", "limit": "maxPending"}]));
    claim(&client, "pay").await.expect("it is ready");
    let done = ended(&client, &begun).await;
    assert_eq!((numbers(&done), &done["skippedBy"]), ([3, 1, 2], &json!({"uniqueKey": 1, "payloadTooLarge": 1})));
    server.stop().await;
}

/// Goal: no redrive starts a task of a cancelled batch, and a purge counts the tasks of batches.
#[tokio::test]
async fn a_cancelled_batch_bars_its_dead_letters() {
    let server = Running::open().await;
    let client = server.client();
    let task = json!({"command": "pay", "payload": 1, "maxAttempts": 1});
    let batch = client.post("/batches", json!({"tasks": [task, task]})).await.expect(201);
    let id = attempt(&client, "nack", json!({})).await;
    client.post(&format!("/batches/{}/cancel", text(&batch, "batchId")), json!({})).await.expect(200);
    client.post(&format!("/tasks/{id}/redrive"), json!({})).await.problem(409, "batch_sealed");
    for dry_run in [true, false] {
        let done = run(&client, "/dlq/redrive", json!({"dryRun": dry_run})).await;
        assert_eq!((numbers(&done), &done["skippedBy"]), ([1, 0, 1], &json!({"batch": 1})));
        let purged = run(&client, "/dlq/purge", json!({"dryRun": dry_run, "confirm": "purge", "all": true})).await;
        assert_eq!(purged["inBatches"], 1);
    }
    server.stop().await;
}
