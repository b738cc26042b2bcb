//! Counts the instructions that a server executes for a task, against an earlier version.
//!
//! On one node, the count hardly depends on the load of the machine, so it shows a change of one or two percent. Three
//! nodes also exchange heartbeats, and vary more. The count omits the kernel. Callgrind also hides the processor's
//! instructions for SHA-256, which overstates the cost of keys.

use std::fmt::Write;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Client, PATIENCE, Signal};
use serde_json::{Value, json};
use system_tests::cluster::{Cluster, NODES};

use crate::bench::load::{CYCLES, Load, thousands};
use crate::bench::setup::{Bench, WAITING_PAYLOAD_BYTES, note};
use crate::programs::{self, install, target};
use crate::repository::output;

/// The number of tasks in a request or a message with many.
const MANY: u64 = 100;

const ENVIRONMENT: &str = "\
    # The metrics read a clock through the vDSO, which Valgrind unmaps. The load generator would request them.
    export CODEQ_METRICS_ENABLED=false
    # Callgrind counts an instruction for each byte of `rep movsb` and `rep stosb`, so the C library must not use them.
    export GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=0x40000000:glibc.cpu.x86_rep_stosb_threshold=0x40000000";

/// How the tasks reach the server.
#[derive(Clone, Copy)]
enum Work {
    /// No task. Its count is that of the start and the stop.
    Nothing,
    /// Cycles over gRPC streams.
    Streams,
    /// Cycles with one task in an HTTP request.
    Single,
    /// Cycles with many tasks in an HTTP request. The function returns the fields of a task by its number.
    Many(fn(u64) -> Value),
    /// The same in one batch, optionally with a task that depends on all others.
    Batch { has_fan_in: bool },
}

const ON_ONE_NODE: [(&str, Work); 10] = [
    ("streams", Work::Streams),
    ("HTTP, 1 at once", Work::Single),
    ("HTTP, 100 at once", Work::Many(|_| json!({}))),
    ("with payloads of 2 kB", Work::Many(|n| json!({"payload": format!("{n:08x}").repeat(250)}))),
    ("with labels", Work::Many(|n| json!({"labels": {"order": format!("o{n}"), "region": "eu"}}))),
    ("with idempotency keys", Work::Many(|n| json!({"idempotencyKey": format!("{n:036}")}))),
    ("with fairness keys", Work::Many(|n| json!({"fairnessKey": format!("customer-{}", n % 1_000)}))),
    ("with ordering keys", Work::Many(|n| json!({"orderingKey": format!("order-{}", n / 3)}))),
    ("in a batch", Work::Batch { has_fan_in: false }),
    ("in a batch with a fan-in", Work::Batch { has_fan_in: true }),
];

/// Returns the section. The profiles stay in `target/instructions`, for `callgrind_annotate`.
pub(super) fn instructions(bench: &Bench, earlier: &Path) -> Result<String> {
    install(&[("valgrind --version", "valgrind")])?;
    let before = Counted::new(bench, "earlier", earlier)?.rows()?;
    let now = Counted::new(bench, "this", &bench.codeq)?.rows()?;
    let mut rows = String::new();
    for ((title, before), (_, now)) in before.into_iter().zip(now) {
        writeln!(rows, "| {title} | {} | {} | {:.2} |", thousands(before), thousands(now), now as f64 / before as f64)?;
    }
    Ok(format!(
        "### Instructions\n\n\
         The server's instructions for a cycle, up to its last checkpoint, counted by Callgrind. One client sends one \
         request at a time.\n\n\
         | load | last release | this version | ratio |\n|---|--:|--:|--:|\n{rows}\n\
         The row with idempotency keys counts SHA-256 without the processor's instructions for it, which Callgrind \
         hides."
    ))
}

/// A version of the server that runs under Callgrind.
struct Counted<'a> {
    bench: &'a Bench,
    /// A script that takes the arguments of `codeq`.
    program: PathBuf,
    /// Has the profile of each process under its id, until [`Counted::count`] renames it.
    profiles: PathBuf,
}

