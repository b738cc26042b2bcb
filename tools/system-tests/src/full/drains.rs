//! Servers that are full of work which grows while it runs must finish it without an operator.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};

use crate::connections::{PAUSE, while_progressing};
use crate::full::producers::REFUSED_FOR;
use crate::full::tenant::{Offered, Tenant, completion, filler, text};
use crate::nodes::Nodes;

const TENANT: &str = "acme";
const QUEUE: &str = "work";
const WORKERS: usize = 8;

/// Work that grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Drain {
    /// Batches whose first task adds two children, and whose last one has 20 kB.
    Workflows,
    /// Tasks of 5 kB that each create a successor, which creates one too.
    Chains,
}

impl Drain {
    pub(super) fn name(self) -> String {
        format!("drain-{self:?}").to_lowercase()
    }

    /// Runs the case on servers that have started.
    pub(super) fn play(self, nodes: &Nodes) -> Result<()> {
        let addrs = nodes.addrs();
        let mut tenant = Tenant::new(TENANT, addrs[0]);
        let mut accepted = Instant::now();
        let refusal = loop {
            match self.offer(&mut tenant)? {
                Ok(_) => accepted = Instant::now(),
                Err(refusal) if accepted.elapsed() >= REFUSED_FOR => break refusal,
                Err(_) => std::thread::sleep(PAUSE),
            }
        };
        let [first] = counts(&mut tenant, ["enqueuedTotal"])?;
        println!("full at {first} tasks: {refusal}");
        let expected = first * [4, 3][self as usize];
        let (begun, is_over, waits) = (Instant::now(), &AtomicBool::new(false), &AtomicU64::new(0));
        std::thread::scope(|scope| {
            let start = |number: usize| {
                let mut worker = Tenant::new(TENANT, addrs[number % addrs.len()]);
                scope.spawn(move || {
                    self.work(&mut worker, is_over, waits).inspect_err(|_| is_over.store(true, Ordering::Relaxed))
                })
            };
            let workers = Vec::from_iter((0..WORKERS).map(start));
            let drained = while_progressing(|| {
                let [completed, dead] = counts(&mut tenant, ["completedTotal", "deadTotal"])?;
                ensure!(
                    dead == 0 && completed <= expected,
                    "{completed} of {expected} tasks have completed, {dead} are dead"
                );
                let is_done = completed == expected || is_over.load(Ordering::Relaxed);
                Ok(if is_done {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(format!("{completed} of {expected} tasks"))
                })
            });
            is_over.store(true, Ordering::Relaxed);
            workers
                .into_iter()
                .try_for_each(|worker| worker.join().map_err(|_| anyhow!("a worker has panicked"))?)?;
            drained
        })?;
        println!(
            "{expected} tasks completed in {:.1?}, after {} refusals",
            begun.elapsed(),
            waits.load(Ordering::Relaxed)
        );
        Ok(())
    }

    fn offer(self, tenant: &mut Tenant) -> Result<Offered> {
        if self == Drain::Workflows {
            let merge = json!({ "command": QUEUE, "payload": filler(20_000), "dependsOnAll": true });
            return tenant.offer("POST", "batches", &json!({ "tasks": [step(2, 1), merge], "name": "report" }));
        }
        tenant.offer("POST", "tasks/batch", &json!({ "tasks": vec![step(2, 5_000); 100] }))
    }

    /// Works like an SDK: it returns a task that has no room, which costs no attempt.
    fn work(self, worker: &mut Tenant, is_over: &AtomicBool, waits: &AtomicU64) -> Result<()> {
        while !is_over.load(Ordering::Relaxed) {
            for task in worker.claim(QUEUE, 20)? {
                if self.run(worker, &task)?.is_err() {
                    waits.fetch_add(1, Ordering::Relaxed);
                    let release = json!({ "leaseToken": task["leaseToken"], "delaySeconds": 2 });
                    worker.post(&format!("tasks/{}/abandon", text(&task["id"])), &release)?;
                }
            }
        }
        Ok(())
    }

    fn run(self, worker: &mut Tenant, task: &Value) -> Result<Offered> {
        let payload: Value =
            task["payload"].as_str().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        let grown = match payload["left"].as_u64().or(task["payload"]["left"].as_u64()).unwrap_or(0) {
            0 => Ok(Value::Null),
            _ if self == Drain::Workflows => worker.add_children(task, &json!([step(0, 1), step(0, 2)]))?,
            left => {
                let lease = format!("{} {}", text(&task["id"]), text(&task["leaseToken"]));
                let headers = [("Codeq-Successor-Of", &*lease), ("Idempotency-Key", text(&task["id"]))];
                worker.offer_with("POST", "tasks", &headers, &step(left - 1, 10))?
            }
        };
        if grown.is_err() {
            return Ok(grown);
        }
        worker.report(std::slice::from_ref(task), &completion(1))
    }
}

/// Returns a task with one attempt that leads to `left` further ones.
fn step(left: u64, bytes: usize) -> Value {
    json!({ "command": QUEUE, "maxAttempts": 1, "payload": { "left": left, "text": filler(bytes) } })
}

fn counts<const N: usize>(tenant: &mut Tenant, names: [&str; N]) -> Result<[u64; N]> {
    let queue = tenant.get(&format!("queues/{QUEUE}?consistency=linearizable"))?;
    Ok(names.map(|name| queue[name].as_u64().unwrap_or(0)))
}
