//! Lists of schedules that an owner declares.

use base::Millis;
use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::server::{Running, settings, settings_in};

fn schedule(queue: &str, payload: u32) -> Value {
    json!({"command": queue, "name": "x", "cron": "0 0 29 2 *", "task": {"payload": payload}})
}

async fn put(client: &Client, path: &str, body: &str) -> Response {
    client.send("PUT", &format!("/v1/codeq/{path}"), Some(body.as_bytes())).await
}

async fn send(client: &Client, owner: &str, list: &[Value]) -> Response {
    put(client, &format!("schedule-owners/{owner}"), &json!({"schedules": list}).to_string()).await
}

/// Returns whether the list is in effect.
async fn declare(client: &Client, owner: &str, list: &[Value]) -> bool {
    let answer = send(client, owner, list).await.expect(200);
    assert_eq!((text(&answer, "owner"), &answer["renewAfterSeconds"]), (owner, &json!(30)));
    answer["inEffect"].as_bool().expect("a boolean")
}

/// Returns the queue, the payload and the owner of each schedule.
async fn listed(client: &Client) -> Vec<String> {
    let page = client.get("/v1/codeq/schedules").await.expect(200);
    let line = |one: &Value| {
        format!("{} {} {}", text(one, "command"), one["task"]["payload"], one["owner"].as_str().unwrap_or("-"))
    };
    page["schedules"].as_array().expect("a list").iter().map(line).collect()
}

/// Goal: a deployment and its rollback reach all shards, and leave an unchanged schedule alone.
#[tokio::test]
async fn the_latest_list_holds_until_a_rollback() {
    let mut own = settings();
    own.node.shards = 4;
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    let mut old = ["a", "b", "c", "d"].map(|queue| schedule(queue, 1));
    assert!(declare(&client, "shop", &old).await);
    let unchanged = client.get("/v1/codeq/schedules/a/x").await.expect(200);
    client.post("/schedules/b/x/pause", json!({})).await.expect(200);

    assert!(declare(&client, "shop", &[schedule("a", 1), schedule("b", 2), schedule("e", 2)]).await);
    old.reverse();
    (old[3]["task"]["payload"], old[3]["missed"]) = (json!(1.0), json!("once"));
    assert!(!declare(&client, "shop", &old).await, "another order and spelling make no new list");
    assert_eq!(listed(&client).await, ["a 1 shop", "b 2 shop", "e 2 shop"]);

    clock.advance(Millis(120_000));
    assert!(declare(&client, "shop", &old).await);
    assert_eq!(listed(&client).await, ["a 1 shop", "b 1 shop", "c 1 shop", "d 1 shop"]);
    assert_eq!(client.get("/v1/codeq/schedules/a/x").await.expect(200), unchanged);
    assert_eq!(client.get("/v1/codeq/schedules/b/x").await.expect(200)["paused"], true);
    server.stop().await;
}

#[tokio::test]
async fn a_repeat_repairs_the_list_but_takes_nothing_from_another_owner() {
    let server = Running::open().await;
    let client = server.client();
    let single = r#"{"cron": "@yearly", "task": {"payload": 9}}"#;
    for path in ["schedules/a/x", "schedules/z/x"] {
        put(&client, path, single).await.expect(201);
    }
    let list = ["a", "b", "c"].map(|queue| schedule(queue, 1));
    assert!(declare(&client, "shop", &list).await);
    let edited = put(&client, "schedules/a/x", single).await.expect(200);
    assert_eq!(edited["owner"], "shop");
    assert!(text(&edited["warnings"][0], "detail").starts_with("shop declares this schedule"), "{edited}");
    assert_eq!(put(&client, "schedules/z/x", single).await.expect(200).get("warnings"), None);
    assert_eq!(client.send("DELETE", "/v1/codeq/schedules/b/x", None).await.status, 204);
    assert!(declare(&client, "billing", &[schedule("c", 2)]).await);

    assert!(declare(&client, "shop", &list).await);
    assert_eq!(listed(&client).await, ["a 1 shop", "b 1 shop", "c 2 billing", "z 9 -"]);
    assert!(declare(&client, "shop", &[]).await);
    assert_eq!(listed(&client).await, ["c 2 billing", "z 9 -"]);
    server.stop().await;
}

/// Goal: a refused list changes no schedule and supersedes no list. Repeats and deletions need no room.
#[tokio::test]
async fn a_refused_list_has_no_effect() {
    let server = Running::open().await;
    let client = server.client();
    let list = [schedule("a", 1)];
    assert!(declare(&client, "shop", &list).await);
    for (member, value, code, field) in [
        ("cron", "never", "invalid_schedule", "schedules[1].cron"),
        ("name", "", "invalid_schedule", "schedules[1].name"),
        ("command", "b", "invalid_schedule", "schedules[1].name"),
        ("colour", "red", "invalid_field", "schedules[1].colour"),
    ] {
        let mut wrong = schedule("c", 1);
        wrong[member] = json!(value);
        assert_eq!(send(&client, "shop", &[schedule("b", 1), wrong]).await.problem(400, code)["field"], field);
    }
    put(&client, "schedule-owners/shop", "{}").await.problem(400, "invalid_body");
    send(&client, "shop", &vec![json!({}); 1_001]).await.problem(400, "invalid_schedule");
    send(&client, &"x".repeat(129), &[]).await.problem(400, "invalid_schedule");
    server.node().set_memory(75 << 20, 100 << 20);
    send(&client, "shop", &[schedule("b", 1)]).await.problem(507, "no_space");

    assert_eq!(listed(&client).await, ["a 1 shop"]);
    assert!(declare(&client, "shop", &list).await);
    assert!(declare(&client, "shop", &[]).await);
    assert!(listed(&client).await.is_empty());
    server.stop().await;
}

/// Goal: the time until a rollback begins again in a new term, and a backup has the owners with their lists.
#[tokio::test]
async fn the_decision_survives_an_outage_and_a_restore() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let old = [schedule("a", 1)];
    assert!(declare(&server.client(), "shop", &old).await);
    assert!(declare(&server.client(), "shop", &[schedule("b", 2)]).await);
    server.stop().await;

    let own = settings_in(directory.path());
    let clock = own.node.clock.clone();
    let server = Running::start(own).await;
    let client = server.client();
    clock.advance(Millis(600_000));
    assert!(!declare(&client, "shop", &old).await);

    let backup = client.get("/cluster/snapshot").await.body;
    assert!(declare(&client, "shop", &[]).await);
    assert!(listed(&client).await.is_empty());
    let cluster = client.get("/cluster/nodes").await.expect(200);
    let path = format!("/cluster/snapshot?confirm={}", text(&cluster, "clusterId"));
    client.send("PUT", &path, Some(&backup)).await.expect(200);
    assert!(!declare(&client, "shop", &old).await);
    assert_eq!(listed(&client).await, ["b 2 shop"]);
    server.stop().await;
}