impl<'a> Counted<'a> {
    fn new(bench: &'a Bench, version: &str, codeq: &Path) -> Result<Counted<'a>> {
        let (program, profiles) = (bench.folder.within(version), target().join("instructions").join(version));
        std::fs::create_dir_all(&profiles)?;
        let options =
            format!("--quiet --tool=callgrind --fair-sched=yes --callgrind-out-file='{}/%p'", profiles.display());
        let command = format!("exec valgrind {options} '{}' \"$@\"", codeq.display());
        std::fs::write(&program, format!("#!/bin/sh\n{ENVIRONMENT}\n{command}\n"))?;
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755))?;
        Ok(Counted { bench, program, profiles })
    }

    /// Returns the title of each load, and the instructions for one of its tasks.
    fn rows(&self) -> Result<Vec<(String, u64)>> {
        let mut rows = Vec::new();
        let (_, idle) = self.one_node("idle", Work::Nothing)?;
        for (title, work) in ON_ONE_NODE {
            let (tasks, count) = self.one_node(title, work)?;
            rows.push((title.to_owned(), count.saturating_sub(idle) / tasks));
        }
        let (_, idle) = self.three_nodes("idle", Work::Nothing)?;
        for (title, work) in &ON_ONE_NODE[..2] {
            let (tasks, counts) = self.three_nodes(title, *work)?;
            for ((role, count), idle) in ["leader", "follower"].into_iter().zip(counts).zip(idle) {
                rows.push((format!("{title}: {role} of three nodes"), count.saturating_sub(idle) / tasks));
            }
        }
        Ok(rows)
    }

    /// Returns the number of tasks, and the instructions of the server.
    fn one_node(&self, title: &str, work: Work) -> Result<(u64, u64)> {
        note(&format!("instructions: {title}"));
        let data = self.bench.folder.within("data");
        let mut server = programs::start(&self.program, &data, &["--limits-batch-claim", &MANY.to_string()])?;
        let tasks = self.send(work, server.addr())?;
        server.process.signal(Signal::SIGTERM)?;
        ensure!(server.process.end(PATIENCE)?.status == Some(0), "the server has failed: {}", server.process.printed());
        std::fs::remove_dir_all(data)?;
        Ok((tasks, self.count(server.process.id(), title)?))
    }

    /// Returns the number of tasks, and the instructions of the leader and of a follower.
    fn three_nodes(&self, title: &str, work: Work) -> Result<(u64, [u64; 2])> {
        note(&format!("instructions: {title}, three nodes"));
        let mut cluster = Cluster::new(&self.program, "instructions", false)?.with_defaults().steady();
        cluster.start_all()?;
        let leader = cluster.leader()?;
        cluster.wait_until_whole()?;
        // The founding takes as long as the slowest start, so its count varies by more than that of the tasks.
        for place in 0..NODES {
            output(Command::new("vgdb").arg(format!("--pid={}", cluster.process(place)?)).arg("zero"))?;
        }
        let tasks = self.send(work, cluster.addr(leader))?;
        ensure!(cluster.leader()? == leader, "the leader has changed");
        cluster.wait_until_whole()?;
        let mut counts = Vec::new();
        // The leader stops last, so that no follower takes over.
        for (place, role) in
            Cluster::others(leader).map(|place| (place, "follower")).into_iter().chain([(leader, "leader")])
        {
            let process = cluster.process(place)?;
            cluster.terminate(place)?;
            cluster.wait_until_stopped(place)?;
            counts.push(self.count(process, &format!("{title}, {role}"))?);
        }
        Ok((tasks, [counts[NODES - 1], counts[0]]))
    }

    /// Returns the instructions of a process that has ended, and names its profile after `title`.
    fn count(&self, process: u32, title: &str) -> Result<u64> {
        let words: Vec<&str> = title.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        let profile = self.profiles.join(words.join("-"));
        std::fs::rename(self.profiles.join(process.to_string()), &profile)
            .context("Callgrind has written no profile")?;
        let text = std::fs::read_to_string(profile)?;
        Ok(text.lines().find_map(|line| line.strip_prefix("totals: ")).context("the profile has no total")?.parse()?)
    }

    /// Creates and completes tasks, and returns their number.
    fn send(&self, work: Work, server: SocketAddr) -> Result<u64> {
        let tasks = if self.bench.quick { 2 * MANY } else { 100 * MANY };
        let cycles = |workload| {
            let (payload_bytes, duration) =
                (WAITING_PAYLOAD_BYTES as u32, self.bench.duration(Duration::from_secs(10)));
            let load = Load { workload, connections: 1, payload_bytes, duration, ..CYCLES };
            load.run(&self.bench.codeq, &format!("http://{server}"))?.cycles()
        };
        match work {
            Work::Nothing => Ok(0),
            Work::Streams => cycles("stream"),
            Work::Single => cycles("cycle"),
            Work::Many(fields) => create_and_complete(&mut Client::connect(server)?, "tasks/batch", tasks, fields),
            Work::Batch { has_fan_in } => {
                let client = &mut Client::connect(server)?;
                let last =
                    Vec::from_iter(has_fan_in.then(|| json!({"command": "sum", "payload": 0, "dependsOnAll": true})));
                let batch = post(client, "batches", &json!({"open": true, "tasks": last}))?;
                let path = format!("batches/{}/tasks", batch["batchId"].as_str().context("the batch has no id")?);
                create_and_complete(client, &path, tasks, |_| json!({}))
            }
        }
    }
}

fn create_and_complete(client: &mut Client, path: &str, count: u64, fields: fn(u64) -> Value) -> Result<u64> {
    let task = |number| {
        let mut task = Bench::waiting_task();
        fields(number).as_object().into_iter().flatten().for_each(|(name, value)| task[name] = value.clone());
        task
    };
    let claim = json!({"commands": [Bench::waiting_task()["command"]], "count": MANY, "waitSeconds": 10});
    let result = |task: &Value| {
        let (id, token) = (&task["id"], &task["leaseToken"]);
        json!({"taskId": id, "leaseToken": token, "status": "COMPLETED", "result": {"ok": 1}})
    };
    // With a backlog, the count would depend on the number of checkpoints that save its tasks, and so on the time.
    let mut completed = 0;
    while completed < count {
        let numbers = completed..completed + MANY;
        post(client, path, &json!({"tasks": Vec::from_iter(numbers.clone().map(task))}))?;
        while completed < numbers.end {
            let claimed = post(client, "tasks/claim/batch", &claim)?;
            let tasks = claimed["tasks"].as_array().filter(|tasks| !tasks.is_empty()).context("a task is missing")?;
            post(client, "tasks/batch/results", &json!({"results": Vec::from_iter(tasks.iter().map(result))}))?;
            completed += tasks.len() as u64;
        }
    }
    Ok(count)
}

fn post(client: &mut Client, path: &str, body: &Value) -> Result<Value> {
    let answer = client.post(&format!("/v1/codeq/{path}"), &body.to_string())?;
    ensure!(answer.status < 300 && !answer.text().contains(r#""error""#), "{path} has returned {answer}");
    answer.json()
}
