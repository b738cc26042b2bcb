//! Work that a batch repeats: the children of retried tasks, reruns and skips, and the results that they need.

use base::Millis;
use harness::until;
use serde_json::{Value, json};

use crate::batches::{fail, show, work};
use crate::client::{Client, Response, text};
use crate::server::{Running, settings};
use crate::workflows::{all, claim, report, task, with};

async fn repair(client: &Client, batch: &Value, verb: &str, task: Value) -> Response {
    client.post(&format!("/batches/{}/{verb}", text(batch, "batchId")), json!({"task": task})).await
}

async fn complete(client: &Client, task: &Value) {
    report(client, task, "result", json!({"status": "COMPLETED", "result": {}})).await.expect(200);
}

/// Returns whether a response has a warning that SDKs log, with these words.
fn has_warning(response: &Value, words: &str) -> bool {
    let first = &response["warnings"][0];
    first["field"] == "tasks" && text(first, "detail").contains(words)
}

/// A task whose queue has its name.
fn step(name: &str, depends_on: &[&str]) -> Value {
    with(task(name), &json!({"name": name, "dependsOn": depends_on}))
}

/// Goal: a retry that finds one more row adds only that, to the same batch or to its child batch. Equal tasks in the
/// parts of a list are all added, also if the first attempt has sent only one part.
#[tokio::test]
async fn a_retry_adds_only_its_new_children() {
    let server = Running::open().await;
    let client = server.client();
    client.post("/batches", json!({"tasks": [task("root")]})).await.expect(201);
    for count in [20, 21, 21] {
        let root = claim(&client, "root").await;
        let rows = |queue: &str| (0..count).map(|n| json!({"command": queue, "payload": n})).collect::<Vec<_>>();
        let mut bodies = vec![
            json!({"tasks": rows("plain")}),
            json!({"batch": {"tasks": rows("nested")}}),
            json!({"batchKey": "k", "batch": {"tasks": rows("keyed")}}),
            json!({"tasks": vec![task("equal"); 20]}),
        ];
        bodies.extend((count == 21).then(|| json!({"tasks": [task("equal")]})));
        for body in &bodies {
            assert_eq!(report(&client, &root, "children", body.clone()).await.expect(200).get("warnings"), None);
        }
        for body in &bodies {
            let repeated = report(&client, &root, "children", body.clone()).await.expect(200);
            assert_eq!(has_warning(&repeated, "already sent"), body.get("batchKey").is_none(), "{body}");
        }
        let own = json!({"tasks": [{"command": "own", "payload": count, "key": "k"}]});
        assert_eq!(report(&client, &root, "children", own).await.expect(200)["warnings"].is_array(), count == 21);
        report(&client, &root, "abandon", json!({})).await.expect(200);
    }
    for (queue, tasks) in [("plain", 21), ("nested", 21), ("keyed", 21), ("equal", 21), ("own", 1)] {
        assert_eq!(client.depths(queue).await.iter().sum::<u64>(), tasks, "{queue}");
    }
    server.stop().await;
}

/// Goal: the batch has as many equal tasks as the attempt with the most, however the attempts divide them into
/// requests, and although each request is repeated. A letter is a task, and `k` is an `a` with a key.
#[tokio::test]
async fn equal_tasks_are_counted_over_an_attempt() {
    let server = Running::open().await;
    let client = server.client();
    client.post("/batches", json!({"tasks": [with(task("root"), &json!({"maxAttempts": 9}))]})).await.expect(201);
    let child = |letter: char| match letter {
        'k' => with(task("a"), &json!({"key": "k"})),
        _ => task(&letter.to_string()),
    };
    for (requests, count) in [("ax ay", 2), ("ax ayz", 2), ("aa", 2), ("az a ax", 3), ("aaa ak", 5), ("aaaaa", 6)] {
        let root = claim(&client, "root").await;
        for letters in requests.split(' ').chain(requests.split(' ')) {
            let tasks: Vec<Value> = letters.chars().map(child).collect();
            report(&client, &root, "children", json!({"tasks": tasks})).await.expect(200);
        }
        assert_eq!(client.depths("a").await.iter().sum::<u64>(), count, "{requests}");
        report(&client, &root, "abandon", json!({})).await.expect(200);
    }
    server.stop().await;
}

