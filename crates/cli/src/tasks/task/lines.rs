//! `codeq task create --lines`: creates a task for each line of standard input.
//!
//! Each line is sent as soon as it is read; lines that arrive during a request are sent together in the next one. The
//! task IDs are printed in the order of the lines. A rejected line is reported with its number and does not affect the
//! others. The command continues if the reader of the IDs closes the pipe.
//!
//! With an ordering key, the command ends at a line whose outcome is unknown: the server could still create its task
//! after those of later lines.
//!
//! An input that begins with a JSON value of several lines creates nothing, because its lines are only fragments.

use std::collections::VecDeque;
use std::io::{self, BufRead, ErrorKind};

use anyhow::{anyhow, bail};
use base::text;
use base::text::NotText;
use client::{AnyRequest, Client, Created, Error, NewTask, Repeat, Task, Ticket};
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use crate::interrupt::Notice;
use crate::output;
use crate::output::record::Format;
use crate::remote::wording;
use crate::tasks::call::{CommandError, print_warnings};
use crate::tasks::records::json::is_list_of_objects;

/// Maximum number of tasks without a response.
const IN_FLIGHT_MAX: usize = 1000;

/// Maximum number of lines that are read but not sent.
const READ_AHEAD_MAX: usize = 32;

/// Number of lines that show whether a value continues. An incomplete line and one complete value can be the start of
/// an array by chance, but a second complete value cannot follow them.
const OPENING_LINES: usize = 3;

/// A non-blank line of standard input.
struct Line {
    /// The line number, starting at 1. Blank lines count.
    number: u64,
    /// The payload, or the reason why the line is invalid.
    payload: Result<Box<RawValue>, String>,
}

/// Counts and reports the lines that fail.
struct Failures {
    count: u64,
    /// Whether the tasks have an ordering key.
    is_ordered: bool,
}

