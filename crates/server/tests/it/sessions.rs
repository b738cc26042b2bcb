//! The keys of producer sessions over HTTP.

use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::server::{Running, settings_in};

const SESSION: &str = "codeq-session:019b5c3a7e10f3a94c0d22b17e65a8c1";

fn task(sequence: u64, floor: u64) -> Value {
    json!({"command": "mail", "payload": {"a": 1, "b": 2}, "idempotencyKey": format!("{SESSION}:{sequence}:{floor}")})
}

/// Repeats a creation, and returns the first task.
async fn repeat(client: &Client, body: &str) -> Value {
    let response = client.post_text("/tasks", body).await;
    assert_eq!(response.header("idempotency-replayed"), Some("true"));
    response.expect(202)
}

/// Goal: a session key protects like an ordinary one until it is settled, also across a restart, and no task shows it.
#[tokio::test]
async fn a_session_key_holds_until_it_is_settled() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(&directory.path().join("data"))).await;
    let first = server.client().post("/tasks", task(1, 1)).await.expect(202);
    assert_eq!(first.get("idempotencyKey"), None);
    server.stop().await;

    let server = Running::start(settings_in(&directory.path().join("data"))).await;
    let client = server.client();
    let reordered = format!(r#"{{"command":"mail","payload":{{"b":2,"a":1}},"idempotencyKey":"{SESSION}:1:1"}}"#);
    for body in [task(1, 1).to_string(), reordered] {
        let again = repeat(&client, &body).await;
        assert_eq!((&again["id"], again.get("idempotencyKey")), (&first["id"], None));
    }
    let other = json!({"command": "mail", "payload": 2, "idempotencyKey": format!("{SESSION}:1:1")});
    client.post("/tasks", other).await.problem(409, "idempotency_conflict");

    let list = client.post("/tasks/batch", json!({"tasks": [task(2, 2), task(3, 2)]})).await.expect(200);
    assert_eq!(list["results"].as_array().map(Vec::len), Some(2));
    assert_eq!(client.post("/tasks", task(1, 1)).await.problem(409, "sequence_settled")["definite"], true);
    let list = client.post("/tasks/batch", json!({"tasks": [task(1, 1)]})).await.expect(200);
    let settled = &list["results"][0];
    assert_eq!((text(settled, "code"), &settled["definite"]), ("sequence_settled", &json!(true)));
    assert_eq!(client.depths("mail").await, [3, 0, 0, 0]);
    server.stop().await;
}

#[tokio::test]
async fn a_repeat_names_a_task_that_was_deleted() {
    let server = Running::open().await;
    let client = server.client();
    let id = client.create(task(1, 1)).await;
    client.post("/queues/mail/purge", json!({"confirm": "mail"})).await.expect(202);
    client.until_gone(&id).await;
    let again = repeat(&client, &task(1, 1).to_string()).await;
    assert_eq!((text(&again, "id"), &again["payload"]), (&*id, &task(1, 1)["payload"]));
    assert_eq!(client.depths("mail").await, [0, 0, 0, 0]);
    server.stop().await;
}

/// Goal: a backup has the sessions as they were: a repeat finds its first task, and a later sequence is new again.
#[tokio::test]
async fn sessions_are_restored_from_a_backup() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let client = server.client();
    client.create(task(1, 1)).await;
    let second = client.create(task(2, 2)).await;
    let backup = client.get("/cluster/snapshot").await.body;
    let lost = client.create(task(3, 3)).await;
    let cluster = client.get("/cluster/nodes").await.expect(200);
    let path = format!("/cluster/snapshot?confirm={}", text(&cluster, "clusterId"));
    client.send("PUT", &path, Some(&backup)).await.expect(200);

    client.post("/tasks", task(1, 1)).await.problem(409, "sequence_settled");
    assert_eq!(repeat(&client, &task(2, 2).to_string()).await["id"], second);
    let third = client.create(task(3, 3)).await;
    assert_ne!(third, lost);
    assert_eq!(repeat(&client, &task(3, 3).to_string()).await["id"], third);
    assert_eq!(client.depths("mail").await, [3, 0, 0, 0]);
    server.stop().await;
}
