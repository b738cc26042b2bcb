//! Values with an expiry.

use api::v1::values::{KEY_BYTES_MAX, KEYS_MAX};
use serde_json::{Value, json};

use crate::client::{Client, Response};
use crate::server::{Running, settings, settings_in};

async fn call(client: &Client, route: &str, body: Value) -> Response {
    client.post(&format!("/values/{route}"), body).await
}

async fn put(client: &Client, mut body: Value) -> Value {
    body["ttlSeconds"] = json!(3_600);
    call(client, "put", body).await.expect(200)
}

fn contents(page: &Value) -> Value {
    page["values"].as_array().expect("a list").iter().map(|found| found["value"].clone()).collect()
}

/// Goal: the values of all shards outlast a restart, belong to their tenant, and come in responses of limited size.
#[tokio::test]
async fn values_are_read_from_disk() {
    let folder = tempfile::tempdir().unwrap();
    let start = || {
        let mut settings = settings_in(folder.path());
        settings.node.shards = 4;
        (settings.limits.body_bytes_max, settings.limits.payload_bytes_max) = (2 << 20, 1 << 20);
        Running::start(settings)
    };
    let (server, keys, large) = (start().await, ["a", "b", "c", "d", "e", "f"], "x".repeat(600 << 10));
    for key in keys {
        put(&server.client(), json!({"key": key, "value": key, "final": true})).await;
    }
    for (member, weight, sum) in [("size", 2, 2), ("one", -1, 1), ("two", -1, 0), ("one", -1, 1)] {
        let body = json!({"key": "a", "member": member, "weight": weight, "value": large});
        assert_eq!(put(&server.client(), body).await["sum"], sum);
    }
    server.stop().await;
    let server = start().await;
    let client = server.client();
    assert_eq!(put(&client, json!({"key": "a", "value": "late"})).await["created"], false);
    assert_eq!(call(&client, "delete", json!({"key": "b"})).await.status, 204);
    let found = call(&client, "read", json!({"keys": keys})).await.expect(200);
    assert_eq!(contents(&found), json!(["a", null, "c", "d", "e", "f"]));
    let foreign = call(&client.header("Codeq-Tenant", "other"), "read", json!({"keys": ["a"]})).await;
    assert_eq!(foreign.expect(200), json!({"values": [{"version": 0}]}));

    let first = call(&client, "members", json!({"key": "a"})).await.expect(200);
    let rest = call(&client, "members", json!({"key": "a", "after": first["next"]})).await.expect(200);
    assert!(contents(&first) == json!([large, large]) && contents(&rest) == json!([large]));
    assert_eq!((&rest["values"][0]["member"], rest.get("next")), (&json!("one"), None));
    put(&client, json!({"key": "b", "value": large})).await;
    assert_eq!(call(&client, "read", json!({"keys": ["b", "b", "a"]})).await.expect(200)["next"], 2);
    server.stop().await;
}

/// Goal: a read waits for the next version of its first key.
#[tokio::test]
async fn a_read_waits_for_a_change() {
    let server = Running::open().await;
    let (client, mut known) = (server.client(), json!(0));
    for value in [1, 2] {
        let read = call(&client, "read", json!({"keys": ["a"], "knownVersion": known, "waitSeconds": 60}));
        let (found, _) = tokio::join!(read, async {
            client.until_waiting(1).await;
            put(&client, json!({"key": "a", "value": value})).await
        });
        assert_eq!(contents(&found.expect(200)), json!([value]));
        known = found.expect(200)["values"][0]["version"].clone();
    }
    server.stop().await;
}

#[tokio::test]
async fn invalid_requests_name_their_field() {
    let server = Running::open().await;
    let client = server.client();
    for (route, field, body) in [
        ("put", "key", json!({"key": "k".repeat(KEY_BYTES_MAX + 1), "ttlSeconds": 1})),
        ("put", "member", json!({"key": "k", "member": "", "ttlSeconds": 1})),
        ("put", "weight", json!({"key": "k", "weight": 1, "ttlSeconds": 1})),
        ("put", "weight", json!({"key": "k", "member": "m", "weight": 1_u64 << 31, "ttlSeconds": 1})),
        ("put", "ttlSeconds", json!({"key": "k", "ttlSeconds": -1})),
        ("put", "ttlSeconds", json!({"key": "k", "ttlSeconds": 3_651 * 86_400})),
        ("read", "waitSeconds", json!({"keys": ["k"], "waitSeconds": 61})),
        ("members", "after", json!({"key": "k", "after": -1})),
        ("delete", "colour", json!({"key": "k", "colour": 1})),
    ] {
        assert_eq!(call(&client, route, body).await.problem(400, "invalid_field")["field"], field);
    }
    call(&client, "read", json!({"keys": vec!["k"; KEYS_MAX + 1]})).await.problem(400, "batch_too_large");
    let large = json!({"key": "k", "value": "x".repeat(settings().limits.payload_bytes_max), "ttlSeconds": 1});
    call(&client, "put", large).await.problem(413, "payload_too_large");
    server.stop().await;
}

/// Goal: a cleanup deletes the values and sets of one tenant in all shards, and only from their age on.
#[tokio::test]
async fn a_cleanup_deletes_the_old_values_of_a_tenant() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut two = settings_in(directory.path());
    two.node.shards = 2;
    let server = Running::start(two).await;
    let (client, other) = (server.client(), server.client().header("Codeq-Tenant", "acme"));
    let keys = Vec::from_iter((0..20).map(|number| format!("k{number}")));
    for key in &keys {
        put(&client, json!({"key": key, "value": 1})).await;
    }
    put(&client, json!({"key": "chord", "member": "a", "value": 1})).await;
    put(&other, json!({"key": "k0", "value": 2})).await;
    let clean_up = async |seconds: u64| {
        let (mut body, mut deleted) = (json!({"olderThanSeconds": seconds}), 0);
        loop {
            let step = client.post("/admin/values/cleanup", body.clone()).await.expect(200);
            deleted += step["deleted"].as_u64().expect("a number");
            if step["nextCursor"].is_null() {
                return deleted;
            }
            body["cursor"] = step["nextCursor"].clone();
        }
    };
    assert_eq!([clean_up(600).await, clean_up(0).await, clean_up(0).await], [0, 21, 0]);
    assert_eq!(contents(&call(&client, "read", json!({"keys": keys})).await.expect(200)), json!(vec![(); 20]));
    assert_eq!(contents(&call(&other, "read", json!({"keys": ["k0"]})).await.expect(200)), json!([2]));
    assert_eq!(client.get("/v1/codeq/tenants/default/storage").await.expect(200)["bytes"], 0);
    server.stop().await;
}
