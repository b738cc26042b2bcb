//! Ends the load: waits until the remaining tasks are processed, reads all tasks back and checks them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::{Client, eventually};
use serde_json::Value;

use crate::cluster::{ask_until_served, is_unavailable};
use crate::ledger::attempts::StoredTask;
use crate::ledger::{Id, Ledger, text};

/// Time limit to process the remaining tasks, including the leases of dead workers and retries.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Threads that read tasks back.
const READERS: usize = 8;

/// Reads back the tasks in the ledger, prints a summary and reports violations.
///
/// # Errors
/// Fails if an acknowledged operation is missing or took effect twice, or if a server does not respond.
pub(crate) fn judge(ledger: &Ledger, servers: &[SocketAddr], commands: u64) -> Result<()> {
    let ids: Vec<Id> = ledger.tasks.keys().copied().collect();
    let shown = read_back(servers, &ids)?;
    let (unknown, created) = (ledger.maybe_created.len(), ledger.unacknowledged());
    println!("{ledger}; {unknown} creations with an unknown outcome, of which {created} took effect");
    let found = ledger.violations(&shown, commands);
    for line in &found {
        println!("VIOLATION {line}");
    }
    ensure!(found.is_empty(), "found {} kinds of violation", found.len());
    println!("every acknowledged operation is present and took effect once");
    Ok(())
}

/// Waits until every task in every queue has ended.
pub(crate) fn wait_until_drained(addr: SocketAddr, commands: u64) -> Result<()> {
    eventually(DRAIN_TIMEOUT, || match remaining(addr, commands) {
        Ok(left) if !left.is_empty() => Err(anyhow!("tasks remain after the last fault: {}", left.join(", "))),
        left => Ok(left.map(drop)),
    })?
}

/// Returns the statistics of the queues that have tasks which have not ended.
fn remaining(addr: SocketAddr, commands: u64) -> Result<Vec<String>> {
    let mut left = Vec::new();
    for command in 0..commands {
        let stats = ask_until_served(addr, "GET", &format!("/v1/codeq/admin/queues/load-{command}"), &Value::Null)?;
        ensure!(stats.status == 200, "reading the statistics of a queue returned {stats}");
        let stats = stats.json()?;
        ensure!(stats["dlq"] == 0, "the load fails no task, but there are dead letters: {stats}");
        let count = |name: &str| stats[name].as_u64().with_context(|| format!("{stats} has no {name}"));
        if count("ready")? + count("delayed")? + count("inProgress")? > 0 {
            left.push(stats.to_string());
        }
    }
    Ok(left)
}

/// Returns the tasks as the servers show them, or `None` for an unknown task. Each task is read at one server.
fn read_back(servers: &[SocketAddr], ids: &[Id]) -> Result<BTreeMap<Id, Option<StoredTask>>> {
    let part = ids.len().div_ceil(READERS).max(1);
    std::thread::scope(|scope| {
        let readers: Vec<_> = ids
            .chunks(part)
            .zip(servers.iter().cycle())
            .map(|(ids, addr)| scope.spawn(move || read_some(*addr, ids)))
            .collect();
        let mut shown = BTreeMap::new();
        for reader in readers {
            shown.extend(reader.join().map_err(|_| anyhow!("a reader panicked"))??);
        }
        Ok(shown)
    })
}

fn read_some(addr: SocketAddr, ids: &[Id]) -> Result<Vec<(Id, Option<StoredTask>)>> {
    let mut client = Client::connect(addr)?;
    let mut read = |path: String| match client.get(&path)? {
        answer if is_unavailable(&answer) => ask_until_served(addr, "GET", &path, &Value::Null),
        answer => Ok(answer),
    };
    let mut all = Vec::with_capacity(ids.len());
    for id in ids {
        let mut answer = read(format!("/v1/codeq/tasks/{}/result", text(*id)))?;
        if answer.status == 404 {
            // Without a result the route returns 404, even if the task exists.
            answer = read(format!("/v1/codeq/tasks/{}", text(*id)))?;
        }
        let shown = match answer.status {
            404 => None,
            200 => {
                let body = answer.json()?;
                let task = if body["task"].is_object() { &body["task"] } else { &body };
                let string = |name: &str| task[name].as_str().unwrap_or_default().to_owned();
                Some(StoredTask {
                    command: string("command"),
                    payload: task["payload"].clone(),
                    status: string("status"),
                    result: body["result"]["result"].clone(),
                })
            }
            _ => bail!("reading {} returned {answer}", text(*id)),
        };
        all.push((*id, shown));
    }
    Ok(all)
}
