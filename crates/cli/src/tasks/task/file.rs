//! `codeq task create --file`: checks a file of records, and then creates a task for each.
//!
//! The tasks are sent in parts, and a part has all its results before the next one starts. After a record has failed,
//! no later one of its ordering key is sent. So a repetition of the command keeps the order.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use api::value::is_same;
use base::Millis;
use client::{Client, Code, Error, NewTask, Task};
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
    /// The lines that no server has accepted, by the text of their error. An outage gives many lines the same one.
    unavailable: BTreeMap<String, Vec<u64>>,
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
    let Counts { created, existed, differ, failed, .. } = counts;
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
    sent.map_err(|error| error.after_effect(created + existed > 0))?;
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
             task twice. Before you create such tasks, set a longer window with `codeq queue policy set {} \
             --idempotency-window DURATION`",
            show_duration(Millis(limits.idempotency_window_ms)),
            args.command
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
    if let Some(error) = counts.add(&first, result, args) {
        counts.print_unavailable();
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
            let ticket = producer.send(task_of(args, &entry)?).await;
            tickets.push((entry, ticket));
        }
        let (count, mut last_line, mut errors) = (tickets.len(), 0, Vec::new());
        for (entry, ticket) in tickets {
            let result = ticket.await.map(|created| (created.task, created.is_replayed));
            errors.extend(counts.add(&entry, result, args));
            last_line = entry.line;
        }
        counts.print_unavailable();
        // An unknown outcome decides the exit status, because the other errors promise that a task does not exist.
        let unknown = errors.iter().position(|error| !error.is_definite());
        let outage = unknown.or_else(|| errors.iter().position(|error| error.problem().is_none()));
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

    /// Counts and prints a result: the task and whether it existed. Returns the error of a failed task.
    fn add(&mut self, entry: &Entry, result: Result<(Task, bool), Error>, args: &CreateArgs) -> Option<Error> {
        let line = entry.line;
        let differs =
            |task: &Task| task.payload.as_ref().is_some_and(|payload| !is_same(payload.get(), entry.json.get()));
        match result {
            Ok((task, true)) if args.has_keys_until_ended() && differs(&task) => {
                self.add_conflict(line, &task.id);
                None
            }
            Ok((Task { id, .. }, existed)) => {
                *(if existed { &mut self.existed } else { &mut self.created }) += 1;
                let item = || json!({"line": line, "id": id, "existed": existed}).to_string();
                match args.call.format() {
                    Format::Table => {}
                    Format::Json => output::data(&item()),
                    Format::Fields(fields) => output::data(&fields.line(&item())),
                }
                None
            }
            Err(error) if error.is(Code::IdempotencyConflict) => {
                let id = error.problem().and_then(|problem| problem.task_id.as_deref());
                self.add_conflict(line, id.unwrap_or("ID"));
                None
            }
            Err(error) => {
                self.failed += 1;
                match (&error, wording::of_error(&error)) {
                    (Error::Unavailable(_), text) => self.unavailable.entry(text).or_default().push(line),
                    (_, text) => output::note(&format!("error: line {line}: {text}")),
                }
                Some(error)
            }
        }
    }

    fn add_conflict(&mut self, line: u64, id: &str) {
        self.differ += 1;
        // Within its window, a key stays bound to the first request, also after an edit of the task.
        output::note(&format!(
            "error: line {line}: the idempotency key was used for a task with other content, which is unchanged. To \
             correct that task, use `codeq task edit {id}` and remove the record from the file; to create another \
             task, give the record a new key"
        ));
    }

    fn print_unavailable(&mut self) {
        let mut errors = Vec::from_iter(std::mem::take(&mut self.unavailable));
        errors.sort_by_key(|(_, lines)| lines[0]);
        for (text, lines) in errors {
            output::note(&format!("error: {}: {text}", ranges(&lines)));
        }
    }
}

/// Formats ascending line numbers, as in `lines 3, 5 to 9`.
fn ranges(lines: &[u64]) -> String {
    let ranges = lines.chunk_by(|line, next| line + 1 == *next).map(|range| match range {
        [first, .., last] => format!("{first} to {last}"),
        _ => range[0].to_string(),
    });
    format!("{} {}", if lines.len() == 1 { "line" } else { "lines" }, Vec::from_iter(ranges).join(", "))
}
