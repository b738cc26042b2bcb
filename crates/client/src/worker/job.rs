//! What a handler receives.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem::replace;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use tracing::warn;

use crate::artifact::NewArtifact;
use crate::client::Client;
use crate::error::Error;
use crate::lock::lock;
use crate::outcome::Extended;
use crate::task::{Dependency, Task, rfc3339};
use crate::worker::lease::{Lease, LeaseState, is_lost};
use crate::worker::log_buffer::LogBuffer;
use crate::worker::stop::{Signal, Stop};

/// Tasks of one claim that go to the same call of a handler. They share one allocation.
pub(super) struct Group {
    client: Client,
    /// Receives each job with its first log line.
    logs_begun: UnboundedSender<Job>,
    tasks: Box<[HeldTask]>,
}

/// A task in progress.
pub(super) struct HeldTask {
    pub(super) task: Box<Task>,
    pub(super) stop: Signal,
    pub(super) lease: Mutex<Lease>,
    pub(super) artifacts: Mutex<Vec<NewArtifact>>,
    /// `None` until the handler uses the saved state.
    pub(super) saved: Mutex<Option<Box<Saved>>>,
    /// Empty until the handler logs a line.
    pub(super) log: OnceLock<Box<Log>>,
}

impl HeldTask {
    /// Asks the handler to stop if the answer to an extension of its lease gives a reason.
    pub(super) fn notice(&self, answer: &Result<Extended, Error>) {
        match answer {
            Ok(extended) if extended.cancel_requested => drop(self.stop.raise(Stop::Cancelled)),
            // In that state, the task has ended in the meantime, or its handler knows already.
            Err(error)
                if is_lost(error) && replace(&mut lock(&self.lease).state, LeaseState::Lost) != LeaseState::Lost =>
            {
                self.lose(&error.to_string());
            }
            _ => {}
        }
    }

    /// Tells the handler that its lease is lost.
    pub(super) fn lose(&self, why: &str) {
        if self.stop.raise(Stop::LeaseLost) {
            warn!(name: "worker.lease_lost", task = %self.task.id, why, "a lease is lost");
        }
    }
}

/// The log of an attempt.
#[derive(Default)]
pub(super) struct Log {
    pub(super) buffer: Mutex<LogBuffer>,
    /// The buffer has text that the server lacks.
    pub(super) added: Notify,
    /// The attempt has ended.
    pub(super) ended: Notify,
}

/// The saved state of a task, as one attempt sees it.
#[derive(Default)]
pub(super) struct Saved {
    pub(super) values: BTreeMap<String, Box<RawValue>>,
    /// The steps that this attempt has begun.
    pub(super) steps: BTreeSet<String>,
}

impl Group {
    /// `received` is the time at which the answer to the claim arrived.
    pub(super) fn new(
        client: Client,
        logs_begun: UnboundedSender<Job>,
        tasks: impl Iterator<Item = Box<Task>>,
        received: Instant,
    ) -> Arc<Group> {
        let hold = |task: Box<Task>| HeldTask {
            lease: Mutex::new(Lease::new(received, Duration::from_millis(task.lease_ms))),
            task,
            stop: Signal::default(),
            artifacts: Mutex::default(),
            saved: Mutex::default(),
            log: OnceLock::new(),
        };
        Arc::new(Group { client, logs_begun, tasks: tasks.map(hold).collect() })
    }

    pub(super) fn tasks(&self) -> &[HeldTask] {
        &self.tasks
    }

    pub(super) fn job(self: &Arc<Group>, index: usize) -> Job {
        Job { group: self.clone(), index }
    }

    pub(super) fn jobs(self: &Arc<Group>) -> impl Iterator<Item = Job> {
        (0..self.tasks.len()).map(|index| self.job(index))
    }
}

/// The task of a handler, and the signal that asks the handler to stop.
#[derive(Clone)]
pub struct Job {
    group: Arc<Group>,
    index: usize,
}

impl Job {
    /// Returns the task.
    pub fn task(&self) -> &Task {
        &self.held().task
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.task().attempts
    }

    /// Returns the worker's client, for example to create more tasks.
    pub fn client(&self) -> &Client {
        &self.group.client
    }

    /// Records the progress of this attempt, which clients see in the task. `percent` is 0 to 100. If the answer shows
    /// a cancellation or a lost lease, the handler is [asked to stop](Job::stopped).
    ///
    /// # Errors
    /// See [`Error`]. The handler can ignore an error.
    pub async fn progress(&self, percent: u8, text: &str) -> Result<(), Error> {
        let Task { id, lease_token, lease_ms, .. } = self.task();
        // The worker extends the lease in time only if it keeps its length.
        let lease = Some(Duration::from_millis(*lease_ms));
        let answer = self.client().report_progress(id, lease_token, lease, percent, text).await;
        self.held().notice(&answer);
        answer.map(|_| ())
    }

    /// Adds a line with the time in UTC to the log of this attempt. Never waits for the server, so any thread may call
    /// it.
    ///
    /// The worker sends new lines after 2 s and before the outcome. The server keeps the first 4 KiB and the last
    /// 12 KiB, and no lines after the attempt has ended. [`Client::logs`] reads them.
    pub fn log(&self, text: impl fmt::Display) {
        let now = rfc3339(SystemTime::now());
        let mut line = format!("{} {text}", &now["2026-12-26T".len()..now.len() - "Z".len()]);
        if !line.ends_with('\n') {
            line.push('\n');
        }
        let log = self.held().log.get_or_init(Box::default);
        let mut buffer = lock(&log.buffer);
        if buffer.is_empty() {
            // This fails only after the worker has ended.
            let _ = self.group.logs_begun.send(self.clone());
        }
        buffer.add(&line);
        log.added.notify_one();
    }

    /// Returns the tasks on which this one depends, or for the callback task `died` the one that has failed.
    ///
    /// # Errors
    /// None: the claim has included them.
    pub async fn dependencies(&self) -> Result<Vec<Dependency>, Error> {
        Ok(self.task().depends_on.clone())
    }

    /// Adds a file to the result. The worker sends it if the task completes. The task fails if its files exceed the
    /// limits of the server, or about 9 MiB together.
    pub fn attach(&self, artifact: NewArtifact) {
        lock(&self.held().artifacts).push(artifact);
    }

    /// Returns why the handler should stop, or `None` if it should continue. For handlers that compute for a long time.
    pub fn should_stop(&self) -> Option<Stop> {
        self.held().stop.get()
    }

    /// Waits until the handler should stop. For handlers that wait for other futures, in a `select!`.
    pub async fn stopped(&self) -> Stop {
        self.held().stop.wait_for(|_| true).await
    }

    pub(super) fn held(&self) -> &HeldTask {
        &self.group.tasks[self.index]
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").field("task", self.task()).field("stop", &self.should_stop()).finish_non_exhaustive()
    }
}
