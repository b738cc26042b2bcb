//! A backlog beyond what the nodes can hold.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::features::client::Retrying;

const QUEUE: &str = "flood";

/// Tasks in a request.
const BATCH: usize = 100;

/// Status of a refusal for lack of memory or disk.
const FULL: u64 = 507;

/// The tasks of a flood that have not been completed.
pub(super) struct Flood {
    servers: Vec<SocketAddr>,
    waiting: BTreeSet<String>,
}

impl Flood {
    /// Creates tasks until the cluster refuses one for lack of room.
    pub(super) fn until_refused(servers: &[SocketAddr], round: u32) -> Result<Flood> {
        let mut flood = Flood { servers: servers.to_vec(), waiting: BTreeSet::new() };
        for first in (0..).step_by(BATCH) {
            let tasks: Vec<Value> = (first..first + BATCH).map(|number| task(round, number)).collect();
            let body = json!({ "tasks": tasks }).to_string();
            let server = servers[first / BATCH % servers.len()];
            if eventually(PATIENCE, || flood.create(server, &body))? {
                break;
            }
        }
        ensure!(!flood.waiting.is_empty(), "the cluster refuses the first task of the flood");
        Ok(flood)
    }

    /// Sends a request, which is harmless to repeat. Returns true if the cluster is full.
    fn create(&mut self, server: SocketAddr, body: &str) -> Result<bool> {
        let answer = harness::ask(server, "POST", "/v1/codeq/tasks/batch", None, body)?;
        let whole = answer.json()?;
        let items = whole["results"].as_array().map_or(std::slice::from_ref(&whole), Vec::as_slice);
        let mut is_full = false;
        for item in items {
            if let Some(id) = item["task"]["id"].as_str() {
                self.waiting.insert(id.to_owned());
            } else {
                ensure!(item["status"] == FULL && item["definite"] == true, "a task of the flood returned {item}");
                is_full = true;
            }
        }
        Ok(is_full)
    }

    /// Completes the tasks, and waits until the cluster accepts tasks again. Returns their number.
    ///
    /// # Errors
    /// Fails if an acknowledged task does not arrive, or one arrives that was refused or completed.
    pub(super) fn drain(mut self) -> Result<usize> {
        let count = self.waiting.len();
        let client = Retrying(self.servers.clone());
        let claim = json!({ "commands": [QUEUE], "count": BATCH, "leaseSeconds": 20, "waitSeconds": 5 });
        while !self.waiting.is_empty() {
            // The tasks of a claim whose answer was lost return with the end of their leases.
            let tasks = eventually(PATIENCE, || {
                let mut claimed = client.post("/v1/codeq/tasks/claim/batch", &claim)?;
                let tasks = claimed.get_mut("tasks").and_then(Value::as_array_mut).map(std::mem::take);
                tasks.with_context(|| format!("{} tasks of the flood are lost", self.waiting.len()))
            })?;
            self.complete(&client, &tasks)?;
        }
        let extra = client.try_claim(QUEUE)?;
        ensure!(extra.is_null(), "the flood has a task that was not acknowledged: {extra}");
        let probe = json!({ "command": QUEUE, "payload": 1, "expiresInSeconds": 0.001 });
        eventually(PATIENCE * 3, || client.post("/v1/codeq/tasks", &probe))
            .context("the drained cluster accepts no task")?;
        Ok(count)
    }

    fn complete(&mut self, client: &Retrying, tasks: &[Value]) -> Result<()> {
        let mut results = Vec::new();
        for task in tasks {
            let id = task["id"].as_str().context("a task has no id")?;
            ensure!(self.waiting.contains(id), "task {id} of the flood was refused or completed, but arrives");
            results
                .push(json!({ "taskId": id, "leaseToken": task["leaseToken"], "status": "COMPLETED", "result": {} }));
        }
        let answer = client.post("/v1/codeq/tasks/batch/results", &json!({ "results": results }))?;
        for item in answer["results"].as_array().context("the answer has no results")? {
            let id = item["taskId"].as_str().context("a result has no id")?;
            let has_ended =
                || Ok::<_, anyhow::Error>(client.get(&format!("/v1/codeq/tasks/{id}"))?["state"] == "COMPLETED");
            if item.get("result").is_some() || has_ended()? {
                self.waiting.remove(id);
            }
        }
        Ok(())
    }
}

/// Returns a task whose fairness key keeps its labels in memory. Each hundredth task has a large payload.
fn task(round: u32, number: usize) -> Value {
    let labels: BTreeMap<String, String> = (0..16).map(|label| (format!("{label:0100}"), "v".repeat(128))).collect();
    let payload = "x".repeat(if number.is_multiple_of(100) { 50_000 } else { 100 });
    let key = format!("{round}-{number}");
    json!({ "command": QUEUE, "payload": payload, "labels": labels, "idempotencyKey": key, "fairnessKey": "flood" })
}
