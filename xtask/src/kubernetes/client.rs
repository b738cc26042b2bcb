//! A producer that creates tasks through the service. It opens a connection for each request and repeats none, so it
//! notices every pod that the service uses too early or too long.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::ask;
use serde_json::json;

pub(super) const QUEUE: &str = "load";

const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Client {
    pub(super) service: SocketAddr,
    pub(super) token: String,
}

/// The outcomes of a client's requests.
#[derive(Default)]
pub(super) struct Requests {
    /// The IDs of the created tasks.
    pub(super) acknowledged: BTreeSet<String>,
    pub(super) failures: Vec<String>,
    pub(super) slowest: Duration,
}

impl Client {
    /// Creates one task, and returns its ID.
    pub(super) fn create(&self) -> Result<String> {
        let task = json!({ "command": QUEUE, "payload": 1 }).to_string();
        let answer = ask(self.service, "POST", "/v1/codeq/tasks", Some(&self.token), &task)?;
        ensure!(answer.status == 202, "{answer}");
        Ok(answer.json()?["id"].as_str().context("the task has no ID")?.into())
    }

    /// Creates tasks until `job` returns.
    pub(super) fn during<T>(&self, job: impl FnOnce() -> Result<T>) -> Result<Requests> {
        std::thread::scope(|scope| {
            let (running, ended) = channel::<()>();
            let producer = scope.spawn(move || {
                let (mut requests, begun) = (Requests::default(), Instant::now());
                loop {
                    let sent = Instant::now();
                    match self.create() {
                        Ok(id) => requests.acknowledged.extend([id]),
                        Err(error) => requests.failures.push(format!("after {:.1?}: {error:#}", begun.elapsed())),
                    }
                    requests.slowest = requests.slowest.max(sent.elapsed());
                    if ended.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                        return requests;
                    }
                }
            });
            job()?;
            drop(running);
            Ok(producer.join().expect("the producer does not panic"))
        })
    }
}
