//! Tests that a lack of capacity costs no attempt.

use codeq_client::{Children, Client, Failure, Job, NewTask};
use harness::until;
use serde_json::{Value, json};

use crate::scripted::{Scripted, Seen};

/// The id of each task says what its handler does.
const TASKS: [&str; 6] = ["save", "children", "text", "permanent", "producer", "result"];

/// Grants the leases of 8 s to the first claim, never extends them, and accepts only failures and releases.
fn script(seen: &Seen, earlier: usize) -> (u16, Value) {
    let refusal = |status: u16, code: &str| {
        (status, json!({"status": status, "code": code, "definite": true, "retryAfterMs": 3_600_000}))
    };
    let task = |id| {
        json!({"id": id, "command": "a", "payload": 1, "createdAt": "2027-01-01T00:00:00Z", "leaseToken": id,
            "leaseMs": 8_000})
    };
    let answer = |report: &Value| match report["status"].as_str() {
        Some("FAILED") => json!({"result": {"status": "FAILED"}}),
        _ => refusal(429, "quota_exceeded").1,
    };
    match seen.head.lines().next().unwrap_or_default() {
        line if line.contains("/claim") => {
            (200, json!({"tasks": if earlier == 0 { TASKS.map(task).to_vec() } else { vec![] }}))
        }
        line if line.starts_with("GET") => (200, task("a")),
        line if line.contains("/abandon") => (200, json!({"status": "requeued"})),
        line if line.contains("/results") => {
            let reports = seen.body["results"].as_array().expect("a list");
            (200, json!({"results": reports.iter().map(answer).collect::<Vec<_>>()}))
        }
        line if line.contains("/children") => refusal(429, "queue_full"),
        _ => refusal(507, "no_space"),
    }
}

async fn handle(_: u8, job: Job) -> Result<(), Failure> {
    let child = NewTask::new("b", &1)?;
    match job.task().id.as_str() {
        "save" => job.save("place", &1).await?,
        "children" => _ = job.add(Children::tasks([child])).await?,
        "text" => _ = job.add(Children::tasks([child])).await.map_err(|why| Failure::retry(format!("split: {why}")))?,
        "permanent" => job.save("place", &1).await.map_err(Failure::without_retry)?,
        "producer" => _ = job.client().create(child).await?,
        _ => {}
    }
    Ok(())
}

#[tokio::test]
async fn only_refused_requests_of_a_leased_task_release_it() {
    let server = Scripted::start(script).await;
    let client = Client::builder([&server.url]).build().unwrap();
    let releases = |id| server.seen(&format!("POST /v1/codeq/tasks/{id}/abandon"));
    let end = async { _ = until("the last release", async || releases("result").len(), |count| *count > 0).await };
    let summary = client.worker().slots(6).handle("a", handle).run(end).await.expect("it runs");
    assert_eq!((summary.released, summary.failed, summary.lost), (4, 2, 0));
    for id in ["save", "children", "text", "result"] {
        assert_eq!(releases(id)[0].body["delaySeconds"], 5.0, "{id}");
    }
}
