//! Batches that begin before an event, such as the upgrade of a node, and end before or after it.

use anyhow::{Context, Result};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::features::{Clients, expect};

/// What happens to a batch after its first task has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Its second task completes, and the third one receives both results.
    Finish,
    /// The same, but the batch is open and the third task is added only then.
    Extend,
    /// It is cancelled.
    Cancel,
}

/// A batch of three tasks in different queues, of which the first has completed.
#[derive(Debug)]
pub(crate) struct StartedBatch {
    path: String,
    name: String,
    plan: Plan,
}

impl StartedBatch {
    /// Creates a batch and completes its first task. `purpose` keeps its queues apart from those of other batches.
    pub(crate) fn new(clients: &Clients, purpose: &str, plan: Plan) -> Result<StartedBatch> {
        let mut batch =
            StartedBatch { path: String::new(), name: format!("{purpose}-{plan:?}-{}", clients.name), plan };
        let mut tasks = vec![batch.task("first"), batch.task("second")];
        tasks.extend((plan != Plan::Extend).then(|| batch.last_task()));
        let callback = json!({ "command": batch.queue("callback"), "payload": 1 });
        let body = json!({ "tasks": tasks, "open": plan == Plan::Extend, "callbacks": { "ended": callback } });
        let created = clients.producer.post_once(&batch.name, "/v1/codeq/batches", &body)?;
        batch.path = format!("/v1/codeq/batches/{}", created["batchId"].as_str().context("the batch has no id")?);
        batch.work(clients, "first")?;
        batch.wait_for_count(clients, "completed", 1)?;
        Ok(batch)
    }

    /// Follows the plan to the end of the batch.
    ///
    /// # Errors
    /// Fails if a task or the callback does not arrive, or a dependent task lacks a result.
    pub(crate) fn end(&self, clients: &Clients) -> Result<()> {
        let ended = if self.plan == Plan::Cancel { self.cancel(clients) } else { self.finish(clients) };
        ended.and_then(|()| self.work(clients, "callback")).map(drop).with_context(|| format!("{self:?} does not end"))
    }

    fn check_ended(&self, clients: &Clients) -> Result<()> {
        match self.plan {
            Plan::Finish | Plan::Extend => self.wait_for_count(clients, "completed", 3),
            Plan::Cancel => self.wait_for_count(clients, "cancelled", 2),
        }
    }

    fn cancel(&self, clients: &Clients) -> Result<()> {
        clients.producer.post(&format!("{}/cancel", self.path), &json!({}))?;
        self.check_ended(clients)
    }

    fn finish(&self, clients: &Clients) -> Result<()> {
        if self.plan == Plan::Extend {
            let more = json!({ "tasks": [self.last_task()], "seal": true });
            clients.producer.post_once(&self.queue("last"), &format!("{}/tasks", self.path), &more)?;
        }
        self.work(clients, "second")?;
        let last = self.work(clients, "last")?;
        let inputs = last["dependsOn"].as_array().cloned().unwrap_or_default();
        for &step in self.inputs() {
            let input =
                inputs.iter().find(|input| input["name"] == step).with_context(|| format!("{last} lacks {step}"))?;
            expect(input, "/result", &self.result(step))?;
        }
        self.check_ended(clients)
    }

    /// The tasks on which the last one depends.
    fn inputs(&self) -> &'static [&'static str] {
        if self.plan == Plan::Extend { &["second"] } else { &["first", "second"] }
    }

    /// Claims and completes the task of a step, and returns it.
    fn work(&self, clients: &Clients, step: &str) -> Result<Value> {
        let task = clients.worker.claim(&self.queue(step))?;
        clients.worker.complete(&task, &self.result(step))?;
        Ok(task)
    }

    fn wait_for_count(&self, clients: &Clients, state: &str, count: u64) -> Result<()> {
        eventually(PATIENCE, || expect(&clients.reader.get(&self.path)?, &format!("/counts/{state}"), &json!(count)))
    }

    fn task(&self, step: &str) -> Value {
        json!({ "name": step, "command": self.queue(step), "payload": step })
    }

    fn last_task(&self) -> Value {
        let mut task = self.task("last");
        task["dependsOn"] = json!(self.inputs());
        task
    }

    fn result(&self, step: &str) -> Value {
        json!({ "from": self.queue(step), "fill": "x".repeat(2_000) })
    }

    fn queue(&self, step: &str) -> String {
        format!("{}-{step}", self.name).to_lowercase()
    }
}
