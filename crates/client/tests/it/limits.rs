//! Tests that time limits hold, that waiting calls block no others, and that the refusal of a proxy is reported at
//! once.

use std::time::{Duration, Instant};

use codeq_client::{Client, Error, Failure, Job, NewTask};
use codeq_testserver::TestServer;
use harness::{PATIENCE, check_duration};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::scripted::listen;
use crate::worker::{create, finished};

/// Longer than a test.
const NEVER: Duration = Duration::from_secs(3_600);

fn task() -> NewTask {
    NewTask::new("mail", &1).expect("it is JSON")
}

/// The server accepts connections and never answers.
#[tokio::test]
async fn a_frozen_server_does_not_extend_a_time_limit() {
    let (_frozen, url) = listen().await;
    let client = Client::builder([url]).patience(Duration::from_secs(3)).build().unwrap();
    let calls = async {
        tokio::join!(
            client.create(task()),
            client.create_all(std::iter::repeat_with(task).take(5_000)),
            client.finished("some", Duration::from_millis(200)),
        )
    };
    let begun = Instant::now();
    let (one, all, waited) = timeout(PATIENCE, calls).await.expect("the calls end");
    check_duration("the calls", begun.elapsed(), Duration::from_secs(10)).unwrap();
    // The error names the time limit of the request, which is not the response timeout of 15 s.
    for error in [&one, &all[0]].map(|failed| failed.as_ref().unwrap_err().to_string()) {
        let limit = error.split("within ").nth(1).and_then(|rest| rest.split('s').next()).expect(&error);
        assert!(limit.ends_with('m') || limit.parse::<f64>().unwrap() <= 3.0, "{error}");
    }
    assert!(matches!((&one, &all[0]), (Err(Error::Unknown(_)), Err(Error::Unknown(_)))), "{one:?} {:?}", all[0]);
    assert!(matches!(all[4_999], Err(Error::Unavailable(_))), "{:?}", all[4_999]);
    assert!(matches!(waited, Ok(None)), "{waited:?}");
}

/// More calls wait for results than the client has connections. The same client runs the worker.
#[tokio::test]
async fn waits_for_results_block_no_other_call() {
    let server = TestServer::with(&[("grpc.onHttpPort", "false")]).await;
    let client = Client::builder([server.url()]).calls_max(2).build().unwrap();
    let mut waits = JoinSet::new();
    for number in 0..5 {
        let (client, id) = (client.clone(), create(&client, "mail", number).await);
        waits.spawn(async move { finished(&client, &id).await.result.value::<u32>().expect("a number") });
    }
    let worker = client.worker().handle("mail", |number: u32, _: Job| async move { Ok::<_, Failure>(number) });
    let scenario = async { assert_eq!(waits.join_all().await.iter().sum::<u32>(), 10) };
    // A blocked call would continue when the server ends the wait of another call.
    timeout(Duration::from_secs(30), worker.run(scenario)).await.unwrap().unwrap();
    server.stop().await;
}

/// A proxy answers in the server's place. The client does not repeat the request there, but tries another endpoint.
#[tokio::test]
async fn the_refusal_of_a_proxy_is_definite() {
    let server = TestServer::start().await;
    for status in [308, 401, 413] {
        let (listener, url) = listen().await;
        let proxy = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await.unwrap();
                let answer = format!("HTTP/1.1 {status} No\r\nContent-Length: 6\r\nConnection: close\r\n\r\n<html>");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let patient = Client::builder([&url]).patience(NEVER).build().unwrap();
        let error = timeout(PATIENCE, patient.create(task())).await.unwrap().expect_err("it is refused");
        assert_eq!((error.code(), error.is_definite()), ("unexpected_response", true), "{error}");
        let both = Client::builder([url, server.url()]);
        // On a slow machine, the server could answer its probe before the proxy.
        let both = if status == 413 { both.in_order() } else { both };
        let elsewhere = both.build().unwrap().create(task()).await;
        assert_eq!(elsewhere.is_ok(), status != 413, "{elsewhere:?}");
        proxy.abort();
    }
    server.stop().await;
}
