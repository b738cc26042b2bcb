//! A backlog that is only on disk, through the HTTP API.

use std::path::Path;

use base::{Millis, ScheduleTime};
use config::settings::Settings;
use harness::until;
use queue::PAGING_HEAD;
use rusqlite::Connection;
use serde_json::{Value, json};
use server::offline;

use crate::bulk::{ended, numbers};
use crate::client::{Client, text};
use crate::server::{Running, settings_in};

const PAGED: &str = "codeq_tasks_paged";

/// The number of tasks in each queue.
const TASKS: u64 = 300;

/// A memory budget with which all heads have their least length.
const TINY_BUDGET: u64 = 64 << 10;

/// The rate of bulk operations, in tasks per second.
const RATE: u64 = 50_000;

fn settings_with_budget(directory: &Path, budget: Option<u64>) -> Settings {
    let mut settings = settings_in(directory);
    settings.limits.memory_budget = budget;
    settings.limits.batch_create_max = 1_000;
    settings.limits.bulk_rate_max = RATE;
    settings
}

/// Creates the tasks of a queue, each with its number as its payload and as a label. Returns their ids.
async fn fill(client: &Client, command: &str, delay_seconds: u64) -> Vec<String> {
    let task = |number: u64| {
        let labels = json!({"number": number.to_string()});
        json!({"command": command, "payload": number, "labels": labels, "delaySeconds": delay_seconds})
    };
    let tasks: Value = (0..TASKS).map(task).collect();
    let created = client.post("/tasks/batch", json!({"tasks": tasks})).await.expect(200);
    created["results"].as_array().expect("a list").iter().map(|item| text(&item["task"], "id").to_owned()).collect()
}

fn payloads(page: &Value) -> Vec<u64> {
    page["tasks"].as_array().expect("a list").iter().map(|task| task["payload"].as_u64().expect("a number")).collect()
}

/// Runs a bulk operation that must change all tasks of one queue.
async fn change_all(client: &Client, path: &str, mut body: Value) {
    body["ratePerSecond"] = RATE.into();
    let begun = client.post(path, body).await.expect(202);
    assert_eq!(numbers(&ended(client, &begun).await), [TASKS, TASKS, 0], "{path}");
}

/// Claims all tasks of a queue without waiting. Only the last claim may get fewer than it asks for.
async fn drain(client: &Client, command: &str, expected: &[u64]) {
    for part in expected.chunks(100) {
        let claim = json!({"commands": [command], "count": 100, "leaseSeconds": 3_600});
        assert_eq!(payloads(&client.post("/tasks/claim/batch", claim).await.expect(200)), part, "{command}");
    }
    assert_eq!(client.depths(command).await, [0, 0, expected.len() as u64, 0]);
}

/// Goal: clients can do everything with tasks that are only on disk, and get them in order after a restart and a
/// restore. Method: one start has a budget so small that only the heads stay in memory. That server refuses new tasks
/// and redrives, so the others have no budget.
#[tokio::test]
async fn tasks_on_disk_behave_like_the_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let with_budget = |budget| settings_with_budget(directory.path(), budget);
    let server = Running::start(with_budget(None)).await;
    let client = server.client();
    let mail = fill(&client, "mail", 0).await;
    fill(&client, "later", 86_400).await;
    let spam = fill(&client, "spam", 0).await;
    server.stop().await;

    let server = Running::start(with_budget(Some(TINY_BUDGET))).await;
    let client = server.client();
    client.until_metric(PAGED, (3 * (TASKS - u64::from(PAGING_HEAD))) as f64).await;
    let read = client.task(&mail[270]).await;
    assert_eq!((&read["payload"], &read["labels"]), (&json!(270), &json!({"number": "270"})));
    let edit = json!({"priority": 9}).to_string();
    client.send("PATCH", &format!("/v1/codeq/tasks/{}", mail[280]), Some(edit.as_bytes())).await.expect(200);
    client.post(&format!("/tasks/{}/cancel", mail[290]), json!({})).await.expect(200);
    let order: Vec<u64> = [280].into_iter().chain(0..280).chain(281..290).chain(291..TASKS).collect();
    let query = "command=mail&state=READY&order=queue&include=payload&limit=500&consistency=linearizable&wait=30s";
    assert_eq!(payloads(&client.get(&format!("/v1/codeq/tasks?{query}")).await.expect(200)), order);
    server.stop().await;

    let server = Running::start(with_budget(None)).await;
    let client = server.client();
    until("the start has left tasks on disk", || client.metric(PAGED), |paged| *paged > 0.0).await;
    assert_eq!(client.depths("later").await, [0, TASKS, 0, 0]);
    change_all(&client, "/tasks/cancel", json!({"filter": {"command": "later"}})).await;
    change_all(&client, "/queues/spam/purge", json!({"confirm": "spam"})).await;
    client.get(&format!("/v1/codeq/tasks/{}", spam[270])).await.problem(404, "task_not_found");

    // After the restore, the cancelled tasks are only on disk too.
    let backup = client.get("/cluster/snapshot").await.body;
    let cluster = client.get("/cluster/nodes").await.expect(200);
    let path = format!("/cluster/snapshot?confirm={}", text(&cluster, "clusterId"));
    client.send("PUT", &path, Some(&backup)).await.expect(200);
    change_all(&client, "/tasks/retry", json!({"filter": {"command": "later"}, "states": ["CANCELLED"]})).await;

    drain(&client, "mail", &order).await;
    drain(&client, "later", &Vec::from_iter(0..TASKS)).await;
    assert_eq!(client.depths("spam").await, [0; 4]);
    client.until_metric(PAGED, 0.0).await;
    server.stop().await;
}

