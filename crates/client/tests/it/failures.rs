//! Tests what a task shows of the error that ended its attempt.

use std::fmt;
use std::num::ParseIntError;
use std::time::Duration;

use codeq_client::{Failure, Job, NewTask, Paging, TaskFilter};
use codeq_testserver::TestServer;
use harness::PATIENCE;

use crate::worker::create;

#[derive(Debug)]
struct BadOrder(ParseIntError);

impl fmt::Display for BadOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bad order")
    }
}

impl std::error::Error for BadOrder {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

async fn fail(how: String, _: Job) -> Result<f64, Failure> {
    match &*how {
        "panic" => panic!("no toner"),
        "text" => Err(Failure::permanent("only a text")),
        "nan" => Ok(f64::NAN),
        _ => Ok(how.parse::<u8>().map_err(BadOrder)?.into()),
    }
}

/// Errors and panics have a type and a stack, over HTTP and over a stream. A panic in `on_event` harms no task.
#[tokio::test]
async fn errors_carry_type_and_stack() {
    for has_streams in ["false", "true"] {
        let settings =
            [("grpc.onHttpPort", has_streams), ("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")];
        let server = TestServer::with(&settings).await;
        let client = server.client();
        let until = async {
            let end = async |how| {
                client.ended(&create(&client, "print", how).await, PATIENCE).await.unwrap().expect("it ends")
            };

            let error = end("12x").await;
            assert_eq!(error.result.error, "bad order: invalid digit found in string");
            assert_eq!(error.result.error_type, "it::failures::BadOrder");
            assert!(error.result.error_stack.starts_with(&format!("bad order\n    at {}:", file!())), "{error:?}");
            assert!(error.result.error_stack.contains("Caused by:\n    0: invalid digit found in string"), "{error:?}");
            assert_eq!(
                (&error.task.error_type, &error.task.error_stack),
                (&error.result.error_type, &error.result.error_stack)
            );
            let history = client.history(&error.task.id).await.unwrap();
            assert_eq!(
                history.iter().filter(|entry| entry.error_type == error.result.error_type).count(),
                2,
                "{history:?}"
            );

            let panic = end("panic").await;
            assert_eq!((&*panic.result.error, &*panic.result.error_type), ("the handler panicked: no toner", "panic"));
            assert!(panic.result.error_stack.starts_with(&format!("panicked at {}:", file!())), "{panic:?}");
            let dead = client.dead_letters(&TaskFilter::new().ids([&panic.task.id]), &Paging::default()).await.unwrap();
            assert_eq!(dead.items[0].error_type, "panic");

            let text = end("text").await;
            assert_eq!(
                [&*text.result.error, &text.result.error_type, &text.result.error_stack],
                ["only a text", "", ""]
            );
            assert_eq!(end("nan").await.result.error, "cannot serialize the result: JSON cannot hold the number NaN");
        };
        let worker =
            client.worker().handle("print", fail).on_event(|event| panic!("the function for events: {event:?}"));
        let summary = worker.run(until).await.expect("it runs");
        assert_eq!(summary.failed, 4, "streams: {has_streams}, {summary:?}");
        server.stop().await;
    }
}

/// A handler that the time limit stops fails its attempt with that cause, and the worker has lost nothing.
#[tokio::test]
async fn the_time_limit_is_reported() {
    let server = TestServer::start().await;
    let client = server.client();
    let task = NewTask::new("print", &1).unwrap().max_attempts(1).attempt_timeout(Duration::from_secs(10));
    let id = client.create(task).await.unwrap().task.id;
    let wait = async |_: u32, job: Job| -> Result<(), Failure> {
        job.stopped().await;
        Err(Failure::permanent("stopped"))
    };
    let until = async {
        let ended = client.ended(&id, PATIENCE).await.unwrap().expect("it ends");
        assert_eq!(ended.result.error, "the attempt has reached its time limit: stopped");
        assert_eq!(ended.result.error_type, "timeout");
    };
    let summary = client.worker().handle("print", wait).run(until).await.expect("it runs");
    assert_eq!((summary.failed, summary.lost), (1, 0));
    server.stop().await;
}
