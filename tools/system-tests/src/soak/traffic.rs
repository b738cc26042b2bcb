//! Steady work by the SDKs. Each one creates tasks for the worker of the next one, and waits for their results.
//!
//! The programs are the subjects of the conformance test; `sdks/conformance/README.md` has their protocol.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::PATIENCE;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::connections::lock;
use crate::ledger::{Ledger, id};

/// Tasks of one call.
const BATCH: usize = 20;

/// Pause between two calls of an SDK.
const PAUSE: Duration = Duration::from_millis(500);

/// The running SDKs.
pub(super) struct Traffic {
    ledger: Arc<Mutex<Ledger>>,
    is_over: Arc<AtomicBool>,
    producers: Vec<JoinHandle<Result<Subject>>>,
}

impl Traffic {
    /// Starts a worker and a producer in each subject.
    pub(super) fn start(subjects: Vec<(String, Command)>, servers: &[SocketAddr]) -> Result<Traffic> {
        let (ledger, is_over) = (Arc::<Mutex<Ledger>>::default(), Arc::<AtomicBool>::default());
        let names: Vec<String> = subjects.iter().map(|(name, _)| name.clone()).collect();
        let mut producers = Vec::new();
        for (place, (name, command)) in subjects.into_iter().enumerate() {
            let mut subject = Subject::start(&name, command, servers, ledger.clone())?;
            let worker = subject.ask(json!({ "command": "work", "queues": [name], "slots": 8, "leaseMs": 10_000 }))?;
            ensure!(worker["ok"] == true, "the worker in {name} does not start: {worker}");
            let queue = names[(place + 1) % names.len()].clone();
            let (ledger, is_over) = (ledger.clone(), is_over.clone());
            producers.push(std::thread::spawn(move || {
                let produced =
                    produce(&mut subject, &queue, &ledger, &is_over).with_context(|| format!("the SDK for {name}"));
                produced.inspect_err(|why| lock(&ledger).wrong.push(format!("{why:#}"))).map(|()| subject)
            }));
        }
        Ok(Traffic { ledger, is_over, producers })
    }

    /// Fails if a producer has found a fault.
    pub(super) fn check_progress(&self) -> Result<()> {
        lock(&self.ledger).check_responses()
    }

    /// Waits for the last results, and returns a summary.
    ///
    /// # Errors
    /// Fails if a task was lost, or was created twice.
    pub(super) fn finish(self) -> Result<String> {
        self.is_over.store(true, Ordering::Relaxed);
        // Each worker runs until all producers have their results.
        let subjects = self.producers.into_iter().map(|producer| producer.join().expect("a producer does not panic"));
        drop(subjects.collect::<Result<Vec<_>>>()?);
        let ledger = lock(&self.ledger);
        ledger.check_responses()?;
        ledger.check_unacknowledged()?;
        let (completed, failed) = (ledger.expected.count(), ledger.doubtful_tasks);
        ensure!(completed > 0, "the SDKs have created no task");
        Ok(format!("SDKs: {completed} tasks completed, {failed} creations refused or given up"))
    }
}

fn produce(subject: &mut Subject, queue: &str, ledger: &Mutex<Ledger>, is_over: &AtomicBool) -> Result<()> {
    let mut numbers = 0_u64..;
    while !is_over.load(Ordering::Relaxed) {
        let values: Vec<Value> = numbers.by_ref().take(BATCH).map(|number| json!({ "number": number })).collect();
        let payloads: Vec<Value> = values.iter().map(|value| json!({ "act": "return", "value": value })).collect();
        let created = subject.ask(json!({ "command": "createMany", "queue": queue, "payloads": payloads }))?;
        for (place, value) in values.iter().enumerate() {
            let Some(task) = created["tasks"][place].as_str() else {
                lock(ledger).doubtful_tasks += 1;
                continue;
            };
            let end = subject.ask(json!({ "command": "await", "task": task, "timeoutMs": PATIENCE.as_millis() }))?;
            ensure!(end["state"] == "COMPLETED" && end["result"] == *value, "task {task} for {value} ended as {end}");
            lock(ledger).expected.push(id(task)?);
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// A running subject. Dropping it kills the process.
struct Subject {
    process: Child,
    input: ChildStdin,
    replies: Receiver<Value>,
}

impl Subject {
    fn start(name: &str, mut command: Command, servers: &[SocketAddr], ledger: Arc<Mutex<Ledger>>) -> Result<Subject> {
        let urls: Vec<String> = servers.iter().map(|server| format!("http://{server}")).collect();
        let log = File::create(Cluster::logs("soak").join(name).with_extension("log"))?;
        command.env("CODEQ_ENDPOINTS", urls.join(",")).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut process = command.spawn().with_context(|| format!("cannot start the subject for {name}"))?;
        let input = process.stdin.take().expect("it is a pipe");
        let output = BufReader::new(process.stdout.take().expect("it is a pipe"));
        let (sender, replies) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let message: Value = serde_json::from_str(&line).unwrap_or_default();
                if let (true, Some(task)) = (message["event"] == "started", message["task"].as_str()) {
                    match id(task) {
                        Ok(id) => lock(&ledger).delivered.push(id),
                        Err(error) => lock(&ledger).wrong.push(error.to_string()),
                    }
                } else if message.get("id").is_some() && sender.send(message).is_err() {
                    return;
                }
            }
        });
        Ok(Subject { process, input, replies })
    }

    /// Sends a command and waits for its reply.
    fn ask(&mut self, mut command: Value) -> Result<Value> {
        command["id"] = json!(1);
        self.input.write_all(format!("{command}\n").as_bytes())?;
        self.replies.recv_timeout(PATIENCE * 2).with_context(|| format!("no reply to {}", command["command"]))
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        // Ignore errors: the process may have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
