//! Batches: tasks that depend on each other, and callback tasks.

use base::Millis;
use config::settings::Settings;
use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::server::{Running, settings, settings_in};

/// Claims the next task of a queue and completes it.
pub(crate) async fn work(client: &Client, command: &str, result: &Value) -> Value {
    let task = client.post("/tasks/claim", json!({"commands": [command], "waitSeconds": 30})).await.expect(200);
    let path = format!("/tasks/{}/result", text(&task, "id"));
    let body = json!({"status": "COMPLETED", "result": result, "leaseToken": task["leaseToken"]});
    client.post(&path, body).await.expect(200);
    task
}

pub(crate) async fn show(client: &Client, batch: &Value, rest: &str) -> Value {
    client.get(&format!("/v1/codeq/batches/{}{rest}", text(batch, "batchId"))).await.expect(200)
}

/// Goal: tasks of several queues start in the order of their dependencies and receive results, and the callback tasks
/// follow. A repeated request creates nothing.
#[tokio::test]
async fn tasks_wait_for_others() {
    let server = Running::open().await;
    let client = server.client();
    let once = client.header("Idempotency-Key", "once");
    let task = |command: &str| json!({"command": command, "payload": 1});
    let body = json!({
        "tasks": [
            {"name": "a", "command": "one", "payload": 1}, {"name": "b", "command": "two", "payload": 2},
            {"command": "three", "payload": 3, "dependsOn": ["a", "b"]},
        ],
        "callbacks": {"ended": task("ended"), "succeeded": task("succeeded"), "died": task("died")},
    });
    let batch = once.post("/batches", body.clone()).await.expect(201);
    assert_eq!(once.post("/batches", body).await.expect(201)["batchId"], batch["batchId"]);
    once.post("/batches", json!({"tasks": [task("one")]})).await.problem(409, "idempotency_conflict");
    work(&client, "one", &json!({"n": 12_345_678_901_234_567_890_u64})).await;
    work(&client, "two", &json!({})).await;
    let third = work(&client, "three", &json!({})).await;
    assert_eq!(third["batchId"], batch["batchId"]);
    let first = &third["dependsOn"][0];
    assert_eq!((&first["name"], &first["result"]["n"]), (&json!("a"), &json!(12_345_678_901_234_567_890_u64)));
    assert_eq!(client.task(text(first, "taskId")).await["status"], "COMPLETED");
    assert_eq!(third["dependsOn"][1]["name"], "b");
    work(&client, "ended", &json!({})).await;
    assert_eq!(work(&client, "succeeded", &json!({})).await["batchId"], batch["batchId"]);
    let shown = show(&client, &batch, "").await;
    assert_eq!(shown["counts"]["completed"], 3);
    assert_eq!(shown["called"].as_array().map(Vec::len), Some(2));
    let tasks = show(&client, &batch, "/tasks?limit=2").await;
    assert_eq!((&tasks["tasks"][1]["name"], &tasks["tasks"][1]["state"]), (&json!("b"), &json!("COMPLETED")));
    let rest = show(&client, &batch, &format!("/tasks?cursor={}", text(&tasks, "nextCursor"))).await;
    assert_eq!(rest["tasks"].as_array().map(Vec::len), Some(1));
    server.stop().await;
}

/// Goal: a batch with queues in all shards continues after a restart, and creates each task once.
#[tokio::test]
async fn a_batch_spans_shards() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(&directory.path().join("data"));
    settings.node.shards = 4;
    let mut server = Running::start(settings.clone()).await;
    let names: Vec<String> = (0..8).map(|number| format!("c{number}")).collect();
    let tasks = names.iter().enumerate().map(|(place, name)| {
        json!({"name": name, "command": name, "payload": place, "dependsOn": &names[place.saturating_sub(1)..place]})
    });
    let ended = json!({"command": "ended", "payload": 1});
    let body = json!({"tasks": tasks.collect::<Vec<Value>>(), "callbacks": {"ended": ended}});
    let batch = server.client().post("/batches", body).await.expect(201);
    for (place, name) in names.iter().enumerate() {
        if place == 4 {
            server.stop().await;
            server = Running::start(settings.clone()).await;
        }
        work(&server.client(), name, &json!({})).await;
    }
    let client = server.client();
    work(&client, "ended", &json!({})).await;
    assert_eq!(show(&client, &batch, "").await["counts"]["completed"], 8);
    let tasks = client.get("/v1/codeq/tasks?limit=20&consistency=linearizable").await.expect(200);
    assert_eq!(tasks["tasks"].as_array().map(Vec::len), Some(9), "{tasks}");
    server.stop().await;
}

