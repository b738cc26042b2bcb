//! Schedules, set through the API and run by the server.

use base::Millis;
use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, Response};
use crate::server::{Running, settings, settings_in, settings_with_tokens};

const SCHEDULES: &str = "/v1/codeq/schedules";

async fn put(client: &Client, name: &str, body: &Value) -> Response {
    client.send("PUT", &format!("{SCHEDULES}/{name}"), Some(body.to_string().as_bytes())).await
}

async fn get(client: &Client, name: &str) -> Value {
    client.get(&format!("{SCHEDULES}/{name}")).await.expect(200)
}

async fn claim(client: &Client) -> Value {
    client.post("/tasks/claim", json!({"commands": ["report"], "waitSeconds": 30})).await.expect(200)
}

/// Goal: the server creates one task for each run, with the time of the run, and shows both.
#[tokio::test]
async fn each_run_creates_a_task() {
    let own = settings();
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    let body = json!({"intervalSeconds": 3600, "timeZone": "Asia/Tokyo", "task": {"payload": {"n": 1}, "priority": 7}});
    let schedule = put(&client, "report/hourly", &body).await.expect(201);
    assert_eq!((&schedule["task"], &schedule["missed"], &schedule["runs"]), (&body["task"], &json!("once"), &json!(0)));
    let runs = schedule["nextRuns"].as_array().expect("a list").clone();
    assert_eq!(runs.len(), 5);
    assert!(runs[0]["at"].as_str().expect("a time").ends_with(":00:00.000Z"));
    assert!(runs[0]["local"].as_str().expect("a time").ends_with(":00:00+09:00"));
    for run in &runs[..2] {
        clock.advance(Millis(3_600_000));
        let task = claim(&client).await;
        assert_eq!((&task["scheduleId"], &task["scheduledFor"]), (&json!("hourly"), &run["at"]));
        assert_eq!((&task["payload"], &task["priority"]), (&json!({"n": 1}), &json!(7)));
        assert_eq!(get(&client, "report/hourly").await["lastRun"]["taskId"], task["id"]);
        // Otherwise its lease expires within the next hour, and the next claim can return it again.
        let result = format!("/tasks/{}/result", task["id"].as_str().expect("an id"));
        client.post(&result, json!({"status": "COMPLETED", "leaseToken": task["leaseToken"]})).await.expect(200);
    }
    let schedule = get(&client, "report/hourly").await;
    assert_eq!((&schedule["runs"], &schedule["nextRuns"][0]), (&json!(2), &runs[2]));
    assert_eq!(client.get("/v1/codeq/queues/report").await.expect(200)["enqueuedTotal"], 2);
    client.create(json!({"command": "report", "payload": 2})).await;
    for (name, count) in [("hourly", 2), ("other", 0)] {
        let path = format!("/v1/codeq/tasks?command=report&scheduleId={name}&consistency=linearizable");
        assert_eq!(client.get(&path).await.expect(200)["tasks"].as_array().map(Vec::len), Some(count), "{name}");
    }
    server.stop().await;
}

/// Goal: each run starts a batch, also one on request, and runs are skipped until the last one's children have ended.
#[tokio::test]
async fn a_schedule_starts_batches() {
    let own = settings();
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    let report = async |task: &Value, route: &str, mut body: Value| {
        body["leaseToken"] = task["leaseToken"].clone();
        client.post(&format!("/tasks/{}/{route}", task["id"].as_str().expect("an id")), body).await.expect(200)
    };
    let body = json!({"intervalSeconds": 86_400, "overlap": "skip", "batch": true, "task": {"payload": 1}});
    let schedule = put(&client, "report/x", &body).await.expect(201);
    assert_eq!(schedule["batch"], true);
    let [first, second, third] = [0, 1, 2].map(|run| schedule["nextRuns"][run]["at"].clone());

    clock.advance(Millis(86_400_000));
    let task = claim(&client).await;
    assert_eq!((&task["scheduleId"], &task["scheduledFor"]), (&json!("x"), &first));
    let batch = report(&task, "children", json!({"tasks": [{"command": "report", "payload": 2}]})).await;
    assert_eq!((&batch["batchId"], &batch["name"]), (&task["batchId"], &json!("x")));
    report(&task, "result", json!({"status": "COMPLETED"})).await;
    clock.advance(Millis(86_400_000));
    until("a skipped run", || get(&client, "report/x"), |schedule| schedule["lastSkipped"]["to"] == second).await;
    report(&claim(&client).await, "result", json!({"status": "COMPLETED"})).await;
    clock.advance(Millis(86_400_000));
    assert_eq!(claim(&client).await["scheduledFor"], third);

    let extra = client.post("/schedules/report/x/run", json!({})).await.expect(202);
    assert!(extra["batchId"].is_string() && extra["batchId"] != batch["batchId"], "{extra}");
    assert_eq!(claim(&client).await["batchId"], extra["batchId"]);
    server.stop().await;
}

