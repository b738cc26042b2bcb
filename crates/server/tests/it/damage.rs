//! Damaged data: the server never returns it. It raises an alarm that names the file and the row, and serves the
//! other data.

use std::path::Path;

use base::Millis;
use base::checksum::crc32c;
use base::rows::{RowWriter, Value};
use cluster::{NodeError, StorageError};
use harness::until;
use rusqlite::Connection;
use rusqlite::types::ValueRef;
use serde_json::json;
use server::Exit;

use crate::client::text;
use crate::server::{Running, settings_in};

/// Creates and completes a task, and stops the server. Its data stays in `path`. Returns the task's id.
async fn completed(path: &Path) -> String {
    let server = Running::start(settings_in(path)).await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    client.post("/tasks/claim", json!({})).await.expect(200);
    let result = json!({"status": "COMPLETED", "result": {}});
    client.post(&format!("/tasks/{id}/result"), result).await.expect(200);
    server.stop().await;
    id
}

/// Creates a task, and deletes its payload from the checkpoint. The server notices this only when it reads the payload.
/// Returns the task's id.
async fn without_payload(path: &Path) -> String {
    let server = Running::start(settings_in(path)).await;
    let id = server.client().create(json!({"command": "mail", "payload": 1})).await;
    server.stop().await;
    let connection = Connection::open(path.join("shard-0.sqlite")).expect("it opens");
    assert_eq!(connection.execute("DELETE FROM payloads", []).expect("it is written"), 1);
    // As in the file of an earlier release. Otherwise the count of the rows would reveal the loss too.
    connection.execute_batch("DROP TABLE row_counts").expect("it is written");
    id
}

/// Starts a server whose requests alone find damage.
async fn without_scrub(path: &Path) -> Running {
    let mut settings = settings_in(path);
    settings.scrub_interval = Millis(0);
    Running::start(settings).await
}

/// Waits for the alarm about the checkpoint in `path`, checks that the server still accepts tasks, and stops it.
/// Returns the alarm.
async fn says(server: Running, path: &Path) -> String {
    let client = server.client();
    client.until_alarm("data-damaged", true).await;
    let alarms = client.get("/cluster/alarms").await.text();
    assert!(alarms.contains(&format!("{} is damaged", path.join("shard-0.sqlite").display())), "{alarms}");
    assert_eq!(client.get("/readyz").await.status, 200);
    client.create(json!({"command": "other", "payload": 1})).await;
    server.stop().await;
    alarms
}

/// Goal: the server detects a row with a wrong checksum when it reads the row.
#[tokio::test]
async fn a_damaged_row_of_an_ended_task_raises_the_alarm() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let id = completed(&path).await;
    let file = path.join("shard-0.sqlite");
    let connection = Connection::open(&file).expect("it opens");
    connection.execute("UPDATE completed_0 SET attempts = 7", []).expect("it is written");
    drop(connection);
    let server = without_scrub(&path).await;
    server.client().get(&format!("/v1/codeq/tasks/{id}")).await.problem(503, "data_damaged");
    // A list reads only some columns, but does not return the changed one either.
    server.client().get("/v1/codeq/tasks?state=COMPLETED").await.problem(503, "data_damaged");
    let what = says(server, &path).await;
    assert!(what.contains("table completed_0 has a wrong checksum"), "{what}");
}