/// Goal: tasks are added until the batch is sealed, and a cancelled batch ends.
#[tokio::test]
async fn an_open_batch_takes_tasks() {
    let server = Running::open().await;
    let client = server.client();
    let task = json!({"command": "one", "payload": 1});
    let callbacks = json!({"ended": {"command": "ended", "payload": 1}});
    let batch = client.post("/batches", json!({"open": true, "callbacks": callbacks})).await.expect(201);
    let path = format!("/batches/{}", text(&batch, "batchId"));
    let open = client.post(&format!("{path}/tasks"), json!({"tasks": [task, task]})).await.expect(200);
    assert_eq!((&open["sealed"], &open["called"]), (&json!(false), &json!([])));
    for _ in 0..2 {
        assert_eq!(client.post(&format!("{path}/tasks"), json!({"seal": true})).await.expect(200)["sealed"], true);
    }
    client.post(&format!("{path}/tasks"), json!({"tasks": [task]})).await.problem(409, "batch_sealed");
    client.post(&format!("{path}/cancel"), json!({})).await.expect(200);
    work(&client, "ended", &json!({})).await;
    assert_eq!(show(&client, &batch, "").await["counts"]["cancelled"], 2);
    server.stop().await;
}

/// Goal: an invalid batch gets an error with the field, and nothing is stored.
#[tokio::test]
async fn impossible_batches_are_refused() {
    let server = Running::open().await;
    let client = server.client();
    let task = |name: &str, on: &[&str]| json!({"command": "one", "payload": 1, "name": name, "dependsOn": on});
    for (tasks, code, field) in [
        (json!([task("a", &["b"]), task("b", &["a"])]), "invalid_dependency", "tasks[0].dependsOn"),
        (json!([task("a", &["a"])]), "invalid_dependency", "tasks[0].dependsOn"),
        (json!([task("a", &[]), task("b", &["x"])]), "invalid_dependency", "tasks[1].dependsOn"),
        (json!([task("a", &[]), task("a", &[])]), "invalid_dependency", "tasks[1].name"),
        (json!([task("a", &["b"; 33])]), "invalid_dependency", "tasks[0].dependsOn"),
        (json!([{"command": "one"}]), "invalid_body", "tasks[0].payload"),
        (json!([{"command": "one", "payload": 1, "idempotencyKey": "k"}]), "invalid_field", "tasks[0].idempotencyKey"),
        (json!(vec![json!({}); 10_001]), "batch_too_large", ""),
    ] {
        let response = client.post("/batches", json!({"tasks": tasks})).await;
        let problem: Value = serde_json::from_slice(&response.body).expect("a problem");
        assert_eq!((&problem["code"], problem["field"].as_str().unwrap_or_default()), (&json!(code), field));
    }
    let callbacks = json!({"ended": {"command": "one", "payload": 1, "dependsOn": ["a"]}});
    let problem = client.post("/batches", json!({"callbacks": callbacks})).await.problem(400, "invalid_dependency");
    assert_eq!(problem["field"], "callbacks.ended.dependsOn");
    assert_eq!(client.depths("one").await, [0; 4]);
    client.get("/v1/codeq/batches/bat-0").await.problem(404, "batch_not_found");
    server.stop().await;
}

const DAY_MS: u64 = 24 * 3_600_000;

