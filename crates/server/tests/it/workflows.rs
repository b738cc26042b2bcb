//! Batches that grow, nest and continue after failures, their lists and results, and the saved state of tasks.

use config::settings::Settings;
use harness::until;
use serde_json::{Value, json};

use crate::batches::{show, work};
use crate::client::{Client, text};
use crate::server::{Running, settings, settings_in, settings_with_tokens};

fn roomy(mut settings: Settings) -> Settings {
    settings.limits.body_bytes_max = 1 << 20;
    settings
}

pub(crate) fn task(command: &str) -> Value {
    json!({"command": command, "payload": 1})
}

/// Returns `object` with the members of `more`.
pub(crate) fn with(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    object
}

pub(crate) async fn claim(client: &Client, command: &str) -> Value {
    client.post("/tasks/claim", json!({"commands": [command], "waitSeconds": 30})).await.expect(200)
}

/// Sends a request about a claimed task.
pub(crate) async fn report(client: &Client, task: &Value, verb: &str, body: Value) -> crate::client::Response {
    client
        .post(&format!("/tasks/{}/{verb}", text(task, "id")), with(body, &json!({"leaseToken": task["leaseToken"]})))
        .await
}

async fn list(client: &Client, query: &str) -> Vec<String> {
    let page = client.get(&format!("/v1/codeq/batches?consistency=linearizable&wait=30s&{query}")).await.expect(200);
    page["batches"].as_array().expect("a list").iter().map(|batch| text(batch, "name").to_owned()).collect()
}

/// Reads all pages of the list `member` of a batch.
pub(crate) async fn all(client: &Client, batch: &Value, member: &str) -> Vec<Value> {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = show(client, batch, &format!("/{member}?limit=300{cursor}")).await;
        found.extend(page[member].as_array().expect("a list").iter().cloned());
        let Some(next) = page["nextCursor"].as_str() else { return found };
        cursor = format!("&cursor={next}");
    }
}

/// Goal: the second attempt of a task adds the same tasks in another order and the same child batch, without effect.
/// The first attempt can add nothing more. The last task reads the results of all others.
#[tokio::test]
async fn a_task_adds_its_children_once() {
    let server = Running::open().await;
    let client = server.client();
    let last = with(task("sum"), &json!({"dependsOnAll": true}));
    let batch = client.post("/batches", json!({"name": "tree", "tasks": [task("root"), last]})).await.expect(201);
    let (one, two) = (task("leaf"), json!({"command": "leaf", "payload": 2}));
    let child = json!({"batch": {"name": "branch", "tasks": [task("twig")]}});
    let first = claim(&client, "root").await;
    report(&client, &first, "children", json!({"tasks": [one, two]})).await.expect(200);
    let branch = report(&client, &first, "children", child.clone()).await.expect(200);
    report(&client, &first, "children", json!({"key": "k", "tasks": [one]})).await.expect(200);
    report(&client, &first, "abandon", json!({})).await.expect(200);

    let second = claim(&client, "root").await;
    report(&client, &first, "children", json!({"tasks": [task("late")]})).await.problem(409, "lease_lost");
    report(&client, &second, "children", json!({"tasks": [two, one]})).await.expect(200);
    assert_eq!(report(&client, &second, "children", child).await.expect(200)["batchId"], branch["batchId"]);
    let grown = report(&client, &second, "children", json!({"key": "k", "tasks": [two]})).await.expect(200);
    assert_eq!((&grown["counts"]["active"], &branch["parentId"]), (&json!(5), &batch["batchId"]));
    report(&client, &second, "result", json!({"status": "COMPLETED", "result": {"n": 0}})).await.expect(200);
    for (command, n) in [("leaf", 1), ("leaf", 2), ("leaf", 3), ("twig", 4)] {
        assert_eq!(client.depths("sum").await, [0; 4]);
        work(&client, command, &json!({"n": n})).await;
    }

    claim(&client, "sum").await;
    let results = all(&client, &batch, "results").await;
    let numbers: Vec<&Value> = results.iter().map(|result| &result["result"]["n"]).collect();
    assert_eq!(numbers, [&json!(0), &json!(1), &json!(2), &Value::Null, &json!(3)]);
    assert_eq!(results[3]["childBatchId"], branch["batchId"]);
    assert_eq!(list(&client, "").await.len(), 2);
    assert_eq!(list(&client, "outermost=true").await, ["tree"]);
    assert_eq!(grown["warnings"][0]["field"], "key");
    assert_eq!(list(&client, &format!("parentId={}&state=SUCCEEDED", text(&batch, "batchId"))).await, ["branch"]);
    client.until_metric("codeq_batches_open", 1.0).await;
    server.stop().await;
}

