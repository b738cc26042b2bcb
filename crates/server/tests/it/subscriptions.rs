//! Subscriptions to queues: their life, and the notifications of ready tasks.

use harness::until;
use serde_json::{Value, json};

use crate::client::text;
use crate::server::{Running, settings};
use crate::webhooks::{Receiver, with_loopback};

/// Goal: each subscription to a queue is notified when a task becomes ready, and of a group one member in turn.
#[tokio::test]
async fn ready_tasks_are_announced() {
    let server = Running::start(with_loopback(settings())).await;
    let client = server.client();
    let mut receivers = Vec::new();
    for body in [json!({}), json!({"eventTypes": ["mail"]}), json!({"eventTypes": ["print"]})] {
        let receiver = Receiver::start(&[200]).await;
        let mut body: Value = body;
        body["callbackUrl"] = json!(receiver.url);
        client.post("/workers/subscriptions", body).await.expect(200);
        receivers.push(receiver);
    }
    let active = |command: &str| format!("codeq_subscriptions_active{{command=\"{command}\"}}");
    let count = async || client.get("/metrics").await.text().matches("\ncodeq_subscriptions_active{").count();
    until("all subscriptions are active", count, |count| *count >= 3).await;
    assert_eq!(client.metric(&active("*")).await, 1.0);
    client.create(json!({"command": "mail", "payload": 1})).await;
    for receiver in &mut receivers[..2] {
        let body = receiver.call().await.body;
        assert_eq!((text(&body, "eventType"), &body["available"]), ("mail", &json!(true)));
        assert!(body["queueDepth"] == 1 && text(&body, "notificationId").starts_with("ntf-"));
    }
    assert!(!receivers[2].has_call());
    server.stop().await;
}

/// Goal: a subscription can be listed, extended and deleted, only by its tenant, and its fields are checked.
#[tokio::test]
async fn subscriptions_have_a_life() {
    let server = Running::start(with_loopback(settings())).await;
    let client = server.client();
    let subscribe = async |more: Value| {
        let mut body = json!({"callbackUrl": "http://127.0.0.1:8080/ready"});
        body.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        client.post("/workers/subscriptions", body).await
    };
    let made =
        subscribe(json!({"deliveryMode": "group", "groupId": "g", "eventTypes": ["mail"], "ttlSeconds": 60})).await;
    let made = made.expect(200);
    let id = text(&made, "subscriptionId").to_owned();
    let renewed = client.post(&format!("/workers/subscriptions/{id}/heartbeat"), json!({"ttlSeconds": 600})).await;
    assert!(text(&renewed.expect(200), "expiresAt") > text(&made, "expiresAt"));
    let path = "/v1/codeq/workers/subscriptions";
    let listed = client.get(path).await.expect(200);
    let one = &listed["subscriptions"][0];
    assert_eq!([text(one, "subscriptionId"), text(one, "deliveryMode"), text(one, "groupId")], [&*id, "group", "g"]);
    assert_eq!(one["eventTypes"], json!(["mail"]));
    for (more, code, error) in [
        (json!({"callbackUrl": ""}), "invalid_body", ""),
        (json!({"callbackUrl": "ftp://a"}), "invalid_webhook_url", "invalid callback url"),
        (json!({"deliveryMode": "all"}), "invalid_field", "invalid deliveryMode"),
        (json!({"deliveryMode": "group"}), "invalid_field", "groupId is required"),
        (json!({"eventTypes": ["a b"]}), "invalid_command", "invalid command"),
    ] {
        let refused = subscribe(more).await.problem(400, code);
        assert!(error.is_empty() || text(&refused, "error") == error, "{refused}");
    }
    assert_eq!(client.send("DELETE", &format!("{path}/{id}"), None).await.status, 204);
    let gone = client.send("DELETE", &format!("{path}/{id}"), None).await.problem(404, "subscription_not_found");
    assert_eq!(text(&gone, "error"), "not-found");
    client.post("/workers/subscriptions/nonsense/heartbeat", json!({})).await.problem(404, "subscription_not_found");
    assert_eq!(client.get(path).await.expect(200)["subscriptions"], json!([]));
    server.stop().await;
}
