//! Tests workers, including lost leases, cancellation and shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use codeq_client::{AfterFailure, Client, Failure, Finished, Job, NewTask, Outcome, State, Stop, Summary, WorkerEvent};
use codeq_testserver::TestServer;
use harness::{PATIENCE, until};
use tokio::sync::{Barrier, Notify, mpsc};

use crate::between::Between;

/// A lease that a worker extends every two seconds, and that outlasts a stall of three.
pub(crate) const SHORT_LEASE: Duration = Duration::from_secs(6);

/// Returns a client for large requests, which a slow machine does not answer within the default timeout.
pub(crate) fn patient_client(server: &TestServer) -> Client {
    Client::builder([server.url()]).timeout(PATIENCE).patience(PATIENCE).build().expect("it is a URL")
}

pub(crate) async fn create(client: &Client, command: &str, payload: impl serde::Serialize) -> String {
    let task = NewTask::new(command, &payload).expect("it is JSON").max_attempts(2);
    client.create(task).await.expect("it is created").task.id
}

pub(crate) async fn finished(client: &Client, id: &str) -> Finished {
    client.finished(id, PATIENCE).await.expect("the server answers").expect("it ends in time")
}

/// The task shows each outcome that a handler can return. Each queue has a handler with its own payload type.
#[tokio::test]
async fn what_handlers_say_is_what_tasks_show() {
    let server = TestServer::with(&[("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")]).await;
    let client = server.client();
    let doubled = create(&client, "double", 21).await;
    let misfit = create(&client, "double", "twenty").await;
    let permanent = create(&client, "text", "permanent").await;
    let error = create(&client, "text", "12x").await;
    let panic = create(&client, "text", "panic").await;
    let released = create(&client, "text", "release").await;
    let releases = Arc::new(AtomicUsize::new(0));
    let worker = client
        .worker()
        .slots(3)
        .handle("double", |number: u32, _: Job| async move { Ok::<_, Failure>(number * 2) })
        .handle("text", move |text: String, job: Job| {
            let releases = releases.clone();
            async move {
                match &*text {
                    "permanent" => Err(Failure::permanent("never")),
                    "panic" => panic!("at attempt {}", job.attempt()),
                    "release" if releases.fetch_add(1, Ordering::SeqCst) == 0 => Err(Failure::release()),
                    "release" => Ok(job.attempt()),
                    _ => Ok(text.parse::<u32>()?),
                }
            }
        });
    let both = client.clone();
    let ids = [doubled, misfit, permanent, error, panic, released];
    let told = ids.clone();
    let summary = worker.run(async move {
        for id in told {
            finished(&both, &id).await;
        }
    });
    let summary = tokio::time::timeout(PATIENCE, summary).await.unwrap().unwrap();
    assert_eq!(summary, Summary { completed: 2, failed: 4, retried: 2, released: 1, lost: 0 });
    let mut shown = Vec::new();
    for id in &ids {
        let Finished { task, result, .. } = finished(&client, id).await;
        let text = result.result.map(|result| result.get().to_owned());
        shown.push((task.state, task.attempts, text.unwrap_or(result.error)));
    }
    let expected = [
        (State::Completed, 1, r#"{"value":42}"#),
        (State::Failed, 1, "invalid payload: invalid type: string \"twenty\", expected u32 at line 1 column 8"),
        (State::Failed, 1, "never"),
        (State::Dead, 2, "invalid digit found in string"),
        (State::Dead, 2, "the handler panicked: at attempt 2"),
        (State::Completed, 1, r#"{"value":1}"#),
    ];
    assert_eq!(shown, expected.map(|(state, attempts, text)| (state, attempts, text.to_owned())));
    server.stop().await;
}

/// The worker extends a lease while its handler runs for longer than that lease.
#[tokio::test]
async fn leases_are_kept_while_handlers_work() {
    let server = TestServer::start().await;
    let client = server.client();
    let id = create(&client, "long", 1).await;
    let (begun, mut has_begun) = mpsc::channel(1);
    let end = Arc::new(Notify::new());
    let finish = end.clone();
    let worker = client.worker().lease(SHORT_LEASE).handle("long", move |_: u32, job: Job| {
        let (begun, end) = (begun.clone(), end.clone());
        async move {
            begun.send(()).await?;
            tokio::select! {
                () = end.notified() => Ok(()),
                why = job.stopped() => Err(Failure::permanent(format!("{why:?}"))),
            }
        }
    });
    let both = client.clone();
    let work = tokio::spawn(worker.run(async move {
        finished(&both, &id).await;
    }));
    has_begun.recv().await.unwrap();
    for _ in 0..4 {
        let before = operations(&client).await;
        until("the worker extends the lease", || operations(&client), |now| *now > before).await;
        assert_eq!(client.queue("long").await.unwrap().in_progress, 1);
    }
    finish.notify_one();
    let summary = tokio::time::timeout(PATIENCE, work).await.unwrap().unwrap().unwrap();
    assert_eq!((summary.completed, summary.lost), (1, 0));
    server.stop().await;
}

/// Returns the number of operations that the server has applied.
async fn operations(client: &Client) -> u64 {
    let answer = client.send(codeq_client::AnyRequest::get("/metrics")).await.expect("the server answers");
    let text = String::from_utf8_lossy(&answer.body).into_owned();
    let count = text.lines().find_map(|line| line.strip_prefix("codeq_operations_total "));
    count.and_then(|count| count.parse().ok()).expect("there is a count of operations")
}

/// The server's clock jumps past the end of a lease. The handler is notified, the server refuses its result, and the
/// next worker completes the task.
#[tokio::test]
async fn a_handler_hears_that_its_lease_is_lost() {
    let server = TestServer::with(&[("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")]).await;
    let client = server.client();
    let id = create(&client, "mail", 1).await;
    let (begun, mut has_begun) = mpsc::channel(1);
    let (why, mut heard) = mpsc::channel(1);
    let worker = client.worker().slots(1).lease(SHORT_LEASE).handle("mail", move |_: u32, job: Job| {
        let (begun, why) = (begun.clone(), why.clone());
        async move {
            if job.attempt() == 2 {
                return Ok("by the second");
            }
            begun.send(()).await?;
            why.send(job.stopped().await).await?;
            Ok("by the first")
        }
    });
    let both = client.clone();
    let told = id.clone();
    let work = tokio::spawn(worker.run(async move {
        finished(&both, &told).await;
    }));
    has_begun.recv().await.unwrap();
    server.advance(SHORT_LEASE * 2).await;
    assert_eq!(tokio::time::timeout(PATIENCE, heard.recv()).await.unwrap(), Some(Stop::LeaseLost));
    let summary = tokio::time::timeout(PATIENCE, work).await.unwrap().unwrap().unwrap();
    assert_eq!((summary.completed, summary.lost), (1, 1));
    let Finished { task, result, .. } = finished(&client, &id).await;
    assert_eq!((task.attempts, result.result.unwrap().get()), (2, r#"{"value":"by the second"}"#));
    server.stop().await;
}

/// A client cancels a task in progress. The next extension notifies the handler.
#[tokio::test]
async fn a_handler_hears_that_its_task_is_cancelled() {
    let server = TestServer::start().await;
    let client = server.client();
    let id = create(&client, "mail", 1).await;
    let (begun, mut has_begun) = mpsc::channel(1);
    let worker = client.worker().lease(SHORT_LEASE).handle("mail", move |_: u32, job: Job| {
        let begun = begun.clone();
        async move {
            begun.send(()).await?;
            assert_eq!(job.stopped().await, Stop::Cancelled);
            Err::<(), _>(Failure::retry("stopped half way"))
        }
    });
    let (both, told) = (client.clone(), id.clone());
    let work = tokio::spawn(worker.run(async move {
        finished(&both, &told).await;
    }));
    has_begun.recv().await.unwrap();
    assert!(client.cancel(&id, "no need", false).await.unwrap().cancel_requested);
    tokio::time::timeout(PATIENCE, work).await.unwrap().unwrap().unwrap();
    assert_eq!(finished(&client, &id).await.task.state, State::Cancelled);
    server.stop().await;
}

/// During shutdown, a worker claims nothing, lets handlers finish, asks the remaining ones to stop and releases the
/// tasks of those that do not. No attempt counts.
#[tokio::test]
async fn a_worker_ends_in_phases() {
    let server = TestServer::start().await;
    let client = server.client();
    let ids = [create(&client, "mail", 0).await, create(&client, "mail", 1).await, create(&client, "mail", 2).await];
    let (begun, mut has_begun) = mpsc::channel(3);
    let end = Arc::new(Notify::new());
    let quick = end.clone();
    let worker = client.worker().slots(3).drain(Duration::from_millis(200)).stop(Duration::from_millis(200)).handle(
        "mail",
        move |number: u32, job: Job| {
            let (begun, quick) = (begun.clone(), quick.clone());
            async move {
                begun.send(()).await?;
                match number {
                    0 => quick.notified().await,
                    1 => assert_eq!(job.stopped().await, Stop::WorkerEnds),
                    _ => std::future::pending().await,
                }
                Ok(number)
            }
        },
    );
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let work = tokio::spawn(worker.run(async move {
        // The sender sends a value before it is dropped.
        let _ = stopped.await;
    }));
    for _ in 0..3 {
        has_begun.recv().await.unwrap();
    }
    stop.send(()).unwrap();
    end.notify_one();
    let late = create(&client, "mail", 3).await;
    let summary = tokio::time::timeout(PATIENCE, work).await.unwrap().unwrap().unwrap();
    assert_eq!(summary, Summary { completed: 2, released: 1, ..Summary::default() });
    let mut states = Vec::new();
    for id in ids.iter().chain([&late]) {
        let task = client.task(id).await.unwrap().expect("it is there");
        states.push((task.state, task.attempts));
    }
    let expected = [(State::Completed, 1), (State::Completed, 1), (State::Ready, 0), (State::Ready, 0)];
    assert_eq!(states, expected);
    server.stop().await;
}

/// If answers to claims and results are lost occasionally, each task completes once and none is left.
#[tokio::test]
async fn lost_answers_lose_no_task() {
    let server = TestServer::with(&[("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")]).await;
    let between = Arc::new(Between::start(&server.url()).await);
    let client = Client::new(&between.url).unwrap();
    let direct = server.client();
    let tasks = (0..200).map(|number| NewTask::new("mail", &number).unwrap());
    assert!(direct.create_all(tasks).await.iter().all(Result::is_ok));
    let (did, mut done) = mpsc::unbounded_channel();
    let breaker = between.clone();
    let worker = client.worker().slots(16).lease(Duration::from_secs(60)).handle("mail", move |number: u32, _: Job| {
        let (did, breaker) = (did.clone(), breaker.clone());
        async move {
            if number.is_multiple_of(20) {
                breaker.cut(1);
            }
            did.send(number)?;
            Ok::<_, Failure>(())
        }
    });
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let work = tokio::spawn(worker.run(async move {
        // The sender sends a value before it is dropped.
        let _ = stopped.await;
    }));
    // Tasks of a claim whose answer was lost become ready again when their leases expire.
    let counts = async || {
        let counts = direct.queue("mail").await.unwrap();
        if counts.ready == 0 {
            server.advance(Duration::from_secs(1)).await;
        }
        counts
    };
    let counts = until("all tasks end", counts, |counts| counts.ready + counts.delayed + counts.in_progress == 0).await;
    assert_eq!(counts.dlq, 0);
    stop.send(()).unwrap();
    let summary = tokio::time::timeout(PATIENCE, work).await.unwrap().unwrap().unwrap();
    assert!(summary.completed <= 200 && summary.failed == 0, "{summary:?}");
    let mut numbers = std::collections::BTreeSet::new();
    while let Ok(number) = done.try_recv() {
        numbers.insert(number);
    }
    assert_eq!(numbers.len(), 200);
    server.stop().await;
}

/// A result over the server's limit fails its task immediately. The server accepts the other results of the same call.
#[tokio::test]
async fn a_result_that_is_too_large_ends_its_task() {
    let server = TestServer::with(&[("limits.maxResultBytes", "1KiB"), ("limits.batchResults", "3")]).await;
    let client = patient_client(&server);
    let mut ids = Vec::new();
    for bytes in [0, 2 << 10, 4 << 20, 1, 2, 3, 4, 5] {
        ids.push(create(&client, "long", bytes).await);
    }
    let together = Arc::new(Barrier::new(ids.len()));
    let worker = client.worker().slots(ids.len()).handle("long", move |bytes: usize, _: Job| {
        let together = together.clone();
        async move {
            together.wait().await;
            Ok::<_, Failure>("x".repeat(bytes))
        }
    });
    let (both, told) = (client.clone(), ids.clone());
    let summary = worker.run(async move {
        for id in told {
            finished(&both, &id).await;
        }
    });
    let summary = tokio::time::timeout(PATIENCE, summary).await.unwrap().unwrap();
    assert_eq!(summary, Summary { completed: 6, failed: 2, ..Summary::default() });
    for id in &ids[1..3] {
        let Finished { task, result, .. } = finished(&client, id).await;
        assert_eq!((task.state, task.attempts), (State::Failed, 1));
        assert!(result.error.starts_with("result_too_large: "), "{}", result.error);
    }
    server.stop().await;
}

/// The worker emits an event for each failed attempt with the next step, and one event for an unavailable server.
#[tokio::test]
async fn a_worker_reports_what_goes_wrong() {
    let server = TestServer::with(&[("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")]).await;
    let between = Between::start(&server.url()).await;
    let client = server.client();
    create(&client, "mail", "its claim is lost").await;
    between.cut(usize::MAX);
    let (events, mut reported) = mpsc::unbounded_channel();
    let worker = Client::new(&between.url)
        .unwrap()
        .worker()
        .slots(1)
        .handle("mail", |_: String, _: Job| async { Err::<(), _>(Failure::retry("no network")) });
    let worker = worker.on_event(move |event| events.send(event.clone()).expect("the test listens"));
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let work = tokio::spawn(worker.run(async move {
        // The sender sends a value before it is dropped.
        let _ = stopped.await;
    }));
    let mut next = async || tokio::time::timeout(PATIENCE, reported.recv()).await.unwrap().expect("the worker runs");
    assert!(matches!(next().await, WorkerEvent::CannotClaim { .. }));
    between.cut(0);
    assert!(matches!(next().await, WorkerEvent::ClaimsAgain));
    let id = create(&client, "mail", "two attempts").await;
    for expected in [AfterFailure::Retry(Duration::from_millis(1)), AfterFailure::Dead] {
        let WorkerEvent::AttemptFailed { task, error, next, .. } = next().await else { panic!("an attempt failed") };
        assert_eq!((&task.id, &*error, next), (&id, "no network", expected));
    }
    stop.send(()).unwrap();
    let summary = tokio::time::timeout(PATIENCE, work).await.unwrap().unwrap().unwrap();
    assert_eq!(summary, Summary { failed: 1, retried: 1, ..Summary::default() });
    server.stop().await;
}

/// A task that is released repeatedly does not keep the worker busy: the pauses between its attempts grow.
#[tokio::test]
async fn a_task_that_is_given_back_is_not_claimed_at_once() {
    let server = TestServer::start().await;
    let client = server.client();
    let id = create(&client, "mail", 1).await;
    let deliveries = AtomicUsize::new(0);
    let begun = std::time::Instant::now();
    let worker = client.worker().slots(1).handle("mail", move |_: u32, _: Job| {
        let is_last = deliveries.fetch_add(1, Ordering::SeqCst) == 4;
        async move { if is_last { Ok(()) } else { Err(Failure::release()) } }
    });
    let summary = worker.run(async move {
        finished(&client, &id).await;
    });
    let summary = tokio::time::timeout(PATIENCE, summary).await.unwrap().unwrap();
    assert_eq!(summary, Summary { completed: 1, released: 4, ..Summary::default() });
    // The pauses last at least half of 50, 100, 200 and 400 ms.
    assert!(begun.elapsed() >= Duration::from_millis(375), "{:?}", begun.elapsed());
    server.stop().await;
}

/// A worker whose token or queue the server refuses returns an error immediately.
#[tokio::test]
async fn a_worker_that_is_refused_ends() {
    let server = TestServer::start().await;
    let worker = server.client().worker().handle("no such name", |_: u32, _: Job| async { Ok::<_, Failure>(()) });
    let error =
        tokio::time::timeout(PATIENCE, worker.run(std::future::pending())).await.unwrap().expect_err("it is refused");
    assert!(error.is(codeq_client::Code::InvalidCommand), "{error}");
    let empty = server.client().worker().run(std::future::pending()).await;
    assert!(empty.is_err());
    server.stop().await;
}

#[tokio::test]
async fn a_worker_can_have_more_queues_than_a_claim() {
    let server = TestServer::start().await;
    let client = server.client();
    let mut worker = client.worker();
    for number in 0..250 {
        worker = worker.handle(&format!("queue-{number:03}"), |(): (), _: Job| async { Ok::<_, Failure>(()) });
    }
    let scenario = async {
        for queue in ["queue-249", "queue-000", "queue-150"] {
            finished(&client, &create(&client, queue, ()).await).await;
        }
    };
    assert_eq!(worker.run(scenario).await.expect("it runs").completed, 3);
    server.stop().await;
}

#[tokio::test]
async fn middleware_runs_around_handlers_and_can_answer_for_them() {
    let server = TestServer::start().await;
    let client = server.client();
    let (seen, mut outcomes) = mpsc::unbounded_channel();
    let worker = client
        .worker()
        .around(move |job, next| {
            let seen = seen.clone();
            async move {
                let handled = next.run(job).await;
                seen.send(matches!(handled.outcome(), Some(Outcome::Completed(_)))).expect("the test listens");
                handled
            }
        })
        .around(|job, next| async move {
            match job.task().payload::<bool>() {
                Ok(true) => next.run(job).await,
                _ => Failure::permanent("not allowed").into(),
            }
        })
        .handle("mail", |_: bool, _: Job| async { Ok::<_, Failure>(()) });
    let scenario = async {
        for (is_allowed, state) in [(true, State::Completed), (false, State::Failed)] {
            let id = create(&client, "mail", is_allowed).await;
            assert_eq!(finished(&client, &id).await.task.state, state);
            assert_eq!(outcomes.recv().await, Some(is_allowed));
        }
    };
    worker.run(scenario).await.expect("it runs");
    server.stop().await;
}
