//! Exports the tasks of one queue, in an order in which their creation restores the order of claims.
//!
//! 1. Dead letters, so that a redrive puts them before the live tasks of their ordering keys.
//! 2. Leased tasks.
//! 3. The *head* of each ordering key, which is the task that has its turn, and the ready tasks without such a key.
//!    Ready ones come in the order of claims.
//! 4. All other delayed and ready tasks, oldest first. A task that becomes ready meanwhile is still in this list.
//!
//! A retry holds up its ordering key, and a new delayed task does not, so the file has the attempts of such a retry.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::anyhow;
use api::v1::resources::Queue;
use api::v1::task::Id;
use client::{AnyRequest, Client, path_segment};

use crate::output;
use crate::output::progress::Progress;
use crate::tasks::call::CommandError;
use crate::tasks::disk_set::DiskSet;
use crate::tasks::moving::file::{Line, Writer};
use crate::tasks::moving::source_task::{
    IMPORT_KEY_PREFIX, creation, dead_letter, is_debounced, obstacles, own_key, with_attempts,
};
use crate::tasks::pages::Pages;
use crate::tasks::received::ReceivedTask;

const WAITING: [&str; 2] = ["DELAYED", "READY"];

/// The export of one queue.
pub(super) struct QueueExport<'a> {
    client: &'a Client,
    file: &'a mut Writer,
    queue: &'a str,
    /// Whether tasks with properties that cannot move are exported without them.
    force: bool,
    /// The ids of the tasks so far.
    seen: DiskSet<'a>,
    written: u64,
    progress: Progress,
    idempotency_keys: DiskSet<'a>,
    directory: &'a Path,
    /// The ids of the debounced tasks whose key a newer one has taken over. `None` until a task is debounced.
    superseded: Option<BTreeSet<String>>,
    /// The number of dead letters that had an idempotency key.
    dropped_keys: u64,
    /// The ids of the delayed tasks that hold up their ordering keys.
    retries: BTreeSet<String>,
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
            directory,
            superseded: None,
            dropped_keys: 0,
            retries: BTreeSet::new(),
        })
    }

    /// Writes the tasks that `before` counts.
    pub(super) async fn write_tasks(mut self, before: &Queue) -> Result<(), CommandError> {
        if before.dlq > 0 {
            self.write_all(&["DEAD"], "created", |_| true).await?;
        }
        if live_tasks(before) > 0 {
            self.write_live().await?;
        }
        // A lease can have expired meanwhile.
        if before.in_progress > 0 {
            self.write_all(&["DEAD"], "created", |_| true).await?;
        }
        let queue = self.queue;
        if let count @ 1.. = self.dropped_keys {
            output::note(&format!(
                "warning: the dead letters of {queue} move without their idempotency keys ({count})"
            ));
        }
        Ok(())
    }

    async fn write_live(&mut self) -> Result<(), CommandError> {
        let dead = self.seen.count();
        self.write_all(&["LEASED"], "created", |_| true).await?;
        let heads = self.heads().await?;
        let is_head =
            |source: &ReceivedTask| source.options().ordering_key.map(|key| heads.get(key) == Some(&source.task().id));
        if !self.retries.is_empty() {
            self.write_all(&["DELAYED"], "created", |source| is_head(source) == Some(true)).await?;
        }
        self.write_all(&["READY"], "queue", |source| is_head(source) != Some(false)).await?;
        // Counts cannot show that no task is left, because a written one may have ended meanwhile.
        self.write_all(&WAITING, "created", |_| true).await?;
        if live_tasks(&read_queue(self.client, self.queue).await?) > self.seen.count() - dead {
            return Err(has_changed(self.queue));
        }
        Ok(())
    }

    fn pages(&self, states: &[&str], order: &str, other: (&'static str, &str)) -> Pages {
        let query = [("command", self.queue), ("order", order), other];
        let query = query.into_iter().chain(states.iter().map(|state| ("state", *state)));
        Pages::new("/v1/codeq/tasks", "tasks", query.map(|(name, value)| (name, value.to_owned())).collect())
    }

    /// Returns the id of the head of each ordering key, and notes the delayed tasks that hold up their keys.
    async fn heads(&mut self) -> Result<BTreeMap<String, Id>, CommandError> {
        let mut heads = BTreeMap::new();
        let mut pages = self.pages(&WAITING, "created", ("hasTurn", "true"));
        while let Some(tasks) = pages.next::<ReceivedTask>(self.client).await? {
            for (key, source) in tasks.iter().filter_map(|source| Some((source.options().ordering_key?, source))) {
                let task = source.task();
                self.retries.extend((task.state == "DELAYED").then(|| task.id.as_str().to_owned()));
                heads.entry(key.into()).or_insert(task.id);
            }
        }
        Ok(heads)
    }

    async fn find_superseded(&self) -> Result<BTreeSet<String>, CommandError> {
        let (mut keys, mut superseded) = (DiskSet::new(self.directory)?, BTreeSet::new());
        let mut pages = self.pages(&["DELAYED", "READY", "LEASED"], "-created", ("include", ""));
        while let Some(tasks) = pages.next::<ReceivedTask>(self.client).await? {
            for task in tasks.iter().filter(|source| is_debounced(source)).map(ReceivedTask::task) {
                if !keys.insert(task.idempotency_key)? {
                    superseded.insert(task.id.as_str().to_owned());
                }
            }
        }
        Ok(superseded)
    }

    fn is_retry(&self, source: &ReceivedTask) -> bool {
        self.retries.contains(source.task().id.as_str())
    }

    /// Writes the wanted tasks of a list, except those that an earlier list had.
    async fn write_all(
        &mut self,
        states: &[&str],
        order: &str,
        is_wanted: impl Fn(&ReceivedTask) -> bool,
    ) -> Result<(), CommandError> {
        let mut pages = self.pages(states, order, ("include", "payload"));
        while let Some(tasks) = pages.next::<ReceivedTask>(self.client).await? {
            for source in tasks.iter().filter(|source| is_wanted(source)) {
                if self.superseded.is_none() && is_debounced(source) {
                    self.superseded = Some(self.find_superseded().await?);
                }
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
        let is_superseded = self.superseded.as_ref().is_some_and(|all| all.contains(source.task().id.as_str()));
        let mut key = own_key(source).filter(|_| !is_superseded);
        if is_dead {
            self.dropped_keys += u64::from(key.is_some_and(|key| !key.starts_with(IMPORT_KEY_PREFIX)));
            return self.file.write(Line::DeadLetter(dead_letter(source)?));
        }
        // A key can be used again after its window. The import would take the second task for a repetition.
        if let Some(own) = &key
            && !self.idempotency_keys.insert(own)?
        {
            key = None;
            output::note(&format!("warning: {name} moves without its idempotency key, which another task has too"));
        }
        let task = match source.options().ordering_key {
            Some(_) if self.is_retry(source) => with_attempts(creation(source, key, source.task().run_at)?, source),
            _ => creation(source, key, source.task().run_at)?,
        };
        self.file.write(Line::Task(task))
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
