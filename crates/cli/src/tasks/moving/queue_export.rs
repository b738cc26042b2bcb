//! Exports the tasks of one queue. Live ones come in an order in which their creation restores the order of claims.
//!
//! 1. Leased tasks, then delayed ones, then ready ones. Without claims, a task changes its state only in this
//!    direction, so none is missed.
//! 2. Ready tasks in the order of claims. That order ignores that an ordering key outranks priorities, so of each key
//!    it contributes only the oldest task. The others follow in the order of their creation.
//! 3. A task that waits for its next attempt holds up its ordering key, and a new delayed task does not. The later
//!    tasks of its key therefore get the same due time. Tasks with equal due times become ready in the order of their
//!    creation.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::anyhow;
use api::time::Time;
use api::v1::resources::Queue;
use api::v1::task::Id;
use client::{AnyRequest, Client, path_segment};

use crate::output;
use crate::output::progress::Progress;
use crate::tasks::call::CommandError;
use crate::tasks::moving::disk_set::DiskSet;
use crate::tasks::moving::file::{Line, Writer};
use crate::tasks::moving::source_task::{IMPORT_KEY_PREFIX, creation, dead_letter, obstacles, own_key};
use crate::tasks::pages::Pages;
use crate::tasks::received::ReceivedTask;

/// The export of one queue.
pub(super) struct QueueExport<'a> {
    client: &'a Client,
    pub(super) file: &'a mut Writer,
    queue: &'a str,
    /// Whether tasks with properties that cannot move are exported without them.
    force: bool,
    /// The ids of the tasks so far.
    seen: DiskSet<'a>,
    written: u64,
    progress: Progress,
    idempotency_keys: DiskSet<'a>,
    /// The number of dead letters that had an idempotency key.
    dropped_keys: u64,
    /// The ordering keys that a retry holds up, with its due time.
    held_until: BTreeMap<String, Time>,
}

