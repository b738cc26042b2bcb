//! Requests that a release accepts. They must keep working in every state of an upgrade, through every node.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::features::client::{Retrying, path_of};
use crate::features::tasks::Features;
use crate::features::{Clients, expect};
use crate::upgrade::releases::Release;

/// Label names and progress that version 0.1.0 accepts and version 0.3.0 refuses.
pub(super) fn free_form_annotations(clients: &Clients) -> Result<()> {
    let queue = format!("free-form-{}", clients.name);
    let labels = json!({ "app.kubernetes.io/name": "shop" });
    clients.producer.create(&queue, json!({ "command": queue, "payload": 1, "labels": labels }))?;
    let task = clients.worker.claim(&queue)?;
    clients.worker.report(&task, "heartbeat", json!({ "progress": 0.5 }))?;
    clients.worker.complete(&task, &json!({}))
}

/// What `upgraded` says while a member runs `release`: it warns of each part of a request that has no effect, and names
/// the member when it refuses a new feature.
pub(super) fn check_warnings(release: Release, upgraded: SocketAddr, queue: &str) -> Result<()> {
    let client = Retrying(vec![upgraded]);
    client.create(queue, json!({ "command": queue, "payload": 1, "labels": { "region": "eu" } }))?;
    let task = client.claim(queue)?;
    let returned = client.report(&task, "nack", json!({ "delaySeconds": 3_600 }))?;
    if release.features >= Features::LongTasks {
        ensure!(returned["warnings"][0].is_null(), "every member supports the delay, but it returned {returned}");
    } else {
        expect(&returned, "/warnings/0/field", &json!("delaySeconds"))?;
    }
    if release.features >= Features::Reruns {
        return client.post("/cluster/time/reset", &json!({})).map(drop);
    }
    // During an election, the refusal has another reason.
    eventually(PATIENCE, || {
        let refused = harness::ask(upgraded, "POST", "/cluster/time/reset", None, "{}")?;
        let names_it = refused.text().contains(&format!("runs version {}", release.version));
        ensure!(refused.status == 503 && names_it, "a new feature returned {refused}");
        Ok(())
    })
}

/// Checks that a purge of no ids at `upgraded` deletes nothing. A leader of version 0.5.0 or earlier takes an empty
/// list for no condition, so `upgraded` must neither pass the filter on unchanged nor redirect the client.
pub(super) fn check_empty_purge(upgraded: SocketAddr, queue: &str) -> Result<()> {
    let client = Retrying(vec![upgraded]);
    client.create(queue, json!({ "command": queue, "payload": 1, "maxAttempts": 2 }))?;
    let dead = client.exhaust(queue, "planned")?;
    let purge = |query: &str, ids: Value| {
        let body = json!({ "filter": { "ids": ids }, "confirm": "purge" });
        let operation = client.finished(&client.post(&format!("/v1/codeq/dlq/purge{query}"), &body)?)?;
        expect(&operation, "/state", &json!("SUCCEEDED")).map(|()| operation)
    };
    for query in ["", "?redirect=true"] {
        expect(&purge(query, json!([]))?, "/changed", &json!(0))?;
        expect(&client.get(&path_of(&dead)?)?, "/state", &json!("DEAD"))?;
    }
    // The same request with an id shows that only the empty list has kept the task.
    expect(&purge("", json!([dead["id"]]))?, "/changed", &json!(1))
}