/// Goal: invalid dependencies, children and conditions name their field.
#[tokio::test]
async fn mistakes_are_named() {
    let server = Running::open().await;
    let client = server.client();
    let names: Vec<String> = (0..101).map(|number| number.to_string()).collect();
    for (more, code, field) in [
        (json!({"dependsOn": ["a"], "ifFailed": "skip"}), "invalid_dependency", "tasks[1].ifFailed"),
        (json!({"dependsOn": [{"name": "a", "ifFailed": "skip"}]}), "invalid_dependency", "tasks[1].ifFailed"),
        (json!({"ifFailed": "run"}), "invalid_dependency", "tasks[1].ifFailed"),
        (json!({"dependsOn": names}), "invalid_dependency", "tasks[1].dependsOn"),
        (json!({"dependsOn": [7]}), "invalid_body", "tasks[1].dependsOn"),
        (json!({"dependsOn": [{"ifFailed": "run"}]}), "invalid_body", "tasks[1].dependsOn"),
    ] {
        let body = json!({"tasks": [with(task("a"), &json!({"name": "a"})), with(task("a"), &more)]});
        assert_eq!(client.post("/batches", body).await.problem(400, code)["field"], field, "{more}");
    }
    client.post("/tasks", with(task("a"), &json!({"dependsOnAll": true}))).await.problem(400, "invalid_field");
    client.post("/batches", json!({"name": "x".repeat(129)})).await.problem(400, "invalid_field");
    client.get("/v1/codeq/batches?state=DONE").await.problem(400, "invalid_filter");

    client.create(task("alone")).await;
    report(&client, &claim(&client, "alone").await, "children", json!({"tasks": []}))
        .await
        .problem(409, "not_in_batch");
    client.post("/batches", json!({"tasks": [task("root")]})).await.expect(201);
    let root = claim(&client, "root").await;
    report(&client, &root, "children", json!({})).await.problem(400, "invalid_body");
    let open = report(&client, &root, "children", json!({"batch": {"open": true}})).await;
    assert_eq!(open.problem(400, "invalid_field")["field"], "batch.open");
    server.stop().await;
}

/// Goal: a worker adds tasks only to the queues of its token, and such a token cannot list batches.
#[tokio::test]
async fn a_worker_stays_within_its_queues() {
    let token = |name: &str, more: Value| {
        with(json!({"token": name, "subject": name, "raw": {"tenantId": "acme"}}), &more).to_string()
    };
    let of_worker = json!({"scopes": ["codeq:claim", "codeq:result"], "eventTypes": ["crawl"]});
    let server = Running::start(settings_with_tokens(Some(&token("p", json!({}))), Some(&token("w", of_worker)))).await;
    let (producer, worker) = (server.with_token("p"), server.with_token("w"));
    producer.post("/batches", json!({"name": "one", "tasks": [task("crawl")]})).await.expect(201);
    let root = claim(&worker, "crawl").await;
    let refused = report(&worker, &root, "children", json!({"tasks": [task("crawl"), task("payments")]})).await;
    assert_eq!(refused.problem(403, "event_type_not_allowed")["field"], "tasks[1].command");
    report(&worker, &root, "children", json!({"tasks": [task("crawl")]})).await.expect(200);
    worker.get("/v1/codeq/batches").await.problem(403, "event_type_not_allowed");
    assert_eq!(list(&producer, "").await, ["one"]);
    server.stop().await;
}

