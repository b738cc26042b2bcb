//! `codeq import`. Every request can be repeated: the cluster records the numbers of the tasks with them, and the other
//! lines replace a value.
//!
//! Requests are sent one after the other, and the import stops at the first task that is refused, so that tasks arrive
//! in the order of the file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::{AnyRequest, Client, Error, Repeat, path_segment};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::interrupt::Notice;
use crate::output;
use crate::output::progress::Progress;
use crate::pipes::InputFile;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::tokens::Side;
use crate::tasks::call::{CommandError, conclude, print_warnings};
use crate::tasks::moving::dashboard_export;
use crate::tasks::moving::delivery::{Delivery, Kind, TaskCounts};
use crate::tasks::moving::destination;
use crate::tasks::moving::file::{self, Fields, Line, LineCounts, Outline, QueueName, Schedule, Task};
use crate::tasks::moving::receipt::Receipt;
use crate::tasks::moving::source_task::IMPORT_KEY_PREFIX;

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// File that `codeq export` has written, the dashboard's export of dead letters, or `-` for standard input. Its
    /// tasks keep their tenant, unless --tenant names another one.
    file: PathBuf,
    /// Import a file a second time, for example after a rehearsal whose tasks you have deleted. To continue this import
    /// after an interruption, give the same name.
    #[arg(long, value_name = "NAME")]
    again: Option<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub(crate) fn import(args: &ImportArgs) -> ExitCode {
    conclude(async {
        let input = InputFile::named(&args.file)?;
        let converted = dashboard_export::convert(input.path())?;
        let input = converted.as_ref().unwrap_or(&input);
        let outline = file::check(input.path())?;
        let endpoint = destination::choose(&args.endpoint, &outline).await?;
        let Outline { has_tenants, early_policies, sources, exports, digest } = outline;
        let client = if has_tenants { endpoint.operator()? } else { endpoint.client(Side::Producer)? };
        let id_of = |digest: &str| -> [u8; 8] {
            let hash = Sha256::digest(format!("{digest} {}", args.again.as_deref().unwrap_or_default()));
            *hash.first_chunk().expect("it has 32 bytes")
        };
        let client_of = |tenant: &Option<String>| match tenant {
            Some(name) if has_tenants => endpoint.for_tenant(name).client(Side::Producer),
            _ => Ok(client.clone()),
        };
        let mut tenants: Vec<Client> = sources.iter().map(client_of).collect::<anyhow::Result<_>>()?;
        tenants.extend((tenants.is_empty() && !has_tenants).then(|| client.clone()));
        // It keeps a repeat from setting policies, pauses and schedules, which the operator may have changed since.
        let receipt = tenants.first().map(|client| Receipt::new(client.clone(), id_of(&digest)));
        if let Some(receipt) = &receipt
            && receipt.read().await?
        {
            output::data("imported: nothing; the cluster has imported this file before");
            output::note("note: to create its tasks a second time, add --again NAME");
            return Ok(());
        }
        for export in exports.iter().filter(|export| export.has_numbers) {
            for ((tenant, queue), spans) in &export.spans {
                let receipt = Receipt::new(client_of(tenant)?, id_of(&format!("queue {queue}")));
                receipt.record_spans(&export.id, queue, spans).await?;
            }
            for tenant in &tenants {
                Receipt::new(tenant.clone(), id_of(&export.id)).record_gaps(&export.gaps, export.last + 1).await?;
            }
        }
        let _notice = Notice::new("the import is incomplete; repeat the command, it creates no duplicates".into());
        let mut import = Import {
            endpoint: &endpoint,
            has_tenants,
            tenant: None,
            unnamed: client.clone(),
            client,
            delivery: Delivery::default(),
            early_policies,
            provisional: BTreeSet::new(),
            exports: exports.iter().map(|export| (id_of(&export.id), export.has_numbers)).collect(),
            is_again: args.again.is_some(),
            tasks: TaskCounts::default(),
            lines: LineCounts::default(),
        };
        let ended = import.run(input.path()).await;
        let TaskCounts { live, dead, known, expired } = import.tasks;
        import.lines.dead_letters = dead;
        let LineCounts { policies, schedules, .. } = import.lines;
        let others = import.lines.others();
        output::data(&format!(
            "imported: tasks {live}, policies {policies}, schedules {schedules}{others}; \
             tasks that existed: {known}, expired: {expired}"
        ));
        if ended.is_err() {
            output::note("note: the import is incomplete; correct the following error, then repeat the command");
        }
        ended?;
        if let Some(receipt) = receipt {
            receipt.store(true).await?;
        }
        Ok(())
    })
}

struct Import<'a> {
    endpoint: &'a EndpointArgs,
    /// See [`Outline::has_tenants`].
    has_tenants: bool,
    /// The tenant that the file has named last, and the client for it.
    tenant: Option<String>,
    client: Client,
    /// The client for a file of one tenant, and for lines outside of a tenant.
    unnamed: Client,
    delivery: Delivery,
    /// See [`Outline::early_policies`]. A queue leaves the map at its first task.
    early_policies: BTreeMap<QueueName, Fields>,
    /// The queues that have such a policy, until the whole one follows.
    provisional: BTreeSet<QueueName>,
    /// The id of each export until its end, and whether it has numbers.
    exports: VecDeque<([u8; 8], bool)>,
    is_again: bool,
    tasks: TaskCounts,
    lines: LineCounts,
}

#[derive(Serialize)]
struct ScheduleBody<'a> {
    task: &'a RawValue,
    #[serde(flatten)]
    rule: &'a Fields,
}

