//! The fields with which a request chooses between two behaviours, and their defaults.

use harness::until;
use serde_json::{Value, json};

use crate::batches::{fail, show, work};
use crate::bulk::{ended, numbers};
use crate::client::{Client, text};
use crate::server::{Running, settings};
use crate::workflows::{claim, report, task, with};

/// Runs `check` without a field, with the `other` choice and with the `default`. It gets the fields to send, and
/// whether they are the other choice.
async fn under_each_choice(other: Value, default: Value, check: impl AsyncFn(&Client, &Value, bool)) {
    for (fields, is_other) in [(json!({}), false), (other, true), (default, false)] {
        let server = Running::open().await;
        check(&server.client(), &fields, is_other).await;
        server.stop().await;
    }
}

async fn dead_letter(client: &Client, fields: Value) -> String {
    let id = client.create(with(json!({"command": "mail", "payload": 1, "maxAttempts": 1}), &fields)).await;
    report(client, &claim(client, "mail").await, "nack", json!({})).await.expect(200);
    id
}

#[tokio::test]
async fn a_new_payload_keeps_or_clears_the_saved_steps() {
    under_each_choice(json!({"savedState": "keep"}), json!({"savedState": "clear"}), async |client, fields, keeps| {
        let id = client.create(task("mail")).await;
        let leased = claim(client, "mail").await;
        report(client, &leased, "save", json!({"state": {"charge": 1}})).await.expect(200);
        report(client, &leased, "abandon", json!({})).await.expect(200);

        let body = with(json!({"payload": "corrected"}), fields).to_string();
        let edited = client.send("PATCH", &format!("/v1/codeq/tasks/{id}"), Some(body.as_bytes())).await.expect(200);

        assert_eq!(claim(client, "mail").await["savedState"].is_object(), keeps, "{fields}");
        assert_eq!(edited["warnings"].is_array(), *fields == json!({}), "{edited}");
    })
    .await;
}

