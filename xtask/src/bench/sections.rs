//! Benchmarks of a single node, for developers. Each function runs a benchmark and returns its text.

use std::fmt::Write;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::Client;

use crate::bench::load::{Figures, Load};
use crate::bench::setup::{Bench, WAITING_PAYLOAD_BYTES, note};

/// The default load of the sections.
pub(crate) const CYCLES: Load = Load {
    workload: "cycle",
    connections: 32,
    commands: 1,
    keys: None,
    payload_bytes: 16,
    prefill: 0,
    duration: Duration::from_secs(5),
    rate: None,
    verify: false,
    token: None,
};

/// Pairs of alternating runs.
pub(super) const PAIRS: usize = 7;

/// Runs per queue length, alternating.
const BACKLOG_RUNS: usize = 5;

/// Measures by number of connections, queues and shards. Reads every acknowledged task back after each run.
pub(super) fn table(bench: &Bench) -> Result<String> {
    let mut rows = String::new();
    for shards in ["1", "4"] {
        for connections in if bench.quick { vec![8] } else { vec![1, 8, 128, 512] } {
            for commands in [1, 64] {
                note(&format!("table: {connections} connections, {commands} queues, {shards} shards"));
                let server = bench.start("table", &["--shards", shards])?;
                let duration = bench.duration(CYCLES.duration);
                let load = Load { connections, commands, payload_bytes: 1024, duration, verify: true, ..CYCLES };
                let figures = load.run(&bench.codeq, &server.url())?;
                writeln!(
                    rows,
                    "| {connections} | {commands} | {shards} | {:.0} | {} | {} | {} | {:.3} |",
                    figures.cycles_per_second()?,
                    latencies(&figures, "create")?,
                    latencies(&figures, "claim")?,
                    latencies(&figures, "complete")?,
                    figures.syncs_per_operation()?,
                )?;
            }
        }
    }
    Ok(format!(
        "### By connections, queues and shards\n\n\
         Payloads of 1 KiB, runs of {:?}. Latencies are p50 / p99 / p99.9 in ms. Afterwards every acknowledged \
         unfinished task and up to 20,000 completed ones were read back: none was missing or completed twice. Target: \
         fewer than 0.1 syncs per operation at 128 connections.\n\n\
         | connections | queues | shards | cycles/s | create | claim | complete | syncs per operation \
         |\n|---|---|---|---|---|---|---|---|\n{rows}",
        bench.duration(CYCLES.duration),
    ))
}

fn latencies(figures: &Figures, kind: &str) -> Result<String> {
    let at = |at: &str| figures.millis(kind, at);
    Ok(format!("{:.2} / {:.2} / {:.2}", at("p50")?, at("p99")?, at("p999")?))
}

/// Measures claims with a thousand and with a million waiting tasks. Each cycle creates and claims one task, so the
/// length of the queue is constant.
pub(super) fn backlog(bench: &Bench) -> Result<String> {
    let lengths = [1_000, bench.many()];
    let mut servers = Vec::new();
    for (tasks, name) in lengths.into_iter().zip(["short", "long"]) {
        note(&format!("backlog: creating {tasks} tasks"));
        let server = bench.start(name, &[])?;
        Bench::fill(&server, tasks)?;
        servers.push(server);
    }
    let duration = bench.duration(CYCLES.duration);
    let load = Load { payload_bytes: WAITING_PAYLOAD_BYTES as u32, duration, ..CYCLES };
    let (ratio, rows) = bench.rounds("backlog", BACKLOG_RUNS, |_| {
        let short = load.run(&bench.codeq, &servers[0].url())?.millis("claim", "p99")?;
        let long = load.run(&bench.codeq, &servers[1].url())?.millis("claim", "p99")?;
        Ok((long / short, format!("{short:.2} | {long:.2} | {:.2}", long / short)))
    })?;
    Ok(format!(
        "### Claims from a long queue\n\n\
         Claim p99 in ms with {} and with {} waiting tasks, while {} connections run cycles, in runs of {duration:?}. \
         Median ratio: **{ratio:.2}** (target: at most 1.5).\n\n\
         | run | {} waiting | {} waiting | ratio |\n|---|---|---|---|\n{rows}",
        lengths[0], lengths[1], load.connections, lengths[0], lengths[1],
    ))
}

