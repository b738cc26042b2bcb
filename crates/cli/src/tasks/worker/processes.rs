//! `codeq worker list` and `codeq worker drain`: the processes that claim tasks.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use client::{AnyRequest, Client, Repeat, path_segment};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::output;
use crate::output::record::Format;
use crate::output::table::cell;
use crate::tasks::call::{CallArgs, CommandError, call};
use crate::tasks::list::Table;
use crate::tasks::pages::path_with;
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

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    workers: Vec<Value>,
    /// The members that have not reported all of their workers.
    #[serde(default)]
    missing: BTreeSet<String>,
    next_cursor: Option<String>,
}

pub(super) fn list(args: &ListArgs) -> ExitCode {
    call(&args.call.endpoint, |client| async move {
        let queue = args.command.as_deref().or(args.queue.as_deref());
        let found = read(&client, queue).await?;
        if let Some(queue) = queue.filter(|_| found.is_empty()) {
            warn_if_unknown(&client, queue).await;
        }
        let texts: Vec<String> = found.iter().map(Value::to_string).collect();
        match args.call.format() {
            Format::Table => Table::new(&HEADER).lines(&found, row, true).iter().for_each(|line| output::item(line)),
            Format::Json => texts.iter().for_each(|text| output::item(text)),
            Format::Fields(fields) => fields.print(&texts.iter().map(String::as_str).collect::<Vec<_>>()),
        }
        Ok(())
    })
}

/// Returns the processes of all workers, or those that claim from `queue`.
async fn read(client: &Client, queue: Option<&str>) -> Result<Vec<Value>, CommandError> {
    let (mut found, mut missing, mut cursor) = (Vec::new(), BTreeSet::new(), None);
    loop {
        let query = [("command", queue.map(str::to_owned)), ("cursor", cursor)];
        let query: Vec<_> = query.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let page: Page = client.send(AnyRequest::get(&path_with(WORKERS, &query))).await?.json()?;
        found.extend(page.workers.iter().flat_map(processes));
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
    found.retain(|process| queue.is_none_or(|queue| queues(process).is_empty() || queues(process).contains(&queue)));
    Ok(found)
}

/// Returns the processes of a worker. One further item stands for its claims without the name of a process.
fn processes(worker: &Value) -> Vec<Value> {
    let mut all = worker["instances"].as_array().cloned().unwrap_or_default();
    let [tasks, waiting] = ["tasks", "waiting"].map(|name| {
        let count = |item: &Value| item[name].as_u64().unwrap_or_default();
        count(worker).saturating_sub(all.iter().map(count).sum())
    });
    if all.is_empty() || tasks + waiting > 0 {
        let mut unnamed = json!({"tasks": tasks, "waiting": waiting, "commands": worker["commands"]});
        if all.is_empty() {
            unnamed["agent"] = worker["agent"].clone();
            unnamed["lastSeenAt"] = worker["lastClaimAt"].as_str().max(worker["lastExtendAt"].as_str()).into();
        }
        all.push(unnamed);
    }
    all.iter_mut().for_each(|process| process["workerId"] = worker["workerId"].clone());
    all
}

fn queues(process: &Value) -> Vec<&str> {
    process["commands"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn row(process: &Value) -> Vec<String> {
    let has = |name: &str| process[name].as_u64().is_some_and(|count| count > 0);
    let state = match (process["draining"] == true, has("tasks")) {
        (true, true) => "draining",
        (true, false) => "drained",
        (false, true) => "working",
        (false, false) if has("waiting") => "waiting",
        (false, false) => "inactive",
    };
    let mut shown = process.clone();
    shown["commands"] = queues(process).join(",").into();
    shown["state"] = state.into();
    // The version may be followed by a comment, such as the number of slots.
    shown["agent"] = process["agent"].as_str().and_then(|agent| agent.split(" (").next()).into();
    let names = ["instance", "host", "agent", "commands", "slots", "tasks", "state", "lastSeenAt", "workerId"];
    names.map(|name| cell(&shown, name)).into()
}

pub(super) fn drain(args: &DrainArgs) -> ExitCode {
    call(&args.call.endpoint, |client| async move {
        let path = format!("{WORKERS}/{}/drain", path_segment(&args.instance));
        let answer = client.send(AnyRequest::post(&path, "{}", Repeat::Always)).await?;
        args.call.print_as(&answer, |process| {
            let [name, tasks] = ["instance", "tasks"].map(|name| cell(process, name));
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
        let rows: Vec<String> = processes(&worker).iter().map(|process| row(process).join(" ")).collect();
        assert_eq!(rows, ["a:1 - codeq-go/1 - - 2 draining - w", "- - - mail,sms - 1 working - w"]);
    }
}
