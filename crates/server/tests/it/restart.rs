//! Restarts: all acknowledged changes are present after a stop and a start.

use std::path::Path;

use base::Millis;
use cluster::Clock;
use serde_json::{Value, json};
use server::{Exit, Server};

use crate::client::{Client, text};
use crate::server::{Running, settings_in};

/// Tasks in every state, created on the first start and checked on the others.
struct Everything {
    ready: String,
    keyed: String,
    delayed: String,
    leased: Value,
    completed: String,
    failed: String,
    dead: String,
    cancelled: String,
}

impl Everything {
    async fn make(client: &Client) -> Everything {
        let create = async |command: &str, more: Value| {
            let mut body = json!({"command": command, "payload": {"of": command}});
            body.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
            client.create(body).await
        };
        let claim = async |command: &str| {
            client.post("/tasks/claim", json!({"commands": [command], "leaseSeconds": 600})).await.expect(200)
        };
        let ready = create("ready", json!({"priority": 7, "webhook": "https://localhost/"})).await;
        let keyed = create("keyed", json!({"idempotencyKey": "k"})).await;
        let delayed = create("delayed", json!({"delaySeconds": 600.5})).await;
        create("leased", json!({"maxAttempts": 9})).await;
        let leased = claim("leased").await;
        let completed = create("completed", json!({})).await;
        claim("completed").await;
        let done = json!({"status": "COMPLETED", "result": {"big": 12_345_678_901_234_567_890_u64}});
        client.post(&format!("/tasks/{completed}/result"), done).await.expect(200);
        let failed = create("failed", json!({})).await;
        claim("failed").await;
        client.post(&format!("/tasks/{failed}/result"), json!({"status": "FAILED", "error": "no"})).await.expect(200);
        let dead = create("dead", json!({"maxAttempts": 1})).await;
        claim("dead").await;
        client.post(&format!("/tasks/{dead}/nack"), json!({"reason": "broken"})).await.expect(200);
        let cancelled = create("cancelled", json!({})).await;
        client.post(&format!("/tasks/{cancelled}/cancel"), json!({"reason": "not now"})).await.expect(200);
        Everything { ready, keyed, delayed, leased, completed, failed, dead, cancelled }
    }

    fn ids(&self) -> [&str; 8] {
        let leased = text(&self.leased, "id");
        [&self.ready, &self.keyed, &self.delayed, leased, &self.completed, &self.failed, &self.dead, &self.cancelled]
    }

    /// Reads all data. Replaces the ends of delays and leases, which are estimates that change while the server runs.
    async fn read(&self, client: &Client) -> Vec<Value> {
        let mut all = Vec::new();
        for id in self.ids() {
            let mut task = client.task(id).await;
            if task.get("runAt").is_some() {
                task["runAt"] = json!("later");
            }
            if task.get("leaseUntil").is_some() {
                task["leaseUntil"] = json!("later");
            }
            let result = client.get(&format!("/v1/codeq/tasks/{id}/result")).await;
            all.push(json!({"task": task, "result": (result.status == 200).then(|| result.expect(200))}));
        }
        for command in ["ready", "keyed", "delayed", "leased", "completed", "failed", "dead", "cancelled"] {
            all.push(json!(client.depths(command).await));
        }
        all
    }
}

async fn start(directory: &Path, shards: u16) -> Running {
    let mut settings = settings_in(directory);
    settings.node.shards = shards;
    Running::start(settings).await
}

/// Goal: tasks in every state, results, idempotency keys, leases and counts are the same after each of several starts,
/// whether the server reads them from a checkpoint or from the log. The tasks then continue their lifecycle.
#[tokio::test]
async fn everything_is_there_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let server = start(&path, 3).await;
    let made = Everything::make(&server.client()).await;
    let before = made.read(&server.client()).await;
    server.stop().await;
    for _ in 0..2 {
        let server = start(&path, 3).await;
        assert_eq!(made.read(&server.client()).await, before);
        // Write more log entries for the next start.
        server.client().create(json!({"command": "more", "payload": 1})).await;
        server.stop().await;
    }
    let server = start(&path, 3).await;
    let client = server.client();
    assert_eq!(client.depths("more").await, [2, 0, 0, 0]);

    let same = json!({"command": "keyed", "payload": {"of": "keyed"}, "idempotencyKey": "k"});
    let repeat = client.post("/tasks", same).await;
    assert_eq!((repeat.header("idempotency-replayed"), &repeat.expect(202)["id"]), (Some("true"), &json!(made.keyed)));
    let other = json!({"command": "keyed", "payload": 2, "idempotencyKey": "k"});
    client.post("/tasks", other).await.problem(409, "idempotency_conflict");

    let leased = format!("/tasks/{}", text(&made.leased, "id"));
    let token = json!({"leaseToken": made.leased["leaseToken"]});
    client.post(&format!("{leased}/heartbeat"), token.clone()).await.expect(200);
    client.post(&format!("{leased}/abandon"), token.clone()).await.expect(200);
    client.post(&format!("{leased}/heartbeat"), token).await.problem(409, "lease_lost");
    let again = client.post("/tasks/claim", json!({"commands": ["leased"]})).await.expect(200);
    assert_eq!((&again["attempts"], &again["maxAttempts"]), (&json!(1), &json!(9)));

    let ready = client.post("/tasks/claim", json!({"commands": ["ready"]})).await.expect(200);
    assert_eq!((text(&ready, "id"), &ready["payload"]), (&*made.ready, &json!({"of": "ready"})));
    assert_eq!(client.post("/tasks/claim", json!({"commands": ["delayed"]})).await.status, 204);
    client.post(&format!("/tasks/{}/redrive", made.dead), json!({})).await.expect(200);
    client.post("/tasks/claim", json!({"commands": ["dead"]})).await.expect(200);
    client.post(&format!("/tasks/{}/cancel", made.completed), json!({})).await.problem(409, "already_finished");
    let new = client.create(json!({"command": "ready", "payload": 1})).await;
    assert!(!made.ids().contains(&&*new), "no id is used again");
    server.stop().await;
}

