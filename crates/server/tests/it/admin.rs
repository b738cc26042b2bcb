//! Routes for administrators that only codeQ's scripts need.

use serde_json::json;

use crate::client::text;
use crate::server::{Running, settings, settings_with_clock};

/// Goal: the depths of all queues have codeQ's names. Empty ones are left out, and queues that differ only in case are
/// added up.
#[tokio::test]
async fn depths_are_listed_under_codeqs_names() {
    let server = Running::start(settings()).await;
    let client = server.client();
    for task in [
        json!({"command": "mail", "payload": 1}),
        json!({"command": "Mail", "payload": 2}),
        json!({"command": "mail", "payload": 3, "priority": 7}),
        json!({"command": "mail", "payload": 4, "delaySeconds": 60}),
        json!({"command": "print", "payload": 5}),
    ] {
        client.create(task).await;
    }
    client.post("/tasks/claim", json!({"commands": ["print"]})).await.expect(200);
    let who = client.get("/v1/codeq/whoami").await.expect(200);
    let tenant = text(&who, "tenantId");
    let depths = client.get("/v1/codeq/admin/queues?consistency=linearizable").await.expect(200);
    let expected = json!({
        format!("codeq:q:mail:{tenant}:pending:0"): 2,
        format!("codeq:q:mail:{tenant}:pending:7"): 1,
        format!("codeq:q:mail:{tenant}:delayed"): 1,
        format!("codeq:q:print:{tenant}:inprog"): 1,
    });
    assert_eq!(depths, expected);
    server.stop().await;
}

/// Goal: a cleanup deletes the ended tasks whose retention time is over at the given time, the oldest first, and no
/// others. Their idempotency keys are available again.
#[tokio::test]
async fn ended_tasks_are_deleted_early() {
    let server = Running::start(settings()).await;
    let client = server.client();
    let path = "/admin/tasks/cleanup?consistency=linearizable";
    let mut ended = Vec::new();
    for (result, key) in [
        (json!({"status": "COMPLETED", "result": 1}), None),
        (json!({"status": "COMPLETED", "result": 2}), Some("once")),
        (json!({"status": "FAILED", "error": "no"}), None),
    ] {
        let id = client.create(json!({"command": "mail", "payload": 1, "idempotencyKey": key})).await;
        client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
        client.post(&format!("/tasks/{id}/result"), result).await.expect(200);
        ended.push(id);
    }
    let live = client.create(json!({"command": "mail", "payload": 1})).await;

    let now = client.post(path, json!({})).await.expect(200);
    assert_eq!((&now["deleted"], &now["limit"]), (&json!(0), &json!(0)), "their retention time is not over: {now}");
    let later = "2999-01-01T00:00:00+01:00";
    let first = client.post(path, json!({"limit": 1, "before": later})).await.expect(200);
    assert_eq!(first, json!({"deleted": 1, "before": later, "limit": 1}));
    assert_eq!(client.get(&format!("/v1/codeq/tasks/{}", ended[0])).await.status, 404);
    assert_eq!(client.task(&ended[1]).await["state"], "COMPLETED");
    let rest = client.post(path, json!({"limit": -1, "before": later})).await.expect(200);
    assert_eq!((&rest["deleted"], &rest["limit"]), (&json!(2), &json!(-1)));
    for id in &ended {
        assert_eq!(client.get(&format!("/v1/codeq/tasks/{id}")).await.status, 404);
    }
    assert_eq!(client.task(&live).await["state"], "READY");
    let again = client.create(json!({"command": "mail", "payload": 2, "idempotencyKey": "once"})).await;
    assert_ne!(again, ended[1]);

    let refused = client.post(path, json!({"before": "tomorrow"})).await.expect(400);
    assert_eq!(refused["error"], "invalid 'before' (use RFC3339)");
    server.stop().await;
}

/// Goal: a cleanup leaves a task for the retention and the window that its queue had, also after that policy is gone.
#[tokio::test]
async fn a_cleanup_follows_the_times_of_each_task() {
    const DAY: u64 = 86_400;
    let (settings, clock) = settings_with_clock();
    let server = Running::start(settings).await;
    let client = server.client();
    client.change_policy("pay", json!({"retentionSeconds": 90 * DAY, "idempotencyWindowSeconds": 30 * DAY})).await;
    for key in [Some("order-1"), None] {
        let id = client.create(json!({"command": "pay", "payload": 1, "idempotencyKey": key})).await;
        client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
    }
    client.change_policy("pay", json!({"retentionSeconds": 60, "idempotencyWindowSeconds": 60})).await;
    clock.advance(base::Millis(8_000 * DAY));
    let deleted = async |body| client.post("/admin/tasks/cleanup", body).await.expect(200)["deleted"].clone();
    assert_eq!(deleted(json!({})).await, 0);
    assert_eq!(deleted(json!({"olderThanSeconds": 3_600})).await, 1);
    assert_eq!(deleted(json!({"before": "2200-01-01T00:00:00Z"})).await, 1);
    server.stop().await;
}

/// Goal: the requests of a cleanup by age count each task once, and leave the tasks that end after the first request.
#[tokio::test]
async fn a_cleanup_by_age_continues_at_its_cursor() {
    const PATH: &str = "/admin/tasks/cleanup";
    let (mut two, clock) = settings_with_clock();
    two.node.shards = 2;
    let server = Running::start(two).await;
    let client = server.client();
    let end = async |command: &str, key: Option<&str>| {
        let id = client.create(json!({"command": command, "payload": 1, "idempotencyKey": key})).await;
        client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
    };
    for command in ["mail", "print", "sms"] {
        end(command, Some("once")).await;
        end(command, None).await;
    }
    for body in [json!({"olderThanSeconds": -1}), json!({"dead": false}), json!({"olderThanSeconds": 0, "before": ""})]
    {
        client.post(PATH, body).await.problem(400, "invalid_field");
    }
    client.post(PATH, json!({"olderThanSeconds": 0, "cursor": "00"})).await.problem(400, "invalid_cursor");

    let first = client.post(PATH, json!({"olderThanSeconds": 0, "limit": 4})).await.expect(200);
    clock.advance(base::Millis(1_000));
    end("mail", None).await;
    let rest =
        client.post(PATH, json!({"olderThanSeconds": 0, "cursor": text(&first, "nextCursor")})).await.expect(200);
    let sum = |name: &str| first[name].as_u64().unwrap() + rest[name].as_u64().unwrap();
    assert_eq!((sum("deleted"), sum("kept"), rest.get("nextCursor")), (3, 3, None));
    for deleted in [4, 0] {
        let all = client.post(PATH, json!({"olderThanSeconds": 0, "keyed": true})).await.expect(200);
        assert!(all["deleted"] == deleted && all["kept"] == 0, "{all}");
    }
    server.stop().await;
}