/// Returns settings that allow large batches and results.
fn roomy() -> Settings {
    let mut settings = settings();
    settings.limits.body_bytes_max = 1 << 20;
    settings.limits.result_bytes_max = 1 << 20;
    settings
}

async fn with_shards(shards: u16) -> Running {
    let mut settings = roomy();
    settings.node.shards = shards;
    Running::start(settings).await
}

/// Claims the next task of a queue and fails it. Returns its id.
pub(crate) async fn fail(client: &Client, command: &str) -> String {
    let task = client.post("/tasks/claim", json!({"commands": [command], "waitSeconds": 30})).await.expect(200);
    let body = json!({"status": "FAILED", "error": "no", "leaseToken": task["leaseToken"]});
    client.post(&format!("/tasks/{}/result", text(&task, "id")), body).await.expect(200);
    text(&task, "id").to_owned()
}

/// Waits until the batch has these counts of waiting and active tasks.
async fn until_counts(client: &Client, batch: &Value, waiting: u64, active: u64) -> Value {
    let has_counts = |shown: &Value| shown["counts"]["waiting"] == waiting && shown["counts"]["active"] == active;
    until("the batch reaches the counts", || show(client, batch, ""), has_counts).await
}

/// Goal: the tasks of an acknowledged batch are in their queues, so a later task with the same ordering key follows
/// them.
#[tokio::test]
async fn an_acknowledged_batch_is_in_its_queues() {
    for shards in [1, 4] {
        let server = with_shards(shards).await;
        let client = server.client();
        for round in 0..4 {
            let command = format!("q{round}");
            let mut tasks = vec![json!({"command": command, "payload": 0, "delaySeconds": 3600}); 299];
            tasks.push(json!({"command": command, "payload": "first", "orderingKey": "k"}));
            client.post("/batches", json!({"tasks": tasks})).await.expect(201);
            client.create(json!({"command": command, "payload": "second", "orderingKey": "k"})).await;
            let task = client.post("/tasks/claim", json!({"commands": [command]})).await.expect(200);
            assert_eq!(task["payload"], "first");
        }
        server.stop().await;
    }
}

/// Goal: no task of a batch can be claimed after its cancellation is acknowledged, and the batch does not succeed.
#[tokio::test]
async fn an_acknowledged_cancellation_is_in_all_queues() {
    let server = with_shards(4).await;
    let client = server.client();
    let commands = ["a", "b", "c", "d", "e"];
    let mut tasks = vec![json!({"name": "first", "command": "first", "payload": 0})];
    tasks.extend((0..2_000).map(|n| json!({"command": commands[n % 5], "payload": n, "dependsOn": ["first"]})));
    let callbacks = json!({"ended": {"command": "end", "payload": 1}, "succeeded": {"command": "end", "payload": 2}});
    let batch = client.post("/batches", json!({"tasks": tasks, "callbacks": callbacks})).await.expect(201);
    // The cancellation overtakes the creations.
    work(&client, "first", &json!({})).await;
    client.post(&format!("/batches/{}/cancel", text(&batch, "batchId")), json!({})).await.expect(200);
    for command in commands {
        assert_eq!(client.depths(command).await, [0; 4], "{command}");
    }
    assert_eq!(work(&client, "end", &json!({})).await["payload"], 1);
    assert_eq!(show(&client, &batch, "").await["called"].as_array().map(Vec::len), Some(1));
    server.stop().await;
}

