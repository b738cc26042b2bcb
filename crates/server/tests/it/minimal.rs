//! `Prefer: return=minimal`: a response omits only what its client can restore from the request.

use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::server::Running;

const APPLIED: Option<&str> = Some("return=minimal");

fn minimal(server: &Running) -> Client {
    server.client().header("Prefer", "return=minimal")
}

async fn claim(client: &Client) -> Value {
    client.post("/tasks/claim", json!({})).await.expect(200)
}

/// Goal: a new task lacks its payload and nothing else. A repeat, which is the same task, shows the whole.
#[tokio::test]
async fn a_new_task_lacks_only_its_payload() {
    let server = Running::open().await;
    let task = json!({"command": "mail", "payload": {"to": "ana"}, "idempotencyKey": "k", "labels": {"a": "b"}});
    let first = minimal(&server).post("/tasks", task.clone()).await;
    let repeat = minimal(&server).post("/tasks", task).await;
    assert_eq!((first.header("preference-applied"), repeat.header("preference-applied")), (APPLIED, None));
    let mut whole = repeat.expect(202);
    assert_eq!(whole.as_object_mut().unwrap().remove("payload"), Some(json!({"to": "ana"})));
    assert_eq!(first.expect(202), whole);

    let unasked = server.client().post("/tasks", json!({"command": "mail", "payload": 1})).await;
    assert_eq!((unasked.header("preference-applied"), &unasked.expect(202)["payload"]), (None, &json!(1)));
    server.stop().await;
}

/// Goal: among several tasks, an earlier one that answers a creation keeps its own payload.
#[tokio::test]
async fn an_earlier_task_keeps_its_payload() {
    let server = Running::open().await;
    let task =
        |text| json!({"command": "mail", "payload": text, "idempotencyKey": "k", "idempotencyMode": "untilEnded"});
    let tasks = json!({"tasks": [task("first"), task("second"), {"command": "a b", "payload": 1}]});
    let response = minimal(&server).post("/tasks/batch", tasks).await;
    assert_eq!(response.header("preference-applied"), APPLIED);
    let results = &response.expect(200)["results"];
    assert_eq!(results[0]["task"].get("payload"), None);
    assert_eq!((&results[1]["task"]["payload"], &results[1]["replayed"]), (&json!("first"), &json!(true)));
    assert_eq!(results[2]["code"], "invalid_command");
    server.stop().await;
}

/// Goal: the response to a report lacks the result, which the task has nevertheless.
#[tokio::test]
async fn a_report_does_not_get_its_result_back() {
    let server = Running::open().await;
    let client = minimal(&server);
    for _ in 0..2 {
        client.create(json!({"command": "mail", "payload": 1})).await;
    }
    let tasks = [claim(&client).await, claim(&client).await];
    assert_eq!(tasks[0]["payload"], 1);
    let [one, other] = tasks.each_ref().map(
        |task| json!({"taskId": task["id"], "leaseToken": task["leaseToken"], "status": "COMPLETED", "result": [7]}),
    );
    let single = client.post(&format!("/tasks/{}/result", text(&tasks[0], "id")), one).await;
    let several = client.post("/tasks/batch/results", json!({"results": [other]})).await;
    assert_eq!((single.header("preference-applied"), several.header("preference-applied")), (APPLIED, APPLIED));
    for record in [&single.expect(200), &several.expect(200)["results"][0]["result"]] {
        assert_eq!((&record["status"], record.get("result")), (&json!("COMPLETED"), None));
        let stored = client.get(&format!("/v1/codeq/tasks/{}/result", text(record, "taskId"))).await.expect(200);
        assert_eq!(stored["result"]["result"], json!([7]));
    }
    server.stop().await;
}
