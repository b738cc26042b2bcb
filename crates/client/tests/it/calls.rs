//! Single calls, including lost answers and unavailable servers.

use std::time::Duration;

use bytes::Bytes;
use codeq_client::{AnyRequest, Claim, Client, Code, Error, NewTask, Outcome, Repeat, Settled, State};
use codeq_testserver::TestServer;
use harness::PATIENCE;
use http_body_util::Full;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener};

use crate::between::Between;
use crate::scripted::Scripted;

fn done() -> Outcome {
    Outcome::completed(&serde_json::json!({"n": 1})).expect("it is JSON")
}

/// Runs a task through its lifecycle with single calls.
#[tokio::test]
async fn a_task_goes_through_its_life() {
    let server = TestServer::start().await;
    let client = server.client();
    let created = client.create(NewTask::new("mail", &[1]).unwrap().priority(3)).await.unwrap();
    assert!(!created.is_replayed);
    assert_eq!((created.task.state, created.task.priority), (State::Ready, 3));
    let id = created.task.id;
    assert!(client.finished(&id, Duration::ZERO).await.unwrap().is_none());

    let [task] = client.claim(&Claim::of(["mail"])).await.unwrap().try_into().expect("there is one");
    assert_eq!((&task.id, task.state, task.attempts), (&id, State::Leased, 1));
    let extended = client.extend(&id, &task.lease_token, Some(Duration::from_secs(60))).await.unwrap();
    assert!(extended.lease_ms >= 60_000, "{extended:?}");
    let retry = Outcome::Retry { error: "later".into(), delay: Some(Duration::ZERO) };
    assert_eq!(client.finish(&id, &task.lease_token, retry).await.unwrap(), Settled::Requeued);

    let [task] = client.claim(&Claim::of(["mail"])).await.unwrap().try_into().expect("it is there again");
    assert_eq!((task.attempts, &*task.last_error), (2, "later"));
    assert_eq!(client.release(&id, &task.lease_token).await.unwrap(), Settled::Requeued);
    let [task] = client.claim(&Claim::of(["mail"])).await.unwrap().try_into().expect("it is there again");
    assert_eq!(task.attempts, 2, "what was given back does not count");
    assert_eq!(client.finish(&id, &task.lease_token, done()).await.unwrap(), Settled::Ended);

    let finished = client.finished(&id, PATIENCE).await.unwrap().expect("it has ended");
    assert!(finished.result.is_completed());
    assert_eq!(finished.result.result::<serde_json::Value>().unwrap(), serde_json::json!({"n": 1}));
    let late = client.finish(&id, &task.lease_token, done()).await.expect_err("it has ended");
    assert!(late.is(Code::LeaseLost) && late.is_definite(), "{late}");
    let counts = client.queue("mail").await.unwrap();
    assert_eq!((counts.ready, counts.in_progress), (0, 0));
    server.stop().await;
}

/// Missing objects and refused requests are reported by error code.
#[tokio::test]
async fn refusals_have_their_codes() {
    let server = TestServer::start().await;
    let client = server.client();
    assert!(client.task("0198c4a2-0000-7000-8000-000000000000").await.unwrap().is_none());
    let unknown = client.finished("no/such id", Duration::ZERO).await.expect_err("there is none");
    assert!(unknown.is(Code::TaskNotFound), "{unknown}");
    let bad = client.create(NewTask::new("no such name", &1).unwrap()).await.expect_err("it has blanks");
    assert!(bad.is(Code::InvalidCommand) && bad.is_definite(), "{bad}");
    let key = |payload| NewTask::new("mail", &payload).unwrap().idempotency_key("k");
    let first = client.create(key(1)).await.unwrap();
    let again = client.create(key(1)).await.unwrap();
    assert_eq!((again.task.id, again.is_replayed), (first.task.id.clone(), true));
    let other = client.create(key(2)).await.expect_err("the body differs");
    assert!(other.is(Code::IdempotencyConflict), "{other}");
    assert_eq!(other.problem().unwrap().task_id.as_ref(), Some(&first.task.id));
    let cancelled = client.cancel(&first.task.id, "not needed", false).await.unwrap();
    assert_eq!((cancelled.state, &*cancelled.error), (State::Cancelled, "not needed"));
    assert_eq!(client.redrive(&first.task.id).await.unwrap().state, State::Ready);
    server.stop().await;
}

/// Creates more tasks than one call accepts. Each task has its own result, in order.
#[tokio::test]
async fn many_tasks_are_created_in_the_order_given() {
    let server = TestServer::start().await;
    let client = server.client();
    let tasks = (0..250).map(|number| NewTask::new(if number == 120 { "?" } else { "mail" }, &number).unwrap());
    let results = client.create_all(tasks).await;
    assert_eq!(results.len(), 250);
    for (number, result) in results.iter().enumerate() {
        match result {
            Ok(created) => assert_eq!(created.task.payload::<usize>().unwrap(), number),
            Err(error) => assert!(number == 120 && error.is(Code::InvalidCommand), "{number}: {error}"),
        }
    }
    assert_eq!(client.queue("mail").await.unwrap().ready, 249);
    server.stop().await;
}

