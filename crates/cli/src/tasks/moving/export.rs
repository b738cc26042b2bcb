//! `codeq export`. It only reads from the cluster.
//!
//! Pauses come first in the file, so that the tasks of a paused queue are never claimed. Policies follow the tasks and
//! the schedules, so that their limits and tiers do not refuse or change what the source has accepted. Last come the
//! limits and quotas of tenants.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use api::v1::resources::{self, Queue, Whoami};
use api::v1::{TenantList, Topic};
use clap::Args;
use client::{AnyRequest, Client};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::interrupt::Notice;
use crate::output;
use crate::pipes::{is_stdout, stdout};
use crate::remote::endpoint::EndpointArgs;
use crate::remote::tokens::Side;
use crate::tasks::call::{CommandError, conclude, rights};
use crate::tasks::moving::file::{Fields, JsonText, LimitKind, Line, Schedule, Writer};
use crate::tasks::moving::queue_export::{QueueExport, has_changed, live_tasks};
use crate::tasks::moving::source_task::copy;
use crate::tasks::pages::{Pages, parse};
use crate::tasks::received::{Members, ReceivedTask};

/// The fields of a schedule beside its task.
const RULE: [&str; 8] = ["cron", "intervalSeconds", "timeZone", "missed", "overlap", "batch", "startAt", "endAt"];

/// Stands for all tenants in a request, and for the default in a quota.
pub(super) const ALL_TENANTS: &str = "*";

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// File to create, in the JSON Lines format. It must not exist. `-` means standard output.
    file: PathBuf,
    /// Export only this queue. Can be given several times.
    #[arg(long = "queue", value_name = "QUEUE")]
    queues: Vec<String>,
    /// Export dead letters too, as every export does.
    #[arg(long, hide = true)]
    dead_letters: bool,
    /// Export all tenants, with their limits and quotas. For operators of the cluster.
    #[arg(long, conflicts_with = "queues")]
    all_tenants: bool,
    /// Export leased tasks, tasks of batches and binary payloads as far as possible, with a warning for each.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub(crate) fn export(args: &ExportArgs) -> ExitCode {
    conclude(async {
        let client = if args.all_tenants { args.endpoint.operator()? } else { args.endpoint.client(Side::Producer)? };
        let tenants = if args.all_tenants { Some(list_tenants(&client).await?) } else { None };
        let tenant = if args.all_tenants { None } else { Some(readable_tenant(&client, &args.queues).await?) };
        if is_stdout(&args.file) {
            return write_file(&client, args, tenants, Writer::begin(stdout()?, tenant)?).await;
        }
        let file = Writer::create(&args.file, tenant)?;
        let _notice = Notice::new(format!("{} is incomplete; delete it and repeat the command", args.file.display()));
        let written = write_file(&client, args, tenants, file).await;
        if written.is_err() {
            // If this fails too, the import refuses the file because it has no end.
            let _ = std::fs::remove_file(&args.file);
        }
        written
    })
}

async fn list_tenants(client: &Client) -> Result<Vec<String>, CommandError> {
    let list: TenantList = client.send(AnyRequest::get("/v1/codeq/tenants")).await?.json()?;
    Ok(list.tenants.into_iter().map(|tenant| tenant.tenant_id).collect())
}

/// Writes `tenants`, or else the tenant of `client`.
async fn write_file(
    client: &Client,
    args: &ExportArgs,
    tenants: Option<Vec<String>>,
    mut file: Writer,
) -> Result<(), CommandError> {
    let staying = match tenants {
        None => {
            Export { client, args }.write(&mut file).await?;
            "subscriptions, and the limits and quota of the tenant"
        }
        Some(tenants) => {
            for name in &tenants {
                file.write(Line::Tenant { name: name.clone() })?;
                let client = &args.endpoint.for_tenant(name).client(Side::Producer)?;
                let written = Export { client, args }.write(&mut file).await;
                written.inspect_err(|_| output::note(&format!("note: the export has stopped at the tenant {name}")))?;
            }
            for tenant in tenants.iter().map(String::as_str).chain([ALL_TENANTS]) {
                write_limits(client, tenant, &mut file).await?;
            }
            "subscriptions and values"
        }
    };
    let counts = file.finish()?;
    let report = if is_stdout(&args.file) { output::note } else { output::data };
    let (tasks, policies, schedules, others) = (counts.tasks, counts.policies, counts.schedules, counts.others());
    report(&format!("exported: tasks {tasks}, policies {policies}, schedules {schedules}{others}"));
    output::note(&format!(
        "note: imported tasks get new IDs; other finished tasks, histories, batches, {staying} do not move"
    ));
    Ok(())
}