/// Goal: batches that have left memory behave like the others after a restart: they take tasks, continue after a
/// redrive with their results, and recognise a repeated request.
#[tokio::test]
async fn batches_outside_memory_continue() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(&directory.path().join("data"));
    settings.node.shards = 2;
    let server = Running::start(settings.clone()).await;
    let client = server.client();
    let first = json!({"name": "a", "command": "a", "payload": 1});
    let open = client.post("/batches", json!({"open": true, "tasks": [first]})).await.expect(201);
    work(&client, "a", &json!({"from": "open"})).await;
    let second = json!({"name": "b", "command": "b", "payload": 2});
    let last = json!({"command": "c", "payload": 3, "dependsOn": ["a", "b"]});
    let body = json!({"tasks": [first, second, last]});
    let stuck = client.header("Idempotency-Key", "stuck").post("/batches", body.clone()).await.expect(201);
    work(&client, "a", &json!({"from": "stuck"})).await;
    let failed = fail(&client, "b").await;
    until_counts(&client, &open, 0, 0).await;
    until_counts(&client, &stuck, 1, 0).await;
    settings.node.clock.advance(Millis(60_000));
    for command in ["a", "b", "c", "d", "e", "f"] {
        client.create(json!({"command": format!("other-{command}"), "payload": 1})).await;
    }
    server.stop().await;

    let server = Running::start(settings.clone()).await;
    let client = server.client();
    let added = json!({"tasks": [{"command": "d", "payload": 4, "dependsOn": ["a"]}], "seal": true});
    let path = format!("/batches/{}", text(&open, "batchId"));
    client.post(&format!("{path}/tasks"), added.clone()).await.expect(200);
    assert_eq!(work(&client, "d", &json!({})).await["dependsOn"][0]["result"], json!({"from": "open"}));
    client.post(&format!("/tasks/{failed}/redrive"), json!({})).await.expect(200);
    work(&client, "b", &json!({"from": "redrive"})).await;
    let last = work(&client, "c", &json!({})).await;
    let results = |task: &Value| json!([task["dependsOn"][0]["result"], task["dependsOn"][1]["result"]]);
    assert_eq!(results(&last), json!([{"from": "stuck"}, {"from": "redrive"}]));
    until_counts(&client, &open, 0, 0).await;
    until_counts(&client, &stuck, 0, 0).await;
    server.stop().await;

    // Both batches are closed now.
    let server = Running::start(settings).await;
    let client = server.client();
    assert_eq!(results(&client.task(text(&last, "id")).await), results(&last));
    let once = client.header("Idempotency-Key", "stuck");
    assert_eq!(once.post("/batches", body).await.expect(201)["counts"]["completed"], 3);
    once.post("/batches", json!({"tasks": [first]})).await.problem(409, "idempotency_conflict");
    assert_eq!(client.depths("a").await, [0; 4]);
    client.post(&format!("{path}/tasks"), added).await.problem(409, "batch_sealed");
    assert_eq!(client.post(&format!("{path}/cancel"), json!({})).await.expect(200)["cancelled"], false);
    assert_eq!(show(&client, &open, "/tasks").await["tasks"][1]["state"], "COMPLETED");
    server.stop().await;
}

/// Goal: a batch waits for as long as its failed task can be redriven. A forgotten open one is cancelled after a week.
#[tokio::test]
async fn a_batch_expires_only_if_nothing_can_continue_it() {
    let mut settings = settings();
    settings.policy.retention.failed = Millis(30 * DAY_MS);
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let client = server.client();
    let tasks =
        json!([{"name": "a", "command": "a", "payload": 1}, {"command": "b", "payload": 2, "dependsOn": ["a"]}]);
    let stuck = client.post("/batches", json!({"tasks": tasks})).await.expect(201);
    fail(&client, "a").await;
    let callbacks = json!({"ended": {"command": "ended", "payload": 1}});
    let forgotten = client.post("/batches", json!({"open": true, "callbacks": callbacks})).await.expect(201);
    clock.advance(Millis(9 * DAY_MS));
    client.create(json!({"command": "other", "payload": 1})).await;
    assert_eq!(work(&client, "ended", &json!({})).await["batchId"], forgotten["batchId"]);
    assert_eq!(show(&client, &stuck, "").await["counts"]["waiting"], 1);
    clock.advance(Millis(25 * DAY_MS));
    client.create(json!({"command": "other", "payload": 1})).await;
    assert_eq!(until_counts(&client, &stuck, 0, 0).await["cancelled"], true);
    server.stop().await;
}

