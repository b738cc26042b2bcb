//! Tasks that a wrong time would deliver, cancel or delete.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cluster::{Cluster, NODES, wait_until};

const TASKS: &str = "/v1/codeq/tasks";

/// Text in the payload of the delayed task. It lies on a page of the checkpoint that no other row shares.
pub(super) const MARKER: &str = "the middle of a canary";

/// A result, a dead letter, and a delayed task with an expiry, each as it was read at first.
pub(super) struct Canaries(Vec<(String, Value)>);

impl Canaries {
    /// Creates the tasks. No worker may be running.
    pub(super) fn create(cluster: &Cluster) -> Result<Canaries> {
        let post = |path: &str, body: Value| {
            let answer = cluster.ask(0, "POST", path, &body)?;
            ensure!(answer.status < 300, "{path} returned {answer}");
            answer.json()
        };
        let path_of = |task: &Value| task["id"].as_str().map(|id| format!("{TASKS}/{id}")).context("a task has no id");
        let mut paths = Vec::new();
        for (end, mut body) in [("result", json!({ "status": "COMPLETED", "result": {} })), ("nack", json!({}))] {
            post(TASKS, json!({ "command": "canary", "payload": {}, "maxAttempts": 1 }))?;
            let task = post(&format!("{TASKS}/claim"), json!({ "commands": ["canary"], "leaseSeconds": 600 }))?;
            body["leaseToken"] = task["leaseToken"].clone();
            post(&format!("{}/{end}", path_of(&task)?), body)?;
            paths.push(path_of(&task)?);
        }
        let in_hours = |hours| (OffsetDateTime::now_utc() + time::Duration::hours(hours)).format(&Rfc3339);
        let payload = format!("{0}{MARKER}{0}", "x".repeat(30_000));
        let delayed =
            json!({ "command": "canary", "payload": payload, "runAt": in_hours(8)?, "expiresAt": in_hours(9)? });
        paths.push(path_of(&post(TASKS, delayed)?)?);
        let with_task = |path: String| Ok((path.clone(), read(cluster, 0, &path)?));
        paths.into_iter().map(with_task).collect::<Result<_>>().map(Canaries)
    }

    /// Checks that every node shows the tasks unchanged, and gives a new task the right time.
    pub(super) fn check(&self, cluster: &Cluster) -> Result<()> {
        for place in 0..NODES {
            for (path, first) in &self.0 {
                let task = read(cluster, place, path)?;
                ensure!(task == *first, "{path} has changed: {:.500}", task.to_string());
            }
        }
        let body = json!({ "command": "canary", "payload": {}, "delaySeconds": 86_400, "idempotencyKey": key() });
        let mut created = Value::Null;
        wait_until("a new task", || {
            created = cluster.ask(0, "POST", TASKS, &body)?.json()?;
            Ok(created["id"].is_string())
        })?;
        let at = OffsetDateTime::parse(created["createdAt"].as_str().unwrap_or_default(), &Rfc3339)?;
        ensure!((at - OffsetDateTime::now_utc()).abs() < time::Duration::hours(1), "a new task was created at {at}");
        Ok(())
    }
}

fn key() -> String {
    OffsetDateTime::now_utc().unix_timestamp_nanos().to_string()
}

fn read(cluster: &Cluster, place: usize, path: &str) -> Result<Value> {
    let answer = cluster.ask(place, "GET", path, &Value::Null)?;
    ensure!(answer.status == 200, "{path} returned {answer}");
    answer.json()
}
