//! A tenant with little work, which must never be refused.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use serde_json::json;

use crate::full::tenant::{Tenant, completion, text};
use crate::nodes::Nodes;

pub(super) struct Quiet {
    tenant: Tenant,
    /// The time between two rounds.
    pause: Duration,
}

impl Quiet {
    pub(super) fn new(nodes: &Nodes, pause: Duration) -> Quiet {
        let addrs = nodes.addrs();
        Quiet { tenant: Tenant::new("quiet", addrs[addrs.len() - 1]), pause }
    }

    /// Runs rounds during `work`, at least one, and then reads lists. Also returns the 99th percentile of the durations
    /// of the rounds.
    pub(super) fn beside<T>(&mut self, work: impl FnOnce() -> T) -> (T, Result<Duration>) {
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let rounds = scope.spawn(|| {
                let mut durations = Vec::new();
                while durations.is_empty() || !is_done.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    round(&mut self.tenant)?;
                    durations.push(begun.elapsed());
                    std::thread::sleep(self.pause);
                }
                read_lists(&mut self.tenant)?;
                durations.sort_unstable();
                anyhow::Ok(durations[(durations.len() * 99).div_ceil(100) - 1])
            });
            let outcome = work();
            is_done.store(true, Ordering::Relaxed);
            (outcome, rounds.join().unwrap_or_else(|_| Err(anyhow!("the quiet tenant has panicked"))))
        })
    }
}

/// Runs a task, and a batch whose task adds a child. Also reads the task.
fn round(quiet: &mut Tenant) -> Result<()> {
    let task = |payload: &str| json!({ "command": "mail", "payload": payload });
    let created = quiet.post("tasks", &task("alone"))?;
    quiet.get(&format!("tasks/{}?consistency=linearizable", text(&created["id"])))?;
    quiet.post("batches", &json!({ "tasks": [task("parent")] }))?;
    let mut left: usize = 3;
    let begun = Instant::now();
    while left > 0 {
        ensure!(begun.elapsed() < harness::PATIENCE, "{left} tasks of the quiet tenant are missing");
        for claimed in quiet.claim("mail", 3)? {
            let refused = |detail| anyhow!("the quiet tenant was refused: {detail}");
            if text(&claimed["payload"]).contains("parent") {
                quiet.add_children(&claimed, &json!([task("child")]))?.map_err(refused)?;
            }
            quiet.report(&[claimed], &completion(300))?.map_err(refused)?;
            left = left.saturating_sub(1);
        }
    }
    Ok(())
}

/// A list of tasks waits for a checkpoint. In each round, it would keep checkpoints smaller than a flood makes them.
fn read_lists(quiet: &mut Tenant) -> Result<()> {
    for list in ["tasks", "queues"] {
        let page = quiet.get(&format!("{list}?consistency=linearizable&wait=20s"))?;
        ensure!(page[list][0]["command"] == "mail", "the quiet tenant's list of {list} is {page}");
    }
    Ok(())
}
