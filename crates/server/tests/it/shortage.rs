//! Requests other than creations that could fill the memory or the disk.

use cluster::Room;
use harness::until;
use serde_json::json;

use crate::client::{Client, text};
use crate::server::{Running, settings, settings_in};

async fn create_tasks(client: &Client, count: usize, payload_bytes: usize) {
    for _ in 0..count {
        client.create(json!({"command": "mail", "payload": "x".repeat(payload_bytes)})).await;
    }
}

#[tokio::test]
async fn lists_and_labels_are_limited_while_they_are_read() {
    let mut large = settings();
    large.limits.body_bytes_max = 1 << 20;
    let server = Running::start(large).await;
    let client = server.client();
    let empty = |count| vec![json!({}); count];
    for (path, body) in [
        ("/tasks/batch", json!({"tasks": empty(25_001)})),
        ("/tasks/claim", json!({"commands": vec!["mail"; 25_001]})),
        ("/tasks/batch/results", json!({"results": vec![json!({"artifacts": empty(1_000)}); 25]})),
    ] {
        let problem = client.post(path, body).await.problem(400, "batch_too_large");
        assert_eq!(problem["detail"], "a list in the body has more than 25000 items");
    }
    let claim = json!({"commands": vec!["mail"; 40_000]});
    let problem = client.post("/tasks/claim", claim).await.problem(413, "body_too_large");
    assert_eq!(problem["detail"], "a body has at most 262144 bytes (the limit of routes without payloads)");
    let patch = async |policy: serde_json::Value| {
        client.send("PATCH", "/v1/codeq/admin/topics/mail", Some(policy.to_string().as_bytes())).await
    };
    let weights: serde_json::Map<_, _> = (0..1_000).map(|key| (format!("{key:0128}"), json!(100))).collect();
    patch(json!({"fairnessWeights": weights})).await.expect(201);
    let problem = patch(json!({"priorityTiers": empty(5_000)})).await.problem(400, "invalid_body");
    assert_eq!(problem["detail"], "the body has more than 5000 values");
    let task = json!({"command": "mail", "payload": 1, "labels": {"a": "x".repeat(64 << 10)}});
    let problem = client.post("/tasks", task).await.problem(400, "invalid_field");
    assert!(text(&problem, "detail").starts_with("labels has 65544 bytes"), "{problem}");
    server.stop().await;
}

/// Goal: while a client that does not read holds the room for responses, small responses do not wait for it.
#[tokio::test]
async fn small_responses_do_not_wait_for_large_ones() {
    let mut small = settings();
    let limits = &mut small.limits;
    (limits.pending_body_bytes_max, limits.body_bytes_max, limits.payload_bytes_max) = (1 << 20, 4 << 20, 3 << 20);
    let server = Running::start(small).await;
    let client = server.client();
    // A page of two such tasks exceeds the buffers of a socket.
    create_tasks(&client, 2, (3 << 20) - 100).await;
    let batch = client.post("/batches", json!({"tasks": [{"command": "other", "payload": 1}]})).await.expect(201);
    let large = "/v1/codeq/tasks?command=mail&include=payload&consistency=linearizable&wait=30s";
    let mut slow = client.connect().await;
    slow.write(&client.request("GET", large, None)).await;
    assert_eq!(slow.head().await.status, 200);
    for path in ["tasks?command=other&include=payload", "dlq", &format!("batches/{}/results", text(&batch, "batchId"))]
    {
        client.get(&format!("/v1/codeq/{path}")).await.expect(200);
    }
    client.get(large).await.problem(503, "overloaded");
    drop(slow);
    client.get(large).await.expect(200);
    server.stop().await;
}

/// Goal: while memory is full, retries keep a short error, and many of them slow the claims. Completions end that.
#[tokio::test]
async fn failing_workers_are_slowed_while_memory_is_full() {
    let server = Running::open().await;
    let client = server.client();
    create_tasks(&client, 40, 1).await;
    let mut held = Vec::new();
    for _ in 0..30 {
        held.push(text(&client.post("/tasks/claim", json!({})).await.expect(200), "id").to_owned());
    }
    server.node().set_memory(75, 100);
    let fail = async |id: &str| {
        let nack = json!({"reason": format!("first{}last", "x".repeat(9_000)), "delaySeconds": 600});
        let answer = client.post(&format!("/tasks/{id}/nack"), nack).await.expect(200);
        assert_eq!(answer["warnings"][0]["field"], "reason");
    };
    let until_slowed = async || loop {
        let answer = client.post("/tasks/claim", json!({})).await;
        if answer.status != 200 {
            break assert!(text(&answer.problem(507, "no_space"), "detail").starts_with("claims are slowed"));
        }
    };
    for id in &held[..8] {
        fail(id).await;
    }
    let task = client.task(&held[0]).await;
    let error = text(&task, "lastError");
    assert!(error.len() <= 256 && error.starts_with("first") && error.ends_with("last"), "{error}");
    until_slowed().await;

    for id in &held[8..16] {
        client.post(&format!("/tasks/{id}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    }
    client.post("/tasks/claim", json!({})).await.expect(200);

    for id in &held[16..] {
        fail(id).await;
    }
    until_slowed().await;
    server.node().set_memory(50, 100);
    client.post("/tasks/claim", json!({})).await.expect(200);
    server.stop().await;
}

#[tokio::test]
async fn a_claim_gets_no_more_bytes_than_bodies_may_take() {
    let mut small = settings();
    small.limits.pending_body_bytes_max = 16 << 10;
    let server = Running::start(small).await;
    let client = server.client();
    create_tasks(&client, 10, 4_000).await;
    let answer = client.post("/tasks/claim/batch", json!({"count": 10})).await.expect(200);
    assert!((1..=4).contains(&answer["tasks"].as_array().unwrap().len()));
    server.stop().await;
}

/// Goal: a nearly full disk refuses a result that is large for the free space, and keeps the lease. Method: the alarm
/// is raised at any free space, and the test derives the size from it.
#[tokio::test]
async fn a_full_disk_accepts_only_small_results() {
    let directory = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    create_tasks(&server.client(), 1, 1).await;
    server.stop().await;
    let mut full = settings_in(directory.path());
    full.node.disk_low = Room::Percent(100);
    (full.limits.body_bytes_max, full.limits.result_bytes_max) = (usize::MAX >> 1, usize::MAX >> 1);
    let server = Running::start(full).await;
    let client = server.client();
    until("the alarm is raised", async || server.node().lacks_room(), Option::is_some).await;
    let (_, total) = server.node().disk_space().expect("it is measured");

    let task = client.post("/tasks/claim", json!({"leaseSeconds": 600})).await.expect(200);
    let path = format!("/tasks/{}/result", text(&task, "id"));
    let large = format!(r#"{{"status":"COMPLETED","result":{{"a":"{}"}}}}"#, "x".repeat(total as usize / 1_024));
    assert_eq!(client.post_text(&path, &large).await.problem(507, "no_space")["definite"], true);
    client.post(&path, json!({"status": "COMPLETED", "result": {"a": 1}})).await.expect(200);
    server.stop().await;
}