/// Kills the server after the last acknowledgement and measures the time until it is ready again.
pub(super) fn restart(bench: &Bench) -> Result<String> {
    let tasks = bench.many();
    let (_, rows) = bench.rounds("restart", 3, |_| {
        let server = bench.start("restart", &[])?;
        Bench::fill(&server, tasks)?;
        server.process.kill()?;
        let begun = Instant::now();
        let server = bench.restart("restart", &[])?;
        let took = begun.elapsed();
        let stats = Client::connect(server.addr())?.get("/v1/codeq/admin/queues/bench-0")?.json()?;
        ensure!(stats["ready"] == tasks, "expected {tasks} ready tasks, found {stats}");
        let resident = server.process.resident_bytes()? >> 20;
        server.process.kill()?;
        Ok((took.as_secs_f64(), format!("{:.2} | {resident}", took.as_secs_f64())))
    })?;
    Ok(format!(
        "### Restart after SIGKILL\n\n\
         {} waiting tasks with payloads of {} bytes. SIGKILL follows the last acknowledgement. Time from the restart \
         until `/readyz` returns 200 (target: at most 10 s). Afterwards all tasks were counted: none was missing.\n\n\
         | run | seconds until ready | resident, MiB |\n|---|---|---|\n{rows}",
        tasks, WAITING_PAYLOAD_BYTES,
    ))
}

/// The tokens of two tenants.
const TENANTS: &str =
    r#"{"tokens": [{"token": "calm", "raw": {"tenantId": "calm"}}, {"token": "loud", "raw": {"tenantId": "loud"}}]}"#;

/// Measures the time from the acknowledgement of a creation to the response of the waiting worker: alone, and while
/// another tenant sends a hundred times as many requests.
pub(super) fn long_poll(bench: &Bench) -> Result<String> {
    let tokens = bench.folder.within("tokens");
    std::fs::write(&tokens, TENANTS)?;
    let tokens = format!("--auth-producer-config-file={}", tokens.display());
    let options = ["--auth-producer-provider=static", &tokens, "--auth-allow-producer-as-worker"];
    let server = bench.start("long-poll", &options)?;
    let duration = bench.duration(CYCLES.duration);
    let load = Load { workload: "long-poll", connections: 1, duration, verify: true, token: Some("calm"), ..CYCLES };
    let run = |load: &Load| load.run(&bench.codeq, &server.url());
    let (ratio, rows) = bench.rounds("long poll", PAIRS, |_| {
        let alone = run(&load)?;
        // A task takes three requests.
        let rate = (300.0 * alone.cycles_per_second()?) as u64;
        let flood = Load { rate: Some(rate), duration: duration.mul_f64(1.5), token: Some("loud"), ..CYCLES };
        let (beside, flooded) = std::thread::scope(|scope| {
            let flooded = scope.spawn(|| run(&flood));
            (run(&load), flooded.join().expect("it does not panic"))
        });
        let (beside, _) = (beside?, flooded?);
        let ratio = beside.millis("hand_over", "p99")? / alone.millis("hand_over", "p99")?;
        let (alone, beside) = (latencies(&alone, "hand_over")?, latencies(&beside, "hand_over")?);
        Ok((ratio, format!("{alone} | {rate} | {beside} | {ratio:.1}")))
    })?;
    Ok(format!(
        "### Long poll, and a flood from another tenant\n\n\
         Time in ms (p50 / p99 / p99.9) from the acknowledgement of a creation to the response of the waiting worker, \
         for one pair of clients in runs of {duration:?} (target: p99 at most 5 ms), and the same while another \
         tenant sends a hundred times as many requests. Median ratio of p99: **{ratio:.1}** (target: at most 3).\n\n\
         | round | alone | requests/s of the other tenant | beside them | ratio |\n|---|---|---|---|---|\n{rows}",
    ))
}
