//! Runs a large batch and one of a tenth of its size, each on a new server, and compares their time and memory.

use std::fmt::Write;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Client, Server, processor_seconds};
use serde_json::{Value, json};

use crate::bench::load::thousands;
use crate::bench::probe::beside;
use crate::bench::setup::{Bench, note};

/// Tasks in a request that adds some, and in a claim.
const PART: u64 = 1_000;
const CLAIMED: &str = "100";

const WORKERS: usize = 4;

/// The columns of the table.
const MEASURED: [&str; 6] =
    ["add", "start and complete", "read the results", "processor time", "peak memory", "longest other request"];

/// Maximum time for all tasks to complete.
const WORK_MAX: Duration = Duration::from_secs(900);

pub(super) fn batches(bench: &Bench) -> Result<String> {
    let sizes = [bench.many() / 10, bench.many()];
    let [small, large] = [measure(bench, sizes[0])?, measure(bench, sizes[1])?];
    let mut rows = String::new();
    for (tasks, [add, work, read, busy, memory, longest]) in sizes.into_iter().zip([small, large]) {
        let tasks = thousands(tasks);
        let times = [add, work, read, busy].map(|seconds| format!("{seconds:.1} s")).join(" | ");
        writeln!(rows, "| {tasks} | {times} | {memory:.0} MB | {longest:.0} ms |")?;
    }
    let ratios: Vec<String> = large.iter().zip(small).map(|(large, small)| format!("{:.1}", large / small)).collect();
    Ok(format!(
        "### A large batch\n\n\
         One node. All tasks wait for a first one, and a last one depends on all. The processor time is the \
         server's, and the\nmemory is that above the idle server's.\n\n\
         | tasks | {} |\n|--:|--:|--:|--:|--:|--:|--:|\n{rows}| ratio | {} |\n",
        MEASURED.join(" | "),
        ratios.join(" | "),
    ))
}

/// Returns the values of [`MEASURED`].
fn measure(bench: &Bench, tasks: u64) -> Result<[f64; 6]> {
    note(&format!("batches: {tasks} tasks"));
    let server = bench.start("batches", &["--limits-batch-claim", CLAIMED])?;
    let (addr, idle) = (server.addr(), server.process.resident_bytes()?);
    // The first and the last task count towards the limit of a batch.
    let parts = tasks - 2;
    let ([add, work, read], waits) = beside(&[addr], || {
        let (path, add) = timed(|| create(addr, parts))?;
        let ((), work) = timed(|| work(addr))?;
        let (sum, read) = timed(|| sum(addr, &path))?;
        ensure!(sum == parts * (parts - 1) / 2, "the results of {parts} tasks add up to {sum}");
        Ok([add, work, read])
    })?;
    let memory = peak_bytes(&server)?.saturating_sub(idle) as f64 / 1e6;
    Ok([add, work, read, processor_seconds(server.process.id())?, memory, waits.ms(100)])
}

fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let begun = Instant::now();
    Ok((work()?, begun.elapsed().as_secs_f64()))
}

fn peak_bytes(server: &Server) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.process.id()))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("the status has no VmHWM")?;
    Ok(line.trim().trim_end_matches("kB").trim().parse::<u64>()? << 10)
}

fn post(client: &mut Client, path: &str, body: &Value) -> Result<Value> {
    let answer = client.post(path, &body.to_string())?;
    ensure!(answer.status < 300, "{path} returned {answer}");
    if answer.status == 204 { Ok(Value::Null) } else { answer.json() }
}

/// Creates the batch, and returns its path.
fn create(addr: SocketAddr, tasks: u64) -> Result<String> {
    let client = &mut Client::connect(addr)?;
    let first = json!({"name": "first", "command": "parts", "payload": 0});
    let last = json!({"command": "last", "payload": 0, "dependsOnAll": true});
    let batch = post(client, "/v1/codeq/batches", &json!({"open": true, "tasks": [first, last]}))?;
    let path = format!("/v1/codeq/batches/{}", batch["batchId"].as_str().context("the batch has no id")?);
    for from in (0..tasks).step_by(PART as usize) {
        let part = (from..tasks.min(from + PART))
            .map(|number| json!({"command": "parts", "payload": number, "dependsOn": ["first"]}));
        let body = json!({"tasks": part.collect::<Vec<Value>>(), "seal": from + PART >= tasks});
        post(client, &format!("{path}/tasks"), &body)?;
    }
    Ok(path)
}

/// Completes tasks with their payloads as their results, until the last task is ready.
fn work(addr: SocketAddr) -> Result<()> {
    let begun = Instant::now();
    let worker = || {
        let client = &mut Client::connect(addr)?;
        let claim = json!({"commands": ["parts"], "count": CLAIMED.parse::<u64>()?});
        loop {
            ensure!(begun.elapsed() < WORK_MAX, "the last task is not ready after {WORK_MAX:?}");
            let claimed = post(client, "/v1/codeq/tasks/claim/batch", &claim)?;
            if let Some(tasks) = claimed["tasks"].as_array() {
                let results: Vec<Value> = tasks.iter().map(result_of).collect::<Result<_>>()?;
                post(client, "/v1/codeq/tasks/batch/results", &json!({"results": results}))?;
            } else if client.get("/v1/codeq/queues/last")?.json()?["ready"] == 1 {
                return anyhow::Ok(());
            } else {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("it does not panic"))
    })
}

fn result_of(task: &Value) -> Result<Value> {
    let number = task["payload"].as_u64().context("the payload is not a number")?;
    Ok(json!({"taskId": task["id"], "leaseToken": task["leaseToken"], "status": "COMPLETED", "result": {"n": number}}))
}

fn sum(addr: SocketAddr, path: &str) -> Result<u64> {
    let (mut client, mut sum, mut cursor) = (Client::connect(addr)?, 0, String::new());
    loop {
        let page = client.get(&format!("{path}/results?limit=500{cursor}"))?.json()?;
        let results = page["results"].as_array().with_context(|| format!("{page} has no results"))?;
        sum += results.iter().filter_map(|result| result["result"]["n"].as_u64()).sum::<u64>();
        let Some(next) = page["nextCursor"].as_str() else { return Ok(sum) };
        cursor = format!("&cursor={next}");
    }
}
