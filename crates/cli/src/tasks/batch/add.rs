//! `codeq batch create|add`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::Args;
use client::{Answer, AnyRequest, Client, Error, Repeat, Warning};
use serde_json::value::RawValue;

use crate::exit::usage_error;
use crate::interrupt::Notice;
use crate::output;
use crate::output::progress::Progress;
use crate::tasks::batch::definition::Queues;
use crate::tasks::batch::show::{get, print_batch};
use crate::tasks::batch::target::BatchArgs;
use crate::tasks::call::{CallArgs, CommandError, call};
use crate::tasks::input::{read_document, read_stdin};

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
    #[arg(value_name = "JSON|FILE", default_value = "-")]
    pub(super) tasks: String,
    /// Read one task from each line of standard input, and add them in as many requests as they need.
    #[arg(long, conflicts_with = "tasks")]
    pub(super) lines: bool,
    /// Maximum number of lines in a request. The default is 1000.
    #[arg(long, value_name = "LINES", requires = "lines", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    part_size: Option<u16>,
    /// Whether the tasks of --lines wait for room in a full queue, or are refused.
    #[arg(long, value_name = "CHOICE", requires = "lines", value_parser = ["wait", "refuse"])]
    when_full: Option<String>,
    /// Key with which a repetition of the command adds no task twice, and continues an interrupted list.
    #[arg(long, value_name = "KEY")]
    pub(super) idempotency_key: Option<String>,
}

/// A task on standard input.
struct Line<'a> {
    number: usize,
    json: Cow<'a, str>,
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
    let (target, part_size) = (&args.target, args.part_size.unwrap_or(PART_LINES).into());
    let key = args.idempotency_key.clone().unwrap_or_else(client::idempotency_key);
    let (text, mut queues) = (read_stdin()?, Queues::default());
    let lines = read_lines(&text, &mut queues)?;
    queues.check_spelling(&client).await;
    let (mut rest, mut warned) = (&lines[..], BTreeSet::new());
    let mut progress = Progress::new();
    let _notice = Notice::new(format!(
        "the batch may have a part of the tasks; to continue, repeat the command with --idempotency-key {key}"
    ));
    while let Some(Line { number: first, .. }) = rest.first() {
        progress.show(&format!("adding tasks: {} of {}", lines.len() - rest.len(), lines.len()));
        let mut bytes = 0;
        let has_room = |line: &&str| {
            let has_room = bytes < PART_BYTES_MAX;
            bytes += line.len();
            has_room
        };
        let tasks: Vec<&str> = rest.iter().map(|line| &*line.json).take(part_size).take_while(has_room).collect();
        let when_full = args.when_full.as_ref().map(|choice| format!(r#","whenFull":"{choice}""#)).unwrap_or_default();
        let body = format!("{{\"tasks\":[{}]{when_full}}}", tasks.join(","));
        let key_of_part = format!("{key}/{}", lines.len() - rest.len());
        let answer = change(&client, &target.path("/tasks"), body, &key_of_part).await.map_err(|error| {
            output::note(&format!(
                "the tasks before line {first} are in the batch; to continue, repeat the command with \
                 --idempotency-key {key}"
            ));
            CommandError::JsonRequest(with_line(error, rest))
        })?;
        for Warning { field, detail, .. } in answer.warnings() {
            if warned.insert(detail.clone()) {
                output::note(&format!("warning: {}: {detail}", line_of(&field, rest).unwrap_or(field)));
            }
        }
        rest = &rest[tasks.len()..];
    }
    get(client, target).await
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
