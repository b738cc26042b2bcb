//! `codeq batch add --file`: checks a file of records, and then adds a task for each.

use std::collections::BTreeMap;

use anyhow::anyhow;
use client::{AnyRequest, Client, Error, NewTask};
use serde::Deserialize;
use serde_json::value::to_raw_value;
use server::batch_limits::TASKS_MAX;

use crate::output;
use crate::remote::tokens::Side;
use crate::tasks::batch::add::{AddArgs, Line, add_parts};
use crate::tasks::batch::definition::Queues;
use crate::tasks::batch::show::get;
use crate::tasks::batch::target::BatchArgs;
use crate::tasks::batch::task_check::TaskCheck;
use crate::tasks::call::CommandError;
use crate::tasks::disk_set::DiskSet;
use crate::tasks::records::check::{check, show_first};
use crate::tasks::records::fields::Columns;
use crate::tasks::records::limits::Limits;
use crate::tasks::records::spool::Entry;

pub(super) async fn add_file(args: &AddArgs) -> Result<(), CommandError> {
    let (records, mut queues) = (&args.records, Queues::default());
    let columns = Columns::new(records, None);
    if columns.are_given() && args.queue.is_none() {
        return Err(anyhow!("the flags that name a column require --queue; without it, each record is a task").into());
    }
    let client = (!records.dry_run).then(|| args.target.call.endpoint.client(Side::Producer)).transpose()?;
    let mut limits = Limits::new(records);
    if let (Some(client), Some(queue)) = (&client, &args.queue) {
        limits = limits.with_policy(client, queue).await;
    }
    let directory = std::env::temp_dir();
    let mut tasks = TaskCheck::new(&limits, DiskSet::new(&directory)?);
    let spool = check(records, columns, |entry| {
        if let Some(queue) = &args.queue {
            wrap_payload(entry, queue, &limits)?;
        }
        queues.read_task(&mut entry.json);
        if args.queue.is_none() { tasks.check(entry) } else { Ok(()) }
    })?;
    if spool.total > TASKS_MAX as u64 {
        return Err(anyhow!("the file has {} records, and a batch has at most {TASKS_MAX} tasks", spool.total).into());
    }
    let outside = tasks.outside.iter().min_by_key(|(_, line)| **line);
    let outside = outside.map(|(name, line)| format!("line {line}: dependsOn has {name:?}, which no record has"));
    let Some(client) = client else {
        if let Some(outside) = outside {
            output::note(&format!("warning: {outside}; the batch must have this task already"));
        }
        return Ok(show_first(spool, |entry| Ok(entry.json.get().to_owned()))?);
    };
    queues.check_spelling(&client).await;
    let total = spool.total;
    let line = |entry: Entry| Line { number: entry.line, json: entry.json.get().to_owned().into() };
    let before = task_count(&client, &args.target).await?;
    if let Some(outside) = outside.filter(|_| before == 0) {
        return Err(anyhow!("no task was created: {outside}").into());
    }
    add_parts(&client, args, spool.map(|entry| entry.map(line)), total).await?;
    let show = async {
        let after = task_count(&client, &args.target).await?;
        output::note(&format!("tasks: sent {total}; the batch had {before}, and now has {after}"));
        get(client, &args.target).await
    };
    show.await.map_err(|error| error.after_effect(total > 0))
}

/// Counts the tasks of the batch, because the response to a repeated part does not say that it had no effect.
async fn task_count(client: &Client, target: &BatchArgs) -> Result<u64, Error> {
    #[derive(Deserialize)]
    struct Batch {
        counts: BTreeMap<String, u64>,
    }
    Ok(client.send(AnyRequest::get(&target.path(""))).await?.json::<Batch>()?.counts.values().sum())
}

/// Replaces a payload with its task.
fn wrap_payload(entry: &mut Entry, queue: &str, limits: &Limits) -> Result<(), String> {
    limits.check_payload(&entry.json)?;
    let task = NewTask::new(queue, &entry.json).map_err(|why| why.to_string())?;
    entry.json = to_raw_value(&entry.fields.add_to(task)).expect("a task is JSON");
    Ok(())
}
