//! `codeq export`. It only reads from the cluster.
//!
//! Pauses come first in the file, so that the tasks of a paused queue are never claimed. Policies follow the tasks, so
//! that their limits and tiers do not refuse or change tasks that the source has accepted. Schedules come last.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use api::v1::Topic;
use api::v1::resources::{self, Queue, Whoami};
use clap::Args;
use client::{AnyRequest, Client, Error};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::interrupt::Notice;
use crate::output;
use crate::pipes::{is_stdout, stdout};
use crate::remote::endpoint::EndpointArgs;
use crate::tasks::call::{CommandError, call};
use crate::tasks::moving::file::{JsonText, Line, Schedule, Writer};
use crate::tasks::moving::queue_export::{QueueExport, has_changed, live_tasks};
use crate::tasks::moving::source_task::copy;
use crate::tasks::pages::{Pages, parse};
use crate::tasks::received::{Members, ReceivedTask};

/// The fields of a schedule beside its task.
const RULE: [&str; 8] = ["cron", "intervalSeconds", "timeZone", "missed", "overlap", "batch", "startAt", "endAt"];

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// File to create, in the JSON Lines format. It must not exist. `-` means standard output.
    file: PathBuf,
    /// Export only this queue. Can be given several times.
    #[arg(long = "queue", value_name = "QUEUE")]
    queues: Vec<String>,
    /// Export leased tasks, tasks of batches and binary payloads as far as possible, with a warning for each.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub(crate) fn export(args: &ExportArgs) -> ExitCode {
    call(&args.endpoint, |client| async move {
        check_reads_all(&client, &args.queues).await?;
        if is_stdout(&args.file) {
            return Export { client: &client, args }.write(Writer::begin(stdout()?)?).await;
        }
        let file = Writer::create(&args.file)?;
        let _notice = Notice::new(format!("{} is incomplete; delete it and repeat the command", args.file.display()));
        let written = Export { client: &client, args }.write(file).await;
        if written.is_err() {
            // If this fails too, the import refuses the file because it has no end.
            let _ = std::fs::remove_file(&args.file);
        }
        written
    })
}

/// Refuses a token whose lists would lack exported queues, or their payloads. `queues` is empty for all.
async fn check_reads_all(client: &Client, queues: &[String]) -> Result<(), CommandError> {
    let answer = match client.send(AnyRequest::get("/v1/codeq/whoami")).await {
        // The oldest servers have neither this route nor such tokens.
        Err(Error::Refused(refusal)) if refusal.status == 404 => return Ok(()),
        answer => answer?,
    };
    let rights: Whoami<String> = answer.json()?;
    let readable = if answer.json::<Members>()?.contains_key("readableQueues") {
        Some(rights.readable_queues)
    } else if rights.roles.first().is_some_and(|role| role == "observer") {
        Some(Vec::new())
    } else {
        // Up to version 0.4, the event types of any token narrow its lists.
        Some(rights.event_types).filter(|names| !names.is_empty())
    };
    let why = match readable {
        None => return Ok(()),
        Some(own) if own == ["*"] || !queues.is_empty() && queues.iter().all(|queue| own.contains(queue)) => {
            return Ok(());
        }
        // The lists that follow are refused with the reason.
        Some(_) if rights.tenant_id.is_empty() => return Ok(()),
        Some(own) if own.is_empty() => {
            "a token with the role observer cannot export, because it cannot read payloads".into()
        }
        Some(own) => format!(
            "the token reads only the queues {}; use a token for all queues, or name some with --queue",
            own.join(", ")
        ),
    };
    Err(anyhow::anyhow!(why).into())
}

struct Export<'a> {
    client: &'a Client,
    args: &'a ExportArgs,
}

