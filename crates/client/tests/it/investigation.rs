//! Tests the logs of handlers, the search, and the processes of workers.

use std::sync::Arc;
use std::time::Duration;

use codeq_client::{Bulk, Client, Code, Failure, Job, Paging, State, TaskFilter, WorkerEvent};
use codeq_testserver::TestServer;
use harness::{PATIENCE, until};
use serde_json::json;
use tokio::sync::{Barrier, Notify};
use tokio::time::timeout;

use crate::features::changed;
use crate::worker::{create, finished};

/// Returns the lines of each attempt without their times.
async fn lines(client: &Client, id: &str) -> Vec<Vec<String>> {
    let logs = client.logs(id).await.expect("the server answers").logs;
    let text = |line: &str| line["12:34:56.789 ".len()..].to_owned();
    logs.iter().map(|log| log.text.lines().map(text).collect()).collect()
}

async fn ids(client: &Client, filter: TaskFilter) -> Vec<String> {
    let page = client.tasks(&filter, &Paging::default()).await.expect("the server answers");
    page.items.iter().map(|task| task.id.clone()).collect()
}

/// Goal: a line arrives while its handler runs, and the last ones before the outcome, also those of another thread and
/// of a handler that panics.
#[tokio::test]
async fn each_attempt_has_its_log_and_its_process() {
    let server = TestServer::with(&[("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")]).await;
    let client = server.client();
    let id = create(&client, "pay", 7).await;
    let worker = client.worker().instance("web-1:1").handle("pay", |order: u32, job: Job| async move {
        job.log(format_args!("order {order}\n"));
        assert!(job.attempt() > 1, "declined");
        until("the line arrives", || lines(job.client(), &job.task().id), |attempts| attempts.len() >= 2).await;
        assert_eq!(ids(job.client(), TaskFilter::new().instance("web-1:1")).await, [job.task().id.clone()]);
        std::thread::spawn(move || job.log("größer als 5 €")).join().unwrap();
        Ok::<_, Failure>(())
    });
    let summary = worker.run(async { drop(finished(&client, &id).await) }).await.unwrap();
    assert_eq!((summary.retried, summary.completed), (1, 1));
    assert_eq!(lines(&client, &id).await, [vec!["order 7"], vec!["order 7", "größer als 5 €"]]);
    assert_eq!(client.logs(&id).await.unwrap().logs[1].instance, "web-1:1");
    assert!(client.task_details(&id).await.unwrap().unwrap().has_logs);
    let history = client.history(&id).await.unwrap();
    assert_eq!(history.iter().find(|entry| entry.kind == "retry").unwrap().instance, "web-1:1");
    server.stop().await;
}

#[tokio::test]
async fn a_handler_of_many_logs_for_each_task() {
    let server = TestServer::start().await;
    let client = server.client();
    let (talking, silent) = (create(&client, "rows", "a").await, create(&client, "rows", "").await);
    let worker = client.worker().handle_many("rows", 2, PATIENCE, |rows: Vec<(String, Job)>| async move {
        rows.iter().filter(|(row, _)| !row.is_empty()).for_each(|(row, job)| job.log(row));
        Ok(rows.iter().map(|_| Ok(())).collect())
    });
    worker.run(async { drop(finished(&client, &talking).await) }).await.unwrap();
    assert_eq!(lines(&client, &talking).await, [["a"]]);
    assert!(lines(&client, &silent).await.is_empty());
    server.stop().await;
}

#[tokio::test]
async fn tasks_are_found_by_their_payloads() {
    let server = TestServer::start().await;
    let client = server.client();
    let id = create(&client, "pay", json!({"order": {"id": 15, "name": "Ada & Co"}})).await;
    create(&client, "pay", json!({"order": {"id": 16}})).await;
    let short_id = format!("{:04x}", u64::from_str_radix(&id[id.len() - 16..].replace('-', ""), 16).unwrap());
    let all = TaskFilter::new;
    for filter in [all().payload_field("order.id", "15"), all().payload_contains("ada &"), all().short_id(&short_id)] {
        assert_eq!(ids(&client, filter.clone()).await, std::slice::from_ref(&id), "{filter:?}");
        changed(&client, client.cancel_tasks(&Bulk::of(filter).dry_run()).await).await;
    }
    let page = client.tasks(&all().payload_contains("nobody"), &Paging::default()).await.unwrap();
    assert_eq!((page.items.len(), page.scanned), (0, 2));
    server.stop().await;
}

/// Goal: over HTTP and over a stream, a drained worker claims no more, and waits for its handler although its time for
/// a shutdown is zero. A shutdown during the drain still stops the handler.
#[tokio::test]
async fn a_drained_worker_finishes_its_task_and_ends() {
    for (has_streams, is_stopped) in [("false", false), ("true", false), ("true", true)] {
        let server = TestServer::with(&[("grpc.onHttpPort", has_streams)]).await;
        let client = server.client();
        let running = create(&client, "mail", 1).await;
        let (meeting, draining, stop) = (Arc::new(Barrier::new(2)), Arc::new(Notify::new()), Notify::new());
        let (met, told) = (meeting.clone(), draining.clone());
        let worker = client.worker().instance("web-1:1").slots(2).drain(Duration::ZERO);
        let worker = worker.handle("mail", move |_: u32, job: Job| {
            let met = met.clone();
            async move {
                met.wait().await;
                tokio::select! {
                    _ = met.wait() => Ok(()),
                    _ = job.stopped() => Err(Failure::release()),
                }
            }
        });
        let worker = worker.on_event(move |event| {
            if matches!(event, WorkerEvent::Draining) {
                told.notify_one();
            }
        });
        let operator = async {
            meeting.wait().await;
            let workers = client.workers(&Paging::default()).await.unwrap().items;
            let process = &workers[0].instances[0];
            assert_eq!((process.slots, process.tasks, process.can_drain), (Some(2), 1, true), "{process:?}");
            assert!(!process.host.is_empty() && process.agent.starts_with("codeq-rust/"), "{process:?}");
            assert!(client.drain_worker("web-2:2").await.unwrap_err().is(Code::WorkerNotFound));
            assert!(client.drain_worker("web-1:1").await.unwrap().draining);
            draining.notified().await;
            let later = create(&client, "mail", 2).await;
            if is_stopped {
                stop.notify_one();
            } else {
                meeting.wait().await;
            }
            later
        };
        let both = async { tokio::join!(worker.run(stop.notified()), operator) };
        let (summary, later) = timeout(PATIENCE, both).await.unwrap();
        assert_eq!(summary.unwrap().lost, 0);
        let first = if is_stopped { (State::Ready, 0) } else { (State::Completed, 1) };
        for (id, expected) in [(running, first), (later, (State::Ready, 0))] {
            let task = client.task(&id).await.unwrap().unwrap();
            assert_eq!((task.state, task.attempts), expected, "streams: {has_streams}");
        }
        server.stop().await;
    }
}
