//! `codeq batch create|add`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::Args;
use client::{Answer, AnyRequest, Client, Code, Error, Repeat, Warning};
use serde_json::value::RawValue;

use crate::exit::usage_error;
use crate::interrupt::Notice;
use crate::output;
use crate::output::progress::{Progress, bar};
use crate::tasks::batch::definition::Queues;
use crate::tasks::batch::show::{get, print_batch};
use crate::tasks::batch::target::BatchArgs;
use crate::tasks::call::{CallArgs, CommandError, call};
use crate::tasks::input::{read_document, read_stdin};
use crate::tasks::records::args::RecordArgs;

/// Number of lines in a request without `--part-size`, and their size from which it takes no further one.
const PART_LINES: u16 = 1_000;
const PART_BYTES_MAX: usize = 2 << 20;

/// The place that a JSON parser names if it has read only one line of the input.
const AT_FIRST_LINE: &str = " at line 1 column ";

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// JSON object with `tasks`, `callbacks`, `name`, `labels`, `open`, `whenFull` and `onRedrive`, a file that has
    /// it, or `-` for standard input.
    #[arg(value_name = "JSON|FILE", default_value = "-")]
    pub(super) batch: String,
    /// Key with which a repetition of the command returns the same batch.
    #[arg(long, value_name = "KEY")]
    pub(super) idempotency_key: Option<String>,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

#[derive(Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    pub(super) target: BatchArgs,
    /// JSON object with `tasks`, `seal` and `whenFull`, a file that has it, or `-` for standard input.
    #[arg(value_name = "JSON|FILE", default_value = "-", conflicts_with = "records")]
    pub(super) tasks: String,
    /// Read one task from each line of standard input, and add them in as many requests as they need.
    #[arg(long, conflicts_with = "tasks")]
    pub(super) lines: bool,
    #[command(flatten)]
    pub(super) records: RecordArgs,
    /// Queue of the tasks of --file. Each record is then a payload, and otherwise a whole task.
    #[arg(long, value_name = "QUEUE", requires = "file", conflicts_with_all = ["tasks", "lines"])]
    pub(super) queue: Option<String>,
    /// Maximum number of tasks of --lines or --file in a request. The default is 1000.
    #[arg(long, value_name = "LINES", requires = "lines", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    part_size: Option<u16>,
    /// Whether the tasks of --lines or --file wait for room in a full queue, or are refused.
    #[arg(long, value_name = "CHOICE", requires = "lines", value_parser = ["wait", "refuse"])]
    when_full: Option<String>,
    /// Key with which a repetition of the command adds no task twice, and continues an interrupted list.
    #[arg(long, value_name = "KEY")]
    pub(super) idempotency_key: Option<String>,
}

/// A task of the input.
pub(super) struct Line<'a> {
    pub(super) number: u64,
    pub(super) json: Cow<'a, str>,
}

pub(super) fn post(path: &str, body: &str, key: Option<&str>, given: &CallArgs) -> ExitCode {
    let mut body = match read_document(body) {
        Ok(body) => body,
        Err(error) => return usage_error(&format!("{error:#}")),
    };
    let mut queues = Queues::default();
    queues.read_batch(&mut body);
    call(&given.endpoint, |client| async move {
        queues.check_spelling(&client).await;
        let key = key.map_or_else(client::idempotency_key, str::to_owned);
        let answer = change(&client, path, body.get().to_owned(), &key).await.map_err(CommandError::JsonRequest)?;
        print_batch(&answer, given)
    })
}

/// Sends a change. With its key, a repetition after a lost answer has no further effect.
async fn change(client: &Client, path: &str, body: String, key: &str) -> Result<Answer, Error> {
    client.send(AnyRequest::post(path, body, Repeat::Always).header("idempotency-key", key)).await
}

/// Adds the tasks on standard input. It reads them all first, so that a line that is not JSON adds none.
pub(super) async fn add_lines(client: Client, args: &AddArgs) -> Result<(), CommandError> {
    let (text, mut queues) = (read_stdin()?, Queues::default());
    let lines = read_lines(&text, &mut queues)?;
    queues.check_spelling(&client).await;
    let total = lines.len() as u64;
    add_parts(&client, args, lines.into_iter().map(Ok), total).await?;
    get(client, &args.target).await.map_err(|error| error.after_effect(total > 0))
}