/// Goal: a dependent runs after a failure and sees it. The redrive of the batch takes its failed tasks and those of its
/// child batch, and no others.
#[tokio::test]
async fn a_batch_is_redriven_with_its_children() {
    let server = Running::open().await;
    let client = server.client();
    let cleanup = with(task("cleanup"), &json!({"dependsOn": [{"name": "a", "ifFailed": "run"}]}));
    let tasks = json!([with(task("work"), &json!({"name": "a"})), cleanup]);
    let body = json!({"name": "Nightly Import", "labels": {"region": "eu"}, "tasks": tasks});
    let batch = client.post("/batches", body).await.expect(201);
    let failure = json!({"status": "FAILED", "error": "no"});
    let parent = claim(&client, "work").await;
    report(&client, &parent, "children", json!({"batch": {"name": "child", "tasks": [task("work")]}}))
        .await
        .expect(200);
    client.create(task("work")).await;
    for task in [parent, claim(&client, "work").await, claim(&client, "work").await] {
        report(&client, &task, "result", failure.clone()).await.expect(200);
    }
    let input = work(&client, "cleanup", &json!({})).await["dependsOn"][0].clone();
    assert_eq!((text(&input, "state"), input.get("resultOmitted")), ("FAILED", None));
    until("the batch ends", || show(&client, &batch, ""), |shown| shown["state"] == "FAILED").await;
    for query in ["search=nightly", "name=Nightly%20Import&state=FAILED", "label=region:eu"] {
        assert_eq!(list(&client, query).await, ["Nightly Import"], "{query}");
    }

    let path = format!("/batches/{}", text(&batch, "batchId"));
    client.post(&format!("{path}/redrive"), json!({})).await.expect(202);
    for _ in 0..2 {
        assert!(work(&client, "work", &json!({})).await["batchId"].is_string());
    }
    assert_eq!(work(&client, "cleanup", &json!({})).await["dependsOn"][0].get("state"), None);
    until("the batch ends", || show(&client, &batch, ""), |shown| shown["state"] == "SUCCEEDED").await;
    assert_eq!(client.depths("work").await, [0; 4]);
    let cancelled = client.post("/batches", json!({"open": true})).await.expect(201);
    let path = format!("/batches/{}", text(&cancelled, "batchId"));
    client.post(&format!("{path}/cancel"), json!({})).await.expect(200);
    client.post(&format!("{path}/redrive"), json!({})).await.problem(409, "batch_sealed");
    server.stop().await;
}

