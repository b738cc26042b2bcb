//! An action applies to what its user has seen: the tasks that a dry run has counted, or the version that was read.

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::bulk::{dead, ended, numbers};
use crate::client::{Client, Response, text};
use crate::server::{Running, settings, settings_in};

/// Runs an operation to its end.
async fn run(client: &Client, path: &str, body: Value) -> Value {
    ended(client, &client.post(path, body).await.expect(202)).await
}

fn with(mut body: Value, name: &str, value: &Value) -> Value {
    body[name] = value.clone();
    body
}

async fn change(client: &Client, method: &str, path: &str, version: &str, body: Value) -> Response {
    client.header("If-Match", version).send(method, path, Some(body.to_string().as_bytes())).await
}

/// Goal: tasks that arrive after the count stay, in a queue that is spread over several shards.
#[tokio::test]
async fn a_dry_run_bounds_its_operation() {
    let directory = tempfile::tempdir().unwrap();
    let mut settings = settings_in(directory.path());
    (settings.node.shards, settings.spreads_queues) = (3, true);
    let server = Running::start(settings).await;
    let client = server.client();
    for (queue, path, body, depths) in [
        ("a", "/queues/a/purge", json!({"confirm": "a"}), [4, 0, 0, 0]),
        ("b", "/tasks/cancel", json!({"filter": {"command": "b"}}), [4, 0, 0, 0]),
        ("c", "/dlq/purge", json!({"confirm": "purge", "filter": {"command": "c"}}), [0, 0, 0, 4]),
    ] {
        let add = async |count: usize| {
            for _ in 0..count {
                let id = client.create(json!({"command": queue, "payload": 1, "maxAttempts": 1})).await;
                if depths[3] > 0 {
                    client.post("/tasks/claim", json!({"commands": [queue]})).await.expect(200);
                    client.post(&format!("/tasks/{id}/nack"), json!({})).await.expect(200);
                }
            }
        };
        add(7).await;
        let counted = run(&client, path, with(body.clone(), "dryRun", &json!(true))).await;
        add(4).await;
        let done = run(&client, path, with(body, "dryRunId", &counted["operationId"])).await;
        assert_eq!((numbers(&counted), numbers(&done)), ([7, 7, 0], [7, 7, 0]), "{path}");
        assert_eq!((&done["commands"], text(&done, "tenantId")), (&json!([queue]), "default"));
        assert_eq!(client.depths(queue).await, depths, "{path}");
    }
    let listed = client.get("/v1/codeq/operations?dryRun=false&limit=3&consistency=linearizable").await.expect(200);
    assert_eq!((listed["operations"].as_array().unwrap().len(), listed.get("nextCursor")), (3, None));
    server.stop().await;
}

#[tokio::test]
async fn only_a_dry_run_with_the_same_conditions_is_a_bound() {
    let server = Running::open().await;
    let client = server.client();
    dead(&client, "mail", 2).await;
    let purge = json!({"confirm": "purge", "filter": {"command": "mail"}});
    let of_other = run(&client, "/dlq/purge", json!({"dryRun": true, "filter": {"command": "sms"}})).await;
    let of_redrive = run(&client, "/dlq/redrive", json!({"dryRun": true, "filter": {"command": "mail"}})).await;
    for id in [&of_other["operationId"], &of_redrive["operationId"], &json!("op-1"), &json!(""), &Value::Null] {
        let refused = client.post("/dlq/purge", with(purge.clone(), "dryRunId", id)).await;
        assert_eq!(refused.problem(400, "invalid_field")["field"], "dryRunId", "{id}");
    }
    assert_eq!(client.depths("mail").await, [0, 0, 0, 2]);
    server.stop().await;
}

/// Goal: no task of the queue runs later, whether it has waited for capacity or for another task.
#[tokio::test]
async fn a_purge_and_a_cancellation_include_tasks_that_wait_in_batches() {
    let mut settings = settings();
    settings.node.shards = 3;
    let server = Running::start(settings).await;
    let client = server.client();
    for (queue, path, body) in
        [("a", "/queues/a/purge", json!({"confirm": "a"})), ("b", "/tasks/cancel", json!({"filter": {"command": "b"}}))]
    {
        client.change_policy(queue, json!({"limits": {"maxPending": 2}})).await;
        let mut tasks = vec![json!({"command": queue, "payload": 1}); 5];
        tasks.push(json!({"name": "first", "command": "other", "payload": 2}));
        tasks.push(json!({"command": queue, "payload": 3, "dependsOn": ["first"]}));
        let batch = client.post("/batches", json!({"tasks": tasks})).await.expect(201);
        let held = format!("/v1/codeq/tasks?consistency=linearizable&wait=30s&state=WAITING&command={queue}");
        let waiting = async || client.get(&held).await.expect(200)["tasks"].as_array().unwrap().len();
        harness::until("two tasks have entered the queue", waiting, |count| *count == 4).await;

        let counted = run(&client, path, with(body.clone(), "dryRun", &json!(true))).await;
        let done = run(&client, path, with(body, "dryRunId", &counted["operationId"])).await;

        assert_eq!((numbers(&counted), numbers(&done)), ([6, 6, 0], [6, 6, 0]), "{path}");
        crate::batches::work(&client, "other", &json!({})).await;
        let shown = async || crate::batches::show(&client, &batch, "").await;
        harness::until("the batch ends", shown, |batch| batch["finishedAt"].is_string()).await;
        assert_eq!(client.depths(queue).await, [0; 4], "{path}");
    }
    server.stop().await;
}