/// Goal: two tasks use the same name for their children, which find their own siblings and name their parents.
#[tokio::test]
async fn each_task_has_its_own_names() {
    let server = Running::open().await;
    let client = server.client();
    let batch = client.post("/batches", json!({"tasks": [step("a", &[]), step("b", &[])]})).await.expect(201);
    for queue in ["a", "b"] {
        let parent = claim(&client, queue).await;
        for child in [step("get", &[]), step("put", &["get", "a"])] {
            report(&client, &parent, "children", json!({"tasks": [child]})).await.expect(200);
        }
    }
    let first = show(&client, &batch, "/tasks?state=WAITING&limit=1").await;
    let query = format!("/tasks?state=WAITING&include=payload&cursor={}", text(&first, "nextCursor"));
    let expected = json!([{
        "number": 5, "name": "put", "state": "WAITING", "dependsOn": [0, 4], "command": "put", "parent": 1, "payload": 1
    }]);
    assert_eq!(show(&client, &batch, &query).await["tasks"], expected);
    repair(&client, &batch, "skip", json!("put")).await.problem(400, "invalid_field");
    assert_eq!(repair(&client, &batch, "skip", json!(5)).await.expect(200)["warnings"][0]["field"], "task");
    server.stop().await;
}

/// Goal: a callback reads the result of a child batch after the tasks were deleted.
#[tokio::test]
async fn results_outlast_their_tasks() {
    let settings = settings();
    let (clock, retention) = (settings.node.clock.clone(), settings.policy.retention.completed);
    let server = Running::start(settings).await;
    let client = server.client();
    let body = json!({"tasks": [task("root")], "callbacks": {"succeeded": task("last")}});
    let batch = client.post("/batches", body).await.expect(201);
    let root = claim(&client, "root").await;
    let tasks = json!([task("leaf"), with(task("sum"), &json!({"dependsOnAll": true}))]);
    let child = report(&client, &root, "children", json!({"batch": {"tasks": tasks}})).await.expect(200);
    report(&client, &root, "children", json!({"batch": {}})).await.expect(200);
    complete(&client, &root).await;
    assert_eq!(client.task(&format!("{}.1", text(&child, "batchId"))).await["parentTaskId"], root["id"]);
    assert_eq!(work(&client, "leaf", &json!({"n": 100})).await["parentTaskId"], root["id"]);
    let sum = format!("/v1/codeq/tasks/{}", text(&work(&client, "sum", &json!({"n": 101})).await, "id"));
    until("the batch calls back", || show(&client, &batch, ""), |shown| shown["called"][0]["taskId"].is_string()).await;
    clock.advance(Millis(2 * retention.0));
    client.create(task("other")).await;
    until("the task is deleted", async || client.get(&sum).await.status, |status| *status == 404).await;

    let outer = &show(&client, &batch, "/results?include=children").await["results"];
    assert_eq!(json!([outer[0]["result"], outer[1]["result"]["n"], outer[2]["noResult"]]), json!([{}, 101, true]));
    let inner = &show(&client, &child, "/results?include=final").await["results"];
    assert_eq!(json!([inner[0]["result"]["n"], inner[1]["result"]["n"]]), json!([100, 101]));
    fail(&client, "last").await;
    until("the callback fails", || show(&client, &batch, ""), |shown| shown["callbacks"][0]["state"] == "FAILED").await;
    server.stop().await;
}

/// Goal: a failure is named everywhere. A rerun repeats a completed task with its dependents, and a skip lets the batch
/// succeed. Each refusal has its code.
#[tokio::test]
async fn an_operator_reruns_and_skips_tasks() {
    let server = Running::open().await;
    let client = server.client();
    let tasks = [step("a", &[]), step("b", &["a"]), step("c", &["b"]), step("d", &["c"])];
    let batch = client.post("/batches", json!({"tasks": tasks, "callbacks": {"died": task("died")}})).await.expect(201);
    for verb in ["rerun", "skip"] {
        repair(&client, &batch, verb, json!("a")).await.problem(409, "not_finished");
        repair(&client, &batch, verb, json!(9)).await.problem(404, "task_not_found");
        repair(&client, &batch, verb, json!(-1)).await.problem(400, "invalid_body");
    }
    for queue in ["a", "b"] {
        work(&client, queue, &json!({"n": 1})).await;
    }
    let failed = fail(&client, "c").await;
    let cause = json!([{"name": "c", "taskId": failed, "state": "FAILED", "error": "no"}]);
    assert_eq!(work(&client, "died", &json!({})).await["dependsOn"], cause);
    for list in ["tasks", "results"] {
        assert_eq!(all(&client, &batch, list).await[2]["error"], "no");
    }
    repair(&client, &batch, "skip", json!("a")).await.problem(409, "already_finished");

    assert_eq!(repair(&client, &batch, "rerun", json!("a")).await.expect(200)["counts"]["waiting"], 3);
    work(&client, "a", &json!({"n": 2})).await;
    assert_eq!(work(&client, "b", &json!({})).await["dependsOn"][0]["result"]["n"], 2);
    assert_ne!(fail(&client, "c").await, failed);
    until("the batch fails", || show(&client, &batch, ""), |shown| shown["state"] == "FAILED").await;
    for _ in 0..2 {
        assert_eq!(repair(&client, &batch, "skip", json!(2)).await.expect(200)["counts"]["skipped"], 1);
    }
    assert_eq!(work(&client, "d", &json!({})).await["dependsOn"][0]["skipped"], true);
    until("the batch succeeds", || show(&client, &batch, ""), |shown| shown["state"] == "SUCCEEDED").await;
    repair(&client, &batch, "rerun", json!("a")).await.problem(409, "batch_sealed");
    server.stop().await;
}

