//! `codeq import`. Every request can be repeated: tasks have idempotency keys, and the other lines replace a value.
//!
//! Requests are sent one after the other, and the import stops at the first task that is refused, so that tasks arrive
//! in the order of the file.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::Args;
use client::{AnyRequest, Client, Error, Problem, Repeat, path_segment};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::interrupt::Notice;
use crate::output;
use crate::output::fields::{find, items};
use crate::pipes::InputFile;
use crate::remote::endpoint::EndpointArgs;
use crate::tasks::call::{CommandError, call, print_warnings};
use crate::tasks::moving::file::{self, Fields, Line, Schedule, Task};
use crate::tasks::pages::parse;

/// Maximum number of tasks in a request.
const REQUEST_TASKS_MAX: usize = 100;

/// Maximum size of the payloads in a request with several tasks, in bytes.
const REQUEST_BYTES_MAX: usize = 256 << 10;

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// File that `codeq export` has written, or `-` for standard input.
    file: PathBuf,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub(crate) fn import(args: &ImportArgs) -> ExitCode {
    call(&args.endpoint, |client| async move {
        let input = InputFile::named(&args.file)?;
        let limited = file::check(input.path())?;
        let _notice = Notice::new("the import is incomplete; repeat the command, it creates no duplicates".into());
        let mut import = Import {
            client: &client,
            pending: Vec::new(),
            limited,
            provisional: BTreeSet::new(),
            counts: Counts::default(),
        };
        let ended = import.run(file::read(input.path())?).await;
        let Counts { created, known, expired, policies, schedules } = import.counts;
        output::data(&format!(
            "imported: tasks {created}, policies {policies}, schedules {schedules}; \
             tasks that existed: {known}, expired: {expired}"
        ));
        if ended.is_err() {
            output::note("note: the import is incomplete; correct the following error, then repeat the command");
        }
        ended
    })
}

struct Import<'a> {
    client: &'a Client,
    /// The tasks of the next request.
    pending: Vec<Task>,
    /// The queues whose policies need one shard, and that have received no task yet.
    limited: BTreeSet<String>,
    /// Those that have a policy only to keep them in their homes until then.
    provisional: BTreeSet<String>,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    created: u64,
    /// Tasks that an earlier import has created.
    known: u64,
    expired: u64,
    policies: u64,
    schedules: u64,
}

#[derive(Serialize)]
struct Creations<'a> {
    tasks: Vec<Creation<'a>>,
}

#[derive(Serialize)]
struct Creation<'a> {
    command: &'a str,
    payload: &'a RawValue,
    #[serde(flatten)]
    options: &'a Fields,
}

#[derive(Serialize)]
struct ScheduleBody<'a> {
    task: &'a RawValue,
    #[serde(flatten)]
    rule: &'a Fields,
}