#[tokio::test]
async fn a_redrive_in_a_batch_repeats_or_keeps_what_has_followed() {
    under_each_choice(json!({"onRedrive": "keep"}), json!({"onRedrive": "repeat"}), async |client, fields, keeps| {
        let after = |rule: &str| with(task(rule), &json!({"dependsOn": ["a"], "ifFailed": rule}));
        let tasks = [with(task("a"), &json!({"name": "a"})), after("run"), after("cancel"), after("wait")];
        let batch = with(json!({"tasks": tasks, "callbacks": {"ended": task("ended")}}), fields);
        let batch = client.post("/batches", batch).await.expect(201);
        let failed = fail(client, "a").await;
        for queue in ["run", "ended"] {
            work(client, queue, &json!({})).await;
        }

        client.post(&format!("/tasks/{failed}/redrive"), json!({})).await.expect(200);

        for queue in if keeps { &["a", "wait"][..] } else { &["a", "wait", "run", "cancel", "ended"] } {
            work(client, queue, &json!({})).await;
        }
        let state = if keeps { "FAILED" } else { "SUCCEEDED" };
        until("the batch ends", || show(client, &batch, ""), |shown| shown["state"] == state).await;
        for queue in ["run", "cancel", "ended"] {
            assert_eq!(client.depths(queue).await, [0; 4], "{queue} with {fields}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_rerun_starts_a_cancelled_dependent_in_a_batch_that_keeps_its_runs() {
    let server = Running::open().await;
    let client = server.client();
    let second = with(task("b"), &json!({"dependsOn": ["a"], "ifFailed": "cancel"}));
    let tasks = [with(task("a"), &json!({"name": "a"})), second];
    let batch = client.post("/batches", json!({"tasks": tasks, "onRedrive": "keep"})).await.expect(201);
    fail(&client, "a").await;

    client.post(&format!("/batches/{}/rerun", text(&batch, "batchId")), json!({"task": "a"})).await.expect(200);

    for queue in ["a", "b"] {
        work(&client, queue, &json!({})).await;
    }
    until("the batch succeeds", || show(&client, &batch, ""), |shown| shown["state"] == "SUCCEEDED").await;
    server.stop().await;
}

#[tokio::test]
async fn a_bulk_redrive_waits_for_room_or_skips() {
    under_each_choice(json!({"whenFull": "refuse"}), json!({"whenFull": "wait"}), async |client, fields, skips| {
        for _ in 0..3 {
            dead_letter(client, json!({})).await;
        }
        client.change_policy("mail", json!({"limits": {"maxPending": 1}})).await;

        let operation = client.post("/dlq/redrive", fields.clone()).await.expect(202);

        for _ in 0..if skips { 0 } else { 3 } {
            work(client, "mail", &json!({})).await;
        }
        assert_eq!(numbers(&ended(client, &operation).await), if skips { [3, 1, 2] } else { [3, 3, 0] }, "{fields}");
    })
    .await;
}

#[tokio::test]
async fn a_batch_waits_for_room_or_is_refused() {
    under_each_choice(json!({"whenFull": "refuse"}), json!({"whenFull": "wait"}), async |client, fields, refuses| {
        client.change_policy("mail", json!({"limits": {"maxPending": 1}})).await;
        let batch = client.post("/batches", json!({"tasks": [task("mail"), task("root")], "open": true})).await;
        let (batch, more) = (batch.expect(201), with(json!({"tasks": [task("mail")]}), fields));

        let created = client.post("/batches", more.clone()).await;
        let added = client.post(&format!("/batches/{}/tasks", text(&batch, "batchId")), more.clone()).await;
        let spawned = report(client, &claim(client, "root").await, "children", more).await;

        let expected = if refuses { [429; 3] } else { [201, 200, 200] };
        assert_eq!([created.status, added.status, spawned.status], expected, "{fields}");
    })
    .await;
}

#[tokio::test]
async fn a_forced_redrive_ignores_unique_keys_and_the_size_limit() {
    under_each_choice(json!({"force": true}), json!({"force": false}), async |client, fields, is_forced| {
        let unique = json!({"idempotencyKey": "k", "idempotencyMode": "untilEnded"});
        let held = dead_letter(client, unique.clone()).await;
        let large = dead_letter(client, json!({"payload": "x".repeat(100)})).await;
        client.create(with(task("mail"), &unique)).await;
        client.change_policy("mail", json!({"limits": {"maxPayloadBytes": 10}})).await;

        for id in [held, large] {
            let answer = client.post(&format!("/tasks/{id}/redrive"), fields.clone()).await;
            assert_eq!(answer.status == 200, is_forced, "{fields}: {}", answer.text());
        }
    })
    .await;
}

/// Goal: the tasks run also while the cancelled batch still waits for a worker, and so would cancel them again.
#[tokio::test]
async fn a_forced_redrive_runs_the_tasks_of_a_cancelled_batch() {
    under_each_choice(json!({"force": true}), json!({"force": false}), async |client, fields, is_forced| {
        let last = with(task("dead"), &json!({"maxAttempts": 1}));
        let batch = client.post("/batches", json!({"tasks": [task("mail"), last, task("slow")]})).await.expect(201);
        let failed = fail(client, "mail").await;
        report(client, &claim(client, "dead").await, "nack", json!({})).await.expect(200);
        claim(client, "slow").await;
        client.post(&format!("/batches/{}/cancel", text(&batch, "batchId")), json!({})).await.expect(200);

        let single = client.post(&format!("/tasks/{failed}/redrive"), fields.clone()).await;
        let bulk = ended(client, &client.post("/dlq/redrive", fields.clone()).await.expect(202)).await;

        assert_eq!((single.status, numbers(&bulk)), if is_forced { (200, [1, 1, 0]) } else { (409, [1, 0, 1]) });
        for queue in ["mail", "dead"].into_iter().filter(|_| is_forced) {
            assert_eq!(work(client, queue, &json!({})).await["batchId"], batch["batchId"]);
        }
    })
    .await;
}

#[tokio::test]
async fn a_second_cancellation_ends_the_tasks_of_a_forced_redrive() {
    let server = Running::start(settings()).await;
    let client = &server.client();
    let batch = client.post("/batches", json!({"tasks": [task("mail")]})).await.expect(201);
    let (failed, cancel) = (fail(client, "mail").await, format!("/batches/{}/cancel", text(&batch, "batchId")));
    client.post(&cancel, json!({})).await.expect(200);
    client.post(&cancel, json!({})).await.expect(200);
    assert_eq!(client.get("/v1/codeq/operations").await.expect(200)["operations"], json!([]));

    client.post(&format!("/tasks/{failed}/redrive"), json!({"force": true})).await.expect(200);
    client.post(&cancel, json!({})).await.expect(200);

    let task = || async { client.get(&format!("/v1/codeq/tasks/{failed}")).await.expect(200) };
    until("the task is cancelled", task, |task| task["state"] == "CANCELLED").await;
    server.stop().await;
}

async fn set_daily(client: &Client, start: &str, fields: &Value) -> Value {
    let body = with(json!({"intervalSeconds": 86_400, "startAt": start, "task": {"payload": 1}}), fields).to_string();
    let answer = client.send("PUT", "/v1/codeq/schedules/mail/daily", Some(body.as_bytes())).await;
    serde_json::from_str(&answer.text()).expect("it is JSON")
}

#[tokio::test]
async fn an_interval_counts_from_its_start() {
    let server = Running::open().await;
    let (client, start) = (server.client(), "2100-01-01T14:23:11");
    for fields in [json!({}), json!({"countsFromStart": true})] {
        let schedule = set_daily(&client, &format!("{start}Z"), &fields).await;
        assert!(text(&schedule["nextRuns"][0], "at").starts_with(start), "{fields}: {schedule}");
    }

    for interval in [json!({}), json!({"intervalSeconds": null, "cron": "@every 24h"})] {
        let fields = with(json!({"countsFromStart": false}), &interval);
        let refused = set_daily(&client, &format!("{start}Z"), &fields).await;
        assert_eq!((text(&refused, "code"), text(&refused, "field")), ("invalid_schedule", "countsFromStart"));
    }
    server.stop().await;
}

#[tokio::test]
async fn a_schedule_that_is_set_with_the_present_as_its_start_keeps_its_next_run() {
    let server = Running::open().await;
    let client = server.client();
    let ago = |ms| String::from_utf8(api::time::format(crate::client::now() - ms).into()).expect("it is text");
    let first = set_daily(&client, &ago(60_000), &json!({})).await;

    let second = set_daily(&client, &ago(1_000), &json!({})).await;

    assert_eq!(text(&second["nextRuns"][0], "at"), text(&first["nextRuns"][0], "at"));
    assert_eq!(second["warnings"][0]["field"], "startAt");
    server.stop().await;
}
