//! `codeq task create --lines`: creates a task for each line of standard input.
//!
//! Each line is sent as soon as it is read; lines that arrive during a request are sent together in the next one. The
//! task IDs are printed in the order of the lines. A rejected line is reported with its number and does not affect the
//! others. The command continues if the reader of the IDs closes the pipe.

use std::collections::VecDeque;
use std::io::{BufRead, ErrorKind};

use anyhow::anyhow;
use base::text;
use base::text::NotText;
use client::{AnyRequest, Client, Created, Error, NewTask, Repeat, Task, Ticket};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use crate::interrupt::Notice;
use crate::output;
use crate::output::record::Format;
use crate::remote::wording;
use crate::tasks::call::{CommandError, print_warnings};

/// Maximum number of tasks without a response.
const IN_FLIGHT_MAX: usize = 1000;

/// Maximum number of lines that are read but not sent.
const READ_AHEAD_MAX: usize = 32;

/// A non-blank line of standard input.
struct Line {
    /// The line number, starting at 1. Blank lines count.
    number: u64,
    /// The payload, or the reason why the line is invalid.
    payload: Result<Box<RawValue>, String>,
}

/// Creates a task for each line. `task` builds the task from its payload.
pub(crate) async fn create(
    client: Client,
    format: Format<'_>,
    task: impl Fn(&RawValue) -> Result<NewTask, Error>,
) -> Result<(), CommandError> {
    if let Format::Fields(fields) = format {
        fields.warn_about_absent(&[r#"{"id":""}"#]);
    }
    let _notice = Notice::new("the printed tasks exist; those of later lines may exist too".into());
    let producer = client.producer();
    let (sender, mut lines) = mpsc::channel(READ_AHEAD_MAX);
    // Reading from a pipe can block indefinitely, so it has its own thread, which ends with the process.
    std::thread::Builder::new()
        .name("codeq-lines".into())
        .spawn(move || read(std::io::stdin().lock(), &sender))
        .map_err(|why| anyhow!("cannot read standard input: {why}"))?;
    let mut waiting: VecDeque<(u64, Ticket)> = VecDeque::new();
    let mut all = 0;
    let mut failed = 0;
    let mut is_open = true;
    let mut is_first = true;
    let mut refuse = |number: u64, why: &str| {
        failed += 1;
        output::note(&format!("error: line {number}: {why}"));
    };
    while is_open || !waiting.is_empty() {
        tokio::select! {
            line = lines.recv(), if is_open && waiting.len() < IN_FLIGHT_MAX => match line {
                None => is_open = false,
                Some(Line { number, payload }) => {
                    all += 1;
                    match payload.and_then(|payload| task(&payload).map_err(|why| why.to_string())) {
                        Ok(task) if std::mem::take(&mut is_first) => match create_first(&client, task).await {
                            Ok(id) => print_id(&id, format),
                            Err(why) => refuse(number, &wording::of_error(&why)),
                        },
                        Ok(task) => waiting.push_back((number, producer.send(task).await)),
                        Err(why) => refuse(number, &why),
                    }
                }
            },
            (number, created) = first(&mut waiting), if !waiting.is_empty() => {
                waiting.pop_front();
                match created {
                    Ok(Created { task, .. }) => print_id(&task.id, format),
                    Err(why) => refuse(number, &wording::of_error(&why)),
                }
            }
        }
    }
    if failed > 0 { Err(anyhow!("{failed} of {all} lines failed").into()) } else { Ok(()) }
}

/// Creates a task with a request of its own, and prints the warnings. They hold for all lines, which share their
/// options.
async fn create_first(client: &Client, task: NewTask) -> Result<String, Error> {
    let body = serde_json::to_vec(&task.idempotency_key(&client::idempotency_key())).expect("a task is JSON");
    let answer = client.send(AnyRequest::post("/v1/codeq/tasks", body, Repeat::Always)).await?;
    print_warnings(&answer);
    Ok(answer.json::<Task>()?.id)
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
fn read(input: impl BufRead, lines: &mpsc::Sender<Line>) {
    for (number, line) in (1..).zip(text::Lines::new(input)) {
        let is_last = line.as_ref().is_err_and(|why| why.kind() != ErrorKind::InvalidData);
        let payload = match line {
            Ok(line) if line.trim().is_empty() => continue,
            // The parser sees a single line, so its line number is always 1.
            Ok(line) => serde_json::from_str(&line)
                .map_err(|why| format!("invalid JSON: {}", why.to_string().replace("at line 1 column", "at column"))),
            Err(why) => Err(match why.get_ref().and_then(|why| why.downcast_ref::<NotText>()) {
                Some(why) => why.cause.into(),
                None => format!("cannot read standard input: {why}"),
            }),
        };
        if lines.blocking_send(Line { number, payload }).is_err() || is_last {
            return;
        }
    }
}
