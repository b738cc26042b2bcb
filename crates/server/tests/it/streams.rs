//! Streams of cluster events, until the client disconnects or the server stops.

use harness::until;
use serde_json::Value;

use crate::client::Connection;
use crate::server::{Running, settings};

async fn following(running: &Running, path: &str, headers: &[(&str, &str)]) -> Connection {
    let client = headers.iter().fold(running.client(), |client, (name, value)| client.header(name, value));
    let mut connection = client.connect().await;
    connection.write(&client.request("GET", path, None)).await;
    connection
}

const EVENTS: (&str, &str) = ("Accept", "text/event-stream");

/// Goal: events are available as server-sent events and as lines, past events first. A client that reconnects with the
/// last id receives the events after it. When the server stops, all streams end as complete responses, not as broken
/// connections.
#[tokio::test]
async fn events_are_followed_until_the_server_stops() {
    let running = Running::open().await;
    let mut events = following(&running, "/cluster/events", &[EVENTS]).await;
    let received = events.until("event: raft.leader.ready\n").await;
    assert!(received.contains("content-type: text/event-stream"), "{received}");
    let id = received.lines().filter_map(|line| line.strip_prefix("id: ")).next_back().expect("an id").to_owned();
    let mut again = following(&running, "/cluster/events", &[EVENTS, ("Last-Event-ID", &id)]).await;
    let mut lines = following(&running, "/cluster/events?follow=true&type=raft.leader.ready", &[]).await;
    let line = lines.until("\"firstIndex\"").await;
    assert!(line.contains("application/x-ndjson") && !line.contains("raft.started"), "{line}");
    running.client().send("POST", "/cluster/snapshot/trigger", Some(b"")).await;
    let rest = again.until("event: admin.action\n").await;
    assert!(!rest.contains("raft.started"), "what was seen is not received again: {rest}");
    events.until("event: admin.action\n").await;
    let stopped = tokio::spawn(running.stop());
    // The last chunk of a chunked response.
    for stream in [&mut events, &mut again, &mut lines] {
        stream.until("\r\n0\r\n\r\n").await;
    }
    stopped.await.expect("it stops");
}

/// Goal: elections and timelines are also available as streams, including the election of a single voter. Invalid
/// parameters are refused at once.
#[tokio::test]
async fn elections_and_timelines_are_followed() {
    let running = Running::open().await;
    let mut elections = following(&running, "/cluster/elections", &[EVENTS]).await;
    let received = elections.until("\"readyMs\"").await;
    assert!(received.contains("event: election\n") && received.contains("\"cause\":\"bootstrap\""), "{received}");
    let mut timeline = following(&running, "/cluster/timeline?last=1&follow=true", &[]).await;
    let received = timeline.until("raft.leader.ready").await;
    assert!(received.contains("\"missing\":[]"), "{received}");
    for path in ["/cluster/events?follow=true&last=x", "/cluster/monitor?level=loud"] {
        assert_eq!(running.client().get(path).await.status, 400, "{path}");
    }
    let refused = running.client().header("Accept", "text/event-stream").header("Last-Event-ID", "x");
    assert_eq!(refused.get("/cluster/events").await.status, 400);
    running.stop().await;
}

/// Goal: the number of streams is limited. A stream over the limit is refused, and a client that disconnects frees its
/// place.
#[tokio::test]
async fn streams_are_limited() {
    let running = Running::start(settings()).await;
    let mut streams = Vec::new();
    for _ in 0..32 {
        let mut stream = following(&running, "/cluster/monitor", &[]).await;
        stream.until("\r\n\r\n").await;
        streams.push(stream);
    }
    let refused = running.client().get("/cluster/monitor").await;
    assert_eq!((refused.status, refused.expect(503)["code"].clone()), (503, Value::from("overloaded")));
    drop(streams);
    let head = async || following(&running, "/cluster/monitor", &[]).await.until("\r\n\r\n").await;
    until("there is room again", head, |head| head.starts_with("HTTP/1.1 200")).await;
    running.stop().await;
}
