//! Tests that a shutdown strands no task.

use std::time::Duration;

use codeq_client::{Client, Failure, Job, NewTask, State};
use codeq_testserver::TestServer;
use harness::PATIENCE;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::between::{Between, HELD};
use crate::worker::create;

/// The shutdown begins while the answer to a claim is on its way, over HTTP and over a stream.
#[tokio::test]
async fn a_claim_in_flight_is_given_back() {
    for has_streams in ["false", "true"] {
        let server = TestServer::with(&[("grpc.onHttpPort", has_streams)]).await;
        let between = Between::start(&server.url()).await;
        let id = create(&server.client(), "mail", HELD).await;
        let worker = Client::new(&between.url).unwrap().worker();
        let worker = worker.handle("mail", |_: String, _: Job| async { Err::<(), _>(Failure::release()) });
        let summary = timeout(PATIENCE, worker.run(between.pass_held())).await.unwrap().unwrap();
        let task = server.client().task(&id).await.unwrap().expect("it is there");
        assert_eq!((task.state, task.attempts, summary.lost), (State::Ready, 0, 0), "streams: {has_streams}");
        server.stop().await;
    }
}

/// Busy workers are stopped again and again. Their tasks have one attempt, so a stranded one would stay leased.
#[tokio::test]
async fn stops_of_busy_workers_cost_no_attempt() {
    for has_streams in ["false", "true"] {
        let server = TestServer::with(&[("grpc.onHttpPort", has_streams)]).await;
        let client = server.client();
        let tasks = (0..1_500).map(|number| NewTask::new("mail", &number).unwrap().max_attempts(1));
        assert!(client.create_all(tasks).await.iter().all(Result::is_ok));
        let mut completed = 0;
        for _ in 0..10 {
            let busy = std::sync::Arc::new(Notify::new());
            let told = busy.clone();
            let worker =
                client.worker().slots(32).lease(Duration::from_secs(600)).handle("mail", move |_: u32, _: Job| {
                    told.notify_one();
                    async { Ok::<_, Failure>(()) }
                });
            completed += timeout(PATIENCE, worker.run(busy.notified())).await.unwrap().unwrap().completed;
        }
        let counts = client.queue("mail").await.unwrap();
        assert_eq!((counts.ready + completed, counts.in_progress), (1_500, 0), "streams: {has_streams}");
        server.stop().await;
    }
}
