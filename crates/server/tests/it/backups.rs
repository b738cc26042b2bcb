//! Scheduled backups: failures, intervals without new data, damage, and directories that clusters share.

use std::path::{Path, PathBuf};

use base::Millis;
use config::settings::{BackupSettings, Settings};
use harness::until;
use serde_json::json;

use crate::server::{Running, settings_in};

fn listed(directory: &Path) -> usize {
    files(directory).len()
}

/// Returns the complete backups, oldest first.
fn files(directory: &Path) -> Vec<PathBuf> {
    cluster::backup::kept(directory).unwrap_or_default().into_iter().map(|(_, path)| path).collect()
}

/// Settings of a server with the data directory `name` in `folder`, which keeps one backup in `folder`.
fn keeping_one(folder: &Path, name: &str, interval: Millis) -> Settings {
    let backup = BackupSettings { directory: Some(folder.into()), interval, keep: 1 };
    Settings { backup, ..settings_in(&folder.join(name)) }
}

/// Goal: a failed backup raises an alarm, and the server retries it. The alarm ends when a backup succeeds. Unchanged
/// data is not saved again, and counts as saved. Changed data is saved. Method: a directory that does not exist at
/// first, an interval of 1.5 s, and the age of the last backup in the metrics.
#[tokio::test]
async fn a_backup_is_tried_again_and_skipped_while_nothing_changes() {
    let folder = tempfile::tempdir().expect("a directory");
    let directory = folder.path().join("backups");
    let backup = BackupSettings { directory: Some(directory.clone()), interval: Millis(1_500), keep: 10 };
    let server = Running::start(Settings { backup, ..settings_in(&folder.path().join("data")) }).await;
    let client = server.client();
    client.create(json!({"command": "mail", "payload": 1})).await;
    client.until_alarm("backup-old", true).await;
    std::fs::create_dir(&directory).expect("it can be made");
    until("a backup exists", async || listed(&directory), |listed| *listed == 1).await;
    client.until_alarm("backup-old", false).await;
    // The age restarts without a new file, because the server checked that there is nothing new to save.
    let age = || client.metric("codeq_backup_age_seconds");
    for _ in 0..2 {
        let mut before = age().await;
        until("the server has found nothing new to save", age, |age| *age < std::mem::replace(&mut before, *age)).await;
    }
    assert_eq!(listed(&directory), 1, "nothing has changed");
    client.create(json!({"command": "mail", "payload": 2})).await;
    until("another backup exists", async || listed(&directory), |listed| *listed == 2).await;
    server.stop().await;
}

/// Goal: a cluster neither counts nor deletes the backups of another one, and recognises its own under the names of
/// earlier releases too.
#[tokio::test]
async fn clusters_share_a_directory() {
    let folder = tempfile::tempdir().expect("a directory");
    let (directory, hour) = (folder.path(), Millis(3_600_000));
    for (count, name) in [(1, "a"), (2, "b"), (3, "c")] {
        let server = Running::start(keeping_one(directory, name, hour)).await;
        until("each cluster has a backup", async || listed(directory), |listed| *listed == count).await;
        server.stop().await;
    }
    for (made_at, path) in cluster::backup::kept(directory).expect("it can be listed").into_iter().take(2) {
        std::fs::rename(path, directory.join(format!("codeq-backup-{made_at}.tar"))).expect("it can be renamed");
    }
    let before = files(directory);
    let server = Running::start(keeping_one(directory, "b", Millis(1))).await;
    until("the new backup has replaced the old one", async || before[1].exists(), |exists| !exists).await;
    server.stop().await;
    assert!(before[0].exists() && before[2].exists(), "{:?}", files(directory));
}

/// Goal: a server with a damaged row makes no backup, and keeps the last good one.
#[tokio::test]
async fn damage_does_not_replace_a_good_backup() {
    let folder = tempfile::tempdir().expect("a directory");
    let server = Running::start(keeping_one(folder.path(), "data", Millis(3_600_000))).await;
    until("a backup exists", async || listed(folder.path()), |listed| *listed == 1).await;
    server.client().create(json!({"command": "mail", "payload": 1})).await;
    server.stop().await;
    let good = files(folder.path());
    let connection = rusqlite::Connection::open(folder.path().join("data/shard-0.sqlite")).expect("it opens");
    assert_eq!(connection.execute("UPDATE payloads SET payload = '3'", []).expect("it is written"), 1);
    let mut settings = keeping_one(folder.path(), "data", Millis(1));
    settings.scrub_interval = Millis(0);
    let server = Running::start(settings).await;
    let client = server.client();
    client.until_alarm("data-damaged", true).await;
    server.stop().await;
    assert_eq!(files(folder.path()), good);
}

/// Goal: the audit event of a download says whether the whole file was sent. Method: the backup is larger than the
/// buffers of a connection, and the first client leaves after the head of the response.
#[tokio::test]
async fn an_aborted_backup_is_not_audited_as_done() {
    let folder = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(folder.path());
    (settings.limits.body_bytes_max, settings.limits.payload_bytes_max) = (2 << 20, 1 << 20);
    let server = Running::start(settings).await;
    let client = server.client();
    for _ in 0..10 {
        client.create(json!({"command": "mail", "payload": "x".repeat(1_000_000)})).await;
    }
    let mut connection = client.connect().await;
    connection.write(&client.request("GET", "/cluster/snapshot", None)).await;
    connection.until("200 OK").await;
    drop(connection);
    let events = async || client.get("/cluster/events?type=admin.action").await.text();
    let aborted = until("the download is audited", events, |all| all.contains("GET /cluster/snapshot")).await;
    assert!(aborted.contains("aborted: the file was not sent completely") && !aborted.contains("done"), "{aborted}");
    let download = async || client.get("/cluster/snapshot").await.status;
    until("the aborted backup has made room for another one", download, |status| *status == 200).await;
    assert!(events().await.contains(r#""result":"done""#));
    server.stop().await;
}
