//! Topics: the policies of queues, set through the API and enforced on tasks.

use serde_json::{Value, json};

use crate::client::{Client, Response};
use crate::server::{Running, settings, settings_in};

const TOPICS: &str = "/v1/codeq/admin/topics";

fn policy(more: Value) -> Value {
    let mut policy = json!({"priorityTiers": [0, 5], "maxAttempts": 3, "deadLetterTopicRef": "dead"});
    let Value::Object(more) = more else { panic!("an object") };
    policy.as_object_mut().expect("it is one").extend(more);
    policy
}

async fn put(client: &Client, name: &str, more: Value) -> Response {
    client.send("PUT", &format!("{TOPICS}/{name}"), Some(policy(more).to_string().as_bytes())).await
}

async fn claim(client: &Client, more: Value) -> Response {
    let mut body = json!({"commands": ["mail"]});
    let Value::Object(more) = more else { panic!("an object") };
    body.as_object_mut().expect("it is one").extend(more);
    client.post("/tasks/claim", body).await
}

async fn complete(client: &Client, task: &Value) {
    let path = format!("/tasks/{}/result", task["id"].as_str().expect("an id"));
    let body = json!({"status": "COMPLETED", "result": {}, "leaseToken": task["leaseToken"]});
    client.post(&path, body).await.expect(200);
}

/// Goal: a policy is created, changed, listed and deleted, keeps its version over a restart, and a change of another
/// version is refused.
#[tokio::test]
async fn a_policy_has_versions() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let server = Running::start(settings_in(&path)).await;
    let client = server.client();
    let missing = client.get(&format!("{TOPICS}/mail")).await.problem(404, "topic_not_found");
    assert_eq!(missing["error"], "queue topic \"default.mail\" not found");

    let limits = json!({"limits": {"maxInFlight": 2}});
    let first = put(&client, "mail", limits.clone()).await.expect(201);
    assert_eq!((&first["topicId"], &first["topicName"]), (&json!("default.mail"), &json!("mail")));
    assert_eq!((&first["version"], &first["policy"]), (&json!(1), &policy(limits.clone())));
    assert_eq!(put(&client, "mail", limits).await.expect(200), first, "the same policy changes nothing");
    let second = put(&client.header("If-Match", "1"), "mail", json!({"maxConsumers": 1})).await.expect(200);
    assert_eq!((&second["version"], &second["createdAt"]), (&json!(2), &first["createdAt"]));
    let stale = put(&client.header("If-Match", "1"), "mail", json!({})).await.problem(409, "version_mismatch");
    assert_eq!(stale["error"], "queue topic \"default.mail\" changed concurrently");
    put(&client.header("If-Match", "0"), "print", json!({})).await.expect(201);
    put(&client.header("If-Match", "x"), "print", json!({})).await.problem(400, "invalid_field");

    let page = client.get(&format!("{TOPICS}?limit=1")).await.expect(200);
    assert_eq!(page["topics"], json!([second]));
    let cursor = page["nextCursor"].as_str().expect("there is more");
    let page = client.get(&format!("{TOPICS}?limit=1&cursor={cursor}")).await.expect(200);
    assert_eq!((&page["topics"][0]["topicName"], page.get("nextCursor")), (&json!("print"), None));
    client.get(&format!("{TOPICS}?paused=true")).await.problem(400, "invalid_filter");

    server.stop().await;
    let server = Running::start(settings_in(&path)).await;
    let client = server.client();
    assert_eq!(client.get(&format!("{TOPICS}/mail")).await.expect(200), second);
    client.send("DELETE", &format!("{TOPICS}/mail"), None).await.problem(400, "confirmation_required");
    for _ in 0..2 {
        assert_eq!(client.send("DELETE", &format!("{TOPICS}/mail?deletionPolicy=Delete"), None).await.status, 204);
    }
    client.get(&format!("{TOPICS}/mail")).await.problem(404, "topic_not_found");
    server.stop().await;
}

/// Goal: an invalid policy changes nothing, and the answer names the field.
#[tokio::test]
async fn invalid_policies_are_refused() {
    let server = Running::open().await;
    let client = server.client();
    let refused = put(&client, "mail", json!({"limits": {"maxPending": 0}})).await.problem(422, "policy_invalid");
    assert_eq!(refused["field"], "limits.maxPending");
    assert_eq!(refused["error"], "invalid limits.maxPending: must be between 1 and 1000000000, or absent for no limit");
    assert_eq!(put(&client, "a%20b", json!({})).await.problem(422, "policy_invalid")["field"], "topicName");
    assert_eq!(
        put(&client, "mail", json!({"maxInFlight": 1})).await.problem(400, "invalid_body")["field"],
        "maxInFlight"
    );
    client.send("PUT", &format!("{TOPICS}/mail"), Some(b"")).await.problem(400, "invalid_body");
    client.get(&format!("{TOPICS}/mail")).await.problem(404, "topic_not_found");
    claim(&client, json!({"instance": "a b"})).await.problem(400, "invalid_field");
    server.stop().await;
}

