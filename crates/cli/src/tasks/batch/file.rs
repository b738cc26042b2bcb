//! `codeq batch add --file`: checks a file of records, and then adds a task for each.

use std::collections::BTreeMap;

use anyhow::anyhow;
use client::{AnyRequest, Client, Error, NewTask};
use serde::Deserialize;
use serde_json::value::to_raw_value;

use crate::output;
use crate::remote::tokens::Side;
use crate::tasks::batch::add::{AddArgs, Line, add_parts};
use crate::tasks::batch::definition::Queues;
use crate::tasks::batch::show::get;
use crate::tasks::batch::target::BatchArgs;
use crate::tasks::call::CommandError;
use crate::tasks::received::Members;
use crate::tasks::records::args::RecordArgs;
use crate::tasks::records::check::{check, check_payload, show_first};
use crate::tasks::records::fields::{Columns, Fields};
use crate::tasks::records::spool::Entry;

/// The server's limit for the tasks of a batch.
const BATCH_SIZE_MAX: u64 = 1_000_000;

pub(super) async fn add_file(args: &AddArgs) -> Result<(), CommandError> {
    let (records, mut queues) = (&args.records, Queues::default());
    let columns = Columns::new(records, None);
    if columns.are_given() && args.queue.is_none() {
        return Err(anyhow!("the flags that name a column require --queue; without it, each record is a task").into());
    }
    let spool = check(records, columns, |entry| {
        match &args.queue {
            Some(queue) => wrap_payload(entry, queue, records)?,
            None => check_task(entry, records)?,
        }
        queues.read_task(&mut entry.json);
        Ok(())
    })?;
    if spool.total > BATCH_SIZE_MAX {
        return Err(
            anyhow!("the file has {} records, and a batch has at most {BATCH_SIZE_MAX} tasks", spool.total).into()
        );
    }
    if records.dry_run {
        return Ok(show_first(spool, |entry| Ok(entry.json.get().to_owned()))?);
    }
    let client = args.target.call.endpoint.client(Side::Producer)?;
    queues.check_spelling(&client).await;
    let total = spool.total;
    let line = |entry: Entry| Line { number: entry.line, json: entry.json.get().to_owned().into() };
    let before = task_count(&client, &args.target).await?;
    add_parts(&client, args, spool.map(|entry| entry.map(line)), total).await?;
    let after = task_count(&client, &args.target).await?;
    output::note(&format!("tasks: sent {total}; the batch had {before}, and now has {after}"));
    get(client, &args.target).await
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
fn wrap_payload(entry: &mut Entry, queue: &str, args: &RecordArgs) -> Result<(), String> {
    check_payload(&entry.json, args)?;
    let task = NewTask::new(queue, &entry.json).map_err(|why| why.to_string())?;
    entry.json = to_raw_value(&entry.fields.add_to(task)).expect("a task is JSON");
    Ok(())
}

fn check_task(entry: &Entry, args: &RecordArgs) -> Result<(), String> {
    let task: Members = serde_json::from_str(entry.json.get()).unwrap_or_default();
    let has = |wanted: &str| task.keys().any(|name| name.eq_ignore_ascii_case(wanted));
    if !(has("command") || has("queue")) || !has("payload") {
        return Err("a task needs a queue and a payload; if the records are payloads, give --queue".into());
    }
    if has("idempotencyKey") {
        return Err("a task of a batch has no idempotencyKey; give --idempotency-key for the whole file".into());
    }
    task.get("payload").map_or(Ok(()), |payload| check_payload(payload, args))?;
    Fields::check_task(&task)
}
