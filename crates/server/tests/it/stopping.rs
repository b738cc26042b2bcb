//! A planned stop: waiting requests end with `draining`, active requests complete, and new ones are refused.

use base::Millis;
use config::settings::Settings;
use harness::PATIENCE;
use serde_json::json;

use crate::server::{LONG, Running, settings, settings_in};

/// Goal: waiting requests end with `draining` at once. A request whose body is still arriving is served. Idle
/// connections are closed, and new ones are refused. Changes that were acknowledged during the stop are present
/// afterwards.
#[tokio::test]
async fn a_stop_loses_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let server = Running::start(Settings { drain_timeout: LONG, ..settings_in(&path) }).await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    client.post("/tasks/claim", json!({"leaseSeconds": 600})).await.expect(200);
    let mut waiting = Vec::new();
    let claim = |path: &str| client.request("POST", path, Some(br#"{"waitSeconds":30,"count":1}"#));
    for request in [
        claim("/v1/codeq/tasks/claim"),
        claim("/v1/codeq/tasks/claim/batch"),
        client.request("GET", &format!("/v1/codeq/tasks/{id}/result?waitSeconds=60"), None),
    ] {
        let mut connection = client.connect().await;
        connection.write(&request).await;
        waiting.push(connection);
        client.until_waiting(waiting.len()).await;
    }
    // Before the stop, the server has asked for the body of one request, and has responded on the other connection.
    let body = br#"{"command":"late","payload":1}"#;
    let begun = client.header("Expect", "100-continue").request("POST", "/v1/codeq/tasks", Some(body));
    let mut half = client.connect().await;
    half.write(&begun[..begun.len() - body.len()]).await;
    half.asked_to_continue().await;
    let mut idle = client.connect().await;
    idle.write(&client.request("GET", "/readyz", None)).await;
    assert_eq!(idle.answer().await.text(), "ok");

    let stopping = tokio::spawn(server.stopped());
    for mut connection in waiting {
        let answered = connection.answer().await;
        let problem = answered.problem(503, "draining");
        assert_eq!((answered.header("retry-after"), &problem["retryAfterMs"]), (Some("0"), &json!(0)));
        connection.closed().await;
    }
    idle.closed().await;
    client.until_refused().await;
    half.write(body).await;
    let created = half.answer().await.expect(202);
    half.closed().await;
    stopping.await.expect("the stop runs").expect("it stops");

    let server = Running::start(settings_in(&path)).await;
    assert_eq!(server.client().task(created["id"].as_str().expect("an id")).await["state"], "READY");
    assert_eq!(server.client().task(&id).await["state"], "LEASED");
    server.stop().await;
}

/// Goal: a client that never completes its request does not prevent a server from stopping.
#[tokio::test]
async fn a_stop_takes_no_longer_than_it_may() {
    let mut quick = settings();
    quick.drain_timeout = Millis(100);
    quick.http.body_timeout = Millis(3_600_000);
    quick.http.idle_timeout = Millis(3_600_000);
    let server = Running::start(quick).await;
    let client = server.client();
    let mut stuck = client.connect().await;
    stuck
        .write(
            b"POST /v1/codeq/tasks HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\nExpect: 100-continue\r\n\r\n",
        )
        .await;
    stuck.asked_to_continue().await;
    tokio::time::timeout(PATIENCE, server.stop()).await.expect("it does not wait for the body");
}