/// Goal: delays and leases that were active when a server stopped end after its next start. The time in between does
/// not count.
#[tokio::test]
async fn what_was_running_goes_on() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let server = start(&path, 1).await;
    let client = server.client();
    let leased = client.create(json!({"command": "leased", "payload": 1})).await;
    client.post("/tasks/claim", json!({"leaseSeconds": 0.3})).await.expect(200);
    let delayed = client.create(json!({"command": "delayed", "payload": 1, "delaySeconds": 0.3})).await;
    server.stop().await;
    let server = start(&path, 1).await;
    let client = server.client();
    for (command, id, attempts) in [("delayed", delayed, 1), ("leased", leased, 2)] {
        let task = client.post("/tasks/claim", json!({"commands": [command], "waitSeconds": 30})).await.expect(200);
        assert_eq!((text(&task, "id"), &task["attempts"]), (&*id, &json!(attempts)));
    }
    server.stop().await;
}

/// Goal: each kind of timer counts the time before a clean stop, although no client has written since it began. Method:
/// each timer needs 3 s, and the server runs for 2 s before the stop and 1.5 s after it.
#[tokio::test]
async fn timers_count_the_time_before_a_stop() {
    let task = json!({"command": "mail", "payload": 1, "fairnessKey": "k"});
    let keyed = json!({"command": "mail", "payload": 1, "fairnessKey": "k", "idempotencyKey": "a"});
    for timer in ["lease", "pause", "interval", "burst", "burst of a key", "window"] {
        let (directory, clock) = (tempfile::tempdir().expect("a directory"), Clock::manual());
        let mut settings = settings_in(directory.path());
        settings.node.clock = clock.clone();
        let server = Running::start(settings.clone()).await;
        let client = server.client();
        let policy = match timer {
            "interval" => json!({"limits": {"claimIntervalSeconds": 3, "claimBurst": 1}}),
            "burst" => json!({"limits": {"claimIntervalSeconds": 3, "claimBurst": 2}}),
            "burst of a key" => json!({"limits": {"claimIntervalSecondsPerKey": 3, "claimBurstPerKey": 2}}),
            _ => json!({"idempotencyWindowSeconds": 60}),
        };
        client.change_policy("mail", policy).await;
        let first = client.create(if timer == "window" { keyed.clone() } else { task.clone() }).await;
        client.post("/tasks/claim", json!({"leaseSeconds": 3})).await.expect(200);
        if timer != "lease" {
            client
                .post(&format!("/tasks/{first}/result"), json!({"status": "COMPLETED", "result": {}}))
                .await
                .expect(200);
            client.create(task.clone()).await;
            client.create(task.clone()).await;
        }
        match timer {
            "pause" => drop(client.post("/queues/mail/pause", json!({"durationSeconds": 3})).await.expect(200)),
            "window" => {
                clock.advance(Millis(57_000));
                client.create(task.clone()).await;
            }
            _ => {}
        }
        clock.advance(Millis(2_000));
        server.stop().await;

        let server = Running::start(settings).await;
        let client = server.client();
        client.create(json!({"command": "other", "payload": 1})).await;
        clock.advance(Millis(1_500));
        let again = client.create(keyed.clone()).await;
        if timer == "lease" {
            assert_eq!(text(&client.task(&first).await, "lastError"), "LEASE_EXPIRED");
        } else if timer == "window" {
            assert_ne!(again, first);
        } else {
            let claimed = client.post("/tasks/claim/batch", json!({"commands": ["mail"], "count": 2})).await;
            assert_eq!(claimed.status, 200, "{timer}");
            let count = claimed.expect(200)["tasks"].as_array().map(Vec::len);
            assert_eq!(count, Some(if timer == "interval" { 1 } else { 2 }), "{timer}");
        }
        server.stop().await;
    }
}

/// Goal: only one server can use a data directory at a time, with the shard count and the node name of its creation.
/// Only one server can use a port.
#[tokio::test]
async fn a_directory_that_does_not_fit_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let server = start(&path, 2).await;
    let refused = |settings| match Server::start(settings) {
        Ok(_) => panic!("it must not start"),
        Err(exit) => (matches!(exit, Exit::Start(_)), exit.to_string()),
    };
    let mut second = settings_in(&path);
    second.node.shards = 2;
    let (is_start, why) = refused(second.clone());
    assert!(is_start && why.contains(&*path.to_string_lossy()), "{why}");
    server.client().create(json!({"command": "mail", "payload": 1})).await;
    let mut same_port = settings_in(&directory.path().join("other"));
    same_port.http.addr = server.addr();
    let (is_start, why) = refused(same_port);
    assert!(!is_start && why.contains(&server.addr().port().to_string()), "{why}");
    server.stop().await;

    let (_, why) = refused(settings_in(&path));
    assert!(why.contains("shards cannot change") && why.contains('2'), "{why}");
    let mut renamed = second.clone();
    renamed.node.name = "n2".into();
    let (_, why) = refused(renamed);
    assert!(why.contains("n1") && why.contains("n2"), "{why}");
    let server = Running::start(second).await;
    assert_eq!(server.client().depths("mail").await, [1, 0, 0, 0]);
    server.stop().await;
}
