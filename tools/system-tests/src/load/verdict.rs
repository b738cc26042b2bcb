//! Ends the load: waits until the remaining tasks are processed, reads all tasks back and checks them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::Client;

use crate::load::ledger::{Id, Ledger, StoredTask, text};

/// Time limit to process the remaining tasks, including the leases of dead workers and retries.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(180);

/// Threads that read tasks back.
const READERS: usize = 8;

/// Reads back the tasks in the ledger, prints a summary and reports violations.
///
/// # Errors
/// Fails if an acknowledged operation is missing or took effect twice, or if a server does not respond.
pub(crate) fn judge(ledger: &Ledger, servers: &[SocketAddr], commands: u64) -> Result<()> {
    let ids: Vec<Id> = ledger.tasks().into_keys().collect();
    let shown = read_back(servers, &ids)?;
    println!("{}", ledger.summary());
    let mut found = ledger.contradictions();
    found.extend(ledger.contradictions_with(&shown, commands));
    for line in &found {
        println!("VIOLATION {line}");
    }
    ensure!(found.is_empty(), "found {} kinds of violation", found.len());
    println!("every acknowledged operation is present and took effect once");
    Ok(())
}

/// Waits until every task in every queue has ended.
pub(crate) fn wait_until_drained(addr: SocketAddr, commands: u64) -> Result<()> {
    let begun = Instant::now();
    let mut client = Client::connect(addr)?;
    let mut left = Vec::new();
    while begun.elapsed() < DRAIN_TIMEOUT {
        left.clear();
        for command in 0..commands {
            let stats = client.get(&format!("/v1/codeq/admin/queues/load-{command}"))?;
            ensure!(stats.status == 200, "reading the statistics of a queue returned {stats}");
            let stats = stats.json()?;
            ensure!(stats["dlq"] == 0, "the load fails no task, but there are dead letters: {stats}");
            let count = |name: &str| stats[name].as_u64().with_context(|| format!("{stats} has no {name}"));
            if count("ready")? + count("delayed")? + count("inProgress")? > 0 {
                left.push(stats.to_string());
            }
        }
        if left.is_empty() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    bail!("tasks remain {DRAIN_TIMEOUT:?} after the last fault: {}", left.join(", "))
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
    let mut all = Vec::with_capacity(ids.len());
    for id in ids {
        let mut answer = client.get(&format!("/v1/codeq/tasks/{}/result", text(*id)))?;
        if answer.status == 404 {
            // Without a result the route returns 404, even if the task exists.
            answer = client.get(&format!("/v1/codeq/tasks/{}", text(*id)))?;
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
