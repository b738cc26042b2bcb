//! Workers with the SDKs of the last release. Each is the conformance subject of its SDK, whose protocol
//! `sdks/conformance/README.md` describes.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ChildStdin, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use harness::{PATIENCE, Process};
use serde_json::{Value, json};

use crate::features::client::Retrying;
use crate::features::expect;
use crate::variables;

/// The duration of a handler. Each slot has a task for most of the time, so each restart of a node meets some.
const HANDLER: Duration = Duration::from_millis(500);
const SLOTS: usize = 2;

/// Short enough that the task of a lost claim returns soon.
const LEASE: Duration = Duration::from_secs(10);

/// A process that creates tasks in its own queue and runs them.
struct Worker {
    queue: String,
    process: Process,
    input: ChildStdin,
    /// Number of commands so far.
    sent: u64,
    /// Number of the last line of output that was read.
    read: usize,
    /// The ids of its completed tasks.
    completed: BTreeSet<String>,
}

/// Keeps one worker of each SDK busy while `meanwhile` runs, and for one more round. Writes their output to `logs`.
///
/// # Errors
/// Fails if `meanwhile` fails, a worker ends, a call of an SDK fails, or a task is lost, doubled or has a wrong result.
pub(super) fn with_workers<T>(servers: &[SocketAddr], logs: &Path, meanwhile: impl FnOnce() -> Result<T>) -> Result<T> {
    let subjects: String = variables::read(variables::SUBJECTS)?
        .with_context(|| format!("{} is not set; `cargo xtask upgrade` builds the subjects", variables::SUBJECTS))?;
    let workers = std::env::split_paths(&subjects).map(|subject| Worker::start(&subject, servers, logs));
    let workers: Vec<Worker> = workers.collect::<Result<_>>()?;
    let is_over = AtomicBool::new(false);
    let run = |worker: &mut Worker| {
        while !is_over.load(Ordering::Relaxed) {
            worker.round()?;
        }
        worker.round()?;
        worker.finish(servers)
    };
    std::thread::scope(|scope| {
        let spawn = |mut worker: Worker| scope.spawn(move || run(&mut worker).context(worker.queue));
        let threads: Vec<_> = workers.into_iter().map(spawn).collect();
        let result = meanwhile();
        is_over.store(true, Ordering::Relaxed);
        let ends =
            threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a worker's thread panicked"))?);
        let ends: Vec<Result<()>> = ends.collect();
        result.and_then(|value| ends.into_iter().collect::<Result<()>>().map(|()| value))
    })
}

impl Worker {
    /// Starts a worker, and lets it complete its first tasks. The folder of `subject` names its language.
    fn start(subject: &Path, servers: &[SocketAddr], logs: &Path) -> Result<Worker> {
        let language = subject.parent().and_then(Path::file_name).context("a subject is in a folder")?;
        let queue = format!("sdk-{}", language.display());
        let endpoints: Vec<String> = servers.iter().map(|server| format!("http://{server}")).collect();
        let mut command = Command::new(subject);
        command.env("CODEQ_ENDPOINTS", endpoints.join(","));
        let (process, input) = Process::with_input(command, Some(&logs.join(format!("{queue}.log"))))?;
        let mut worker = Worker { queue, process, input, sent: 0, read: 0, completed: BTreeSet::new() };
        let work = json!({ "queues": [worker.queue], "slots": SLOTS, "leaseMs": LEASE.as_millis() });
        worker.ask("work", work).and_then(|_| worker.round()).with_context(|| worker.queue.clone())?;
        Ok(worker)
    }

    /// Creates a task for each slot, and waits for their results.
    fn round(&mut self) -> Result<()> {
        let mut created = Vec::new();
        for slot in 0..SLOTS {
            let value = json!({ "number": self.completed.len() + slot });
            let payload = json!({ "act": "sleep", "ms": HANDLER.as_millis(), "value": value, "log": ["started"] });
            let task = json!({ "queue": self.queue, "payload": payload, "timeoutMs": PATIENCE.as_millis() });
            created.push((self.ask("create", task)?["task"].clone(), value));
        }
        for (id, value) in created {
            let finished = self.ask("await", json!({ "task": id, "timeoutMs": PATIENCE.as_millis() }))?;
            expect(&finished, "/result", &value).with_context(|| format!("task {id}"))?;
            self.completed.insert(id.as_str().context("the task has no id")?.to_owned());
        }
        Ok(())
    }

    /// Stops the worker. Checks that it has not ended before, and that its queue has exactly its completed tasks.
    fn finish(&mut self, servers: &[SocketAddr]) -> Result<()> {
        let events = self.process.lines().into_iter().filter_map(|line| serde_json::from_str::<Value>(&line).ok());
        let end = events.into_iter().find(|line| line["event"] == "ended" || line["event"] == "drained");
        ensure!(end.is_none(), "the worker has ended by itself: {end:?}");
        self.ask("stop", json!({}))?;
        let (client, mut stored, mut cursor) = (Retrying(servers.to_vec()), BTreeSet::new(), String::new());
        loop {
            let page =
                client.get(&format!("/v1/codeq/tasks?command={}&consistency=linearizable{cursor}", self.queue))?;
            for task in page["tasks"].as_array().with_context(|| format!("{page} has no tasks"))? {
                expect(task, "/state", &json!("COMPLETED"))?;
                stored.extend(task["id"].as_str().map(String::from));
            }
            let Some(next) = page["nextCursor"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        let differing: Vec<&String> = stored.symmetric_difference(&self.completed).collect();
        ensure!(differing.is_empty(), "these tasks are lost or doubled: {differing:?}");
        println!("{}: one worker has completed all {} tasks", self.queue, stored.len());
        Ok(())
    }

    /// Sends a command, and returns its successful reply.
    fn ask(&mut self, name: &str, mut command: Value) -> Result<Value> {
        self.sent += 1;
        (command["id"], command["command"]) = (json!(self.sent), json!(name));
        writeln!(self.input, "{command}").context("the process has ended")?;
        loop {
            // The output also has the events and the log.
            let (number, line) = self.process.line(self.read, &["\"id\""], 2 * PATIENCE)?;
            self.read = number;
            let reply: Value = serde_json::from_str(&line).unwrap_or_default();
            if reply["id"] == self.sent {
                ensure!(reply["code"].is_null(), "{command} has failed: {reply}");
                return Ok(reply);
            }
        }
    }
}