/// Goal: the policy decides the priority, the attempts and the label of dead letters, and refuses what exceeds its
/// limits.
#[tokio::test]
async fn new_tasks_follow_the_policy() {
    let server = Running::open().await;
    let client = server.client();
    put(&client, "mail", json!({"limits": {"maxPending": 2, "maxPayloadBytes": 10}})).await.expect(201);
    let body = json!({"command": "mail", "payload": 1, "priority": 7, "maxAttempts": 9});
    let task = client.post("/tasks", body).await.expect(202);
    assert_eq!((&task["priority"], &task["maxAttempts"]), (&json!(5), &json!(3)));
    let id = task["id"].as_str().expect("an id");
    assert_eq!(client.task(id).await["priority"], 5);
    let large = json!({"command": "mail", "payload": "0123456789"});
    client.post("/tasks", large).await.problem(413, "payload_too_large");
    client.create(json!({"command": "mail", "payload": 2, "delaySeconds": 600})).await;
    let full = client.post("/tasks", json!({"command": "mail", "payload": 3})).await.problem(429, "queue_full");
    assert_eq!(full["definite"], true);
    client.create(json!({"command": "print", "payload": 3})).await;

    for attempt in 1..=3 {
        let claimed = claim(&client, json!({})).await.expect(200);
        assert_eq!((&claimed["id"], &claimed["attempts"]), (&json!(id), &json!(attempt)));
        client.post(&format!("/tasks/{id}/nack"), json!({"delaySeconds": 0.001})).await.expect(200);
        let state = if attempt < 3 { "READY" } else { "DEAD" };
        client.until_state(id, state).await;
    }
    assert_eq!(client.task(id).await["deadLetterTopic"], "dead");
    for (topic, count) in [("dead", 1), ("other", 0)] {
        let path = format!("/v1/codeq/dlq?topic={topic}&consistency=linearizable");
        assert_eq!(client.get(&path).await.expect(200)["tasks"].as_array().map(Vec::len), Some(count));
    }
    server.stop().await;
}

/// Goal: a queue never has more leased tasks or workers than its policy allows, other queues are not affected, and a
/// waiting claim gets a task as soon as a place is free.
#[tokio::test]
async fn limits_of_running_tasks_hold() {
    let server = Running::start(settings()).await;
    let client = server.client();
    for _ in 0..4 {
        client.create(json!({"command": "mail", "payload": 1})).await;
    }
    put(&client, "mail", json!({"limits": {"maxInFlight": 2}})).await.expect(201);
    let first = claim(&client, json!({"instance": "a"})).await.expect(200);
    let second = claim(&client, json!({"instance": "b"})).await.expect(200);
    assert_eq!(claim(&client, json!({"instance": "a"})).await.status, 204);
    client.create(json!({"command": "print", "payload": 1})).await;
    client.post("/tasks/claim", json!({"commands": ["mail", "print"]})).await.expect(200);

    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { claim(&client, json!({"instance": "a", "waitSeconds": 30})).await.expect(200) })
    };
    client.until_waiting(1).await;
    complete(&client, &first).await;
    let third = waiting.await.expect("it is served");

    put(&client, "mail", json!({"maxConsumers": 1})).await.expect(200);
    assert_eq!(claim(&client, json!({"instance": "c"})).await.status, 204, "two workers hold tasks");
    complete(&client, &second).await;
    assert_eq!(claim(&client, json!({"instance": "b"})).await.status, 204);
    let last = claim(&client, json!({"instance": "a"})).await.expect(200);
    complete(&client, &third).await;
    complete(&client, &last).await;
    server.stop().await;
}

/// Goal: a claim that waits for a rate limit is served when the limit allows another start, without any other request.
#[tokio::test]
async fn a_waiting_claim_is_served_when_the_rate_allows_it() {
    let server = Running::open().await;
    let client = server.client();
    for _ in 0..2 {
        client.create(json!({"command": "mail", "payload": 1})).await;
    }
    put(&client, "mail", json!({"limits": {"claimsPerMinute": 300, "claimBurst": 1}})).await.expect(201);
    claim(&client, json!({})).await.expect(200);
    claim(&client, json!({"waitSeconds": 30})).await.expect(200);
    server.stop().await;
}