impl Import<'_> {
    async fn run(&mut self, path: &Path) -> Result<(), CommandError> {
        let (mut progress, mut count) = (Progress::new(), 0);
        for line in file::read(path)? {
            let mut line = line?;
            let (id, has_numbers) = *self.exports.front().context("the file has changed during the import")?;
            if let Line::Task(task) | Line::DeadLetter(task) = &mut line {
                count += 1;
                task.number = if has_numbers { task.number } else { Some(count) };
                let generated = || json!(format!("{IMPORT_KEY_PREFIX}{}", task.id));
                // Such a key can still be bound to the task of the first import.
                if let Value::String(key) = task.options.entry("idempotencyKey".into()).or_insert_with(generated)
                    && self.is_again
                    && key.starts_with(IMPORT_KEY_PREFIX)
                {
                    *key = format!("{IMPORT_KEY_PREFIX}{}:{:016x}", task.id, u64::from_be_bytes(id));
                }
            }
            let can_join = match &line {
                Line::Task(task) => self.delivery.has_room(Kind::of_live(task), task),
                Line::DeadLetter(task) => self.delivery.has_room(Kind::Dead, task),
                _ => false,
            };
            if !can_join {
                std::mem::take(&mut self.delivery).send(&self.client, id, &mut self.tasks).await?;
                progress.show(&format!("importing: {} tasks", self.tasks.existing()));
            }
            self.apply(line).await?;
        }
        Ok(())
    }

    async fn apply(&mut self, line: Line) -> Result<(), CommandError> {
        match line {
            Line::Begin { tenant, .. } => self.enter_tenant(tenant)?,
            Line::End { .. } => {
                self.exports.pop_front();
                self.enter_tenant(None)?;
            }
            Line::Tenant { name } => {
                self.enter_tenant(Some(name))?;
                self.lines.tenants += 1;
            }
            Line::Task(task) => {
                self.prepare_queue(&task).await?;
                self.delivery.push(Kind::of_live(&task), task);
            }
            Line::DeadLetter(task) => {
                self.prepare_queue(&task).await?;
                self.delivery.push(Kind::Dead, task);
            }
            Line::Pause { queue, reason } => {
                let path = format!("/v1/codeq/queues/{}/pause", path_segment(&queue));
                let body = json!({"reason": reason}).to_string();
                self.client.send(AnyRequest::post(&path, body, Repeat::Always)).await?;
            }
            Line::Policy { queue, policy } => {
                if self.provisional.remove(&(self.tenant.clone(), queue.clone())) {
                    // The imported policy has the version 1.
                    self.client.delete_topic(&queue).await?;
                }
                let set = put(&self.client, &policy_path(&queue), &policy).await;
                set.inspect_err(|_| output::note(&format!("note: the policy of {queue} was not set")))?;
                self.lines.policies += 1;
            }
            Line::Schedule(schedule) => {
                let (set, Schedule { name, queue, .. }) = (self.set_schedule(&schedule).await, &schedule);
                set.inspect_err(|_| output::note(&format!("note: the schedule {name} of {queue} was not set")))?;
            }
            Line::Limits { tenant, kind, values } => {
                let set = put(&self.endpoint.operator()?, &kind.path(&tenant), &values).await;
                set.inspect_err(|_| output::note(&format!("note: a limit of the tenant {tenant} was not set")))?;
                self.lines.limits += 1;
            }
        }
        Ok(())
    }

    /// Sends the following requests for the lines of `tenant`.
    fn enter_tenant(&mut self, tenant: Option<String>) -> anyhow::Result<()> {
        if tenant != self.tenant {
            self.client = match &tenant {
                Some(name) if self.has_tenants => self.endpoint.for_tenant(name).client(Side::Producer)?,
                _ => self.unnamed.clone(),
            };
            self.tenant = tenant;
        }
        Ok(())
    }

    /// Before the first task of a queue, sets the early part of the policy that follows.
    async fn prepare_queue(&mut self, task: &Task) -> Result<(), CommandError> {
        let Some((queue, policy)) = self.early_policies.remove_entry(&(self.tenant.clone(), task.queue.clone())) else {
            return Ok(());
        };
        let body = json!(policy).to_string();
        match self.client.send(AnyRequest::put(&policy_path(&task.queue)).body(body).header("if-match", "0")).await {
            Ok(_) => self.provisional.extend([queue]),
            // The queue has a policy already. The exported policy reports any other reason.
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn set_schedule(&mut self, schedule: &Schedule) -> Result<(), CommandError> {
        let Schedule { queue, name, paused, task, .. } = schedule;
        let mut rule = schedule.rule.clone();
        rule.extend(schedule.first_multiple().map(|start| ("startAt".to_owned(), json!(start))));
        let path = format!("/v1/codeq/schedules/{}/{}", path_segment(queue), path_segment(name));
        put(&self.client, &path, &ScheduleBody { task: &task.0, rule: &rule }).await?;
        if *paused {
            self.client.pause_schedule(queue, name).await?;
        }
        self.lines.schedules += 1;
        Ok(())
    }
}

async fn put(client: &Client, path: &str, body: &impl Serialize) -> Result<(), CommandError> {
    let body = serde_json::to_vec(body).map_err(anyhow::Error::from)?;
    print_warnings(&client.send(AnyRequest::put(path).body(body)).await?);
    Ok(())
}

fn policy_path(queue: &str) -> String {
    format!("/v1/codeq/admin/topics/{}", path_segment(queue))
}
