//! `codeq export`. It only reads from the cluster.
//!
//! Pauses come first in the file, so that the tasks of a paused queue are never claimed. Policies follow the tasks, so
//! that their limits and tiers do not refuse or change tasks that the source has accepted. Schedules come last.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use client::{AnyRequest, Client, Error};
use serde_json::Value;

use crate::interrupt::Notice;
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::tasks::call::{CommandError, call};
use crate::tasks::moving::file::{Line, Schedule, Writer};
use crate::tasks::moving::queue_export::{QueueExport, has_changed, live_tasks};
use crate::tasks::moving::source_task::RawObject;
use crate::tasks::pages::Pages;

/// The fields of a schedule beside its task.
const RULE: [&str; 7] = ["cron", "intervalSeconds", "timeZone", "missed", "overlap", "startAt", "endAt"];

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// File to create, in the JSON Lines format. It must not exist.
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
    let rights: Value = match client.send(AnyRequest::get("/v1/codeq/whoami")).await {
        // The oldest servers have neither this route nor such tokens.
        Err(Error::Refused(refusal)) if refusal.status == 404 => return Ok(()),
        answer => answer?.json()?,
    };
    let names = |member: &str| serde_json::from_value::<Vec<String>>(rights[member].clone()).ok();
    // Up to version 0.4, the event types of any token narrow its lists.
    let older = || match rights["roles"][0] == "observer" {
        true => Some(Vec::new()),
        false => names("eventTypes").filter(|names| !names.is_empty()),
    };
    let why = match names("readableQueues").or_else(older) {
        None => return Ok(()),
        Some(own) if own == ["*"] || !queues.is_empty() && queues.iter().all(|queue| own.contains(queue)) => {
            return Ok(());
        }
        // The lists that follow are refused with the reason.
        Some(_) if rights["tenantId"] == "" => return Ok(()),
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
        let queues = self.list("/v1/codeq/queues", "queues", "command").await?;
        let policies = self.list("/v1/codeq/admin/topics", "topics", "topicName").await?;
        let schedules = self.list("/v1/codeq/schedules", "schedules", "command").await?;
        let is_known = |name: &String| queues.iter().chain(&schedules).any(|item| item.text("command") == *name);
        if let Some(name) = self.args.queues.iter().find(|name| !is_known(name)) {
            return Err(CommandError::NotFound(format!("error: the tenant has no queue {name}")));
        }
        let mut tasks = 0;
        for queue in &queues {
            tasks += self.write_queue(queue, &mut file).await?;
        }
        for topic in &policies {
            let policy = topic.get("policy").ok_or_else(|| anyhow::anyhow!("the server has not sent a policy"))?;
            file.write(&Line::Policy { queue: topic.text("topicName"), policy })?;
        }
        for schedule in &schedules {
            file.write(&Line::Schedule(Schedule {
                queue: schedule.text("command"),
                name: schedule.text("name"),
                paused: schedule.get("paused").unwrap_or_default(),
                task: schedule.json("task")?,
                rule: schedule.fields(&RULE),
            }))?;
        }
        self.check_unchanged(&queues).await?;
        file.finish()?;
        output::data(&format!("exported: tasks {tasks}, policies {}, schedules {}", policies.len(), schedules.len()));
        output::note(
            "note: imported tasks get new IDs; ended tasks, histories, batches, subscriptions, and the limits and \
             quota of the tenant do not move",
        );
        Ok(())
    }

    /// Returns the items of a list that belong to the exported queues. `queue` is the field that names it.
    async fn list(
        &self,
        path: &'static str,
        member: &'static str,
        queue: &str,
    ) -> Result<Vec<RawObject>, CommandError> {
        let mut items: Vec<RawObject> = Pages::new(path, member, Vec::new()).all(self.client).await?;
        items.retain(|item| self.args.queues.is_empty() || self.args.queues.contains(&item.text(queue)));
        Ok(items)
    }

    /// Writes the pause and the tasks of a queue, and returns the number of tasks.
    async fn write_queue(&self, queue: &RawObject, file: &mut Writer) -> Result<u64, CommandError> {
        let name = queue.text("command");
        if queue.get("paused") == Some(true) {
            file.write(&Line::Pause { queue: name.clone(), reason: queue.text("pauseReason") })?;
        }
        if let Some(end) = queue.get::<String>("pausedUntil") {
            output::note(&format!("warning: the pause of {name} moves without its end, {end}"));
        }
        if let dead @ 1.. = queue.number("dlq") {
            output::note(&format!("warning: the dead letters of {name} do not move ({dead}); redrive them first"));
        }
        if live_tasks(queue) == 0 {
            return Ok(0);
        }
        QueueExport::new(self.client, file, &name, self.args.force).run().await
    }

    /// Fails if a task was created or claimed since `before` was read. The move would lose it or run it twice.
    async fn check_unchanged(&self, before: &[RawObject]) -> Result<(), CommandError> {
        let totals = |queue: &RawObject| [queue.number("enqueuedTotal"), queue.number("claimedTotal")];
        let before: BTreeMap<String, &RawObject> = before.iter().map(|queue| (queue.text("command"), queue)).collect();
        for queue in self.list("/v1/codeq/queues", "queues", "command").await? {
            let name = queue.text("command");
            // A redrive changes neither total.
            let is_same =
                |known: &&RawObject| totals(known) == totals(&queue) && live_tasks(known) >= live_tasks(&queue);
            if !before.get(&name).is_some_and(is_same) {
                return Err(has_changed(&name));
            }
        }
        Ok(())
    }
}