/// Goal: after a long outage, or with a wrong date, producers have time to continue their open batches.
#[tokio::test]
async fn no_batch_expires_in_the_first_hour_after_a_start() {
    let directory = tempfile::tempdir().expect("a directory");
    let settings = settings_in(directory.path());
    let clock = settings.node.clock.clone();
    let server = Running::start(settings.clone()).await;
    let open = json!({"open": true, "callbacks": {"ended": {"command": "ended", "payload": 1}}});
    let batch = server.client().post("/batches", open).await.expect(201);
    server.stop().await;

    clock.advance(Millis(10 * DAY_MS));
    let server = Running::start(settings).await;
    let client = server.client();
    client.create(json!({"command": "other", "payload": 1})).await;
    assert_eq!(client.post("/tasks/claim", json!({"commands": ["ended"], "waitSeconds": 3})).await.status, 204);
    clock.advance(Millis(DAY_MS / 24));
    assert_eq!(work(&client, "ended", &json!({})).await["batchId"], batch["batchId"]);
    server.stop().await;
}

/// Goal: each limit gives a definite error that says whether a retry can help, and a worker sees which input is
/// omitted.
#[tokio::test]
async fn limits_are_named() {
    let mut settings = roomy();
    settings.limits.live_tasks_max = 10_002;
    let server = Running::start(settings).await;
    let client = server.client();
    let named = |name: &str| json!({"name": name, "command": "a", "payload": 1});
    let tasks = json!([named("one"), named("two"), {"command": "b", "payload": 2, "dependsOn": ["one", "two"]}]);
    client.post("/batches", json!({"tasks": tasks})).await.expect(201);
    let result = json!("x".repeat(600_000));
    work(&client, "a", &result).await;
    work(&client, "a", &result).await;
    let inputs = work(&client, "b", &json!({})).await["dependsOn"].clone();
    assert!(inputs[0]["result"] == result);
    assert_eq!((&inputs[1]["resultOmitted"], inputs[1].get("result")), (&json!(true), None));

    let task = json!({"command": "many", "payload": 1});
    let body = json!({"open": true, "tasks": vec![&task; 10_000], "callbacks": {"ended": task}});
    let batch = client.post("/batches", body).await.expect(201);
    let path = format!("/batches/{}/tasks", text(&batch, "batchId"));
    client.post(&path, json!({"tasks": vec![&task; 10_001]})).await.problem(400, "batch_too_large");
    let once = client.header("Idempotency-Key", "last");
    let last = json!({"tasks": [task, task]});
    once.post("/batches", last.clone()).await.expect(201);
    once.post("/batches", last.clone()).await.expect(201);
    client.post("/batches", last).await.problem(507, "no_space");
    server.stop().await;
}

/// Goal: a batch learns what the policy of a queue changes, and which of its limits holds tasks back.
#[tokio::test]
async fn the_policy_of_a_queue_is_named() {
    let server = Running::open().await;
    let client = server.client().header("Codeq-Payload", "json");
    let policy = json!({"maxAttempts": 2, "limits": {"maxPending": 2}}).to_string();
    client.send("PUT", "/v1/codeq/admin/topics/small", Some(policy.as_bytes())).await.expect(201);
    let task = json!({"command": "small", "payload": 1});
    let eager = json!({"command": "small", "payload": 1, "maxAttempts": 9});
    let batch = client.post("/batches", json!({"tasks": [task, eager]})).await.expect(201);
    assert_eq!(batch["warnings"][0]["field"], "tasks[1].maxAttempts");
    let held = client.post("/batches", json!({"tasks": [task, task, task]})).await.expect(201);
    let held_by = json!([{"command": "small", "limit": "maxPending", "tasks": 3}]);
    assert_eq!(until_counts(&client, &held, 3, 0).await["heldBy"], held_by);
    let first = &show(&client, &held, "/tasks?include=payload").await["tasks"][0];
    assert_eq!(json!([first["state"], first["heldBy"], first["payload"]]), json!(["WAITING", "maxPending", 1]));
    server.stop().await;
}
