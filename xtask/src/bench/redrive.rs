//! Redrives dead letters under load: the duration, and the effect on the load.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::Client;
use serde_json::{Value, json};
use system_tests::load::fill;

use crate::bench::load::Load;
use crate::bench::sections::CYCLES;
use crate::bench::setup::Bench;

/// Tasks per second of the redrive, which the server's settings allow: 100,000 tasks in 25 seconds.
const RATE: u64 = 4_000;

/// Dead letters per round, in a separate queue.
const DEAD: u64 = 100_000;

/// Tasks per claim: the server's maximum.
const CLAIMED: u64 = 10;

/// Rounds. Each measures the load before, during and after the redrive.
const ROUNDS: usize = 3;

/// Polling interval.
const LOOK: Duration = Duration::from_millis(100);

/// Redrives dead letters while cycles run in another queue.
pub(super) fn redrive(bench: &Bench) -> Result<String> {
    let server = bench.start("redrive", &["--operations-max-rate", &RATE.to_string()])?;
    let dead = if bench.quick { DEAD / 20 } else { DEAD };
    // Shorter than the redrive, so that the whole run overlaps with it.
    let load = Load { duration: Duration::from_millis(800 * dead / RATE), ..CYCLES };
    let cycles = || load.run(&bench.codeq, &server.url())?.cycles_per_second();
    let mut longest = Duration::ZERO;
    let (ratio, rows) = bench.rounds("redrive", ROUNDS, |round| {
        let command = format!("dead-{round}");
        kill(server.addr(), &command, dead)?;
        let before = cycles()?;
        let (beside, took) = std::thread::scope(|scope| {
            let redriven = scope.spawn(|| bring_back(server.addr(), &command, dead));
            let beside = cycles();
            let took = redriven.join().expect("it does not panic");
            anyhow::Ok((beside?, took?))
        })?;
        let after = cycles()?;
        longest = longest.max(took);
        let (ratio, seconds) = (2.0 * beside / (before + after), took.as_secs_f64());
        Ok((ratio, format!("{seconds:.1} | {before:.0} | {beside:.0} | {after:.0} | {:.0} %", 100.0 * ratio)))
    })?;
    Ok(format!(
        "### Redrive of dead letters under load\n\n\
         {dead} dead letters are redriven at {RATE} per second (`operations.maxRate`), while {} connections run \
         cycles in another queue for {:?}. Longest redrive: **{:.1} s** (target for 100,000: 30 s). Median ratio of \
         the cycles during the redrive to those before and after: **{:.0} %** (target: at least 90 %).\n\n\
         | round | redrive, s | before, cycles/s | during, cycles/s | after, cycles/s | ratio \
         |\n|---|---|---|---|---|---|\n{rows}",
        load.connections,
        load.duration,
        longest.as_secs_f64(),
        100.0 * ratio,
    ))
}

/// Creates dead letters: tasks with one attempt whose lease expires.
fn kill(addr: SocketAddr, command: &str, count: u64) -> Result<()> {
    let mut client = Client::connect(addr)?;
    fill(addr, &json!({"command": command, "payload": {}, "maxAttempts": 1}), count)?;
    let claim = json!({"commands": [command], "count": CLAIMED, "leaseSeconds": 1}).to_string();
    for _ in 0..count / CLAIMED {
        asked(&mut client, "/tasks/claim/batch", &claim)?;
    }
    while of_queue(&mut client, command)?["dlq"] != json!(count) {
        std::thread::sleep(LOOK);
    }
    Ok(())
}

/// Redrives all dead letters of a queue and waits for the end. Returns the duration.
fn bring_back(addr: SocketAddr, command: &str, count: u64) -> Result<Duration> {
    let mut client = Client::connect(addr)?;
    let begun = Instant::now();
    let request = json!({"filter": {"command": command}, "ratePerSecond": RATE}).to_string();
    let mut operation = asked(&mut client, "/dlq/redrive", &request)?;
    let path =
        format!("/v1/codeq/operations/{}", operation["operationId"].as_str().context("the operation has no id")?);
    while operation["state"] == "RUNNING" {
        std::thread::sleep(LOOK);
        operation = client.get(&path)?.json()?;
    }
    let took = begun.elapsed();
    ensure!(
        operation["state"] == "SUCCEEDED" && operation["changed"] == json!(count),
        "the redrive ended as {operation}"
    );
    let queue = of_queue(&mut client, command)?;
    ensure!(queue["ready"] == json!(count) && queue["dlq"] == 0, "the redriven tasks are not all ready: {queue}");
    Ok(took)
}

fn of_queue(client: &mut Client, command: &str) -> Result<Value> {
    client.get(&format!("/v1/codeq/queues/{command}"))?.json()
}

fn asked(client: &mut Client, path: &str, body: &str) -> Result<Value> {
    let answer = client.post(&format!("/v1/codeq{path}"), body)?;
    ensure!(answer.status < 300, "{path} returned {answer}");
    answer.json()
}
