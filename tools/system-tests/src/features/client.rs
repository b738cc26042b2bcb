//! A client that retries as the SDKs do.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

/// Time after which a request has failed. A refusal that lasts as long as the versions differ exceeds it.
const RETRIES_MAX: Duration = Duration::from_secs(20);

/// Sends requests to the first of its servers, and repeats them at the next ones.
#[derive(Clone)]
pub(crate) struct Retrying(pub(crate) Vec<SocketAddr>);

impl Retrying {
    /// Returns the body of the successful response; null if it has none.
    ///
    /// # Errors
    /// Fails at an error that a client does not retry, and after [`RETRIES_MAX`].
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut servers = self.0.iter().cycle();
        let answer = eventually(RETRIES_MAX, || {
            let answer = harness::ask(*servers.next().context("there is no server")?, method, path, None, &body)?;
            ensure!(![503, 504].contains(&answer.status), "{answer}");
            Ok(answer)
        });
        match answer.with_context(|| format!("{method} {path} {body}"))? {
            answer if answer.status == 204 => Ok(Value::Null),
            answer if answer.status < 300 => answer.json(),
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

    pub(crate) fn complete(&self, task: &Value, result: &Value) -> Result<()> {
        self.report(task, "result", json!({ "status": "COMPLETED", "result": result })).map(drop)
    }
}

/// The path of a task.
pub(crate) fn path_of(task: &Value) -> Result<String> {
    Ok(format!("/v1/codeq/tasks/{}", task["id"].as_str().with_context(|| format!("{task} has no id"))?))
}