/// Goal: the server also detects a row with a valid checksum that does not decode to a task.
#[tokio::test]
async fn an_impossible_row_of_an_ended_task_raises_the_alarm() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let id = completed(&path).await;
    let file = path.join("shard-0.sqlite");
    let connection = Connection::open(&file).expect("it opens");
    connection.execute("UPDATE completed_0 SET state = 'LOST'", []).expect("it is written");
    let checksum = connection.query_row("SELECT * FROM completed_0", [], |row| {
        let mut bytes = Vec::new();
        let mut values = RowWriter::new(&mut bytes);
        // The columns after the checksum are null in this row, and the checksum leaves them out.
        for column in 1..row.as_ref().column_index("checksum")? {
            values.value(match row.get_ref(column)? {
                ValueRef::Null => Value::Null,
                ValueRef::Integer(number) => Value::Int(number),
                ValueRef::Text(text) => Value::Text(std::str::from_utf8(text).expect("it is text")),
                ValueRef::Blob(bytes) => Value::Blob(bytes),
                other => panic!("{other:?} in a completed task"),
            });
        }
        Ok(crc32c(crc32c(0, &row.get::<_, i64>(0)?.to_le_bytes()), &bytes))
    });
    connection.execute("UPDATE completed_0 SET checksum = ?", [checksum.expect("it reads")]).expect("it is written");
    drop(connection);
    let server = without_scrub(&path).await;
    server.client().get(&format!("/v1/codeq/tasks/{id}")).await.problem(503, "data_damaged");
    let what = says(server, &path).await;
    assert!(what.contains("table completed cannot be decoded"), "{what}");
}

/// Goal: the scrub finds a damaged row without any request, and the alarm ends when the row is intact again.
#[tokio::test]
async fn the_scrub_raises_and_clears_the_alarm() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    completed(&path).await;
    let connection = Connection::open(path.join("shard-0.sqlite")).expect("it opens");
    connection.execute("UPDATE completed_0 SET attempts = 7", []).expect("it is written");
    let mut settings = settings_in(&path);
    settings.scrub_interval = Millis(50);
    let server = Running::start(settings).await;
    let client = server.client();
    let is_raised = async || client.get("/cluster/alarms").await.text().contains("data-damaged");
    until("the alarm is raised", is_raised, |is_raised| *is_raised).await;
    connection.execute("UPDATE completed_0 SET attempts = 1", []).expect("it is written");
    until("the alarm is over", is_raised, |is_raised| !is_raised).await;
    assert_eq!(client.metric("codeq_damage_found_total").await, 1.0);
    server.stop().await;
}

/// Goal: a task that the server cannot return does not block its queue. The claim names it, and the next claim gets the
/// task behind it.
#[tokio::test]
async fn a_claim_that_cannot_be_answered_delays_the_task() {
    for route in ["/tasks/claim", "/tasks/claim/batch"] {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        let id = without_payload(&path).await;
        let server = without_scrub(&path).await;
        let client = server.client();
        let next = client.create(json!({"command": "mail", "payload": 2})).await;
        let claim = json!({"leaseSeconds": 600, "waitSeconds": 30, "count": 1});
        let problem = client.post(route, claim.clone()).await.problem(503, "data_damaged");
        assert!(problem["detail"].to_string().contains(&id), "{problem}");
        assert!(client.post(route, claim).await.expect(200).to_string().contains(&next));
        says(server, &path).await;
    }
}

/// Goal: a claim of several tasks returns the intact ones.
#[tokio::test]
async fn a_batch_claim_leaves_out_a_damaged_task() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    without_payload(&path).await;
    let server = without_scrub(&path).await;
    let next = server.client().create(json!({"command": "mail", "payload": 2})).await;
    let claimed = server.client().post("/tasks/claim/batch", json!({"count": 2})).await.expect(200);
    assert_eq!((claimed["tasks"].as_array().map(Vec::len), &claimed["tasks"][0]["id"]), (Some(1), &json!(next)));
    says(server, &path).await;
}

/// Goal: if the server cannot return a cancelled task, the error says that the cancellation took effect. The server
/// saves the task's record without the payload, restarts with it, and still knows that it is damaged.
#[tokio::test]
async fn a_cancel_that_cannot_be_answered_is_unknown() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let id = without_payload(&path).await;
    let server = without_scrub(&path).await;
    let problem = server.client().post(&format!("/tasks/{id}/cancel"), json!({})).await.problem(504, "outcome_unknown");
    assert_eq!(problem["definite"], false);
    says(server, &path).await;
    let what = says(Running::start(settings_in(&path)).await, &path).await;
    assert!(what.contains("of table failed_0 has a wrong checksum"), "{what}");
}

