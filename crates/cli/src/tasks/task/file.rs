//! `codeq task create --file`: checks a file of records, and then creates a task for each.
//!
//! The tasks are sent in parts, and a part has all its results before the next one starts. After a record has failed,
//! no later one of its ordering key is sent. So a repetition of the command keeps the order.

use std::time::Duration;

use anyhow::anyhow;
use base::Millis;
use client::{Client, Code, Error, NewTask};
use config::kinds::show_duration;
use serde_json::json;

use crate::interrupt::Notice;
use crate::output;
use crate::output::progress::{Progress, bar};
use crate::output::record::Format;
use crate::remote::tokens::Side;
use crate::remote::wording;
use crate::tasks::call::CommandError;
use crate::tasks::records::check::{check, show_first};
use crate::tasks::records::fields::Columns;
use crate::tasks::records::limits::Limits;
use crate::tasks::records::spool::{Entry, Spool};
use crate::tasks::spelling::warn_if_similar;
use crate::tasks::task::create::{CreateArgs, from_now};
use crate::tasks::task::lines::create_first;

/// Number of tasks in a part, and the size of their payloads from which it takes no additional one.
const PART_TASKS_MAX: usize = 1_000;
const PART_BYTES_MAX: usize = 4 << 20;

/// What has become of the records.
#[derive(Default)]
struct Counts {
    created: u64,
    existed: u64,
    /// The key has a task with other content.
    differ: u64,
    failed: u64,
}

pub(super) async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    args.check_file_flags()?;
    let limits = Limits::new(&args.records);
    if args.records.dry_run {
        let task = |entry: &Entry| Ok(serde_json::to_string(&task_of(args, entry)?)?);
        return Ok(show_first(check_file(args, &limits)?, task)?);
    }
    let client = args.call.endpoint.client(Side::Producer)?;
    warn_if_similar(&client, &args.command).await;
    let spool = check_file(args, &limits.with_policy(&client, &args.command).await)?;
    if let Format::Fields(fields) = args.call.format() {
        fields.warn_about_absent(&[r#"{"line":0,"id":"","existed":false}"#]);
    }
    let repetition = match args.idempotency_key_column {
        Some(_) => "repeat the command to create the missing tasks",
        None => "without --idempotency-key-column, a repetition creates the existing tasks again",
    };
    let _notice = Notice::new(format!("a part of the tasks may exist; {repetition}"));
    let (total, mut counts) = (spool.total, Counts::default());
    let sent = send(&client, args, spool, &mut counts).await;
    let Counts { created, existed, differ, failed } = counts;
    let others = [("existed with other content", differ), ("failed", failed), ("not sent", total - counts.all())];
    let others = others.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!(", {what} {count}"));
    let summary = format!("tasks: created {created}, existed {existed}{}", others.collect::<String>());
    if args.call.format() == Format::Table {
        output::data(&summary)
    } else {
        output::note(&summary)
    }
    if created + existed + differ < total && created + existed > 0 {
        output::note(&format!("note: {repetition}"));
    }
    sent?;
    match differ + failed {
        0 => Ok(()),
        missing => Err(anyhow!("{missing} of {total} records were not accepted").into()),
    }
}

fn check_file(args: &CreateArgs, limits: &Limits) -> anyhow::Result<Spool> {
    let (expiry, start, mut latest) = (args.expiry(), args.start(), None);
    let spool = check(&args.records, Columns::new(&args.records, args.idempotency_key_column.as_deref()), |entry| {
        let run_at = entry.fields.run_at.as_deref().and_then(api::time::parse);
        if expiry.is_some_and(|expiry| run_at >= Some(expiry)) {
            return Err("the task would expire before it becomes ready; check --expires-at or --expires-in".into());
        }
        latest = latest.max(run_at.or(start).map(|time| (time, entry.line)));
        limits.check_payload(&entry.json)
    })?;
    let window = Duration::from_millis(limits.idempotency_window_ms);
    if let Some((_, line)) = latest.filter(|(time, _)| args.has_keys_with_window() && Some(*time) > from_now(window)) {
        output::note(&format!(
            "warning: line {line}: the task becomes ready after its idempotency key has expired, which takes {} \
             unless the server has another queue.idempotencyWindow. Sending the file again after that creates the \
             task twice; to bind each key until its task has ended, give --idempotency-mode until-ended",
            show_duration(Millis(limits.idempotency_window_ms))
        ));
    }
    Ok(spool)
}

