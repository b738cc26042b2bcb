//! What the server knows of workers, and what happens when one is gone before it has read its tasks.

use cluster::{Freshness, Operations};
use harness::until;
use proto::worker::{Hello, Ready, Result as Done, ServerEvent, WorkerEvent};
use queue::op::{Claim, ClaimOrder};
use queue::{Op, Query, TaskId, codec};
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::{Client, text};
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

#[tokio::test]
async fn a_worker_without_an_instance_is_found_by_an_earlier_queue() {
    let server = Running::open().await;
    let client = server.client();
    for command in ["a", "b"] {
        assert_eq!(client.post("/tasks/claim", json!({"commands": [command]})).await.status, 204);
    }
    let listed = client.get("/v1/codeq/workers?command=a").await.expect(200);
    assert_eq!(listed["workers"][0]["commands"], json!(["a", "b"]));
    server.stop().await;
}

/// Goal: the claim of a process waits outside the log.
#[tokio::test]
async fn an_idle_worker_writes_nothing() {
    let server = Running::open().await;
    let client = server.client();
    let written = async || client.get("/v1/codeq/raft/status").await.expect(200)["groups"][0]["commitIndex"].as_u64();
    let before = written().await.expect("a number");
    let claim = json!({"commands": ["mail"], "instance": "web:7", "waitSeconds": 1});
    assert_eq!(client.post("/tasks/claim", claim).await.status, 204);
    // A new leader writes a few entries of its own.
    assert!(written().await < Some(before + 10));
    server.stop().await;
}

const PROFILE: &str = "host=web.example, slots=8, run=5f3a9c01";

/// Returns the only listed process, as soon as `waiting` of its claims wait.
async fn process(client: &Client, waiting: u64) -> Value {
    let listed = async || client.get("/v1/codeq/workers").await.expect(200)["workers"][0]["instances"][0].clone();
    until("the claims wait", listed, |process| process["waiting"] == waiting).await
}

/// Goal: a drain ends the waiting claim of a process and refuses its later ones. The process can finish its task, and
/// its successor with the same name gets tasks.
#[tokio::test]
async fn a_drained_process_gets_no_more_tasks() {
    let server = Running::open().await;
    let (admin, worker) = (server.client(), server.client().header("Codeq-Worker", PROFILE));
    let claim = json!({"commands": ["mail"], "instance": "web:7", "waitSeconds": 30});
    let id = admin.create(json!({"command": "mail", "payload": 1})).await;
    worker.post("/tasks/claim", claim.clone()).await.expect(200);
    let drain = async {
        let listed = process(&admin, 1).await;
        let shown = ["host", "slots", "tasks", "nodes", "draining", "canDrain"].map(|name| listed[name].clone());
        assert_eq!(json!(shown), json!(["web.example", 8, 1, ["n1"], false, true]));
        admin.post("/workers/web%3A7/drain", json!({})).await.expect(202)
    };
    let (waited, drained) = tokio::join!(worker.post("/tasks/claim", claim.clone()), drain);
    waited.problem(409, "worker_draining");
    assert_eq!((&drained["draining"], &process(&admin, 0).await["draining"]), (&json!(true), &json!(true)));
    let next = admin.create(json!({"command": "mail", "payload": 2})).await;
    worker.post("/tasks/claim", claim.clone()).await.problem(409, "worker_draining");
    worker.post(&format!("/tasks/{id}/heartbeat"), json!({})).await.expect(200);
    worker.post(&format!("/tasks/{id}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    assert_eq!(process(&admin, 0).await["tasks"], 0);

    let restarted = server.client().header("Codeq-Worker", "run=00000002");
    let task = restarted.post("/tasks/claim", claim).await.expect(200);
    assert_eq!((text(&task, "id"), &task["attempts"]), (&*next, &json!(1)));
    assert_eq!(process(&admin, 0).await["draining"], false);
    server.stop().await;
}

/// Goal: a process that is unknown, or that would not understand the order, is not drained.
#[tokio::test]
async fn only_a_process_with_a_run_is_drained() {
    let server = Running::open().await;
    let client = server.client();
    client.post("/workers/web:7/drain", json!({})).await.problem(404, "worker_not_found");
    let claim = json!({"commands": ["mail"], "instance": "web:7"});
    assert_eq!(client.post("/tasks/claim", claim.clone()).await.status, 204);
    assert_eq!(process(&client, 0).await["canDrain"], false);
    client.post("/workers/web:7/drain", json!({})).await.problem(409, "drain_unsupported");
    assert_eq!(client.post("/tasks/claim", claim).await.status, 204);
    server.stop().await;
}

/// Goal: a drain refuses the open and the later requests of a stream, which still accepts results.
#[tokio::test]
async fn a_drained_stream_stays_open_for_results() {
    let server = Running::open().await;
    let admin = server.client();
    admin.create(json!({"command": "mail", "payload": 1})).await;
    let hello = Hello { instance: "web:7", slots: 3, ..Default::default() };
    let mut stream = Call::worker_with(server.addr(), hello, &[("codeq-worker", "run=5f3a9c01")]).await;
    let ready = |ready_id| WorkerEvent::Ready(Ready { commands: vec!["mail"], ready_id, ..Default::default() });
    stream.work(&ready(1));
    let assigned = stream.next().await;
    let Ok(Some(ServerEvent::TaskAssignment(assigned))) = ServerEvent::read(&assigned) else { panic!("no task") };
    let task = assigned.task.expect("it contains a task");
    stream.work(&ready(2));
    assert_eq!(process(&admin, 1).await["slots"], 3);
    admin.post("/workers/web:7/drain", json!({})).await.expect(202);
    for ready_id in [2, 3] {
        if ready_id == 3 {
            admin.create(json!({"command": "mail", "payload": 2})).await;
            stream.work(&ready(3));
        }
        let refused = stream.next().await;
        let Ok(Some(ServerEvent::ServerError(error))) = ServerEvent::read(&refused) else { panic!("no error") };
        assert_eq!((error.ready_id, error.error_code), (ready_id, "worker_draining"));
    }
    stream.work(&WorkerEvent::Result(Done { task_id: task.id, status: "COMPLETED", ..Default::default() }));
    let ack = stream.next().await;
    assert!(matches!(ServerEvent::read(&ack), Ok(Some(ServerEvent::ResultAck(ack))) if ack.ok));
    drop(stream);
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
        records_instances: false,
        free_slots: None,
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
    client.until_state(&id, "LEASED").await;
    // A lane delivers in order, so the reply to the claim is in its channel after this one.
    node.ask(shard, Query::Policy, Freshness::Linearizable, None, on_lane).await.expect("it is answered");
    drop(unread);
    let again = client.post("/tasks/claim", json!({"waitSeconds": 20})).await.expect(200);
    assert_eq!((text(&again, "id"), &again["attempts"]), (&*id, &json!(1)));
    delivery.abort();
    server.stop().await;
}
