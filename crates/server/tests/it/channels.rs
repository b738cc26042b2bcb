//! Channels.

use queue::channels::MESSAGE_BYTES_MAX;
use serde_json::json;

use crate::server::{Running, settings};

const PUBLISH: &str = "/channels/publish";
const READ: &str = "/channels/read";

/// Goal: a message wakes all readers, and a new reader gets no earlier one.
#[tokio::test]
async fn all_readers_get_a_message() {
    let mut settings = settings();
    settings.limits.body_bytes_max = 2 * MESSAGE_BYTES_MAX;
    let server = Running::start(settings).await;
    let client = server.client();
    assert_eq!(client.post(PUBLISH, json!({"channel": "c", "message": "early"})).await.status, 204);
    let start = client.post(READ, json!({"channel": "c"})).await.expect(200);
    assert_eq!(start["messages"], json!([]));
    let read = || client.post(READ, json!({"channel": "c", "after": start["next"], "waitSeconds": 60}));
    let (first, second, _) = tokio::join!(read(), read(), async {
        client.until_waiting(2).await;
        client.post(PUBLISH, json!({"channel": "c", "message": [1]})).await
    });
    for answer in [first, second] {
        assert_eq!(answer.expect(200), json!({"messages": [[1]], "next": 2, "gap": false}));
    }
    client.post(READ, json!({"channel": ""})).await.problem(400, "invalid_field");
    let large = json!({"channel": "c", "message": "x".repeat(MESSAGE_BYTES_MAX)});
    client.post(PUBLISH, large).await.problem(413, "payload_too_large");
    server.stop().await;
}