fn task_of(args: &CreateArgs, entry: &Entry) -> Result<NewTask, Error> {
    Ok(entry.fields.add_to(args.task(&entry.json)?))
}

/// Sends the tasks. Stops after a part in which a task got no answer or was held up, or all tasks were refused.
async fn send(client: &Client, args: &CreateArgs, mut spool: Spool, counts: &mut Counts) -> Result<(), CommandError> {
    let Some(first) = spool.next().transpose()? else { return Ok(()) };
    let key = first.fields.idempotency_key.clone().unwrap_or_else(client::idempotency_key);
    let result = create_first(client, task_of(args, &first)?, &key).await;
    if let Some(error) = counts.add(first.line, result, args.call.format()) {
        return Err(stopped(first.line, error));
    }
    // A task with other content exists, so it leaves no gap.
    let producer = client.producer_that_stops_keys(|error| !error.is(Code::IdempotencyConflict));
    let mut progress = Progress::new();
    while counts.all() < spool.total {
        progress.show(&format!(
            "creating tasks: {} {} of {}",
            bar(counts.all(), spool.total),
            counts.all(),
            spool.total
        ));
        let (mut tickets, mut bytes) = (Vec::new(), 0);
        while tickets.len() < PART_TASKS_MAX
            && bytes < PART_BYTES_MAX
            && let Some(entry) = spool.next().transpose()?
        {
            bytes += entry.json.get().len();
            tickets.push((entry.line, producer.send(task_of(args, &entry)?).await));
        }
        let (count, mut last_line, mut errors) = (tickets.len(), 0, Vec::new());
        for (line, ticket) in tickets {
            let result = ticket.await.map(|created| (created.task.id, created.is_replayed));
            errors.extend(counts.add(line, result, args.call.format()));
            last_line = line;
        }
        let outage = errors.iter().position(|error| error.problem().is_none());
        if let Some(index) = outage.or((errors.len() == count && counts.all() < spool.total).then_some(0)) {
            return Err(stopped(last_line, errors.swap_remove(index)));
        }
    }
    Ok(())
}

fn stopped(line: u64, error: Error) -> CommandError {
    output::note(&format!("note: no record after line {line} was sent"));
    error.into()
}

impl Counts {
    fn all(&self) -> u64 {
        self.created + self.existed + self.differ + self.failed
    }

    /// Counts and prints a result: the ID of the task and whether it existed. Returns the error of a failed task.
    fn add(&mut self, line: u64, result: Result<(String, bool), Error>, format: Format<'_>) -> Option<Error> {
        match result {
            Ok((id, existed)) => {
                *(if existed { &mut self.existed } else { &mut self.created }) += 1;
                let item = || json!({"line": line, "id": id, "existed": existed}).to_string();
                match format {
                    Format::Table => {}
                    Format::Json => output::data(&item()),
                    Format::Fields(fields) => output::data(&fields.line(&item())),
                }
                None
            }
            Err(error) if error.is(Code::IdempotencyConflict) => {
                self.differ += 1;
                let id = error.problem().and_then(|problem| problem.task_id.as_deref()).unwrap_or("ID");
                output::note(&format!(
                    "error: line {line}: the idempotency key has a task with other content, which is unchanged; change \
                     it with `codeq task edit {id}`, or give the record a new key"
                ));
                None
            }
            Err(error) => {
                self.failed += 1;
                output::note(&format!("error: line {line}: {}", wording::of_error(&error)));
                Some(error)
            }
        }
    }
}
