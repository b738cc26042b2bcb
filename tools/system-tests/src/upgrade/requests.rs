//! Requests that a release accepts. They must keep working in every state of an upgrade, through every node.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::json;

use crate::features::client::Retrying;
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
    // During an election, the refusal has another reason.
    eventually(PATIENCE, || {
        let refused = harness::ask(upgraded, "POST", "/cluster/time/reset", None, "{}")?;
        let names_it = refused.text().contains(&format!("runs version {}", release.version));
        ensure!(refused.status == 503 && names_it, "a new feature returned {refused}");
        Ok(())
    })
}