/// If the answer to a creation is lost, alone or in a batch, the client retries it and only one task exists.
#[tokio::test]
async fn a_lost_answer_makes_no_second_task() {
    let server = TestServer::start().await;
    let between = Between::start(&server.url()).await;
    let client = Client::new(&between.url).unwrap();
    between.cut(2);
    let created = client.create(NewTask::new("one", &1).unwrap()).await.unwrap();
    assert_eq!(between.left(), 0);
    assert!(!created.is_replayed, "this call has created it");
    between.cut(1);
    let results = client.create_all((0..10).map(|number| NewTask::new("many", &number).unwrap())).await;
    assert!(results.iter().all(Result::is_ok));
    between.cut(1);
    let producer = client.producer();
    let mut tickets = Vec::new();
    for number in 0..300 {
        tickets.push(producer.send(NewTask::new("stream", &number).unwrap()).await);
    }
    producer.flush().await;
    for ticket in tickets {
        ticket.await.unwrap();
    }
    let direct = server.client();
    for (queue, ready) in [("one", 1), ("many", 10), ("stream", 300)] {
        assert_eq!(direct.queue(queue).await.unwrap().ready, ready, "{queue}");
    }
    server.stop().await;
}

/// If the answer to a claim is lost, the outcome is unknown and the client does not retry the claim.
#[tokio::test]
async fn a_claim_is_not_made_again_after_a_lost_answer() {
    let server = TestServer::start().await;
    let between = Between::start(&server.url()).await;
    let client = Client::new(&between.url).unwrap();
    client.create(NewTask::new("mail", &1).unwrap()).await.unwrap();
    client.create(NewTask::new("mail", &2).unwrap()).await.unwrap();
    between.cut(1);
    let error = client.claim(&Claim::of(["mail"])).await.expect_err("its answer is lost");
    assert!(matches!(error, Error::Unknown(_)) && !error.is_definite(), "{error}");
    // The server takes back the undelivered task, or its lease expires. The other task was never claimed.
    assert!(server.client().queue("mail").await.unwrap().ready >= 1);
    server.stop().await;
}

/// If the answer to a result is lost, the server refuses the retry, and the client finds the result at the task.
#[tokio::test]
async fn a_result_that_counted_is_known_again() {
    let server = TestServer::start().await;
    let between = Between::start(&server.url()).await;
    let client = Client::new(&between.url).unwrap();
    client.create(NewTask::new("mail", &1).unwrap()).await.unwrap();
    let [task] = client.claim(&Claim::of(["mail"])).await.unwrap().try_into().expect("there is one");
    between.cut(1);
    assert_eq!(client.finish(&task.id, &task.lease_token, done()).await.unwrap(), Settled::Ended);
    assert_eq!(between.left(), 0);
    assert!(client.finished(&task.id, Duration::ZERO).await.unwrap().is_some());
    server.stop().await;
}

/// An unavailable server costs one attempt. Later calls go to the other server.
#[tokio::test]
async fn another_server_is_asked_where_one_is_not_there() {
    let server = TestServer::start().await;
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let nobody = format!("http://{}", taken.local_addr().unwrap());
    drop(taken);
    let client = Client::builder([nobody.clone(), server.url()]).patience(Duration::ZERO).build().unwrap();
    assert_eq!(client.endpoint(), nobody);
    client.create(NewTask::new("mail", &1).unwrap()).await.unwrap();
    assert_eq!(client.endpoint(), server.url());
    server.stop().await;

    let error = client.create(NewTask::new("mail", &1).unwrap()).await.expect_err("no server listens");
    assert!(matches!(error, Error::Unavailable(_)) && error.is_definite(), "{error}");
}

/// If one server refuses a call as unavailable and another does not answer, the error names the refusal.
#[tokio::test]
async fn a_server_that_answers_is_quoted() {
    let busy = Scripted::start(|_, _| {
        (503, serde_json::json!({"code": "no_leader", "detail": "group 0 has no leader", "definite": true}))
    })
    .await;
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let nobody = format!("http://{}", taken.local_addr().unwrap());
    drop(taken);
    let client = Client::builder([&busy.url, &nobody]).patience(Duration::ZERO).build().unwrap();
    let error = client.create(NewTask::new("mail", &1).unwrap()).await.expect_err("nobody leads");
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    assert_eq!((error.to_string().as_str(), error.code()), ("group 0 has no leader (no_leader)", "no_leader"));
    assert_eq!(busy.seen("POST").len(), 1);
}