impl Export<'_> {
    async fn write(&self, mut file: Writer) -> Result<(), CommandError> {
        let queues = self.queues().await?;
        let policies = self.list::<Topic>("/v1/codeq/admin/topics", "topics", |topic| &topic.topic_name).await?;
        let schedules = self
            .list::<resources::Schedule<String>>("/v1/codeq/schedules", "schedules", |schedule| &schedule.command)
            .await?;
        let is_known = |name: &String| {
            queues.iter().any(|queue| queue.command == *name)
                || schedules.iter().any(|(schedule, _)| schedule.command == *name)
        };
        if let Some(name) = self.args.queues.iter().find(|name| !is_known(name)) {
            return Err(CommandError::NotFound(format!("error: the tenant has no queue {name}")));
        }
        let mut tasks = 0;
        for queue in &queues {
            tasks += self.write_queue(queue, &mut file).await?;
        }
        self.check_waiting().await?;
        for (topic, members) in &policies {
            file.write(&Line::Policy { queue: topic.topic_name.clone(), policy: parse(members["policy"].get())? })?;
        }
        for (schedule, members) in &schedules {
            file.write(&Line::Schedule(Schedule {
                queue: schedule.command.clone(),
                name: schedule.name.clone(),
                paused: schedule.paused,
                task: JsonText(schedule.task.clone()),
                rule: copy(members, &RULE),
                counts_from_start: schedule.counts_from_start,
            }))?;
        }
        self.check_unchanged(&queues).await?;
        file.finish()?;
        let report = if is_stdout(&self.args.file) { output::note } else { output::data };
        report(&format!("exported: tasks {tasks}, policies {}, schedules {}", policies.len(), schedules.len()));
        output::note(
            "note: imported tasks get new IDs; ended tasks, histories, batches, subscriptions, and the limits and \
             quota of the tenant do not move",
        );
        Ok(())
    }

    /// Returns the items of a list that belong to the exported queues, each also with its original members.
    async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        member: &'static str,
        queue_of: fn(&T) -> &String,
    ) -> Result<Vec<(T, Members)>, CommandError> {
        let mut items = Vec::new();
        for json in Pages::new(path, member, Vec::new()).all::<Box<RawValue>>(self.client).await? {
            items.push((parse(json.get())?, parse(json.get())?));
        }
        items.retain(|(item, _)| self.args.queues.is_empty() || self.args.queues.contains(queue_of(item)));
        Ok(items)
    }

    async fn queues(&self) -> Result<Vec<Queue>, CommandError> {
        let queues = self.list::<Queue>("/v1/codeq/queues", "queues", |queue| &queue.command).await?;
        Ok(queues.into_iter().map(|(queue, _)| queue).collect())
    }

    /// Writes the pause and the tasks of a queue, and returns the number of tasks.
    async fn write_queue(&self, queue: &Queue, file: &mut Writer) -> Result<u64, CommandError> {
        let name = &queue.command;
        if queue.paused {
            file.write(&Line::Pause { queue: name.clone(), reason: queue.pause_reason.clone() })?;
        }
        if let Some(end) = queue.paused_until {
            output::note(&format!("warning: the pause of {name} moves without its end, {end}"));
        }
        if let dead @ 1.. = queue.dlq {
            output::note(&format!("warning: the dead letters of {name} do not move ({dead}); redrive them first"));
        }
        if live_tasks(queue) == 0 {
            return Ok(0);
        }
        let directory =
            if is_stdout(&self.args.file) { std::env::temp_dir() } else { self.args.file.with_file_name(".") };
        QueueExport::new(self.client, file, &directory, name, self.args.force)?.run().await
    }

    /// Fails, or warns with `--force`, if tasks for the exported queues wait in batches.
    async fn check_waiting(&self) -> Result<(), CommandError> {
        let query = vec![("state", "WAITING".to_owned()), ("order", "created".to_owned())];
        let (mut pages, mut count) = (Pages::new("/v1/codeq/tasks", "tasks", query), 0_usize);
        let queues = &self.args.queues;
        loop {
            let tasks = match pages.next::<ReceivedTask>(self.client).await {
                // Servers before version 0.5 cannot list such tasks.
                Err(CommandError::Request(error)) if error.code() == "invalid_filter" => None,
                page => page?,
            };
            let Some(tasks) = tasks else { break };
            let is_exported = |queue: &str| queues.is_empty() || queues.iter().any(|name| name == queue);
            count += tasks.iter().filter(|source| is_exported(source.task().command)).count();
        }
        if count > 0 {
            let what = format!("the tasks that wait in batches for room or for other tasks do not move ({count})");
            if !self.args.force {
                return Err(anyhow::anyhow!("{what}; let the batches end, cancel them, or use --force").into());
            }
            output::note(&format!("warning: {what}"));
        }
        Ok(())
    }

    /// Fails if a task was created or claimed since `before` was read. The move would lose it or run it twice.
    async fn check_unchanged(&self, before: &[Queue]) -> Result<(), CommandError> {
        let totals = |queue: &Queue| [queue.enqueued_total, queue.claimed_total];
        let before: BTreeMap<&String, &Queue> = before.iter().map(|queue| (&queue.command, queue)).collect();
        for queue in self.queues().await? {
            let name = &queue.command;
            // A redrive changes neither total.
            let is_same = |known: &&Queue| totals(known) == totals(&queue) && live_tasks(known) >= live_tasks(&queue);
            if !before.get(name).is_some_and(is_same) {
                return Err(has_changed(name));
            }
        }
        Ok(())
    }
}
