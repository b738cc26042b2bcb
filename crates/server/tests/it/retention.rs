//! Retention on a shifted clock. The retention of a starting leader applies before it deletes anything, and idempotency
//! keys keep their tasks beyond it.

use std::path::Path;

use base::Millis;
use config::settings::Settings;
use harness::until;
use queue::policy::Retention;
use serde_json::json;

use crate::client::Client;
use crate::operator::look_into;
use crate::server::{Running, settings_in};

const DAY: u64 = 24 * 3600;

/// Creates a completed, a failed, a dead and a cancelled task, and returns their ids.
async fn end_tasks(client: &Client) -> Vec<String> {
    let mut ids = Vec::new();
    for (action, body) in [
        ("result", json!({"status": "COMPLETED"})),
        ("result", json!({"status": "FAILED", "error": "no"})),
        ("nack", json!({})),
        ("cancel", json!({"force": true})),
    ] {
        let id = client.create(json!({"command": "mail", "payload": 1, "maxAttempts": 1})).await;
        client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
        client.post(&format!("/tasks/{id}/{action}"), body).await.expect(200);
        ids.push(id);
    }
    ids
}

/// Settings of a server whose clock is eight days ahead, and that keeps all ended tasks for `days`.
fn eight_days_later(directory: &Path, days: u64) -> Settings {
    let mut settings = settings_in(directory);
    settings.node.clock.advance(Millis::from_secs(8 * DAY));
    let kept = Millis::from_secs(days * DAY);
    settings.policy.retention = Retention { completed: kept, failed: kept, dead: kept };
    settings
}

/// The status of each task's route, after an entry with the present time has applied what is due.
async fn statuses(client: &Client, ids: &[String]) -> Vec<u16> {
    client.create(json!({"command": "other", "payload": 1})).await;
    let mut statuses = Vec::new();
    for id in ids {
        statuses.push(client.get(&format!("/v1/codeq/tasks/{id}")).await.status);
    }
    statuses
}

/// Goal: a longer retention keeps the tasks of an old data directory, and a shorter one deletes them afterwards.
#[tokio::test]
async fn a_start_applies_its_retention_first() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let ids = end_tasks(&server.client()).await;
    server.stop().await;

    for (days, status) in [(3650, 200), (2, 404)] {
        let server = Running::start(eight_days_later(directory.path(), days)).await;
        assert_eq!(statuses(&server.client(), &ids).await, [status; 4], "{days} days");
        server.stop().await;
    }
}

/// Goal: after a restore into a running cluster, the leader's retention applies, not the one in the backup.
#[tokio::test]
async fn a_restore_keeps_the_retention_of_the_leader() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let server = Running::start(settings_in(old.path())).await;
    let ids = end_tasks(&server.client()).await;
    let backup = server.client().get("/cluster/snapshot").await.body;
    server.stop().await;

    let server = Running::start(eight_days_later(new.path(), 3650)).await;
    let cluster = server.client().get("/cluster/nodes").await.expect(200)["clusterId"].clone();
    let path = format!("/cluster/snapshot?confirm={}", cluster.as_str().expect("the cluster has an id"));
    server.client().send("PUT", &path, Some(&backup)).await.expect(200);
    assert_eq!(statuses(&server.client(), &ids).await, [200; 4]);
    server.stop().await;
}

/// Goal: many different retention times need more slices than SQLite combines in one query. The server still writes
/// checkpoints and backups, starts again, and finds the task of each key.
#[tokio::test]
async fn a_shard_can_have_more_than_500_slices() {
    const SLICES: u32 = 510;
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(directory.path());
    settings.node.clock = cluster::Clock::manual();
    settings.policy.idempotency_window = Millis::from_secs(3_000);
    let task =
        |number: u32| json!({"command": "mail", "payload": 1, "maxAttempts": 1, "idempotencyKey": number.to_string()});
    let server = Running::start(settings.clone()).await;
    let client = server.client();
    let mut ids = Vec::new();
    for number in 0..SLICES {
        let seconds = 3_600.0 * 1.07_f64.powf((number / 3).into());
        client.change_policy("mail", json!({"retentionSeconds": seconds as u64})).await;
        let id = client.create(task(number)).await;
        client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
        let (verb, report) = match number % 3 {
            0 => ("result", json!({"status": "COMPLETED"})),
            1 => ("result", json!({"status": "FAILED", "error": "no"})),
            _ => ("nack", json!({})),
        };
        client.post(&format!("/tasks/{id}/{verb}"), report).await.expect(200);
        ids.push(id);
    }
    server.stop().await;

    let file = directory.path().join("shard-0.sqlite");
    let counts = "SELECT (SELECT count(*) FROM slices), count(DISTINCT id) FROM tasks";
    assert_eq!(look_into(&file).query_row(counts, [], |row| row.try_into()), Ok((SLICES, SLICES)));
    let server = Running::start(settings).await;
    for number in [0, SLICES - 1] {
        assert_eq!(server.client().create(task(number)).await, ids[number as usize]);
    }
    assert_eq!(server.client().get("/cluster/snapshot").await.status, 200);
    server.stop().await;
}

/// Goal: a single node that starts once with a wrong date deletes nothing, and a reset brings its time back.
#[tokio::test]
async fn a_start_with_a_wrong_date_deletes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let ids = end_tasks(&server.client()).await;
    server.stop().await;

    let settings = settings_in(directory.path());
    settings.node.clock.advance(Millis::from_secs(3650 * DAY));
    let server = Running::start(settings).await;
    assert_eq!(statuses(&server.client(), &ids).await, [200; 4]);
    server.stop().await;

    let settings = settings_in(directory.path());
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let client = server.client();
    let alarms = async || client.get("/cluster/alarms").await.expect(200).to_string();
    until("the alarm", alarms, |alarms| alarms.contains("3650 days ahead")).await;
    client.send("POST", "/cluster/time/reset", None).await.expect(200);
    until("the end of the alarm", alarms, |alarms| !alarms.contains("cluster-time")).await;
    let run_at = api::time::Time((clock.wall() + Millis::from_secs(1800)).0);
    client.create(json!({"command": "later", "payload": 1, "runAt": run_at})).await;
    assert_eq!(client.post("/tasks/claim", json!({"commands": ["later"]})).await.status, 204);
    assert_eq!(statuses(&client, &ids).await, [200; 4]);

    // The tasks are deleted at their usual time.
    server.stop().await;
    let settings = settings_in(directory.path());
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let client = server.client();
    assert_eq!(statuses(&client, &ids).await, [200; 4]);
    clock.advance(Millis::from_secs(60 * DAY));
    until("the deletion", async || statuses(&client, &ids).await, |statuses| *statuses == [404; 4]).await;
    server.stop().await;
}
