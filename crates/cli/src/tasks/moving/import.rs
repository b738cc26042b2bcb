//! `codeq import`. Every request can be repeated: tasks have idempotency keys, and the other lines replace a value.
//!
//! Requests are sent one after the other, and the import stops at the first task that is refused, so that tasks arrive
//! in the order of the file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use client::{AnyRequest, Client, Error, Repeat, path_segment};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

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
use crate::tasks::moving::position::{Mark, Position, Prefix};

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// File that `codeq export` has written, the dashboard's export of dead letters, or `-` for standard input. Its
    /// tasks keep their tenant, unless --tenant names another one.
    file: PathBuf,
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
        let Outline { has_tenants, early_policies, .. } = outline;
        let client = if has_tenants { endpoint.operator()? } else { endpoint.client(Side::Producer)? };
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
            prefix: Prefix::default(),
            position: Position::beside(input.path()),
            tasks: TaskCounts::default(),
            lines: LineCounts::default(),
        };
        let ended = import.run(input.path()).await;
        let TaskCounts { live, dead, known, expired } = import.tasks;
        import.lines.dead_letters = dead;
        let LineCounts { policies, schedules, .. } = import.lines;
        let others = import.lines.of_format_all();
        output::data(&format!(
            "imported: tasks {live}, policies {policies}, schedules {schedules}{others}; \
             tasks that existed: {known}, expired: {expired}"
        ));
        if ended.is_err() {
            output::note("note: the import is incomplete; correct the following error, then repeat the command");
        }
        ended.and_then(|()| Ok(import.position.remove()?))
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
    /// The lines that were read, including those of `delivery`.
    prefix: Prefix,
    position: Position,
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
        let imported_lines = self.resume(path).await?;
        let mut progress = Progress::new();
        for line in file::read(path)? {
            let line = line?;
            let can_join = match &line {
                Line::Task(task) => self.delivery.has_room(Kind::of_live(task), task),
                Line::DeadLetter(task) => self.delivery.has_room(Kind::Dead, task),
                _ => false,
            };
            if !can_join {
                self.deliver().await?;
                progress.show(&format!("importing: {} tasks", self.tasks.existing()));
            }
            self.prefix.add(&line);
            match line {
                Line::Task(_) | Line::DeadLetter(_) if self.prefix.lines <= imported_lines => {}
                line => self.apply(line).await?,
            }
        }
        Ok(())
    }

    /// Returns the number of lines that an interrupted import has sent to this cluster, and counts their tasks.
    async fn resume(&mut self, path: &Path) -> Result<u64, CommandError> {
        let mut confirmed = Vec::new();
        for mark in self.position.earlier_marks(path)? {
            self.enter_tenant(mark.queue.0.clone())?;
            let path = format!("/v1/codeq/tasks/{}?consistency=linearizable", path_segment(&mark.task));
            match self.client.send(AnyRequest::get(&path)).await {
                Ok(_) => confirmed.push(mark),
                Err(Error::Refused(_)) => break,
                Err(error) => return Err(error.into()),
            }
        }
        self.enter_tenant(None)?;
        confirmed.iter().for_each(|mark| self.position.record(mark));
        let Some(Mark { lines, existing, expired, .. }) = confirmed.pop() else { return Ok(0) };
        (self.tasks.known, self.tasks.expired) = (existing, expired);
        output::note(&format!(
            "note: an earlier import of this file was interrupted; continuing after {existing} tasks"
        ));
        Ok(lines)
    }

    async fn apply(&mut self, line: Line) -> Result<(), CommandError> {
        match line {
            Line::Begin { tenant, .. } => self.enter_tenant(tenant)?,
            Line::End { .. } => self.enter_tenant(None)?,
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

    async fn deliver(&mut self) -> Result<(), CommandError> {
        if let Some((queue, task)) = std::mem::take(&mut self.delivery).send(&self.client, &mut self.tasks).await? {
            let (lines, digest, queue) = (self.prefix.lines, self.prefix.digest(), (self.tenant.clone(), queue));
            let (existing, expired) = (self.tasks.existing(), self.tasks.expired);
            self.position.record(&Mark { lines, digest, existing, expired, queue, task });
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