/// Creates a task for each line. `task` builds the task from its payload.
pub(crate) async fn create(
    client: Client,
    format: Format<'_>,
    is_ordered: bool,
    task: impl Fn(&RawValue) -> Result<NewTask, Error>,
) -> Result<(), CommandError> {
    if let Format::Fields(fields) = format {
        fields.warn_about_absent(&[r#"{"id":""}"#]);
    }
    let _notice = Notice::new("the printed tasks exist; those of later lines may exist too".into());
    let producer = client.producer_that_stops_keys(|error| !error.is_definite());
    let (sender, mut lines) = mpsc::channel(READ_AHEAD_MAX);
    // Reading from a pipe can block indefinitely, so it has its own thread, which ends with the process.
    let reader = std::thread::Builder::new()
        .name("codeq-lines".into())
        .spawn(move || read(std::io::stdin().lock(), &sender))
        .map_err(|why| anyhow!("cannot read standard input: {why}"))?;
    let mut waiting: VecDeque<(u64, Ticket)> = VecDeque::new();
    let mut all = 0;
    let mut failures = Failures { count: 0, is_ordered };
    let mut is_open = true;
    let mut is_first = true;
    while is_open || !waiting.is_empty() {
        tokio::select! {
            line = lines.recv(), if is_open && waiting.len() < IN_FLIGHT_MAX => match line {
                None => is_open = false,
                Some(Line { number, payload }) => {
                    all += 1;
                    match payload.and_then(|payload| task(&payload).map_err(|why| why.to_string())) {
                        Ok(task) if std::mem::take(&mut is_first) => {
                            match create_first(&client, task, &client::idempotency_key()).await {
                                Ok((created, _)) => print_id(&created.id, format),
                                Err(why) => failures.add_request(number, &why)?,
                            }
                        }
                        Ok(task) => waiting.push_back((number, producer.send(task).await)),
                        Err(why) => failures.add(number, &why),
                    }
                }
            },
            (number, created) = first(&mut waiting), if !waiting.is_empty() => {
                waiting.pop_front();
                match created {
                    Ok(Created { task, .. }) => print_id(&task.id, format),
                    Err(why) => failures.add_request(number, &why)?,
                }
            }
        }
    }
    reader.join().expect("the reader does not panic")?;
    match failures.count {
        0 => Ok(()),
        failed => Err(anyhow!("{failed} of {all} lines failed").into()),
    }
}

impl Failures {
    fn add(&mut self, number: u64, why: &str) {
        self.count += 1;
        output::note(&format!("error: line {number}: {why}"));
        if self.is_ordered && self.count == 1 {
            output::note(&format!(
                "warning: the ordering key continues without line {number}; to leave no gap, replace --lines with \
                 --file -"
            ));
        }
    }

    /// Returns an error if no later line may be sent.
    fn add_request(&mut self, number: u64, error: &Error) -> anyhow::Result<()> {
        let why = wording::of_error(error);
        if self.is_ordered && !error.is_definite() {
            bail!("line {number}: {why}\nnote: no later line was sent, because its task could overtake this one");
        }
        self.add(number, &why);
        Ok(())
    }
}

/// Creates a task with a request of its own, and prints the warnings. They hold for all lines, which share their
/// options. Returns the ID of the task, and whether it existed.
pub(super) async fn create_first(client: &Client, task: NewTask, key: &str) -> Result<(Task, bool), Error> {
    let body = serde_json::to_vec(&task.idempotency_key(key)).expect("a task is JSON");
    let answer = client.send(AnyRequest::post("/v1/codeq/tasks", body, Repeat::Always)).await?;
    print_warnings(&answer);
    Ok((answer.json()?, answer.is_replayed))
}

fn print_id(id: &str, format: Format<'_>) {
    match format {
        Format::Json => output::data(&json!({"id": id}).to_string()),
        Format::Fields(fields) => output::data(&fields.line(&json!({"id": id}).to_string())),
        Format::Table => output::data(id),
    }
}

/// Waits for the response to the first task.
async fn first(waiting: &mut VecDeque<(u64, Ticket)>) -> (u64, Result<Created, Error>) {
    let (number, ticket) = waiting.front_mut().expect("it is asked only where there is one");
    (*number, ticket.await)
}

/// Sends the lines of `input` to `lines`.
fn read(input: impl BufRead, lines: &mpsc::Sender<Line>) -> anyhow::Result<()> {
    let input = (1..).zip(text::Lines::new(input));
    let mut input = input.filter(|(_, line)| !line.as_ref().is_ok_and(|line| line.trim().is_empty()));
    let opening = read_opening(&mut input)?;
    for (number, line) in opening.into_iter().chain(input) {
        let is_last = line.as_ref().is_err_and(|why| why.kind() != ErrorKind::InvalidData);
        let payload = match line {
            // The parser sees a single line, so its line number is always 1.
            Ok(line) => serde_json::from_str(&line)
                .map_err(|why| format!("invalid JSON: {}", why.to_string().replace("at line 1 column", "at column"))),
            Err(why) => Err(match why.get_ref().and_then(|why| why.downcast_ref::<NotText>()) {
                Some(why) => why.cause.into(),
                None => format!("cannot read standard input: {why}"),
            }),
        };
        if lines.blocking_send(Line { number, payload }).is_err() || is_last {
            break;
        }
    }
    Ok(())
}

/// Reads the first line, and more only while they continue its value. Refuses a value of several lines.
fn read_opening<L: Iterator<Item = (u64, io::Result<String>)>>(input: &mut L) -> anyhow::Result<Vec<L::Item>> {
    let (mut opening, mut text) = (Vec::new(), String::new());
    for (number, line) in input {
        let value = line.as_ref().ok().and_then(|line| {
            text.extend([line, "\n"]);
            serde_json::Deserializer::from_str(&text).into_iter::<IgnoredAny>().next()
        });
        opening.push((number, line));
        match value {
            Some(Err(why)) if why.is_eof() && opening.len() < OPENING_LINES => {}
            Some(Err(why)) if !why.is_eof() => break,
            Some(_) if opening.len() > 1 => bail!(
                "the input begins with a JSON value of several lines, so no task was created\n\
                 hint: to read an array or indented JSON, replace --lines with --file -"
            ),
            _ => break,
        }
    }
    let first = text.trim_start().lines().next().unwrap_or_default();
    let is_json = serde_json::from_str::<IgnoredAny>(first).is_ok();
    if is_json && is_list_of_objects(first) {
        output::note(
            "warning: the first line is an array, which becomes one task; for a task per element, use --file -",
        );
    } else if !is_json && !first.starts_with(['{', '[']) && first.contains([',', ';', '\t']) {
        output::note("hint: to read CSV or TSV, replace --lines with --file -");
    }
    Ok(opening)
}