/// Goal: a rerun that lacks the record of a task changes nothing.
#[tokio::test]
async fn a_rerun_needs_the_records_of_its_tasks() {
    let settings = settings();
    let (clock, retention) = (settings.node.clock.clone(), settings.policy.retention.completed);
    let server = Running::start(settings).await;
    let client = server.client();
    let batch = client.post("/batches", json!({"tasks": [step("a", &[]), step("b", &[])]})).await.expect(201);
    let path = format!("/v1/codeq/tasks/{}", text(&work(&client, "a", &json!({})).await, "id"));
    clock.advance(Millis(2 * retention.0));
    client.create(task("other")).await;
    until("the task is deleted", async || client.get(&path).await.status, |status| *status == 404).await;
    repair(&client, &batch, "rerun", json!("a")).await.problem(404, "task_not_found");
    assert_eq!(show(&client, &batch, "").await["counts"]["completed"], 1);
    server.stop().await;
}

/// Goal: the rerun of a task warns if, and only if, one of its inputs is a discarded child. A skip ends its wait.
#[tokio::test]
async fn a_rerun_warns_of_a_discarded_input() {
    let server = Running::open().await;
    let client = server.client();
    let tasks = json!([step("f", &[]), with(step("p", &["f"]), &json!({"ifFailed": "run"}))]);
    let batch = client.post("/batches", json!({"tasks": tasks, "open": true})).await.expect(201);
    let path = format!("/batches/{}", text(&batch, "batchId"));
    let failed = claim(&client, "f").await;
    report(&client, &failed, "result", json!({"status": "FAILED", "error": "no"})).await.expect(200);
    let parent = claim(&client, "p").await;
    report(&client, &parent, "children", json!({"tasks": [step("c", &[])]})).await.expect(200);
    complete(&client, &parent).await;
    work(&client, "c", &json!({})).await;
    client.post(&format!("{path}/tasks"), json!({"tasks": [step("d", &["c"])]})).await.expect(200);
    work(&client, "d", &json!({})).await;

    client.post(&format!("/tasks/{}/redrive", text(&failed, "id")), json!({})).await.expect(200);
    work(&client, "f", &json!({})).await;
    work(&client, "p", &json!({})).await;
    let rerun = repair(&client, &batch, "rerun", json!("d")).await.expect(200);
    assert!(text(&rerun["warnings"][0], "detail").contains("depends on task 2, which the batch has discarded"));
    assert_eq!(repair(&client, &batch, "rerun", json!("p")).await.expect(200).get("warnings"), None);
    assert_eq!(repair(&client, &batch, "skip", json!("d")).await.expect(200)["counts"]["waiting"], 0);
    server.stop().await;
}