/// Goal: of the edits that have read the same version of a ready or dead task, exactly one succeeds.
#[tokio::test]
async fn one_edit_of_a_version_succeeds() {
    let directory = tempfile::tempdir().unwrap();
    let server = Running::start(settings_in(directory.path())).await;
    let client = server.client();
    let ended = dead(&client, "mail", 1).await.remove(0);
    for id in [ended, client.create(json!({"command": "mail", "payload": 0})).await] {
        let path = format!("/v1/codeq/tasks/{id}");
        let version = client.get(&path).await.header("codeq-version").unwrap().to_owned();
        let edits =
            (10..18).map(|n| change(&client, "PATCH", &path, &version, json!({"payload": n, "maxAttempts": n})));
        let (done, refused): (Vec<_>, Vec<_>) = join_all(edits).await.into_iter().partition(|edit| edit.status == 200);
        assert_eq!(done.len(), 1);
        refused.iter().for_each(|edit| drop(edit.problem(409, "version_mismatch")));
        assert_eq!(client.task(&id).await["payload"], done[0].expect(200)["payload"]);
    }
    server.stop().await;
}

#[tokio::test]
async fn an_edit_undoes_no_change_of_a_schedule_and_no_deletion() {
    let server = Running::open().await;
    let (client, path) = (server.client(), "/v1/codeq/schedules/mail/daily");
    let body = |payload: u64| json!({"cron": "0 0 29 2 *", "task": {"payload": payload}});
    let first = change(&client, "PUT", path, "0", body(1)).await.expect(201)["version"].to_string();
    client.post("/schedules/mail/daily/pause", json!({})).await.expect(200);
    let second = change(&client, "PUT", path, &first, body(2)).await.expect(200)["version"].to_string();
    change(&client, "PUT", path, &first, body(3)).await.problem(409, "version_mismatch");
    assert_eq!(client.get(path).await.expect(200)["task"]["payload"], 2);
    client.header("If-Match", &first).send("DELETE", path, None).await.problem(400, "invalid_field");
    assert_eq!(client.send("DELETE", path, None).await.status, 204);
    change(&client, "PUT", path, &second, body(3)).await.problem(409, "version_mismatch");
    assert_eq!(client.get(path).await.status, 404);
    server.stop().await;
}

/// Goal: an older task that matches only since the dry run stays. One that has waited in its batch then is taken from
/// its queue, and one that was added to the batch later stays.
#[tokio::test]
async fn a_bound_is_a_set_of_tasks() {
    let server = Running::open().await;
    let client = server.client();
    let leased = client.create(json!({"command": "mail", "payload": 1})).await;
    client.post("/tasks/claim", json!({"commands": ["mail"], "leaseSeconds": 600})).await.expect(200);
    let after = |name: &str| json!({"command": "mail", "payload": 2, "dependsOn": [name]});
    let first = |name: &str| json!({"name": name, "command": name, "payload": 3});
    let batch = json!({"open": true, "tasks": [first("a"), first("b"), after("a")]});
    let batch = client.post("/batches", batch).await.expect(201);
    let purge = json!({"confirm": "mail"});
    let counted = run(&client, "/queues/mail/purge", with(purge.clone(), "dryRun", &json!(true))).await;
    let later = client.create(json!({"command": "clock", "payload": 0, "delaySeconds": 0.01})).await;
    client.until_state(&later, "READY").await;
    client.post(&format!("/tasks/{leased}/abandon"), json!({})).await.expect(200);
    let id = text(&batch, "batchId");
    client.post(&format!("/batches/{id}/tasks"), json!({"tasks": [after("b")]})).await.expect(200);
    crate::batches::work(&client, "a", &json!({})).await;
    harness::until("the counted task enters its queue", || client.depths("mail"), |depths| depths[0] == 2).await;

    let done = run(&client, "/queues/mail/purge", with(purge, "dryRunId", &counted["operationId"])).await;

    assert_eq!((numbers(&counted), numbers(&done)), ([1, 1, 0], [1, 1, 0]));
    assert_eq!((client.depths("mail").await[0], &client.task(&leased).await["state"]), (1, &json!("READY")));
    assert_eq!(client.task(&format!("{id}.3")).await["state"], "WAITING");
    server.stop().await;
}