/// Goal: a schedule runs from its start to its end, and skips a run while the task of the last one has not ended.
#[tokio::test]
async fn a_schedule_has_a_period_and_can_avoid_overlaps() {
    let own = settings();
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    let mut body = json!({"cron": "CRON_TZ=Asia/Tokyo 0/30 * * * Sunday-Saturday", "task": {"payload": 1}});
    let schedule = put(&client, "report/x", &body).await.expect(201);
    assert_eq!((&schedule["cron"], &schedule["timeZone"]), (&json!("0-59/30 * * * SUN-SAT"), &json!("Asia/Tokyo")));
    let [_, first, second, last, _] = [0, 1, 2, 3, 4].map(|run| schedule["nextRuns"][run]["at"].clone());
    (body["startAt"], body["endAt"], body["overlap"]) = (first.clone(), last.clone(), json!("skip"));
    let schedule = put(&client, "report/x", &body).await.expect(200);
    assert_eq!((&schedule["nextRuns"][0]["at"], &schedule["nextRuns"][3]), (&first, &Value::Null));
    assert_eq!((&schedule["startAt"], &schedule["endAt"], &schedule["overlap"]), (&first, &last, &json!("skip")));
    let until_shown = async |pointer: &str, time: &Value| {
        until(pointer, || get(&client, "report/x"), |schedule| schedule.pointer(pointer) == Some(time)).await;
    };

    clock.advance(Millis(3_600_000));
    until_shown("/lastRun/at", &first).await;
    clock.advance(Millis(1_800_000));
    until_shown("/lastSkipped/to", &second).await;
    let task = claim(&client).await;
    let result = format!("/tasks/{}/result", task["id"].as_str().expect("an id"));
    client.post(&result, json!({"status": "COMPLETED", "leaseToken": task["leaseToken"]})).await.expect(200);
    clock.advance(Millis(7_200_000));
    assert_eq!(claim(&client).await["scheduledFor"], last);
    let schedule = get(&client, "report/x").await;
    assert_eq!((&schedule["runs"], &schedule["nextRuns"]), (&json!(2), &json!([])));
    server.stop().await;
}

/// Goal: after a reset of the time, schedules continue that a wrong clock has moved ahead, or past their end.
#[tokio::test]
async fn a_reset_of_the_time_brings_schedules_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let next = async |client: &Client, name: &str| get(client, name).await["nextRuns"][0]["at"].clone();
    let server = Running::start(settings_in(directory.path())).await;
    let mut body = json!({"cron": "0 0 1 1 *", "task": {"payload": 1}});
    let first = put(&server.client(), "report/open", &body).await.expect(201)["nextRuns"][0]["at"].clone();
    body["endAt"] = first.clone();
    put(&server.client(), "report/ending", &body).await.expect(201);
    server.stop().await;

    let ahead = settings_in(directory.path());
    ahead.node.clock.advance(Millis::from_secs(800 * 24 * 3600));
    let server = Running::start(ahead).await;
    let client = server.client();
    for name in ["report/open", "report/ending"] {
        until("the run", || get(&client, name), |schedule| schedule["runs"] == 1).await;
    }
    server.stop().await;

    let server = Running::start(settings_in(directory.path())).await;
    let client = server.client();
    client.send("POST", "/cluster/time/reset", None).await.expect(200);
    for name in ["report/open", "report/ending"] {
        until("the next run", || next(&client, name), |at| *at == first).await;
    }
    server.stop().await;
}

