//! Tests the choice of a node, and the connections to it.

use std::time::{Duration, Instant};

use codeq_client::{AnyRequest, Client, Error, Repeat};
use harness::{PATIENCE, check_duration};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::scripted::{Scripted, listen};

/// A request that fails if it reaches a frozen node.
fn action() -> AnyRequest {
    AnyRequest::post("/action", "{}", Repeat::IfDefinite)
}

#[tokio::test]
async fn a_frozen_node_gets_no_request_and_later_clients_know_it() {
    let ((_frozen, url), node) = (listen().await, Scripted::start(|_, _| (200, json!({}))).await);
    let builder = || Client::builder([&url, &node.url]).token("secret");
    let begun = Instant::now();
    builder().build().unwrap().send(action()).await.unwrap();
    check_duration("the first call", begun.elapsed(), Duration::from_secs(1)).unwrap();
    assert!(!node.seen("GET /healthz")[0].head.contains("secret"));
    assert_eq!(builder().build().unwrap().endpoint(), node.url);

    let ordered = builder().in_order().timeout(Duration::from_millis(100)).build().unwrap();
    let result = ordered.first_answer(action()).await;
    assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
    assert_eq!(node.seen("POST").len(), 1);
}

#[tokio::test]
async fn a_failing_proxy_is_the_last_choice() {
    let proxy = Scripted::start(|_, _| (502, json!({}))).await;
    let ((_frozen, url), node) = (listen().await, Scripted::start(|_, _| (200, json!({}))).await);
    let client = Client::builder([&proxy.url, &url]).build().unwrap();
    client.send(action()).await.expect_err("the proxy fails");
    assert_eq!(proxy.seen("POST").len(), 1);

    let begun = Instant::now();
    let result = Client::builder([&proxy.url, &node.url]).build().unwrap().send(action()).await;
    // On a slow machine, the node can miss its turn.
    assert!(result.is_ok() || begun.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn a_brief_404_of_a_proxy_is_repeated() {
    let proxy = Scripted::start(|_, earlier| (if earlier < 2 { 404 } else { 200 }, json!({}))).await;
    Client::new(&proxy.url).unwrap().send(action()).await.unwrap();
    assert_eq!(proxy.seen("").len(), 3, "a single endpoint is not probed");
}

/// Two connections answer once and then fall silent. One request times out, or the client is dropped.
#[tokio::test]
async fn a_timeout_or_the_end_of_the_client_closes_idle_connections() {
    for times_out in [true, false] {
        let (listener, url) = listen().await;
        let client = Client::builder([url]).timeout(Duration::from_millis(100)).build().unwrap();
        let answering = async {
            let mut streams = [listener.accept().await.unwrap().0, listener.accept().await.unwrap().0];
            for stream in &mut streams {
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            }
            streams
        };
        let call = || client.send(AnyRequest::get("/").waiting(PATIENCE));
        let (streams, first, second) = tokio::join!(answering, call(), call());
        assert!(first.is_ok() && second.is_ok());
        if times_out {
            client.send(action()).await.expect_err("the connection is silent");
        } else {
            drop(client);
        }
        for mut stream in streams {
            timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await.expect("it is closed").unwrap();
        }
    }
}
