//! Charts: what they count, and what remains of them after a stop, a crash and a jump of the clock.

use std::path::Path;

use base::Millis;
use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::events::Stream;
use crate::server::{Running, settings, settings_in, settings_with_tokens};

const DAY_MS: u64 = 86_400_000;

/// Waits until the charts have everything that has happened so far.
async fn until_recorded(server: &Running) {
    let mut stream = Stream::begin(server, "/stream?topics=sample", &[]).await;
    // The first sample can have been taken before this call.
    for _ in 0..2 {
        while stream.next().await.expect("the stream continues").kind != "sample" {}
    }
}

async fn chart(client: &Client, of: &str, range: &str) -> Value {
    client.get(&format!("/v1/codeq/{of}/chart?range={range}")).await.expect(200)
}

async fn create(client: &Client, command: &str, count: usize) {
    for _ in 0..count {
        client.create(json!({"command": command, "payload": 1, "maxAttempts": 3})).await;
    }
}

/// Claims a task of the queue `mail`, and returns its path.
async fn claim(client: &Client, lease_seconds: f64) -> String {
    let body = json!({"commands": ["mail"], "waitSeconds": 20, "leaseSeconds": lease_seconds});
    format!("/tasks/{}", text(&client.post("/tasks/claim", body).await.expect(200), "id"))
}

fn column_sum(overview: &Value, name: &str) -> u64 {
    let place = overview["columns"].as_array().and_then(|all| all.iter().position(|column| column == name));
    let rows = overview["rows"].as_array().expect("rows").iter();
    rows.map(|row| row[place.expect("a column")].as_u64().expect("a count")).sum()
}

/// Goal: nacks, expired leases and failed results are failed attempts, and releases are not. Each queue has its own
/// counts and times until it is deleted, and the overview counts the queues with ready tasks.
#[tokio::test]
async fn failed_attempts_are_counted_for_each_queue() {
    let server = Running::open().await;
    let client = server.client();
    until_recorded(&server).await;
    create(&client, "sms", 2).await;
    create(&client, "mail", 1).await;
    client.post(&format!("{}/abandon", claim(&client, 60.0).await), json!({})).await.expect(200);
    client.post(&format!("{}/nack", claim(&client, 60.0).await), json!({"reason": "no"})).await.expect(200);
    claim(&client, 0.05).await;
    let failed = json!({"status": "FAILED", "error": "no"});
    client.post(&format!("{}/result", claim(&client, 60.0).await), failed).await.expect(200);
    until_recorded(&server).await;

    let counts = |chart: &Value| {
        ["created", "claimed", "failedAttempts", "failed", "expired"].map(|name| chart["total"][name].clone())
    };
    for range in ["15m", "1h", "24h", "7d", "30d"] {
        let mail = chart(&client, "queues/mail", range).await;
        assert_eq!((counts(&mail), &mail["saved"]), ([1, 4, 3, 1, 1].map(Value::from), &json!(false)), "{range}");
        assert!(mail["total"]["waitMs"]["p95"].is_u64() && mail["total"]["runMs"]["p50"].is_u64(), "{mail}");
    }
    assert_eq!(counts(&chart(&client, "queues/sms", "1h").await), [2, 0, 0, 0, 0]);
    let overview = client.get("/v1/codeq/overview").await.expect(200);
    assert_eq!((column_sum(&overview, "failedAttempts"), column_sum(&overview, "failed")), (3, 1));
    let last = json!({"columns": overview["columns"], "rows": [overview["rows"].as_array().expect("rows").last()]});
    assert_eq!((column_sum(&last, "readyQueues"), &overview["queues"]), (1, &json!(2)));

    assert_eq!(client.send("DELETE", "/v1/codeq/queues/mail", None).await.status, 204);
    until_recorded(&server).await;
    assert_eq!(counts(&chart(&client, "queues/mail", "1h").await), [0; 5]);
    assert_eq!(counts(&chart(&client, "overview", "1h").await), [3, 4, 3, 1, 1]);
    for path in ["overview/chart?range=1y", "overview/chart?days=3", "queues/a%20b/chart"] {
        assert_eq!(client.get(&format!("/v1/codeq/{path}")).await.status, 400, "{path}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_charts() {
    let tokens = r#"{"tokens": [
        {"token": "a-token", "subject": "a", "raw": {"tenantId": "acme"}},
        {"token": "b-token", "subject": "b", "raw": {"tenantId": "other"}}]}"#;
    let server = Running::start(settings_with_tokens(Some(tokens), None)).await;
    let (acme, other) = (server.with_token("a-token"), server.with_token("b-token"));
    let created = async || {
        create(&acme, "mail", 1).await;
        chart(&acme, "overview", "1h").await["total"]["created"].clone()
    };
    until("the chart has a task", created, |created| *created != 0).await;
    for of in ["overview", "queues/mail"] {
        assert_ne!(chart(&acme, of, "1h").await["total"]["created"], 0);
        assert_eq!(chart(&other, of, "1h").await["total"]["created"], 0);
    }
    server.stop().await;
}