/// Adds `total` tasks in as many requests as they need.
pub(super) async fn add_parts<'a>(
    client: &Client,
    args: &AddArgs,
    mut lines: impl Iterator<Item = anyhow::Result<Line<'a>>>,
    total: u64,
) -> Result<(), CommandError> {
    let (target, part_size) = (&args.target, args.part_size.unwrap_or(PART_LINES).into());
    let key = args.idempotency_key.clone().unwrap_or_else(client::idempotency_key);
    let (mut sent, mut warned) = (0, BTreeSet::new());
    let mut progress = Progress::new();
    let _notice = Notice::new(format!(
        "the batch may have a part of the tasks; to continue, repeat the command with --idempotency-key {key}"
    ));
    while sent < total {
        let bar = if args.lines { String::new() } else { bar(sent, total) + " " };
        progress.show(&format!("adding tasks: {bar}{sent} of {total}"));
        let (mut part, mut bytes) = (Vec::new(), 0);
        while part.len() < part_size
            && bytes < PART_BYTES_MAX
            && let Some(line) = lines.next().transpose()?
        {
            bytes += line.json.len();
            part.push(line);
        }
        let tasks: Vec<&str> = part.iter().map(|line| &*line.json).collect();
        let when_full = args.when_full.as_ref().map(|choice| format!(r#","whenFull":"{choice}""#)).unwrap_or_default();
        let body = format!("{{\"tasks\":[{}]{when_full}}}", tasks.join(","));
        let key_of_part = format!("{key}/{sent}");
        let answer = change(client, &target.path("/tasks"), body, &key_of_part).await;
        let answer = answer.map_err(|error| explain(error, &part, &key).after_effect(sent > 0))?;
        for Warning { field, detail, .. } in answer.warnings() {
            if warned.insert(detail.clone()) {
                output::note(&format!("warning: {}: {detail}", line_of(&field, &part).unwrap_or(field)));
            }
        }
        sent += part.len() as u64;
    }
    Ok(())
}

fn read_lines<'a>(text: &'a str, queues: &mut Queues) -> anyhow::Result<Vec<Line<'a>>> {
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let mut task: Box<RawValue> = serde_json::from_str(line).map_err(|why| {
            anyhow!("line {number}: invalid JSON: {}", why.to_string().replace(AT_FIRST_LINE, " at column "))
        })?;
        let json = if queues.read_task(&mut task) { Cow::Owned(task.get().to_owned()) } else { Cow::Borrowed(line) };
        lines.push(Line { number, json });
    }
    Ok(lines)
}

/// Says what has become of the input after a part has failed, and how to continue.
fn explain(mut error: Error, part: &[Line<'_>], key: &str) -> CommandError {
    let (first, last) = (part[0].number, part[part.len() - 1].number);
    match &mut error {
        // The server advises another key, with which the command would add the earlier tasks again.
        Error::Refused(problem) if problem.code == Code::IdempotencyConflict.name() => {
            let lines = if first == last { format!("line {first}") } else { format!("lines {first} to {last}") };
            problem.detail = format!(
                "the batch has received other content for {lines} with --idempotency-key {key}, and no later line was \
                 sent. The tasks are unchanged; change one with `codeq task edit`, and add only the new records with a \
                 new key"
            );
        }
        _ => output::note(&format!(
            "the tasks before line {first} are in the batch; to continue, repeat the command with --idempotency-key \
             {key}"
        )),
    }
    CommandError::JsonRequest(with_line(error, part))
}

/// Names the line of the input in the error of a request whose tasks are the first of `lines`.
fn with_line(mut error: Error, lines: &[Line<'_>]) -> Error {
    if let Error::Refused(problem) = &mut error
        && let Some(line) = problem.field.as_deref().and_then(|field| line_of(field, lines))
    {
        problem.field = Some(line);
        if let Some(place) = problem.detail.rfind(AT_FIRST_LINE) {
            problem.detail.truncate(place);
        }
    }
    error
}

/// Converts a field such as `tasks[499].runAt` to `line 1500: runAt`.
fn line_of(field: &str, lines: &[Line<'_>]) -> Option<String> {
    let (index, member) = field.strip_prefix("tasks[")?.split_once(']')?;
    Some(format!("line {}{}", lines.get(index.parse::<usize>().ok()?)?.number, member.replacen('.', ": ", 1)))
}
