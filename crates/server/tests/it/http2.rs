//! HTTP/2 by prior knowledge: the same routes, many requests on one connection, and the idle timeout.

use base::Millis;
use bytes::Bytes;
use harness::until;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::server::{Running, settings};

async fn connect(server: &Running) -> SendRequest<Full<Bytes>> {
    let stream = TcpStream::connect(server.addr()).await.expect("the server listens");
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = handshake.expect("the server speaks HTTP/2");
    tokio::spawn(connection);
    sender
}

/// Sends a `GET` request with a header of this value.
pub(crate) async fn get(server: &Running, path: &str, value: &str) -> (u16, Bytes) {
    let request = hyper::Request::get(format!("http://localhost{path}")).header("x-long", value);
    let request = request.body(Full::default()).expect("a request");
    let answered = connect(server).await.send_request(request).await.expect("the server answers");
    let status = answered.status().as_u16();
    (status, answered.into_body().collect().await.expect("a body").to_bytes())
}

/// Posts JSON to a route under `/v1/codeq`. Returns the status, and the body if there is one.
async fn post(mut sender: SendRequest<Full<Bytes>>, path: &str, body: Value) -> (u16, Option<Value>) {
    let request = hyper::Request::post(format!("http://localhost/v1/codeq{path}"));
    let request = request.body(Full::new(Bytes::from(body.to_string()))).expect("a request");
    let answered = sender.send_request(request).await.expect("the server answers");
    assert!(answered.headers().contains_key("x-request-id"));
    let status = answered.status().as_u16();
    let body = answered.into_body().collect().await.expect("a body").to_bytes();
    (status, serde_json::from_slice(&body).ok())
}

/// Goal: requests on one connection do not block each other, and a connection with a waiting request is not idle.
#[tokio::test]
async fn requests_share_a_connection() {
    let mut short = settings();
    short.http.header_timeout = Millis(3_000);
    short.http.idle_timeout = Millis(3_000);
    let server = Running::start(short).await;
    let sender = connect(&server).await;
    let wait = json!({"waitSeconds": 30, "commands": ["none"]});
    let waiting = tokio::spawn(post(sender.clone(), "/tasks/claim", wait));
    server.client().until_waiting(1).await;
    for number in 0..20 {
        let (status, task) = post(sender.clone(), "/tasks", json!({"command": "mail", "payload": number})).await;
        assert_eq!((status, &task.expect("a task")["payload"]), (202, &json!(number)));
    }
    let (status, problem) = post(sender.clone(), "/tasks", json!({"command": "mail"})).await;
    assert_eq!((status, &problem.expect("a problem")["code"]), (400, &json!("invalid_body")));
    // A connection whose last request came later is closed as idle.
    let later = connect(&server).await;
    post(later.clone(), "/tasks", json!({"command": "mail", "payload": 20})).await;
    until("the later connection is closed", async || later.is_closed(), |is_closed| *is_closed).await;
    server.client().create(json!({"command": "none", "payload": 1})).await;
    assert_eq!(waiting.await.expect("the client runs").0, 200, "it outlives the idle timeout");
    until("the idle connection is closed", async || sender.is_closed(), |is_closed| *is_closed).await;
    server.stop().await;
}

/// Goal: the server closes the connection of a client that sends the HTTP/2 preface and nothing else.
#[tokio::test]
async fn a_connection_without_requests_is_closed() {
    let mut short = settings();
    short.http.idle_timeout = Millis(200);
    short.http.header_timeout = Millis(200);
    let server = Running::start(short).await;
    for begun in [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], b"PRI * HTTP/2.0\r\n"] {
        let mut connection = server.client().connect().await;
        connection.write(begun).await;
        connection.ended().await;
    }
    server.stop().await;
}

/// Goal: when the server stops, waiting requests end with an error that says to retry on another server.
#[tokio::test]
async fn a_stop_ends_waiting_requests() {
    let server = Running::open().await;
    let sender = connect(&server).await;
    let waiting = tokio::spawn(post(sender.clone(), "/tasks/claim", json!({"waitSeconds": 30})));
    server.client().until_waiting(1).await;
    server.stop().await;
    let (status, problem) = waiting.await.expect("the client runs");
    assert_eq!((status, &problem.expect("a problem")["code"]), (503, &json!("draining")));
}
