//! Exports the live tasks of one queue, in an order in which their creation restores the order of claims.
//!
//! 1. Leased tasks, then delayed ones, then ready ones. Without claims, a task changes its state only in this
//!    direction, so none is missed.
//! 2. Ready tasks in the order of claims. That order ignores that an ordering key outranks priorities, so of each key
//!    it contributes only the oldest task. The others follow in the order of their creation.
//! 3. A task that waits for its next attempt holds up its ordering key, and a new delayed task does not. The later
//!    tasks of its key therefore get the same due time. Tasks with equal due times become ready in the order of their
//!    creation.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use client::{AnyRequest, Client, path_segment};

use crate::output;
use crate::tasks::call::CommandError;
use crate::tasks::moving::file::{Line, Writer};
use crate::tasks::moving::source_task::{RawObject, SourceTask};
use crate::tasks::pages::Pages;

/// The export of one queue.
pub(super) struct QueueExport<'a> {
    client: &'a Client,
    file: &'a mut Writer,
    queue: &'a str,
    /// Whether tasks with properties that cannot move are exported without them.
    force: bool,
    /// The ids of the tasks so far.
    seen: BTreeSet<String>,
    written: u64,
    idempotency_keys: BTreeSet<String>,
    /// The ordering keys that a retry holds up, with its due time.
    held_until: BTreeMap<String, String>,
}

impl<'a> QueueExport<'a> {
    pub(super) fn new(client: &'a Client, file: &'a mut Writer, queue: &'a str, force: bool) -> QueueExport<'a> {
        QueueExport {
            client,
            file,
            queue,
            force,
            seen: BTreeSet::new(),
            written: 0,
            idempotency_keys: BTreeSet::new(),
            held_until: BTreeMap::new(),
        }
    }

    /// Writes the tasks, and returns their number.
    pub(super) async fn run(mut self) -> Result<u64, CommandError> {
        self.write_all("LEASED", "created", |_| true).await?;
        let is_retry_with_key = |task: &SourceTask| task.ordering_key().is_some() && task.0.number("attempts") > 0;
        self.write_all("DELAYED", "created", is_retry_with_key).await?;
        self.write_all("DELAYED", "created", |_| true).await?;
        let oldest = self.oldest_of_keys().await?;
        let is_next = |task: &SourceTask| task.ordering_key().is_none_or(|key| oldest.get(&key) == Some(&task.id()));
        self.write_all("READY", "queue", is_next).await?;
        if !oldest.is_empty() {
            self.write_all("READY", "created", |_| true).await?;
        }
        if live_tasks(&read_queue(self.client, self.queue).await?) > self.seen.len() as u64 {
            return Err(has_changed(self.queue));
        }
        Ok(self.written)
    }

    fn pages(&self, state: &str, order: &str, include: &str) -> Pages {
        let query = [("command", self.queue), ("state", state), ("order", order), ("include", include)];
        Pages::new("/v1/codeq/tasks", "tasks", query.map(|(name, value)| (name, value.to_owned())).into())
    }

    /// Returns the id of the oldest ready task of each ordering key.
    async fn oldest_of_keys(&self) -> Result<BTreeMap<String, String>, CommandError> {
        let mut oldest = BTreeMap::new();
        let mut pages = self.pages("READY", "created", "");
        while let Some(tasks) = pages.next::<SourceTask>(self.client).await? {
            for (key, task) in tasks.iter().filter_map(|task| Some((task.ordering_key()?, task))) {
                oldest.entry(key).or_insert_with(|| task.id());
            }
        }
        Ok(oldest)
    }

    /// Writes the wanted tasks of a list, except those that an earlier list had.
    async fn write_all(
        &mut self,
        state: &str,
        order: &str,
        is_wanted: impl Fn(&SourceTask) -> bool,
    ) -> Result<(), CommandError> {
        let mut pages = self.pages(state, order, "payload");
        while let Some(tasks) = pages.next::<SourceTask>(self.client).await? {
            for task in tasks.iter().filter(|task| is_wanted(task)) {
                if self.seen.insert(task.id()) {
                    self.write(task)?;
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, task: &SourceTask) -> anyhow::Result<()> {
        let name = format!("task {} of {}", task.id(), self.queue);
        anyhow::ensure!(task.0.get("redacted") != Some(true), "the token cannot read the payload of {name}");
        if task.0.get("cancelRequested") == Some(true) {
            output::note(&format!("warning: {name} does not move, because it is being cancelled"));
            return Ok(());
        }
        for (what, effect) in task.obstacles() {
            anyhow::ensure!(self.force, "{name} {what}; wait until it has ended, or use --force: {effect}");
            output::note(&format!("warning: {name} {what}: {effect}"));
        }
        let mut key = task.own_key();
        // A key can be used again after its window. The import would take the second task for a repetition.
        if key.take_if(|key| !self.idempotency_keys.insert(key.clone())).is_some() {
            output::note(&format!("warning: {name} moves without its idempotency key, which another task has too"));
        }
        let run_at = self.due_time(task);
        self.file.write(&Line::Task(task.creation(key, run_at)?))?;
        self.written += 1;
        Ok(())
    }

    /// Returns when the task becomes ready. The server's times have one format, so they compare as texts.
    fn due_time(&mut self, task: &SourceTask) -> Option<String> {
        let own: Option<String> = task.0.get("runAt");
        let Some(key) = task.ordering_key() else { return own };
        if let Some(time) = own.clone().filter(|_| task.0.number("attempts") > 0) {
            self.held_until.entry(key.clone()).or_insert(time);
        }
        own.max(self.held_until.get(&key).cloned())
    }
}

async fn read_queue(client: &Client, queue: &str) -> Result<RawObject, CommandError> {
    Ok(client.send(AnyRequest::get(&format!("/v1/codeq/queues/{}", path_segment(queue)))).await?.json()?)
}

pub(super) fn live_tasks(queue: &RawObject) -> u64 {
    ["ready", "delayed", "inProgress"].iter().map(|state| queue.number(state)).sum()
}

pub(super) fn has_changed(queue: &str) -> CommandError {
    let advice = "stop its producers and workers, pause its schedules, and export again";
    anyhow!("the queue {queue} has changed during the export; {advice}").into()
}
