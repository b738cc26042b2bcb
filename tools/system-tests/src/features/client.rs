//! A client that retries as the SDKs do.

use std::net::SocketAddr;

use anyhow::{Context, Result, bail, ensure};
use harness::{Client, PATIENCE, eventually};
use serde_json::{Value, json};

use crate::cluster::is_unavailable;

/// Sends requests to the first of its servers, and repeats them at the next ones.
#[derive(Clone)]
pub(crate) struct Retrying(pub(crate) Vec<SocketAddr>);

impl Retrying {
    /// Returns the body of the successful response; null if it has none.
    ///
    /// # Errors
    /// Fails at an error that a client does not retry, and after [`PATIENCE`].
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        self.send_with(method, path, &[], body)
    }

    /// Sends a POST request with an idempotency key, so that a repetition has no further effect.
    pub(crate) fn post_once(&self, key: &str, path: &str, body: &Value) -> Result<Value> {
        self.send_with("POST", path, &[("Idempotency-Key", key)], body)
    }

    fn send_with(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &Value) -> Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut servers = self.0.iter().cycle();
        let mut sent = 0;
        let answer = eventually(PATIENCE, || {
            let mut client = Client::connect(*servers.next().context("there is no server")?)?;
            sent += 1;
            let answer = client.send_with(method, path, headers, &body)?;
            ensure!(!is_unavailable(&answer), "{answer}");
            Ok(answer)
        });
        match answer.with_context(|| format!("{method} {path} {body}"))? {
            answer if answer.status == 204 => Ok(Value::Null),
            answer if answer.status < 300 => answer.json(),
            // The first request may have closed the lease. The caller reads the outcome.
            answer if answer.status == 409 && sent > 1 && (path.ends_with("/result") || path.ends_with("/nack")) => {
                Ok(Value::Null)
            }
            answer => bail!("{method} {path} {body} returned {answer}"),
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, &Value::Null)
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send("POST", path, body)
    }

    /// Creates a task. A repeated request creates no second one.
    pub(crate) fn create(&self, key: &str, mut task: Value) -> Result<Value> {
        task["idempotencyKey"] = json!(key);
        self.post("/v1/codeq/tasks", &task)
    }

    /// Waits until a bulk operation has finished, and returns it.
    pub(crate) fn finished(&self, operation: &Value) -> Result<Value> {
        let id = operation["operationId"].as_str().with_context(|| format!("{operation} has no id"))?;
        eventually(PATIENCE, || {
            let operation = self.get(&format!("/v1/codeq/operations/{id}"))?;
            ensure!(operation["finishedAt"].is_string(), "the operation has not finished: {operation}");
            Ok(operation)
        })
    }

    /// Claims a task; null if the queue has none.
    pub(crate) fn try_claim(&self, queue: &str) -> Result<Value> {
        self.post("/v1/codeq/tasks/claim", &json!({ "commands": [queue], "leaseSeconds": 30 }))
    }

    /// Waits for a task and claims it.
    pub(crate) fn claim(&self, queue: &str) -> Result<Value> {
        eventually(PATIENCE, || match self.try_claim(queue) {
            Ok(Value::Null) => bail!("queue {queue} has no task"),
            claimed => Ok(claimed),
        })?
    }

    /// Sends `body` with the lease token of a claimed task to the task's route `verb`.
    pub(crate) fn report(&self, task: &Value, verb: &str, mut body: Value) -> Result<Value> {
        body["leaseToken"] = task["leaseToken"].clone();
        self.post(&format!("{}/{verb}", path_of(task)?), &body)
    }

    /// Fails all attempts of the one task in `queue`, and returns the task.
    pub(crate) fn exhaust(&self, queue: &str, reason: &str) -> Result<Value> {
        loop {
            let task = self.claim(queue)?;
            self.report(&task, "nack", json!({ "delaySeconds": 0, "reason": reason }))?;
            if task["attempts"] == task["maxAttempts"] {
                return Ok(task);
            }
        }
    }

    pub(crate) fn complete(&self, task: &Value, result: &Value) -> Result<()> {
        self.report(task, "result", json!({ "status": "COMPLETED", "result": result })).map(drop)
    }
}

/// The path of a task.
pub(crate) fn path_of(task: &Value) -> Result<String> {
    Ok(format!("/v1/codeq/tasks/{}", task["id"].as_str().with_context(|| format!("{task} has no id"))?))
}
