//! A nested batch that begins in one state of an upgrade and ends in a later one.

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::features::client::path_of;
use crate::features::{Clients, expect};

/// A batch with a dead letter, a task that has added children and waits for its retry, and a running child batch.
/// Each step has a queue of its own, and a result that is one digit of the sum.
pub(super) struct Workflow {
    name: String,
    /// The id of the batch.
    id: Value,
    /// The path of the dead letter.
    dead: String,
}

impl Workflow {
    pub(super) fn begin(clients: &Clients) -> Result<Workflow> {
        let mut flow = Workflow { name: format!("workflow-{}", clients.name), id: Value::Null, dead: String::new() };
        let tasks = [
            flow.task("first", json!({ "name": "first" })),
            flow.task("dead", json!({ "name": "dead", "maxAttempts": 2 })),
            flow.task("join", json!({ "dependsOn": ["first", "dead"] })),
            flow.task("parent", json!({})),
            flow.task("sum", json!({ "dependsOnAll": true })),
        ];
        let batch = json!({ "tasks": tasks, "callbacks": { "succeeded": flow.task("callback", json!({})) } });
        flow.id = clients.producer.post_once(&flow.name, "/v1/codeq/batches", &batch)?["batchId"].clone();
        flow.work(clients, "first", 1)?;
        flow.dead = path_of(&clients.worker.exhaust(&flow.queue("dead"), "planned")?)?;
        let parent = flow.add_children(clients)?;
        clients.worker.report(&parent, "nack", json!({ "delaySeconds": 0 }))?;
        flow.work(clients, "twin", 10)?;
        flow.work(clients, "inner", 100)?;
        Ok(flow)
    }

    /// Retries the parent, redrives the dead letter and completes all tasks.
    ///
    /// # Errors
    /// Fails if a task is missing or doubled, or reads a wrong result.
    pub(super) fn end(&self, clients: &Clients) -> Result<()> {
        self.finish(clients).with_context(|| format!("{} ({}) does not end as it should", self.name, self.id))
    }

    fn finish(&self, clients: &Clients) -> Result<()> {
        clients.worker.complete(&self.add_children(clients)?, &json!({ "n": 1_000 }))?;
        // The repeat of a redrive with an unknown outcome is refused, so the state decides.
        let redriven = clients.producer.post(&format!("{}/redrive", self.dead), &json!({}));
        expect(&clients.reader.get(&self.dead)?, "/state", &json!("READY")).with_context(|| format!("{redriven:?}"))?;
        self.work(clients, "dead", 10_000)?;
        let join = self.work(clients, "join", 100_000)?;
        expect(&join, "/dependsOn/0/result/n", &json!(1))?;
        expect(&join, "/dependsOn/1/result/n", &json!(10_000))?;
        self.work(clients, "twin", 10)?;
        expect(&self.work(clients, "next", 1_000_000)?, "/dependsOn/0/result/n", &json!(100))?;
        for step in ["twin", "inner"] {
            let doubled = clients.worker.try_claim(&self.queue(step))?;
            ensure!(doubled.is_null(), "the retry has added a child again: {doubled}");
        }
        for step in ["sum", "callback"] {
            let task = clients.worker.claim(&self.queue(step))?;
            let total = sum(clients, &self.id)?;
            ensure!(total == 1_111_121, "the task {step} reads the sum {total}");
            clients.worker.complete(&task, &json!({ "n": total }))?;
        }
        eventually(PATIENCE, || {
            let batch = clients.reader.get(&batch_path(&self.id)?)?;
            expect(&batch, "/state", &json!("SUCCEEDED"))?;
            expect(&batch, "/counts/completed", &json!(8))
        })
    }

    /// Claims the parent, and adds two equal tasks and a child batch. Returns the parent.
    fn add_children(&self, clients: &Clients) -> Result<Value> {
        let parent = clients.worker.claim(&self.queue("parent"))?;
        let twin = self.task("twin", json!({}));
        clients.worker.report(&parent, "children", json!({ "tasks": [twin, twin] }))?;
        let tasks =
            [self.task("inner", json!({ "name": "inner" })), self.task("next", json!({ "dependsOn": ["inner"] }))];
        clients.worker.report(&parent, "children", json!({ "batch": { "tasks": tasks } }))?;
        Ok(parent)
    }

    /// Claims and completes a task of a step, and returns it.
    fn work(&self, clients: &Clients, step: &str, result: u64) -> Result<Value> {
        let task = clients.worker.claim(&self.queue(step))?;
        clients.worker.complete(&task, &json!({ "n": result }))?;
        Ok(task)
    }

    fn task(&self, step: &str, mut task: Value) -> Value {
        task["command"] = json!(self.queue(step));
        task["payload"] = json!(step);
        task
    }

    fn queue(&self, step: &str) -> String {
        format!("{}-{step}", self.name)
    }
}

/// Adds up the results of a batch and of its child batches.
fn sum(clients: &Clients, id: &Value) -> Result<u64> {
    let page = clients.reader.get(&format!("{}/results", batch_path(id)?))?;
    let items = page["results"].as_array().with_context(|| format!("{page} has no results"))?;
    let values = items.iter().map(|item| match item.get("childBatchId") {
        Some(child) => sum(clients, child),
        None => item["result"]["n"].as_u64().with_context(|| format!("{item} has no result")),
    });
    values.sum()
}

pub(super) fn batch_path(id: &Value) -> Result<String> {
    Ok(format!("/v1/codeq/batches/{}", id.as_str().context("the batch has no id")?))
}