/// Goal: the same holds for the rate of a fairness key. Other keys do not wait.
#[tokio::test]
async fn a_waiting_claim_is_served_when_the_rate_of_a_key_allows_it() {
    let server = Running::open().await;
    let client = server.client();
    for key in ["a", "a", "b"] {
        client.create(json!({"command": "mail", "payload": 1, "fairnessKey": key})).await;
    }
    let limits = json!({"limits": {"claimsPerMinutePerKey": 300, "claimBurstPerKey": 1}});
    put(&client, "mail", limits).await.expect(201);
    for key in ["a", "b", "a"] {
        assert_eq!(claim(&client, json!({"waitSeconds": 30})).await.expect(200)["fairnessKey"], key);
    }
    server.stop().await;
}

/// Goal: the limits of a tenant hold for all its queues together, on several shards, and a waiting claim is served when
/// a task ends.
#[tokio::test]
async fn a_tenant_has_limits() {
    const TENANT: &str = "/v1/codeq/tenants/default";
    let mut settings = settings();
    settings.node.shards = 3;
    let server = Running::start(settings).await;
    let client = server.client();
    let limit = async |limits: Value| client.send("PUT", TENANT, Some(limits.to_string().as_bytes())).await;
    let refused = limit(json!({"maxInFlight": 2})).await.problem(422, "policy_invalid");
    assert_eq!(
        (&refused["field"], refused["detail"].as_str().map(|text| text.contains("3 shards"))),
        (&json!("maxInFlight"), Some(true))
    );
    limit(json!({"maxInflight": 4})).await.problem(400, "invalid_body");
    let limits = json!({"maxInFlight": 4, "claimsPerMinute": 600, "claimBurst": 100});
    assert_eq!(limit(limits.clone()).await.expect(200), limits);
    assert_eq!(client.get(TENANT).await.expect(200), limits);
    assert_eq!(client.get(TOPICS).await.expect(200)["tenantLimits"], limits);

    let queues: Vec<String> = (0..20).map(|number| format!("q{number}")).collect();
    for queue in &queues {
        client.create(json!({"command": queue, "payload": 1})).await;
    }
    let mut held = Vec::new();
    loop {
        let answer = claim(&client, json!({"commands": queues})).await;
        match answer.status {
            204 => break,
            _ => held.push(answer.expect(200)),
        }
    }
    assert_eq!(held.len(), 4, "the tasks are spread over all shards");
    let waiting = {
        let (client, queues) = (client.clone(), queues.clone());
        tokio::spawn(async move { claim(&client, json!({"commands": queues, "waitSeconds": 30})).await.expect(200) })
    };
    client.until_waiting(1).await;
    complete(&client, &held[0]).await;
    waiting.await.expect("it is served");
    limit(json!({})).await.expect(200);
    claim(&client, json!({"commands": queues})).await.expect(200);
    server.stop().await;
}

/// Goal: a policy changes only what it names, and only codeQ's clients must name the fields that codeQ requires.
#[tokio::test]
async fn a_policy_changes_only_what_it_names() {
    let mut own = settings();
    own.policy.max_attempts = 20;
    let server = Running::start(own).await;
    let (client, path) = (server.client(), format!("{TOPICS}/mail"));
    let send = async |client: &Client, method, body: Value| {
        client.send(method, &path, Some(body.to_string().as_bytes())).await
    };
    let limits = json!({"limits": {"maxInFlight": 2}});
    assert_eq!(send(&client, "PUT", limits.clone()).await.problem(422, "policy_invalid")["field"], "priorityTiers");
    assert_eq!(send(&client, "PATCH", limits.clone()).await.expect(201)["policy"], limits);
    for (asked, expected) in [(Value::Null, 20), (json!(25), 25)] {
        let task = client.post("/tasks", json!({"command": "mail", "payload": 1, "maxAttempts": asked})).await;
        assert_eq!(task.expect(202)["maxAttempts"], expected);
    }
    let more = json!({"maxAttempts": 3, "limits": {"maxPending": 9}});
    let both = json!({"maxAttempts": 3, "limits": {"maxInFlight": 2, "maxPending": 9}});
    assert_eq!(send(&client, "PATCH", more).await.expect(200)["policy"], both);
    let fewer = json!({"maxAttempts": null, "limits": {"maxPending": null}});
    assert_eq!(send(&client, "PATCH", fewer).await.expect(200)["policy"], limits);
    send(&client, "PATCH", json!({"limits": {"maxInFlight": 0}})).await.problem(422, "policy_invalid");
    send(&client, "PATCH", json!({"limit": {"maxInFlight": 1}})).await.problem(400, "invalid_body");
    send(&client.header("If-Match", "1"), "PATCH", json!({})).await.problem(409, "version_mismatch");
    assert_eq!(send(&client.header("Codeq-Payload", "json"), "PUT", limits).await.expect(200)["version"], 3);
    let long = json!({"lease": {"defaultSeconds": 86_400}});
    assert_eq!(send(&client, "PATCH", long).await.expect(200)["warnings"][0]["field"], "lease.defaultSeconds");
    server.stop().await;
}