/// Writes the limits and quotas that are set for a tenant, or as the default for all.
async fn write_limits(client: &Client, tenant: &str, file: &mut Writer) -> Result<(), CommandError> {
    for kind in [LimitKind::Running, LimitKind::Quota, LimitKind::Storage] {
        if kind == LimitKind::Running && tenant == ALL_TENANTS {
            continue;
        }
        let answer = client.send(AnyRequest::get(&kind.path(tenant))).await?;
        let values: Fields = match kind {
            LimitKind::Running => answer.json()?,
            LimitKind::Quota | LimitKind::Storage => answer.json::<OwnQuota>()?.own,
        };
        if !values.is_empty() {
            file.write(Line::Limits { tenant: tenant.into(), kind, values })?;
        }
    }
    Ok(())
}

/// The part of a quota that does not come from the default.
#[derive(Deserialize)]
struct OwnQuota {
    own: Fields,
}

/// Returns the tenant of `client`. Refuses a token whose lists would lack exported queues, or their payloads. `queues`
/// is empty for all.
async fn readable_tenant(client: &Client, queues: &[String]) -> Result<String, CommandError> {
    let Whoami::<String> { tenant_id, readable_queues: own, roles, .. } = rights(client).await?;
    let reads_all = own == ["*"] || !queues.is_empty() && queues.iter().all(|queue| own.contains(queue));
    // Without a tenant, the lists that follow are refused with the reason.
    if reads_all || tenant_id.is_empty() {
        return Ok(tenant_id);
    }
    let why = if roles == ["observer"] && own.is_empty() {
        "a token with the role observer cannot export, because it cannot read payloads".into()
    } else if own.is_empty() {
        "the server lists no queue that the token can read; check the token".into()
    } else {
        let own = own.join(", ");
        format!("the token reads only the queues {own}; use a token for all queues, or name some with --queue")
    };
    Err(anyhow::anyhow!(why).into())
}

/// The export of one tenant.
struct Export<'a> {
    client: &'a Client,
    args: &'a ExportArgs,
}

impl Export<'_> {
    async fn write(&self, file: &mut Writer) -> Result<(), CommandError> {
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
        for queue in &queues {
            self.write_queue(queue, file).await?;
        }
        self.check_waiting().await?;
        for (schedule, members) in &schedules {
            file.write(Line::Schedule(Schedule {
                queue: schedule.command.clone(),
                name: schedule.name.clone(),
                paused: schedule.paused,
                task: JsonText(schedule.task.clone()),
                rule: copy(members, &RULE),
                counts_from_start: schedule.counts_from_start,
            }))?;
        }
        for (topic, members) in policies {
            file.write(Line::Policy { queue: topic.topic_name, policy: parse(members["policy"].get())? })?;
        }
        self.check_unchanged(&queues).await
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

    /// Writes the pause and the tasks of a queue.
    async fn write_queue(&self, queue: &Queue, file: &mut Writer) -> Result<(), CommandError> {
        let name = &queue.command;
        if queue.paused {
            file.write(Line::Pause { queue: name.clone(), reason: queue.pause_reason.clone() })?;
        }
        if let Some(end) = queue.paused_until {
            output::note(&format!("warning: the pause of {name} moves without its end, {end}"));
        }
        let directory =
            if is_stdout(&self.args.file) { std::env::temp_dir() } else { self.args.file.with_file_name(".") };
        QueueExport::new(self.client, file, &directory, name, self.args.force)?.write_tasks(queue).await
    }

    /// Fails, or warns with `--force`, if tasks for the exported queues wait in batches.
    async fn check_waiting(&self) -> Result<(), CommandError> {
        let query = vec![("state", "WAITING".to_owned()), ("order", "created".to_owned())];
        let (mut pages, mut count) = (Pages::new("/v1/codeq/tasks", "tasks", query), 0_usize);
        let queues = &self.args.queues;
        while let Some(tasks) = pages.next::<ReceivedTask>(self.client).await? {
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