/// Goal: schedules are changed, paused, run, listed and deleted, and survive a restart. The same request again changes
/// nothing.
#[tokio::test]
async fn schedules_are_managed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let server = Running::start(settings_in(&path)).await;
    let client = server.client();
    client.get(&format!("{SCHEDULES}/report/nightly")).await.problem(404, "schedule_not_found");
    let body = json!({"cron": "30 2 * * *", "timeZone": "Europe/Berlin", "missed": "all", "task": {"payload": 1}});
    let first = put(&client, "report/nightly", &body).await.expect(201);
    assert_eq!(put(&client, "report/nightly", &body).await.expect(200)["updatedAt"], first["updatedAt"]);
    put(&client, "mail/nightly", &body).await.expect(201);

    let page = client.get(&format!("{SCHEDULES}?limit=1")).await.expect(200);
    assert_eq!(page["schedules"][0]["command"], "mail");
    let cursor = page["nextCursor"].as_str().expect("there is more");
    let page = client.get(&format!("{SCHEDULES}?limit=1&cursor={cursor}")).await.expect(200);
    assert_eq!((&page["schedules"][0]["command"], page.get("nextCursor")), (&json!("report"), None));
    let page = client.get(&format!("{SCHEDULES}?command=report")).await.expect(200);
    assert_eq!(page["schedules"].as_array().map(Vec::len), Some(1));

    let paused = client.post("/schedules/report/nightly/pause", json!({})).await.expect(200);
    assert_eq!((&paused["paused"], &paused["nextRuns"]), (&json!(true), &json!([])));
    server.stop().await;
    let server = Running::start(settings_in(&path)).await;
    let client = server.client();
    assert_eq!(get(&client, "report/nightly").await, paused);

    // A repeated request with the same key returns the same task.
    let keyed = client.header("Idempotency-Key", "once");
    let task = keyed.post("/schedules/report/nightly/run", json!({})).await.expect(202);
    assert_eq!((&task["scheduleId"], task.get("scheduledFor")), (&json!("nightly"), None));
    assert_eq!(keyed.post("/schedules/report/nightly/run", json!({})).await.expect(202)["id"], task["id"]);
    let resumed = client.post("/schedules/report/nightly/resume", json!({})).await.expect(200);
    assert_eq!(resumed["nextRuns"].as_array().map(Vec::len), Some(5));
    for _ in 0..2 {
        assert_eq!(client.send("DELETE", &format!("{SCHEDULES}/report/nightly"), None).await.status, 204);
    }
    client.post("/schedules/report/nightly/run", json!({})).await.problem(404, "schedule_not_found");
    server.stop().await;
}

/// Goal: an invalid schedule gets an error with its field, and nothing is stored.
#[tokio::test]
async fn impossible_schedules_are_refused() {
    let server = Running::open().await;
    let client = server.client();
    let task = json!({"payload": 1});
    for (body, code, field) in [
        (json!({"cron": "0 0 30 2 *", "task": task}), "invalid_schedule", "cron"),
        (json!({"cron": "every day", "task": task}), "invalid_schedule", "cron"),
        (json!({"cron": "0 0 * * *", "timeZone": "Mars", "task": task}), "invalid_schedule", "timeZone"),
        (json!({"intervalSeconds": 0, "task": task}), "invalid_schedule", "intervalSeconds"),
        (json!({"intervalSeconds": 60, "missed": "some", "task": task}), "invalid_schedule", "missed"),
        (json!({"intervalSeconds": 60, "overlap": "wait", "task": task}), "invalid_schedule", "overlap"),
        (json!({"intervalSeconds": 60, "startAt": "tomorrow", "task": task}), "invalid_schedule", "startAt"),
        (json!({"cron": "TZ=UTC @daily", "timeZone": "Asia/Tokyo", "task": task}), "invalid_schedule", "timeZone"),
        (json!({"cron": "@every 1m", "intervalSeconds": 60, "task": task}), "invalid_schedule", "cron"),
        (json!({"task": task}), "invalid_schedule", "cron"),
        (json!({"intervalSeconds": 60}), "invalid_body", "task"),
        (json!({"intervalSeconds": 60, "task": {}}), "invalid_body", "task.payload"),
        (json!({"intervalSeconds": 60, "task": 7}), "invalid_body", "task"),
        (json!({"intervalSeconds": 60, "task": {"payload": 1, "command": "b"}}), "invalid_schedule", "task.command"),
        (json!({"intervalSeconds": 60, "task": {"payload": 1, "delaySeconds": 5}}), "invalid_schedule", "task.runAt"),
        (
            json!({"intervalSeconds": 60, "task": {"payload": 1, "expiresAt": "2099-01-01T00:00:00Z"}}),
            "invalid_schedule",
            "task.expiresAt",
        ),
        (json!({"intervalSeconds": 60, "task": {"payload": "x".repeat(17 << 10)}}), "payload_too_large", "task"),
        (json!({"intervalSeconds": 60, "colour": 1, "task": task}), "invalid_field", "colour"),
    ] {
        let response = put(&client, "report/x", &body).await;
        let problem: Value = serde_json::from_slice(&response.body).expect("a problem");
        assert_eq!((&problem["code"], &problem["field"]), (&json!(code), &json!(field)), "{body}");
    }
    put(&client, "report/a%20b", &json!({"intervalSeconds": 60, "task": task})).await.problem(400, "invalid_schedule");
    assert_eq!(client.get(SCHEDULES).await.expect(200)["schedules"], json!([]));
    server.stop().await;
}

