//! gRPC streams: they are used where the server offers them, and nobody notices when they break.

use std::time::Duration;

use codeq_client::{AnyRequest, Client, Failure, IdempotencyMode, Job, NewTask, Task, TopicBackoff};
use codeq_testserver::TestServer;
use harness::{PATIENCE, eventually_async, until};

use crate::between::Between;

/// The number of streams that a server has.
async fn streams(client: &Client) -> usize {
    let answer = client.send(AnyRequest::get("/metrics")).await.expect("the server answers");
    let text = String::from_utf8_lossy(&answer.body).into_owned();
    let count = text.lines().find_map(|line| line.strip_prefix("codeq_grpc_streams "));
    count.and_then(|count| count.parse().ok()).expect("there is a count of streams")
}

fn tasks(count: usize) -> impl Iterator<Item = NewTask> {
    (0..count).map(|number| NewTask::new("mail", &number).expect("it is JSON"))
}

/// Creates tasks until the client uses a stream. Returns their number.
pub(crate) async fn until_streamed(client: &Client, direct: &Client) -> u64 {
    let mut created = 0;
    let attempt = async || {
        assert!(client.create_all(tasks(1)).await.iter().all(Result::is_ok));
        created += 1;
        anyhow::ensure!(streams(direct).await > 0, "the server has no stream");
        Ok(())
    };
    eventually_async(PATIENCE, attempt).await.expect("the client opens a stream");
    created
}

/// Goal: a stream creates tasks as HTTP does: each has its result, a refused one its error, and a repeated one the
/// first task.
#[tokio::test]
async fn tasks_are_the_same_over_a_stream() {
    let server = TestServer::start().await;
    let client = server.client();
    let before = until_streamed(&client, &client).await;
    let keyed = || NewTask::new("mail", "keyed").expect("it is JSON").idempotency_key("k");
    let later =
        NewTask::new("mail", &1).expect("it is JSON").delay(Duration::from_secs(60)).priority(12).max_attempts(3);
    let bad = NewTask::new("no such name", &1).expect("it is JSON");
    let rich = NewTask::new("rich", &1).expect("it is JSON").idempotency_key("r");
    let rich = rich.idempotency_mode(IdempotencyMode::UntilEnded).ordering_key("o").fairness_key("f");
    let rich = rich.retry(TopicBackoff { base_seconds: 1.5, ..TopicBackoff::default() }).label("customer", "7");
    let rich = rich.expires_in(Duration::from_secs(3_600)).attempt_timeout(Duration::from_secs(60));
    let results = client.create_all([keyed(), later, bad, keyed(), rich]).await;
    let created: Vec<_> = results.iter().map(|result| result.as_ref().ok()).collect();
    let [Some(first), Some(later), None, Some(again), Some(rich)] = *created else { panic!("{results:?}") };
    assert_eq!((&again.task.id, first.is_replayed, again.is_replayed), (&first.task.id, false, true));
    assert!(results[2].as_ref().is_err_and(|error| error.is(codeq_client::Code::InvalidCommand)), "{:?}", results[2]);
    for created in [first, later, rich] {
        let mut shown = client.task(&created.task.id).await.expect("the server answers").expect("it is there");
        // The server estimates this time from its clock at each answer, so it can move by some milliseconds.
        assert_eq!(shown.run_at.is_some(), created.task.run_at.is_some());
        shown.run_at = created.task.run_at;
        assert_eq!(format!("{shown:?}"), format!("{:?}", created.task));
    }
    assert_eq!(client.queue("mail").await.expect("the server answers").ready, before + 1);
    let shown =
        client.send(AnyRequest::get(&format!("/v1/codeq/tasks/{}", rich.task.id))).await.expect("the server answers");
    let shown: serde_json::Value = serde_json::from_slice(&shown.body).expect("it is JSON");
    let [mode, retry, timeout] =
        ["idempotencyMode", "retry", "attemptTimeoutSeconds"].map(|name| shown[name].to_string());
    assert_eq!([&*mode, &retry, &timeout], ["\"untilEnded\"", "{\"baseSeconds\":1.5}", "60"]);
    assert_eq!([&shown["orderingKey"], &shown["fairnessKey"]], ["o", "f"]);

    let (seen, mut sees) = tokio::sync::mpsc::channel::<Task>(1);
    let worker = client.worker().handle("rich", move |_: u32, job: Job| {
        let seen = seen.clone();
        async move { Ok::<_, Failure>(seen.send(job.task().clone()).await?) }
    });
    let mut received = None;
    worker.run(async { received = sees.recv().await }).await.expect("it runs");
    let received = received.expect("the worker had a task");
    assert_eq!((received.expires_at, received.labels), (rich.task.expires_at, rich.task.labels.clone()));
    server.stop().await;
}

/// Goal: if a stream breaks before the acknowledgement of a batch, the client creates no task twice.
#[tokio::test]
async fn a_broken_stream_makes_no_second_task() {
    let server = TestServer::start().await;
    let (between, direct) = (Between::start(&server.url()).await, server.client());
    let client = Client::new(&between.url).expect("a URL");
    let before = until_streamed(&client, &direct).await;
    between.cut(1);
    let results = client.create_all(tasks(10)).await;
    assert!(results.iter().all(|result| result.as_ref().is_ok_and(|created| !created.is_replayed)), "{results:?}");
    assert_eq!(direct.queue("mail").await.expect("the server answers").ready, before + 10);
    server.stop().await;
}

/// Goal: without streams at the server, producers and workers use HTTP.
#[tokio::test]
async fn a_server_without_streams_is_no_problem() {
    let server = TestServer::with(&[("grpc.onHttpPort", "false")]).await;
    let client = server.client();
    assert!(client.create_all(tasks(200)).await.iter().all(Result::is_ok));
    let (done, mut all_done) = tokio::sync::mpsc::channel(200);
    let worker = client.worker().slots(20).handle("mail", move |_: u32, _: Job| {
        let done = done.clone();
        async move { Ok::<_, Failure>(done.send(()).await?) }
    });
    let summary = worker.run(async move {
        for _ in 0..200 {
            all_done.recv().await;
        }
    });
    assert_eq!(summary.await.expect("it runs").completed, 200);
    assert_eq!(streams(&client).await, 0);
    server.stop().await;
}

/// Goal: a worker that stops leaves no task behind that the server has sent to it at the last moment.
#[tokio::test]
async fn a_stopping_worker_returns_what_it_does_not_want() {
    let server = TestServer::start().await;
    let client = server.client();
    for _ in 0..5 {
        let worker = client.worker().slots(10).handle("mail", |_: u32, _: Job| async { Ok::<_, Failure>(()) });
        let creating = client.clone();
        // Created while the worker takes back its request.
        let created = tokio::spawn(async move { creating.create_all(tasks(50)).await });
        worker.run(async {}).await.expect("it runs");
        assert!(created.await.expect("it ends").iter().all(Result::is_ok));
    }
    let counts = async || client.queue("mail").await.expect("the server answers");
    let counts = until("no task is leased", counts, |counts| counts.in_progress == 0).await;
    assert_eq!((counts.delayed, counts.dlq), (0, 0), "no lease has expired: {counts:?}");
    server.stop().await;
}
