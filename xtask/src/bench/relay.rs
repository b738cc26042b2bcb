//! `codeq relay` between PostgreSQL and one node: whether it keeps up with an application, and its latency when idle.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, Process, Server, eventually, printed, processor_seconds, status_bytes};
use serde_json::Value;
use system_tests::postgres::Postgres;
use system_tests::relay::{command, create_table};

use crate::bench::load::median;
use crate::bench::setup::{Bench, WAITING_PAYLOAD_BYTES, note};

/// The connections that insert one row in each transaction, as fast as they can.
const CONNECTIONS: &str = "8";

/// The number of intervals of the load. Each is a row of the table.
const INTERVALS: u32 = 6;

/// The mean rate of the rows that measure the latency, per second. Their times are random.
const IDLE_RATE: &str = "3";

struct Setup<'a> {
    bench: &'a Bench,
    postgres: Postgres,
    server: Server,
}

/// Returns the section.
///
/// # Errors
/// Fails if a program fails, or if the numbers of rows and tasks differ.
pub(super) fn relay(bench: &Bench) -> Result<String> {
    let setup = Setup { bench, postgres: Postgres::start()?, server: bench.start("relay", &[])? };
    create_table(&bench.codeq, &setup.postgres)?;
    let relay = Process::start(setup.relay(), None)?;
    relay.line(0, &["relaying"], PATIENCE)?;
    let (idle, busy) = (setup.latency()?, setup.throughput(&relay)?);
    Ok(format!("### Relay\n\n{busy}\n{idle}\n"))
}

impl Setup<'_> {
    fn relay(&self) -> Command {
        command(&self.bench.codeq, &self.postgres.url(), &[self.server.addr()])
    }

    /// Returns `pgbench`, whose transaction inserts a task of `queue` with the SQL expression `payload`.
    fn pgbench(&self, queue: &str, payload: &str, options: &[&str]) -> Result<Command> {
        let task = format!("json_build_object('command', '{queue}', 'payload', {payload})");
        let script = self.postgres.write("insert.sql", &format!("INSERT INTO codeq_outbox (task) VALUES ({task});"))?;
        let script = format!("--file={}", script.display());
        Ok(self.postgres.client("pgbench", &[&["--no-vacuum", "--protocol=prepared", &script], options].concat()))
    }

    /// Measures from just before the commit to the start of the program of `codeq worker run`.
    fn latency(&self) -> Result<String> {
        note("relay: latency");
        let (count, times) = (if self.bench.quick { "10" } else { "200" }, self.bench.folder.within("times"));
        let mut worker = Command::new(&self.bench.codeq);
        worker.args(["worker", "run", "idle", "--slots=4", "--tasks", count, "--endpoints", &self.server.url(), "--"]);
        worker.args(["sh", "-c", r#"echo "$(date +%s.%N) $(cat)" >>"$0""#]).arg(&times);
        let mut worker = Process::start(worker, None)?;
        let now = "extract(epoch FROM clock_timestamp())";
        printed(&mut self.pgbench("idle", now, &["--rate", IDLE_RATE, "--transactions", count])?)?;
        ensure!(worker.end(PATIENCE)?.status == Some(0), "the worker has failed: {}", worker.printed());
        let millis = |line: &str| {
            let (handled, inserted) = line.split_once(' ').context("a line has two times")?;
            Ok((handled.parse::<f64>()? - inserted.parse::<f64>()?) * 1e3)
        };
        let millis: Vec<f64> = std::fs::read_to_string(times)?.lines().map(millis).collect::<Result<_>>()?;
        let longest = millis.iter().copied().fold(0.0, f64::max);
        Ok(format!(
            "When idle, a commit reaches the handler of a worker in a median of {:.0} ms, and at most {longest:.0} ms \
             ({count} rows).",
            median(millis)
        ))
    }

    fn throughput(&self, relay: &Process) -> Result<String> {
        note("relay: throughput");
        let interval = self.bench.duration(Duration::from_secs(10)).as_secs().to_string();
        let seconds = (interval.parse::<u32>()? * INTERVALS + 1).to_string();
        let inserted = || anyhow::Ok(self.postgres.sql("SELECT last_value FROM codeq_outbox_id_seq")?.parse::<u64>()?);
        let status = || anyhow::Ok(serde_json::from_str::<Value>(&printed(self.relay().arg("--status"))?)?);
        let (before, processor_before) = (inserted()?, processor_seconds(relay.id())?);
        let options = ["--client", CONNECTIONS, "--time", &seconds, "--progress", &interval];
        let payload = format!("repeat('x', {})", WAITING_PAYLOAD_BYTES - 2);
        let mut load = Process::start(self.pgbench("busy", &payload, &options)?, None)?;
        let mut text = format!(
            "{CONNECTIONS} connections insert one row in each transaction.\n\n\
             | after | inserted rows/s | waiting rows | lag | memory of the relay |\n|---|---|---|---|---|\n"
        );
        let mut lines = 0;
        for _ in 0..INTERVALS {
            // Such as `progress: 10.0 s, 9000.1 tps, lat …`.
            let (place, line) = load.line(lines, &["progress: "], PATIENCE)?;
            let words: Vec<&str> = line.split(' ').collect();
            let (time, rate): (f64, f64) = (words[1].parse()?, words[3].parse()?);
            let (status, mib) = (status()?, status_bytes(relay.id(), "RssAnon")? as f64 / f64::from(1 << 20));
            let (waiting, lag) = (&status["waiting"], status["lagSeconds"].as_f64().context("no lag")? * 1e3);
            text += &format!("| {time:.0} s | {rate:.0} | {waiting} | {lag:.0} ms | {mib:.1} MiB |\n");
            lines = place;
        }
        ensure!(load.end(PATIENCE)?.status == Some(0), "pgbench has failed: {}", load.printed());
        let (ended, rows) = (Instant::now(), inserted()? - before);
        eventually(PATIENCE, || {
            ensure!(status()?["waiting"] == 0, "rows are waiting");
            Ok(())
        })?;
        let (rest, processor) = (ended.elapsed(), processor_seconds(relay.id())? - processor_before);
        let mut count = Command::new(&self.bench.codeq);
        count.args(["queue", "get", "busy", "--field", "ready", "--endpoints", &self.server.url()]);
        let tasks = printed(&mut count)?;
        ensure!(tasks.trim() == rows.to_string(), "{rows} rows have become {} tasks", tasks.trim());
        Ok(format!(
            "{text}\nAll {rows} rows were tasks {rest:.1?} after the last commit. The relay used {:.0} µs of processor \
             time for each.\n",
            processor * 1e6 / rows as f64
        ))
    }
}