/// The client draws no conclusions from the failure of another kind of server, and does not retry a claim.
#[tokio::test]
async fn a_stranger_in_between_is_not_believed() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let stranger = tokio::spawn(async move {
        let mut asked = 0;
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            asked += 1;
            let mut bytes = [0; 4096];
            let _ = stream.read(&mut bytes).await.unwrap();
            let answer = "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 6\r\nConnection: close\r\n\r\n<html>";
            stream.write_all(answer.as_bytes()).await.unwrap();
            if asked == 2 {
                return;
            }
        }
    });
    let client = Client::builder([url]).patience(Duration::from_secs(3)).build().unwrap();
    let error = client.claim(&Claim::of(["mail"])).await.expect_err("no codeq server answers");
    assert!(!error.is_definite() && error.to_string().contains("502"), "{error}");
    // The client retries a creation, whose outcome is also unknown.
    let error = client.create(NewTask::new("mail", &1).unwrap()).await.expect_err("no codeq server answers");
    assert!(!error.is_definite(), "{error}");
    stranger.await.unwrap();
}

/// `first_answer` returns the answer of the first reachable server, also an error. Unix sockets work like other
/// endpoints. The client tries no other server after a request that may have had an effect.
#[tokio::test]
async fn the_first_answer_counts_whatever_it_says() {
    let server = TestServer::start().await;
    let nobody = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gone = nobody.local_addr().unwrap().to_string();
    drop(nobody);
    let client = Client::builder([gone.clone(), server.url()]).build().unwrap();
    let refused = client.first_answer(AnyRequest::get("/v1/codeq/tasks/none")).await.unwrap();
    assert_eq!((refused.status, client.endpoint()), (404, server.url().as_str()));
    let nowhere = Client::builder([gone.clone(), "unix:/there/is/none".into()]).build().unwrap();
    let failed = nowhere.first_answer(AnyRequest::get("/readyz")).await.expect_err("no server listens");
    let said = failed.to_string();
    assert!(
        matches!(failed, Error::Unavailable(_)) && said.contains(&gone) && said.contains("unix:/there/is/none"),
        "{said}"
    );

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let socket = UnixListener::bind(&path).unwrap();
    let seen = tokio::spawn(async move {
        let mut seen = Vec::new();
        for answer in [Some("HTTP/1.1 503 Service Unavailable\r\ncontent-length: 2\r\n\r\nno"), None] {
            let (mut stream, _) = socket.accept().await.unwrap();
            let mut head = [0; 1024];
            let length = stream.read(&mut head).await.unwrap();
            seen.push(String::from_utf8_lossy(&head[..length]).into_owned());
            stream.write_all(answer.unwrap_or_default().as_bytes()).await.unwrap();
        }
        seen
    });
    let both = Client::builder([format!("unix:{}", path.display()), server.url()]);
    let both = both.in_order().token("secret").build().unwrap();
    let said = both.first_answer(AnyRequest::get("/readyz").header("x-of", "mine")).await.unwrap();
    assert_eq!((said.status, &*said.body), (503, b"no".as_slice()));
    // The server closes the connection after this request without answering.
    let act = AnyRequest::post("/cluster/leave", "{}", Repeat::IfDefinite).header("connection", "close");
    let lost = both.first_answer(act).await.expect_err("it is closed");
    assert!(matches!(lost, Error::Unknown(_)), "{lost}");
    let seen = seen.await.unwrap();
    assert!(seen[0].contains("authorization: Bearer secret") && seen[0].contains("x-of: mine"), "{}", seen[0]);
    assert!(seen[1].starts_with("POST /cluster/leave HTTP/1.1"), "{}", seen[1]);
    server.stop().await;
}

/// Reads a response body in pieces and streams a request body.
#[tokio::test]
async fn bodies_come_and_go_in_pieces() {
    let server = TestServer::start().await;
    let client = server.client();
    let mut pieces = client.stream(AnyRequest::get("/openapi.json")).await.unwrap();
    let mut body = Vec::new();
    while let Some(piece) = pieces.next(PATIENCE).await.unwrap() {
        body.extend_from_slice(&piece);
    }
    assert_eq!(
        (pieces.status, body),
        (200, client.send(AnyRequest::get("/openapi.json")).await.unwrap().body.to_vec())
    );
    let refused = client.stream(AnyRequest::get("/nowhere")).await.unwrap();
    assert_eq!(refused.status, 404);
    let refused = refused.whole().await.unwrap().json::<serde_json::Value>().unwrap();
    assert_eq!(refused["code"], "route_not_found");
    let sent = Full::new(Bytes::from_static(b"no backup"));
    let refused = client.upload(AnyRequest::put("/cluster/snapshot?confirm=none"), sent).await.unwrap();
    assert!((400..500).contains(&refused.status), "{}", refused.status);
    server.stop().await;
}
