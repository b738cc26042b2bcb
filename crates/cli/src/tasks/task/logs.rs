//! `codeq task logs`: the lines that the attempts of a task have logged.

use std::collections::BTreeMap;

use api::json::Writer;
use api::v1::resources::{AttemptLog, TaskLogs};
use clap::Args;
use client::{AnyRequest, Client};

use crate::interrupt::Notice;
use crate::output;
use crate::output::escape::escaped_line;
use crate::output::progress::Progress;
use crate::output::record::{Format, indented, render};
use crate::tasks::call::CommandError;
use crate::tasks::received::ReceivedTask;
use crate::tasks::task::target::{Target, TaskArgs};
use crate::tasks::task::watch::{POLL_INTERVAL, activity};

#[derive(Args)]
pub(crate) struct LogsArgs {
    /// Print new lines as they arrive, until the task has ended.
    #[arg(short, long)]
    follow: bool,
    /// Only the log of the attempt with this number.
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    #[command(flatten)]
    pub(super) task: TaskArgs,
}

pub(super) async fn read_logs(client: &Client, task: &Target) -> Result<TaskLogs, CommandError> {
    Ok(client.send(AnyRequest::get(&task.path("/logs"))).await?.json()?)
}

/// A sentence about the logs that are gone, if there are any.
pub(super) fn gap(logs: &TaskLogs) -> Option<String> {
    let count = logs.omitted_logs;
    (count > 0).then(|| format!("Logs of earlier attempts that the server no longer has: {count}."))
}

pub(super) fn heading(log: &AttemptLog) -> String {
    let place = if log.instance.is_empty() { String::new() } else { format!(" on {}", log.instance) };
    format!("Attempt {}{place}, logged since {}", log.attempt, log.started_at)
}

/// Removes the first `printed` bytes that the attempt has logged. Returns the number of all its bytes.
fn skip(log: &mut AttemptLog, printed: usize) -> usize {
    let marker = |bytes: u64| format!("\n... {bytes} bytes are missing ...\n");
    let parts = log.text.split_once(&marker(log.omitted_bytes)).filter(|_| log.omitted_bytes > 0);
    let (head, tail) = parts.unwrap_or((&log.text, ""));
    let tail_start = head.len() + parts.map_or(0, |_| log.omitted_bytes as usize);
    let logged = tail_start + tail.len();
    let from = |text: &str, start: usize| text[text.ceil_char_boundary(start)..].to_owned();
    log.omitted_bytes = tail_start.saturating_sub(printed.max(head.len())) as u64;
    let gap = if log.omitted_bytes > 0 { marker(log.omitted_bytes) } else { String::new() };
    log.text = from(head, printed) + &gap + &from(tail, printed.saturating_sub(tail_start));
    logged
}

/// The JSON output. Unlike a response, it also has an empty `instance`.
fn to_json(log: &AttemptLog) -> Vec<u8> {
    let mut json = Vec::new();
    let mut object = Writer::object(&mut json);
    object.number("attempt", log.attempt.into());
    object.text("position", &log.position);
    object.text("instance", &log.instance);
    object.time("startedAt", log.started_at.0);
    object.text("text", &log.text);
    object.number("omittedBytes", log.omitted_bytes);
    object.end();
    json
}

pub(super) async fn logs(client: &Client, target: &Target, args: &LogsArgs) -> Result<(), CommandError> {
    let mut printer = Printer { args, printed: BTreeMap::new(), has_named_gap: false };
    if args.follow {
        follow(client, target, &mut printer).await?;
    } else {
        printer.print(read_logs(client, target).await?);
    }
    if printer.printed.is_empty() {
        let of = args.attempt.map(|attempt| format!(" of attempt {attempt}")).unwrap_or_default();
        output::note(&format!("the task has no log{of}"));
    }
    Ok(())
}

async fn follow(client: &Client, target: &Target, printer: &mut Printer<'_>) -> Result<(), CommandError> {
    output::end_with_reader();
    let _notice = Notice::new(format!("the task continues; to cancel it, run codeq task cancel {}", target.id));
    let mut progress = Progress::new();
    loop {
        // The task comes first: if it has ended, the logs that follow are complete.
        let received: ReceivedTask = client.send(AnyRequest::get(&target.path(""))).await?.json()?;
        printer.print(read_logs(client, target).await?);
        if received.task().finished_at.is_some() {
            return Ok(());
        }
        progress.show(&activity(&received));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Prints the parts of logs that it has not printed yet.
struct Printer<'a> {
    args: &'a LogsArgs,
    /// The number of bytes of each log, by its position.
    printed: BTreeMap<String, usize>,
    has_named_gap: bool,
}

impl Printer<'_> {
    fn print(&mut self, logs: TaskLogs) {
        if let Some(gap) = gap(&logs).filter(|_| self.printed.is_empty() && !self.has_named_gap) {
            output::note(&gap);
            self.has_named_gap = true;
        }
        for mut log in logs.logs.into_iter().filter(|log| self.args.attempt.is_none_or(|only| only == log.attempt)) {
            let printed = self.printed.get(&log.position).copied();
            let logged = skip(&mut log, printed.unwrap_or_default());
            if printed.is_some_and(|printed| logged <= printed) {
                continue;
            }
            self.printed.insert(log.position.clone(), logged);
            match self.args.task.call.format() {
                Format::Table => {
                    if printed.is_none() && self.args.attempt.is_none() {
                        output::item(&format!("== {} ==", escaped_line(&heading(&log))));
                    }
                    output::item(&indented(&log.text, 0));
                }
                format => output::item(&render(&to_json(&log), format)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a follower gets each byte once, and learns how many it has missed.
    #[test]
    fn only_new_bytes_remain() {
        let rest = |printed: usize| {
            let mut log = AttemptLog {
                text: "ab\n... 10 bytes are missing ...\nyz".into(),
                omitted_bytes: 10,
                ..AttemptLog::default()
            };
            assert_eq!(skip(&mut log, printed), 14);
            log.text
        };
        assert_eq!(rest(1), "b\n... 10 bytes are missing ...\nyz");
        assert_eq!(rest(9), "\n... 3 bytes are missing ...\nyz");
        assert_eq!([12, 13, 14, 15].map(rest), ["yz", "z", "", ""]);
    }
}
