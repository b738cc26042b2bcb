//! Tests handlers that take many tasks at once.

use std::sync::Arc;
use std::time::Duration;

use codeq_client::{Client, Failure, Job, NewTask, State, Summary};
use codeq_testserver::TestServer;
use harness::{PATIENCE, until};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc};

use crate::worker::{SHORT_LEASE, finished};

/// Longer than a test, so that only a full call starts.
const NEVER: Duration = Duration::from_secs(3_600);

async fn create_all(client: &Client, command: &str, payloads: impl IntoIterator<Item = Value>) -> Vec<String> {
    let tasks =
        payloads.into_iter().map(|payload| NewTask::new(command, &payload).expect("it is JSON").max_attempts(1));
    client.create_all(tasks).await.into_iter().map(|created| created.expect("it is created").task.id).collect()
}

/// Returns the result or the error of each task.
async fn shown(client: &Client, ids: &[String]) -> Vec<String> {
    let mut shown = Vec::new();
    for id in ids {
        let result = finished(client, id).await.result;
        shown.push(result.value::<u32>().map_or(result.error, |number| number.to_string()));
    }
    shown
}

async fn double(tasks: Vec<(u32, Job)>) -> Result<Vec<Result<u32, Failure>>, Failure> {
    let each = |(number, _)| if number == 0 { Err(Failure::permanent("zero")) } else { Ok(number * 2) };
    Ok(tasks.into_iter().map(each).collect())
}

/// Over HTTP, a claim has 10 tasks, so a call collects several claims. Over a stream, one claim fills several calls.
#[tokio::test]
async fn calls_are_full_and_each_task_has_its_outcome() {
    for has_streams in ["false", "true"] {
        let server = TestServer::with(&[("grpc.onHttpPort", has_streams)]).await;
        let client = server.client();
        let ids = create_all(&client, "double", (0..75).map(|n| if n == 7 { json!("seven") } else { json!(n) })).await;
        let (called, mut calls) = mpsc::unbounded_channel();
        let worker = client.worker().slots(100).handle_many("double", 25, NEVER, move |tasks| {
            called.send(tasks.len()).expect("the test listens");
            double(tasks)
        });
        let scenario = async {
            for (number, shown) in shown(&client, &ids).await.into_iter().enumerate() {
                match number {
                    0 => assert_eq!(shown, "zero"),
                    7 => assert!(shown.starts_with("invalid payload"), "{shown}"),
                    _ => assert_eq!(shown, (number * 2).to_string()),
                }
            }
        };
        assert_eq!(worker.run(scenario).await.unwrap(), Summary { completed: 73, failed: 2, ..Summary::default() });
        let mut sizes: Vec<usize> = std::iter::from_fn(|| calls.try_recv().ok()).collect();
        sizes.sort_unstable();
        assert_eq!(sizes, [24, 25, 25]);
        server.stop().await;
    }
}

/// A call that is not full starts after its time. What goes wrong with a call fails all its tasks.
#[tokio::test]
async fn the_failure_of_a_call_is_that_of_all_its_tasks() {
    let server = TestServer::start().await;
    let client = server.client();
    let mut worker = client.worker().slots(20);
    let mut ids = Vec::new();
    for queue in ["error", "panic", "short"] {
        ids.extend(create_all(&client, queue, [json!(1), json!(2)]).await);
        worker = worker.handle_many(queue, 5, Duration::from_millis(20), move |_: Vec<(u32, Job)>| async move {
            match queue {
                "error" => Err(Failure::permanent("no database")),
                "panic" => panic!("no toner"),
                _ => Ok(vec![Ok(1)]),
            }
        });
    }
    let scenario = async {
        let errors = ["no database", "the handler panicked: no toner", "the handler returned 1 results for 2 tasks"];
        assert_eq!(shown(&client, &ids).await, errors.map(|error| [error; 2]).concat());
    };
    assert_eq!(worker.run(scenario).await.unwrap().failed, 6);
    server.stop().await;
}

/// Middleware refuses one task, and admits only two at a time.
#[tokio::test]
async fn each_task_passes_the_middleware() {
    let server = TestServer::start().await;
    let client = server.client();
    let ids = create_all(&client, "double", (1..=5).map(|number| json!(number))).await;
    let (called, mut calls) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(2));
    let worker = client.worker().around(move |job, next| {
        let room = room.clone();
        async move {
            if job.task().payload::<u32>().is_ok_and(|number| number == 2) {
                return Failure::permanent("not allowed").into();
            }
            let _place = room.acquire().await;
            next.run(job).await
        }
    });
    let worker = worker.handle_many("double", 5, NEVER, move |tasks| {
        called.send(tasks.len()).expect("the test listens");
        double(tasks)
    });
    let scenario = async { assert_eq!(shown(&client, &ids).await, ["2", "not allowed", "6", "8", "10"]) };
    worker.run(scenario).await.unwrap();
    assert_eq!([calls.recv().await, calls.recv().await], [Some(2), Some(2)]);
    server.stop().await;
}

/// The worker extends the leases of tasks that wait for their call. A shutdown starts the call, and releases its tasks
/// if it does not end.
#[tokio::test]
async fn waiting_tasks_keep_their_leases_and_survive_a_shutdown() {
    let server = TestServer::start().await;
    let client = server.client();
    let ids = create_all(&client, "double", [json!(1), json!(2)]).await;
    let worker = client.worker().lease(SHORT_LEASE).drain(Duration::ZERO).stop(Duration::ZERO);
    let worker = worker.handle_many("double", 5, NEVER, |tasks| async {
        std::future::pending::<()>().await;
        double(tasks).await
    });
    let scenario = async {
        for id in &ids {
            let history = async || client.history(id).await.unwrap();
            until("the lease is extended", history, |all| all.iter().any(|entry| entry.kind == "extended")).await;
        }
    };
    let summary = tokio::time::timeout(PATIENCE, worker.run(scenario)).await.unwrap().unwrap();
    assert_eq!(summary, Summary { released: 2, ..Summary::default() });
    // The server may grant the task to the worker's last claim, and returns it when it finds that claim closed.
    let task = async || client.task(&ids[0]).await.unwrap().expect("it is there");
    let task = until("the task is returned", task, |task| task.state != State::Leased).await;
    assert_eq!((task.state, task.attempts), (State::Ready, 0));
    server.stop().await;
}
