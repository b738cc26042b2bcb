//! What the server knows of workers, and what happens when one is gone before it has read its tasks.

use cluster::{Freshness, Operations};
use queue::op::{Claim, ClaimOrder};
use queue::{Op, Query, TaskId, codec};
use serde_json::json;

use crate::client::text;
use crate::server::Running;

/// Goal: processes that share a name are listed each with its own queues and program.
#[tokio::test]
async fn a_worker_is_listed_with_its_instances() {
    let server = Running::open().await;
    for (instance, command, agent) in [("web:7", "mail", "go/1"), ("batch:9", "sms", "python/2"), ("", "fax", "curl")] {
        let client = server.client().header("user-agent", agent);
        let answer = client.post("/tasks/claim", json!({"commands": [command], "instance": instance})).await;
        assert_eq!(answer.status, 204);
    }
    let listed = server.client().get("/v1/codeq/workers?command=mail").await.expect(200);
    let worker = &listed["workers"][0];
    assert_eq!(worker["commands"], json!(["fax", "mail", "sms"]));
    let instances = worker["instances"].as_array().expect("a list").iter();
    let shown: Vec<_> = instances.map(|one| json!([one["instance"], one["commands"], one["agent"]])).collect();
    assert_eq!(shown, [json!(["batch:9", ["sms"], "python/2"]), json!(["web:7", ["mail"], "go/1"])]);
    server.stop().await;
}

/// Goal: if the reply to a claim has arrived but its request is dropped before reading it, the task is ready again at
/// once, and loses no attempt.
#[tokio::test]
async fn a_reply_that_is_never_read_is_given_back() {
    let server = Running::open().await;
    let (client, node) = (server.client(), server.node());
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    let shard = id.parse::<TaskId>().expect("an id").shard;
    let created = client.task(&id).await;
    let claim = Claim {
        tenant: text(&created, "tenantId"),
        worker: "w",
        instance: "",
        commands: vec!["mail"],
        order: ClaimOrder::Request,
        count: 1,
        lease: None,
        bytes_max: None,
    };
    let lane = node.lane();
    let on_lane = Some(lane.id());
    let delivery = tokio::spawn(lane.deliver());
    let mut operations = Operations::default();
    operations.push(|bytes| codec::encode(&Op::Claim(claim), bytes));
    let unread = node.submit(shard, operations, None, on_lane);
    while client.task(&id).await["state"] != "LEASED" {}
    // A lane delivers in order, so the reply to the claim is in its channel after this one.
    node.ask(shard, Query::Policy, Freshness::Linearizable, None, on_lane).await.expect("it is answered");
    drop(unread);
    let again = client.post("/tasks/claim", json!({"waitSeconds": 20})).await.expect(200);
    assert_eq!((text(&again, "id"), &again["attempts"]), (&*id, &json!(1)));
    delivery.abort();
    server.stop().await;
}