impl<'a> QueueExport<'a> {
    /// `directory` gets the temporary files.
    pub(super) fn new(
        client: &'a Client,
        file: &'a mut Writer,
        directory: &'a Path,
        queue: &'a str,
        force: bool,
    ) -> anyhow::Result<QueueExport<'a>> {
        Ok(QueueExport {
            client,
            file,
            queue,
            force,
            seen: DiskSet::new(directory)?,
            written: 0,
            progress: Progress::new(),
            idempotency_keys: DiskSet::new(directory)?,
            dropped_keys: 0,
            held_until: BTreeMap::new(),
        })
    }

    /// Writes the live tasks.
    pub(super) async fn write_live(&mut self) -> Result<(), CommandError> {
        self.write_all("LEASED", "created", |_| true).await?;
        let is_retry_with_key =
            |source: &ReceivedTask| source.options().ordering_key.is_some() && source.task().attempts > 0;
        self.write_all("DELAYED", "created", is_retry_with_key).await?;
        self.write_all("DELAYED", "created", |_| true).await?;
        let oldest = self.oldest_of_keys().await?;
        let is_next = |source: &ReceivedTask| {
            source.options().ordering_key.is_none_or(|key| oldest.get(key) == Some(&source.task().id))
        };
        self.write_all("READY", "queue", is_next).await?;
        if !oldest.is_empty() {
            self.write_all("READY", "created", |_| true).await?;
        }
        if live_tasks(&read_queue(self.client, self.queue).await?) > self.seen.count() {
            return Err(has_changed(self.queue));
        }
        Ok(())
    }

    /// Writes the dead letters, except those that were still live for [`QueueExport::write_live`].
    pub(super) async fn write_dead(&mut self) -> Result<(), CommandError> {
        self.write_all("DEAD", "created", |_| true).await?;
        if let count @ 1.. = self.dropped_keys {
            let queue = self.queue;
            output::note(&format!(
                "warning: the dead letters of {queue} move without their idempotency keys ({count})"
            ));
        }
        Ok(())
    }

    fn pages(&self, state: &str, order: &str, include: &str) -> Pages {
        let query = [("command", self.queue), ("state", state), ("order", order), ("include", include)];
        Pages::new("/v1/codeq/tasks", "tasks", query.map(|(name, value)| (name, value.to_owned())).into())
    }

    /// Returns the id of the oldest ready task of each ordering key.
    async fn oldest_of_keys(&self) -> Result<BTreeMap<String, Id>, CommandError> {
        let mut oldest = BTreeMap::new();
        let mut pages = self.pages("READY", "created", "");
        while let Some(tasks) = pages.next::<ReceivedTask>(self.client).await? {
            for (key, source) in tasks.iter().filter_map(|source| Some((source.options().ordering_key?, source))) {
                oldest.entry(key.into()).or_insert_with(|| source.task().id);
            }
        }
        Ok(oldest)
    }

    /// Writes the wanted tasks of a list, except those that an earlier list had.
    async fn write_all(
        &mut self,
        state: &str,
        order: &str,
        is_wanted: impl Fn(&ReceivedTask) -> bool,
    ) -> Result<(), CommandError> {
        let mut pages = self.pages(state, order, "payload");
        while let Some(tasks) = pages.next::<ReceivedTask>(self.client).await? {
            for source in tasks.iter().filter(|source| is_wanted(source)) {
                if self.seen.insert(source.task().id.as_str())? {
                    self.write(source)?;
                }
            }
            self.progress.show(&format!("exporting {}: {} tasks", self.queue, self.written));
        }
        Ok(())
    }

    fn write(&mut self, source: &ReceivedTask) -> anyhow::Result<()> {
        let name = format!("task {} of {}", source.task().id.as_str(), self.queue);
        anyhow::ensure!(!source.options().redacted, "the token cannot read the payload of {name}");
        if source.task().cancel_requested {
            output::note(&format!("warning: {name} does not move, because it is being cancelled"));
            return Ok(());
        }
        let is_dead = source.task().state == "DEAD";
        let remedy = if is_dead { "redrive or purge this dead letter" } else { "wait until it has ended" };
        for (what, effect) in obstacles(source) {
            anyhow::ensure!(self.force, "{name} {what}; {remedy}, or use --force: {effect}");
            output::note(&format!("warning: {name} {what}: {effect}"));
        }
        self.written += 1;
        let mut key = own_key(source);
        if is_dead {
            self.dropped_keys += u64::from(key.is_some_and(|key| !key.starts_with(IMPORT_KEY_PREFIX)));
            return self.file.write(&Line::DeadLetter(dead_letter(source)?));
        }
        // A key can be used again after its window. The import would take the second task for a repetition.
        if let Some(own) = &key
            && !self.idempotency_keys.insert(own)?
        {
            key = None;
            output::note(&format!("warning: {name} moves without its idempotency key, which another task has too"));
        }
        let run_at = self.due_time(source);
        self.file.write(&Line::Task(creation(source, key, run_at)?))
    }

    /// Returns when the task becomes ready.
    fn due_time(&mut self, source: &ReceivedTask) -> Option<Time> {
        let own = source.task().run_at;
        let Some(key) = source.options().ordering_key else { return own };
        if let Some(time) = own.filter(|_| source.task().attempts > 0) {
            self.held_until.entry(key.into()).or_insert(time);
        }
        own.max(self.held_until.get(key).copied())
    }
}

async fn read_queue(client: &Client, queue: &str) -> Result<Queue, CommandError> {
    Ok(client.send(AnyRequest::get(&format!("/v1/codeq/queues/{}", path_segment(queue)))).await?.json()?)
}

pub(super) fn live_tasks(queue: &Queue) -> u64 {
    queue.ready + queue.delayed + queue.in_progress
}

pub(super) fn has_changed(queue: &str) -> CommandError {
    let advice = "stop its producers and workers, pause its schedules, and export again";
    anyhow!("the queue {queue} has changed during the export; {advice}").into()
}
