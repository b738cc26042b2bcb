//! Checks that a payload which waits through a checkpoint is written no more often than one that completes at once.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Folder, Server, printed};

use crate::connections::{Servers, strings, while_progressing};
use crate::full::mix::{QUEUE, members_with_payload};
use crate::full::workers::Worker;

/// The bound on the ratio. A waiting task also has a row of its own in the checkpoint.
const RATIO_MAX: f64 = 1.15;

/// A measurement has several rounds, each of which ends with a checkpoint.
const ROUNDS: usize = 8;

/// The payloads of a round.
const ROUND_BYTES: usize = 4_000_000;

/// The log reuses its segments after a few rounds, and no timer starts a checkpoint.
const SETTINGS: [[&str; 2]; 5] = [
    ["--storage-segment-bytes", "4MiB"],
    ["--storage-trailing-log-bytes", "0"],
    ["--storage-checkpoint-interval", "10m"],
    ["--limits-batch-create", "1000"],
    ["--limits-batch-claim", "100"],
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Completion {
    AtOnce,
    AfterCheckpoint,
}

/// Measures both ways for two sizes of payloads, and prints the figures.
pub(super) fn check(codeq: &Path) -> Result<()> {
    let mut worst = 0.0_f64;
    for payload_bytes in [10_000_usize, 100_000] {
        let folder = Folder::new("full-writes")?;
        let server = harness::start(codeq, &folder.within("data"), SETTINGS.as_flattened())?;
        let factor = |completion: Completion| {
            measure(codeq, &server, payload_bytes, completion).with_context(|| server.process.printed())
        };
        // This warms the log.
        factor(Completion::AtOnce)?;
        let (at_once, waited) = (factor(Completion::AtOnce)?, factor(Completion::AfterCheckpoint)?);
        let (size, ratio) = (payload_bytes / 1000, waited / at_once);
        println!("writes of {size} kB, per payload byte: {at_once:.2} at once, {waited:.2} waited; ratio {ratio:.2}");
        ensure!(at_once >= 1.0, "the count of written bytes lacks those of the log");
        worst = worst.max(ratio);
    }
    ensure!(worst <= RATIO_MAX, "a payload that waits is written {worst:.2} times as often; the bound is {RATIO_MAX}");
    Ok(())
}

/// Returns the bytes that the server writes per payload byte.
fn measure(codeq: &Path, server: &Server, payload_bytes: usize, completion: Completion) -> Result<f64> {
    let servers = Servers::new(vec![server.addr()], QUEUE);
    let mut producer = servers.connection(0);
    let mut worker = Worker::new(servers.connection(0), r#""status":"COMPLETED","result":{}"#);
    let count = ROUND_BYTES / payload_bytes;
    let task = format!("{{{}}}", members_with_payload(payload_bytes));
    let body = format!(r#"{{"tasks":[{}]}}"#, vec![task; count].join(","));
    let mut checkpoint = Command::new(codeq);
    checkpoint.args(["snapshot", "trigger", "--timeout", "2m", "--endpoints", &server.addr().to_string()]).env_clear();
    let before = written_to_files(server.process.id())?;
    let [earlier] = producer.counts(["completedTotal"])?;
    for _ in 0..ROUNDS {
        let answer = producer.send("POST", "/v1/codeq/tasks/batch", &body)?;
        ensure!(!strings(&answer, "id")?.is_empty(), "the creation returned {answer}");
        if completion == Completion::AfterCheckpoint {
            printed(&mut checkpoint)?;
        }
        while_progressing(|| {
            while producer.counts(["ready"])? != [0] && worker.work(Duration::ZERO)?.count() > 0 {}
            let [created, completed] = producer.counts(["enqueuedTotal", "completedTotal"])?;
            Ok(match created - completed {
                0 => ControlFlow::Break(()),
                left => ControlFlow::Continue(format!("{left} tasks have not completed")),
            })
        })?;
        printed(&mut checkpoint)?;
    }
    let [completed] = producer.counts(["completedTotal"])?;
    let written = written_to_files(server.process.id())?.saturating_sub(before);
    Ok(written as f64 / (completed - earlier) as f64 / payload_bytes as f64)
}

/// Returns the bytes that a process has written, without those of its edge threads: `wchar` also counts writes to
/// sockets, and the responses to creations and claims contain the payloads.
fn written_to_files(process: u32) -> Result<u64> {
    let folder = PathBuf::from(format!("/proc/{process}"));
    let mut responses = 0_u64;
    for thread in std::fs::read_dir(folder.join("task"))? {
        let thread = thread?.path();
        if std::fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.starts_with("codeq-edge")) {
            responses += wchar(&thread)?;
        }
    }
    Ok(wchar(&folder)? - responses)
}

/// Reads the counter from the folder of a process or a thread.
fn wchar(folder: &Path) -> Result<u64> {
    let path = folder.join("io");
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let value = text.lines().find_map(|line| line.strip_prefix("wchar: "));
    Ok(value.with_context(|| format!("{} has no wchar", path.display()))?.parse()?)
}