impl Import<'_> {
    async fn run(&mut self, lines: impl Iterator<Item = anyhow::Result<Line>>) -> Result<(), CommandError> {
        for line in lines {
            let line = line?;
            if !matches!(&line, Line::Task(task) if self.can_join(task)) {
                self.create_pending().await?;
            }
            match line {
                Line::Begin { .. } | Line::End { .. } => {}
                Line::Task(task) => {
                    self.keep_in_home(&task.queue).await?;
                    self.pending.push(task);
                }
                Line::Pause { queue, reason } => {
                    let path = format!("/v1/codeq/queues/{}/pause", path_segment(&queue));
                    let body = json!({"reason": reason}).to_string();
                    self.client.send(AnyRequest::post(&path, body, Repeat::Always)).await?;
                }
                Line::Policy { queue, policy } => {
                    if self.provisional.remove(&queue) {
                        // The imported policy has the version 1.
                        self.client.delete_topic(&queue).await?;
                    }
                    self.put(&policy_path(&queue), &policy).await?;
                    self.counts.policies += 1;
                }
                Line::Schedule(schedule) => self.set_schedule(&schedule).await?,
            }
        }
        Ok(())
    }

    /// Keeps a server from spreading a queue at its first task, if its policy follows with a limit.
    async fn keep_in_home(&mut self, queue: &str) -> Result<(), CommandError> {
        if !self.limited.remove(queue) {
            return Ok(());
        }
        let policy = AnyRequest::put(&policy_path(queue)).body(r#"{"spread":false}"#).header("if-match", "0");
        match self.client.send(policy).await {
            Ok(_) => self.provisional.extend([queue.into()]),
            // The queue has a policy, or this version spreads no queue. The exported policy reports any other reason.
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Returns whether a task can be in the same request as the pending ones. The server can refuse one task of a
    /// request and accept the next, so no two of them have the same ordering key.
    fn can_join(&self, task: &Task) -> bool {
        let key = task.options.get("orderingKey");
        let fits = |other: &Task| {
            let has_same_key = key.is_some() && other.options.get("orderingKey") == key;
            other.queue == task.queue && other.headers == task.headers && !has_same_key
        };
        let bytes: usize = self.pending.iter().chain([task]).map(|task| task.payload.0.get().len()).sum();
        self.pending.len() < REQUEST_TASKS_MAX && bytes <= REQUEST_BYTES_MAX && self.pending.iter().all(fits)
    }

    async fn create_pending(&mut self) -> Result<(), CommandError> {
        let tasks = std::mem::take(&mut self.pending);
        let Some(first) = tasks.first() else { return Ok(()) };
        let creations = tasks.iter().map(|task| Creation {
            command: &task.queue,
            payload: &task.payload.0,
            options: &task.options,
        });
        let body = serde_json::to_vec(&Creations { tasks: creations.collect() }).map_err(anyhow::Error::from)?;
        let request = AnyRequest::post("/v1/codeq/tasks/batch", body, Repeat::Always);
        let request = first.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let answer = self.client.send(request).await?;
        print_warnings(&answer);
        let text = String::from_utf8_lossy(&answer.body);
        let results = items(&text, "results");
        if results.len() != tasks.len() {
            return Err(anyhow!("the server has answered {} of {} tasks", results.len(), tasks.len()).into());
        }
        let counted = tasks.iter().zip(&results).map(|(task, result)| self.counts.add(task, result));
        Ok(counted.fold(Ok(()), Result::and)?)
    }

    async fn set_schedule(&mut self, schedule: &Schedule) -> Result<(), CommandError> {
        let Schedule { queue, name, paused, task, .. } = schedule;
        let mut rule = schedule.rule.clone();
        rule.extend(schedule.first_multiple().map(|start| ("startAt".to_owned(), json!(start))));
        rule.extend(schedule.counts_from_start.then(|| ("countsFromStart".to_owned(), json!(true))));
        let path = format!("/v1/codeq/schedules/{}/{}", path_segment(queue), path_segment(name));
        self.put(&path, &ScheduleBody { task: &task.0, rule: &rule }).await?;
        if *paused {
            self.client.pause_schedule(queue, name).await?;
        }
        self.counts.schedules += 1;
        Ok(())
    }

    async fn put(&self, path: &str, body: &impl Serialize) -> Result<(), CommandError> {
        let body = serde_json::to_vec(body).map_err(anyhow::Error::from)?;
        print_warnings(&self.client.send(AnyRequest::put(path).body(body)).await?);
        Ok(())
    }
}

fn policy_path(queue: &str) -> String {
    format!("/v1/codeq/admin/topics/{}", path_segment(queue))
}

impl Counts {
    /// Counts the result of a creation. Returns an error if the task was refused, unless it has expired.
    fn add(&mut self, task: &Task, result: &str) -> anyhow::Result<()> {
        let Task { id, queue, .. } = task;
        let Problem { code, field, detail, error, .. } = parse(result)?;
        match code.as_str() {
            "" if find(result, "replayed") == Some("true") => self.known += 1,
            "" => self.created += 1,
            _ if field.is_some_and(|field| field.ends_with(".expiresAt")) => {
                output::note(&format!("warning: task {id} of {queue} is left out: it expires before it can run"));
                self.expired += 1;
            }
            _ => {
                let reason = if detail.is_empty() { error } else { detail };
                anyhow::bail!("task {id} of {queue} was not imported: {reason} ({code})");
            }
        }
        Ok(())
    }
}