/// Goal: a worker's token cannot change schedules.
#[tokio::test]
async fn only_producers_change_schedules() {
    let producer = r#"{"token": "p", "subject": "maker", "raw": {"tenantId": "acme"}}"#;
    let worker = r#"{"token": "w", "subject": "w1", "eventTypes": ["*"], "scopes": ["codeq:claim"],
        "raw": {"tenantId": "acme"}}"#;
    let server = Running::start(settings_with_tokens(Some(producer), Some(worker))).await;
    let body = json!({"intervalSeconds": 60, "task": {"payload": 1}});
    let [producer, worker] =
        ["p", "w"].map(|token| server.client().header("Authorization", &format!("Bearer {token}")));
    assert!(matches!(put(&worker, "report/x", &body).await.status, 401 | 403));
    put(&producer, "report/x", &body).await.expect(201);
    server.stop().await;
}

/// Goal: a schedule whose task its queue refuses is not stored. If the queue's limit comes later, the schedule and a
/// metric show that until the limit is gone.
#[tokio::test]
async fn a_blocked_schedule_shows_its_reason() {
    let own = settings();
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    let until_blocked = |count| client.until_metric("codeq_schedules_blocked", count);
    let body = json!({"intervalSeconds": 3600, "task": {"payload": "more than ten bytes"}});
    assert_eq!(put(&client, "report/hourly", &body).await.expect(201).get("blocked"), None);
    let topic = "/v1/codeq/admin/topics/report";
    client.send("PATCH", topic, Some(br#"{"limits": {"maxPayloadBytes": 10}}"#)).await.expect(201);
    assert_eq!(put(&client, "report/other", &body).await.problem(413, "payload_too_large")["field"], "task.payload");
    assert_eq!(get(&client, "report/hourly").await["blocked"]["code"], "payload_too_large");
    clock.advance(Millis(3_600_000));
    until_blocked(1.0).await;

    client.send("PATCH", topic, Some(br#"{"limits": null}"#)).await.expect(200);
    assert_eq!(claim(&client).await["scheduleId"], "hourly");
    assert_eq!(get(&client, "report/hourly").await.get("blocked"), None);
    until_blocked(0.0).await;
    server.stop().await;
}

/// Goal: a tenant has more than 1,000 schedules, the pages of the list have them all, and each creates its task.
#[tokio::test]
async fn a_tenant_has_many_schedules() {
    const COUNT: usize = 1_050;
    let own = settings();
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    let mut body = json!({"intervalSeconds": 3600, "task": {"payload": 1}});
    let slot = put(&client, "report/0", &body).await.expect(201)["nextRuns"][1]["at"].clone();
    client.send("DELETE", &format!("{SCHEDULES}/report/0"), None).await;
    body["startAt"] = slot;
    for number in 0..COUNT {
        put(&client, &format!("report/{number}"), &body).await.expect(201);
    }
    let (mut listed, mut query) = (0, Some(String::new()));
    while let Some(cursor) = query {
        let page = client.get(&format!("{SCHEDULES}?limit=100{cursor}")).await.expect(200);
        listed += page["schedules"].as_array().expect("a list").len();
        query = page["nextCursor"].as_str().map(|cursor| format!("&cursor={cursor}"));
    }
    assert_eq!(listed, COUNT);
    clock.advance(Millis(2 * 3_600_000));
    claim(&client).await;
    let created = async || client.get("/v1/codeq/queues/report").await.expect(200)["enqueuedTotal"].as_u64();
    until("each schedule has run", created, |created| *created >= Some(COUNT as u64)).await;
    server.stop().await;
}

/// Goal: a declared interval counts from its start, also if no multiple since 1970 lies before its end.
#[tokio::test]
async fn a_declared_interval_counts_from_its_start() {
    let server = Running::open().await;
    let client = server.client();
    let start = "2100-02-01T09:00:00.000Z";
    let schedule = json!({
        "command": "report", "name": "x", "intervalSeconds": 86_400, "startAt": start, "endAt": start,
        "task": {"payload": 1},
    });
    let body = json!({"schedules": [schedule]}).to_string();
    for _ in 0..2 {
        let answer = client.send("PUT", "/v1/codeq/schedule-owners/shop", Some(body.as_bytes())).await.expect(200);
        assert_eq!(answer.get("warnings"), None);
        let stored = get(&client, "report/x").await;
        assert_eq!((&stored["nextRuns"][0]["at"], &stored["countsFromStart"]), (&json!(start), &json!(true)));
    }
    server.stop().await;
}