/// Goal: a redrive with another payload replaces the children, also those with keys, unless it keeps the saved state.
#[tokio::test]
async fn a_new_payload_discards_the_children() {
    let server = Running::open().await;
    let client = server.client();
    let batch = client.post("/batches", json!({"tasks": [task("root")]})).await.expect(201);
    for (edition, saved, expected) in [(2, Some("keep"), 2), (3, None, 2), (4, None, 4)] {
        let root = claim(&client, "root").await;
        let body = json!({"tasks": [{"command": "child", "payload": edition, "key": "k", "dependsOnAll": true}]});
        let add = async || report(&client, &root, "children", body.clone()).await.status;
        until("the batch accepts the child", add, |status| *status == 200).await;
        let tasks = &show(&client, &batch, "/tasks?include=payload").await["tasks"];
        assert_eq!(json!([tasks[1]["payload"], tasks[2]]), json!([expected, null]));
        report(&client, &root, "result", json!({"status": "FAILED", "error": "no"})).await.expect(200);
        let path = format!("/tasks/{}/redrive", text(&root, "id"));
        let redriven = client.post(&path, json!({"payload": edition, "savedState": saved})).await.expect(200);
        assert_eq!(redriven["warnings"].is_array(), saved.is_none());
    }
    server.stop().await;
}

/// Goal: a task that runs again after the redrive of its dependency has the payload that an operator gave it.
#[tokio::test]
async fn another_run_keeps_an_edited_payload() {
    let server = Running::open().await;
    let client = server.client();
    let tasks = [step("a", &[]), with(step("b", &["a"]), &json!({"ifFailed": "run"}))];
    client.post("/batches", json!({"tasks": tasks})).await.expect(201);
    let (a, b) = (fail(&client, "a").await, fail(&client, "b").await);
    client.post(&format!("/tasks/{b}/redrive"), json!({"payload": 7})).await.expect(200);
    let edited = work(&client, "b", &json!({})).await;
    client.post(&format!("/tasks/{a}/redrive"), json!({})).await.expect(200);
    work(&client, "a", &json!({})).await;
    assert_eq!(work(&client, "b", &json!({})).await["payload"], edited["payload"]);
    server.stop().await;
}

/// Goal: a retry that replaces a child gets a warning, because both count: in its own batch and in a child batch, with
/// or without a key.
#[tokio::test]
async fn a_child_that_may_be_doubled_has_a_warning() {
    let server = Running::open().await;
    let client = server.client();
    let forms: [(fn(Value) -> Value, [u8; 2], &str); 5] = [
        (|tasks| json!({"tasks": tasks}), [2, 3], "not sent so far"),
        (|tasks| json!({"batch": {"name": "rows", "tasks": tasks}}), [2, 3], "not sent so far"),
        (|tasks| json!({"batch": {"tasks": tasks}}), [2, 3], "send a batchKey"),
        (|tasks| json!({"batch": {"tasks": tasks}}), [3, 4], "send a batchKey"),
        (|tasks| json!({"batchKey": "k", "batch": {"tasks": tasks}}), [2, 3], "not sent so far"),
    ];
    for (body, replacement, words) in forms {
        client.post("/batches", json!({"tasks": [with(task("root"), &json!({"maxAttempts": 9}))]})).await.expect(201);
        for (payloads, warns) in [([1, 2], false), (replacement, true)] {
            let root = claim(&client, "root").await;
            let tasks = json!(payloads.map(|payload| json!({"command": "row", "payload": payload})));
            let added = report(&client, &root, "children", body(tasks)).await.expect(200);
            assert_eq!(has_warning(&added, words), warns, "{added}");
            if warns {
                complete(&client, &root).await;
            } else {
                report(&client, &root, "abandon", json!({})).await.expect(200);
            }
        }
    }
    server.stop().await;
}

/// Goal: a batch names the queues that hold up its descendants, until their tasks have room.
#[tokio::test]
async fn a_batch_shows_the_holds_of_its_descendants() {
    let server = Running::open().await;
    let client = server.client();
    client.send("PATCH", "/v1/codeq/admin/topics/slow", Some(br#"{"limits": {"maxPending": 1}}"#)).await.expect(201);
    let batch = client.post("/batches", json!({"tasks": [task("root")]})).await.expect(201);
    for (parent, tasks) in [("root", ["middle", "slow", "slow"]), ("middle", ["slow"; 3])] {
        let parent = claim(&client, parent).await;
        report(&client, &parent, "children", json!({"batch": {"tasks": tasks.map(task)}})).await.expect(200);
        complete(&client, &parent).await;
    }
    for tasks in (0..=4).rev() {
        let held =
            if tasks > 0 { json!([{"command": "slow", "limit": "maxPending", "tasks": tasks}]) } else { Value::Null };
        until("the batch shows its holds", || show(&client, &batch, ""), |shown| shown["heldBy"] == held).await;
        work(&client, "slow", &json!({})).await;
    }
    server.stop().await;
}