/// Goal: a closed batch of several pages shows all its tasks and results after a restart, and recognises the repetition
/// of a request in any page.
#[tokio::test]
async fn a_closed_batch_is_read_in_pages() {
    let folder = tempfile::tempdir().unwrap();
    let server = Running::start(roomy(settings_in(folder.path()))).await;
    let client = server.client();
    let batch = client
        .post("/batches", json!({"open": true, "tasks": [with(task("a"), &json!({"name": "a"}))]}))
        .await
        .expect(201);
    let path = format!("/batches/{}/tasks", text(&batch, "batchId"));
    let part = json!({"tasks": vec![with(task("b"), &json!({"dependsOn": ["a"], "ifFailed": "cancel"})); 1_200]});
    let gate = json!({"tasks": [with(task("c"), &json!({"name": "c"}))]});
    work(&client, "a", &json!({"n": 1})).await;
    client.post(&path, gate).await.expect(200);
    let waiting = part.to_string().replace(r#"["a"]"#, r#"["c"]"#);
    for key in ["1", "2"] {
        client.header("Idempotency-Key", key).post_text(&path, &waiting).await.expect(200);
    }
    let held = claim(&client, "c").await;
    client.post(&path.replace("/tasks", "/cancel"), json!({})).await.expect(200);
    report(&client, &held, "result", json!({"status": "COMPLETED", "result": {"n": 2}})).await.expect(200);
    server.stop().await;

    let server = Running::start(roomy(settings_in(folder.path()))).await;
    let client = server.client();
    let (tasks, results) = (all(&client, &batch, "tasks").await, all(&client, &batch, "results").await);
    assert!(tasks.iter().map(|task| task["number"].as_u64().unwrap()).eq(0..2_402));
    assert_eq!(
        (results.len(), &results[1]["result"], text(&results[2_401], "state")),
        (2_402, &json!({"n": 2}), "CANCELLED")
    );
    client.header("Idempotency-Key", "2").post_text(&path, &waiting).await.expect(200);
    client.header("Idempotency-Key", "2").post(&path, part).await.problem(409, "idempotency_conflict");
    client.header("Idempotency-Key", "3").post_text(&path, &waiting).await.problem(409, "batch_sealed");
    server.stop().await;
}

/// Goal: the next attempt receives the saved values with their bytes, and a refused request changes nothing.
#[tokio::test]
async fn the_next_attempt_receives_the_saved_state() {
    let server = Running::start(roomy(settings())).await;
    let client = server.client();
    let id = client.create(task("long")).await;
    let first = claim(&client, "long").await;
    for state in [json!({"line": 1, "nothing": null}), json!({"line": 18_446_744_073_709_551_615_u64})] {
        report(&client, &first, "save", json!({"state": state})).await.expect(200);
    }
    let large = json!({"state": {"line": 2, "large": "x".repeat(65_520)}});
    report(&client, &first, "save", large).await.problem(413, "state_too_large");
    for state in [json!([1]), json!({"": 1}), Value::Null] {
        report(&client, &first, "save", json!({"state": state})).await.problem(400, "invalid_field");
    }
    report(&client, &first, "nack", json!({"delaySeconds": 0})).await.expect(200);
    let second = claim(&client, "long").await;
    assert_eq!(second["savedState"], json!({"line": u64::MAX, "nothing": null}));
    report(&client, &first, "save", json!({"state": {"line": 3}})).await.problem(409, "lease_lost");
    report(&client, &second, "result", json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    assert_eq!(client.task(&id).await.get("savedState"), None);
    server.stop().await;
}

/// Goal: the tasks of a request fill their queue, and its repetition adds none. A further task waits for room.
#[tokio::test]
async fn a_full_queue_accepts_a_repetition() {
    let server = Running::open().await;
    let client = server.client();
    client.send("PATCH", "/v1/codeq/admin/topics/leaf", Some(br#"{"limits": {"maxPending": 2}}"#)).await.expect(201);
    client.post("/batches", json!({"tasks": [task("root")]})).await.expect(201);
    let root = claim(&client, "root").await;
    let children = json!({"tasks": [task("leaf"), task("leaf")]});
    for _ in 0..2 {
        assert_eq!(report(&client, &root, "children", children.clone()).await.expect(200)["counts"]["active"], 3);
    }
    let batch = report(&client, &root, "children", json!({"tasks": [task("leaf")]})).await.expect(200);
    until("the task waits", || show(&client, &batch, ""), |shown| shown["counts"]["waiting"] == 1).await;
    server.stop().await;
}

/// Goal: a callback task learns why it cannot add tasks, although its batch has ended.
#[tokio::test]
async fn a_callback_task_adds_no_children() {
    let server = Running::open().await;
    let client = server.client();
    client.post("/batches", json!({"tasks": [task("a")], "callbacks": {"ended": task("last")}})).await.expect(201);
    work(&client, "a", &json!({})).await;
    let last = claim(&client, "last").await;
    report(&client, &last, "children", json!({"tasks": [task("a")]})).await.problem(409, "batch_sealed");
    server.stop().await;
}

/// Goal: a slow redrive of a batch starts no task after the batch is cancelled.
#[tokio::test]
async fn a_cancellation_stops_the_redrive() {
    let server = Running::open().await;
    let client = server.client();
    let batch = client.post("/batches", json!({"tasks": vec![task("a"); 40]})).await.expect(201);
    for _ in 0..40 {
        let failed = json!({"status": "FAILED", "error": "no"});
        report(&client, &claim(&client, "a").await, "result", failed).await.expect(200);
    }
    let path = format!("/batches/{}", text(&batch, "batchId"));
    let redrive = client.post(&format!("{path}/redrive"), json!({"ratePerSecond": 1})).await.expect(202);
    assert_eq!(client.post(&format!("{path}/cancel"), json!({})).await.expect(200)["state"], "CANCELLED");
    let redrive = client.get(&format!("/v1/codeq/operations/{}", text(&redrive, "operationId"))).await.expect(200);
    assert_eq!(redrive["state"], "STOPPED");
    server.stop().await;
}
