//! `codeq worker list` and `codeq worker drain`: the processes that claim tasks.

use std::collections::BTreeSet;
use std::process::ExitCode;

use api::time::Time;
use api::v1::resources::{Worker, WorkerInstance, Workers};
use clap::Args;
use client::{AnyRequest, Client, Repeat, path_segment};
use serde_json::{Value, json};

use crate::output;
use crate::output::fields::items;
use crate::output::record::Format;
use crate::output::table::{cell, cells};
use crate::tasks::call::{CallArgs, CommandError, call};
use crate::tasks::list::{Row, Table};
use crate::tasks::pages::{parse, path_with};
use crate::tasks::spelling::warn_if_unknown;

const WORKERS: &str = "/v1/codeq/workers";

const HEADER: [&str; 9] = ["NAME", "HOST", "VERSION", "QUEUES", "SLOTS", "RUNNING", "STATE", "SEEN", "WORKER"];

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Only processes that claim from this queue.
    #[arg(value_name = "QUEUE")]
    command: Option<String>,
    /// The same as QUEUE.
    #[arg(long, value_name = "NAME", conflicts_with = "command")]
    queue: Option<String>,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct DrainArgs {
    /// Name of the process, as shown by `codeq worker list`.
    #[arg(value_name = "NAME")]
    instance: String,
    #[command(flatten)]
    call: CallArgs,
}

/// An item of the list.
struct Process {
    worker_id: String,
    instance: WorkerInstance,
    /// The JSON output, which also has the members of later versions.
    json: Value,
}

pub(super) fn list(args: &ListArgs) -> ExitCode {
    call(&args.call.endpoint, |client| async move {
        let queue = args.command.as_deref().or(args.queue.as_deref());
        let found = read(&client, queue).await?;
        if let Some(queue) = queue.filter(|_| found.is_empty()) {
            warn_if_unknown(&client, queue).await;
        }
        let texts: Vec<String> = found.iter().map(|process| process.json.to_string()).collect();
        match args.call.format() {
            Format::Table => {
                let rows = found.iter().map(|process| Row { tenant: None, cells: row(process) }).collect();
                Table::new(&HEADER).lines(rows, true).iter().for_each(|line| output::item(line));
            }
            Format::Json => texts.iter().for_each(|text| output::item(text)),
            Format::Fields(fields) => fields.print(&texts.iter().map(String::as_str).collect::<Vec<_>>()),
        }
        Ok(())
    })
}

/// Returns the processes of all workers, or those that claim from `queue`.
async fn read(client: &Client, queue: Option<&str>) -> Result<Vec<Process>, CommandError> {
    let (mut found, mut missing, mut cursor) = (Vec::new(), BTreeSet::new(), None);
    loop {
        let query = [("command", queue.map(str::to_owned)), ("cursor", cursor)];
        let query: Vec<_> = query.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let answer = client.send(AnyRequest::get(&path_with(WORKERS, &query))).await?;
        let page: Workers = answer.json()?;
        for worker in items(&String::from_utf8_lossy(&answer.body), "workers") {
            found.extend(processes(worker)?);
        }
        missing.extend(page.missing);
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    if !missing.is_empty() {
        output::note(&format!("note: workers of these nodes may be missing: {}", Vec::from_iter(missing).join(", ")));
    }
    // The server selects workers, whose processes can have different queues. One without queues claims from all.
    found.retain(|Process { instance, .. }| {
        queue.is_none_or(|queue| instance.commands.is_empty() || instance.commands.contains(queue))
    });
    Ok(found)
}

/// Returns the processes of a worker. One further item stands for its claims without the name of a process.
fn processes(json: &str) -> anyhow::Result<Vec<Process>> {
    let Worker { worker_id, tasks, waiting, commands, agent, last_claim_at, last_extend_at, instances, .. } =
        parse(json)?;
    let tasks = tasks.saturating_sub(instances.iter().map(|instance| instance.tasks).sum());
    let waiting = waiting.saturating_sub(instances.iter().map(|instance| instance.waiting).sum());
    let process = |instance, mut json: Value| {
        json["workerId"] = json!(worker_id);
        Process { worker_id: worker_id.clone(), instance, json }
    };
    let mut all = Vec::new();
    for (instance, json) in instances.into_iter().zip(items(json, "instances")) {
        all.push(process(instance, parse(json)?));
    }
    if all.is_empty() || tasks + waiting > 0 {
        let mut json = json!({"tasks": tasks, "waiting": waiting, "commands": commands});
        let mut unnamed = WorkerInstance { tasks, waiting, commands, ..WorkerInstance::default() };
        if all.is_empty() {
            let seen = last_claim_at.max(last_extend_at);
            (json["agent"], json["lastSeenAt"]) = (json!((!agent.is_empty()).then_some(&agent)), json!(seen));
            (unnamed.agent, unnamed.last_seen_at) = (agent, seen.unwrap_or_default());
        }
        all.push(process(unnamed, json));
    }
    Ok(all)
}

fn row(Process { worker_id, instance, .. }: &Process) -> Vec<String> {
    let state = match (instance.draining, instance.tasks > 0) {
        (true, true) => "draining",
        (true, false) => "drained",
        (false, true) => "working",
        (false, false) if instance.waiting > 0 => "waiting",
        (false, false) => "inactive",
    };
    // The version may be followed by a comment, such as the number of slots.
    let version = instance.agent.split(" (").next();
    let queues = Vec::from_iter(instance.commands.iter().cloned()).join(",");
    let seen = Some(instance.last_seen_at).filter(|seen| *seen != Time::default());
    cells![instance.instance, instance.host, version, queues, instance.slots, instance.tasks, state, seen, worker_id]
}

pub(super) fn drain(args: &DrainArgs) -> ExitCode {
    call(&args.call.endpoint, |client| async move {
        let path = format!("{WORKERS}/{}/drain", path_segment(&args.instance));
        let answer = client.send(AnyRequest::post(&path, "{}", Repeat::Always)).await?;
        args.call.print_as(&answer, |process: &WorkerInstance| {
            let (name, tasks) = (cell(&process.instance), process.tasks);
            format!("{name} gets no more tasks, and exits when its running tasks have ended (now: {tasks})")
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the tasks of claims without a name appear beside the named processes of the same worker.
    #[test]
    fn every_task_of_a_worker_is_in_a_row() {
        let named = json!({"instance": "a:1", "agent": "codeq-go/1 (8 slots)", "tasks": 2, "draining": true});
        let worker = json!({"workerId": "w", "commands": ["mail", "sms"], "tasks": 3, "instances": [named]});
        let rows: Vec<String> =
            processes(&worker.to_string()).unwrap().iter().map(|process| row(process).join(" ")).collect();
        assert_eq!(rows, ["a:1 - codeq-go/1 - - 2 draining - w", "- - - mail,sms - 1 working - w"]);
    }
}