/// Goal: a start leaves the tasks of a fairness key and their idempotency keys on disk, and both keep their effects.
#[tokio::test]
async fn keys_on_disk_behave_like_the_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let with_budget = |budget| settings_with_budget(directory.path(), budget);
    let task = |number: u64| {
        let key = number.to_string();
        json!({"command": "mail", "payload": number, "fairnessKey": "flood", "idempotencyKey": key})
    };
    let server = Running::start(with_budget(None)).await;
    let client = server.client();
    let general = client.post("/tasks/batch", json!({"tasks": Value::from_iter((0..100).map(task))})).await.expect(200);
    let policy = json!({"idempotencyWindowSeconds": 3_600, "limits": {"maxPendingPerKey": TASKS}});
    client.send("PATCH", "/v1/codeq/admin/topics/mail", Some(policy.to_string().as_bytes())).await.expect(201);
    let own = client.post("/tasks/batch", json!({"tasks": Value::from_iter((100..TASKS).map(task))})).await.expect(200);
    server.stop().await;

    // With enough memory, a start keeps the first 256 tasks of a queue.
    for (budget, least) in [(Some(TINY_BUDGET), 250.0), (None, 40.0)] {
        let server = Running::start(with_budget(budget)).await;
        let client = server.client();
        until("the flood is on disk", || client.metric(PAGED), |paged| *paged > least).await;
        for (number, created) in [(90, &general["results"][90]), (290, &own["results"][190])] {
            assert_eq!(client.post("/tasks", task(number)).await.expect(202)["id"], created["task"]["id"]);
        }
        server.stop().await;
    }

    let server = Running::start(with_budget(None)).await;
    let client = server.client();
    assert_eq!(client.post("/tasks", task(TASKS)).await.expect(429)["field"], "fairnessKey");
    client.post("/tasks", json!({"command": "mail", "payload": TASKS, "fairnessKey": "small"})).await.expect(202);
    drain(&client, "mail", &Vec::from_iter([0, TASKS].into_iter().chain(1..TASKS))).await;
    server.stop().await;
}

/// Goal: a backup, the scrub and the verification of a file each notice a row that has vanished from a backlog. A
/// salvage gives up that task and a damaged one, and workers get all others in order.
#[tokio::test]
async fn a_backlog_with_lost_rows_is_salvaged() {
    const MISSING: &str = "table live holds 299 rows and should hold 300";
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let change = |statement: &str, number: u64| {
        let sql = format!("{statement} WHERE key = (SELECT key FROM live ORDER BY key LIMIT 1 OFFSET {number})");
        let connection = Connection::open(path.join("shard-0.sqlite")).expect("it opens");
        // A failing disk runs no triggers.
        connection.set_db_config(rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false).expect("it is set");
        assert_eq!(connection.execute(&sql, []), Ok(1));
    };
    let server = Running::start(settings_with_budget(path, None)).await;
    let mail = fill(&server.client(), "mail", 0).await;
    server.stop().await;
    let server = Running::start(settings_with_budget(path, Some(TINY_BUDGET))).await;
    server.client().until_metric(PAGED, (TASKS - u64::from(PAGING_HEAD)) as f64).await;
    server.stop().await;

    change("DELETE FROM live", 290);
    for scrub_interval in [Millis(0), Millis(60_000)] {
        let mut settings = settings_in(path);
        settings.scrub_interval = scrub_interval;
        let server = Running::start(settings).await;
        let client = server.client();
        if scrub_interval == Millis(0) {
            client.get("/cluster/snapshot").await.problem(503, "data_damaged");
        }
        client.until_alarm("data-damaged", true).await;
        let alarms = client.get("/cluster/alarms").await.text();
        assert!(alarms.contains(MISSING) && alarms.contains("--drop-damaged"), "{alarms}");
        server.stop().await;
    }
    let problem = offline::look(path).expect("it is a data directory").groups[0].problem.clone();
    assert!(problem.as_ref().is_some_and(|problem| problem.contains(MISSING)), "{problem:?}");

    change("UPDATE live SET attempts = 7", 280);
    let survivor = offline::look_despite_damage(path).expect("it is a data directory");
    let recovery = offline::recover(&[survivor], 0, &[0], ScheduleTime(0)).expect("it recovers");
    let damaged = format!("task {} is lost", mail[280]);
    let vanished = format!("rows of shard 0 have vanished: {MISSING}");
    assert_eq!(recovery.losses, [&damaged, "shard 0 has lost 1 of its live tasks, whose ids are unknown", &vanished]);

    let server = Running::start(settings_with_budget(path, None)).await;
    let client = server.client();
    until("the start has left tasks on disk", || client.metric(PAGED), |paged| *paged > 0.0).await;
    assert_eq!(client.get("/cluster/snapshot").await.status, 200);
    let others: Vec<u64> = (0..280).chain(281..290).chain(291..TASKS).collect();
    drain(&client, "mail", &others).await;
    server.stop().await;
}