/// Copies the files of an idle server, as `kill -9` would leave them.
fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("it is made");
    for entry in std::fs::read_dir(from).expect("it can be listed").map(|entry| entry.expect("an entry")) {
        if entry.path().is_dir() {
            copy_files(&entry.path(), &to.join(entry.file_name()));
        } else if entry.path().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name())).expect("it is copied");
        }
    }
}

/// Goal: a crash keeps what is older than a minute, and the replay of the log counts nothing again. A stop keeps all.
#[tokio::test]
async fn charts_survive_a_crash_and_a_stop() {
    let (first, crashed) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
    let mut settings = settings_in(first.path());
    // Without a checkpoint, a start replays every entry.
    settings.node.checkpoint_interval = Millis(DAY_MS);
    let clock = settings.node.clock.clone();
    let server = Running::start(settings.clone()).await;
    until_recorded(&server).await;
    create(&server.client(), "mail", 5).await;
    until_recorded(&server).await;
    clock.advance(Millis(120_000));
    until_recorded(&server).await;
    assert_eq!(chart(&server.client(), "queues/mail", "24h").await["total"]["created"], 5);
    copy_files(first.path(), crashed.path());
    server.stop().await;

    settings.node.data = cluster::Data::Directory(crashed.path().into());
    let server = Running::start(settings.clone()).await;
    until_recorded(&server).await;
    let mail = chart(&server.client(), "queues/mail", "24h").await;
    assert_eq!((&mail["total"]["created"], &mail["saved"], mail.get("missing")), (&json!(5), &json!(true), None));
    let minutes = server.client().get("/v1/codeq/overview?range=24h").await.expect(200);
    assert_eq!((column_sum(&minutes, "created"), &minutes["intervalMs"]), (5, &json!(60_000)));
    create(&server.client(), "mail", 2).await;
    server.stop().await;

    let server = Running::start(settings).await;
    assert_eq!(chart(&server.client(), "queues/mail", "24h").await["total"]["created"], 7);
    server.stop().await;
}

/// Goal: the charts follow a test clock. They reach back 30 days, and the time that it skips is a gap.
#[tokio::test]
async fn charts_reach_back_30_days() {
    let settings = settings();
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let client = server.client();
    until_recorded(&server).await;
    create(&client, "mail", 3).await;
    until_recorded(&server).await;
    clock.advance(Millis(30 * DAY_MS - 600_000));
    until_recorded(&server).await;
    let month = chart(&client, "queues/mail", "30d").await;
    assert_eq!(month["total"]["created"], 3);
    assert!((2..=4).contains(&month["points"].as_array().expect("points").len()), "{month}");
    assert_eq!(chart(&client, "queues/mail", "7d").await["total"]["created"], 0);
    clock.advance(Millis(DAY_MS));
    assert_eq!(chart(&client, "queues/mail", "30d").await["total"]["created"], 0);
    server.stop().await;
}

#[tokio::test]
async fn a_damaged_file_of_charts_does_not_stop_the_node() {
    let directory = tempfile::tempdir().expect("a folder");
    Running::start(settings_in(directory.path())).await.stop().await;
    std::fs::write(directory.path().join("charts.sqlite"), [7; 5_000]).expect("it is written");
    let server = Running::start(settings_in(directory.path())).await;
    create(&server.client(), "mail", 1).await;
    let shown = chart(&server.client(), "overview", "1h").await;
    assert_eq!((text(&shown["missing"], "reason"), &shown["saved"]), ("damage", &json!(true)));
    server.stop().await;
}