/// Goal: a server that cannot write a checkpoint because of a destroyed page stops, and names the file.
#[tokio::test]
async fn a_destroyed_page_that_must_be_written_stops_the_server() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    completed(&path).await;
    let file = path.join("shard-0.sqlite");
    let connection = Connection::open(&file).expect("it opens");
    let offset = "SELECT (rootpage - 1) * 4096 FROM sqlite_master WHERE name = 'payloads'";
    let offset: u32 = connection.query_row(offset, [], |row| row.get(0)).expect("it reads");
    connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").expect("it runs");
    drop(connection);
    let mut bytes = std::fs::read(&file).expect("it can be read");
    bytes[offset as usize..][..4_096].fill(0);
    std::fs::write(&file, bytes).expect("it can be written");
    let server = without_scrub(&path).await;
    server.client().create(json!({"command": "mail", "payload": 2})).await;
    match server.failed().await {
        Exit::Node(NodeError::Storage(StorageError::Damaged { file: named, .. })) => {
            assert_eq!(Path::new(&named), file)
        }
        other => panic!("{other}"),
    }
}

/// Goal: a batch that the hourly review cannot read does not keep the later batches of its shard from expiring.
#[tokio::test]
async fn the_review_of_batches_continues_after_an_unreadable_one() {
    const DAY_MS: u64 = 24 * 3_600_000;
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let mut settings = settings_in(&path);
    settings.scrub_interval = Millis(0);
    settings.policy.retention.failed = Millis(30 * DAY_MS);
    let server = Running::start(settings.clone()).await;
    let client = server.client();
    // Each batch waits for a failed task. The review follows the order of the ids.
    let mut batches = Vec::new();
    for command in ["one", "two"] {
        let waiting = json!({"command": "later", "payload": 2, "dependsOn": ["a"]});
        let tasks = json!([{"name": "a", "command": command, "payload": 1}, waiting]);
        let batch = client.post("/batches", json!({"tasks": tasks})).await.expect(201);
        let task = client.post("/tasks/claim", json!({"commands": [command], "waitSeconds": 30})).await.expect(200);
        let failure = json!({"status": "FAILED", "error": "broken", "leaseToken": task["leaseToken"]});
        client.post(&format!("/tasks/{}/result", text(&task, "id")), failure).await.expect(200);
        let url = format!("/v1/codeq/batches/{}", text(&batch, "batchId"));
        until(
            "the batch knows the failure",
            async || client.get(&url).await.expect(200),
            |batch| batch["counts"]["active"] == 0,
        )
        .await;
        batches.push((url, command));
    }
    batches.sort();
    server.stop().await;

    // After a restart, only the checkpoint has the failed tasks. A start would notice the damage, so it comes later.
    let server = Running::start(settings.clone()).await;
    let client = server.client();
    let [(unreadable, damaged_task), (abandoned, deleted_task)] = &batches[..] else { panic!("two batches") };
    let connection = Connection::open(path.join("shard-0.sqlite")).expect("it opens");
    assert_eq!(connection.execute("UPDATE failed_0 SET attempts = 7 WHERE command = ?", [damaged_task]), Ok(1));
    assert_eq!(connection.execute("DELETE FROM failed_0 WHERE command = ?", [deleted_task]), Ok(1));
    // As if the server had deleted it.
    assert_eq!(connection.execute("UPDATE row_counts SET rows = rows - 1 WHERE name = 'failed_0'", []), Ok(1));
    drop(connection);

    settings.node.clock.advance(Millis(9 * DAY_MS));
    client.create(json!({"command": "other", "payload": 1})).await;
    let is_cancelled = async |url: &str| client.get(url).await.expect(200)["cancelled"] == true;
    until("the second batch expires", || is_cancelled(abandoned), |is_cancelled| *is_cancelled).await;
    assert!(!is_cancelled(unreadable).await);
    says(server, &path).await;
}
