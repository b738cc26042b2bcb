//! `codeq task logs`: the lines that the attempts of a task have logged.

use std::collections::BTreeMap;

use clap::Args;
use client::{AnyRequest, Client};
use serde::{Deserialize, Serialize};

use crate::interrupt::Notice;
use crate::output;
use crate::output::escape::escaped_line;
use crate::output::fields::plain_members;
use crate::output::progress::Progress;
use crate::output::record::{Format, indented, render};
use crate::tasks::call::CommandError;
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

/// The logs of a task, oldest first.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Logs {
    pub(super) logs: Vec<Log>,
    omitted_logs: u64,
}

/// The log of one attempt.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Log {
    attempt: u32,
    /// The position of the claim in the history. Unlike `attempt`, it is unique.
    pub(super) position: String,
    pub(super) instance: String,
    started_at: String,
    /// With `omitted_bytes`, a line says how many in place of the middle.
    pub(super) text: String,
    omitted_bytes: usize,
}

impl Logs {
    pub(super) async fn read(client: &Client, task: &Target) -> Result<Logs, CommandError> {
        Ok(client.send(AnyRequest::get(&task.path("/logs"))).await?.json()?)
    }

    /// A sentence about the logs that are gone, if there are any.
    pub(super) fn gap(&self) -> Option<String> {
        let count = self.omitted_logs;
        (count > 0).then(|| format!("Logs of earlier attempts that the server no longer has: {count}."))
    }
}

impl Log {
    pub(super) fn heading(&self) -> String {
        let place = if self.instance.is_empty() { String::new() } else { format!(" on {}", self.instance) };
        format!("Attempt {}{place}, logged since {}", self.attempt, self.started_at)
    }

    /// Removes the first `printed` bytes that the attempt has logged. Returns the number of all its bytes.
    fn skip(&mut self, printed: usize) -> usize {
        let marker = |bytes: usize| format!("\n... {bytes} bytes are missing ...\n");
        let parts = self.text.split_once(&marker(self.omitted_bytes)).filter(|_| self.omitted_bytes > 0);
        let (head, tail) = parts.unwrap_or((&self.text, ""));
        let tail_start = head.len() + parts.map_or(0, |_| self.omitted_bytes);
        let logged = tail_start + tail.len();
        let from = |text: &str, start: usize| text[text.ceil_char_boundary(start)..].to_owned();
        self.omitted_bytes = tail_start.saturating_sub(printed.max(head.len()));
        let gap = if self.omitted_bytes > 0 { marker(self.omitted_bytes) } else { String::new() };
        self.text = from(head, printed) + &gap + &from(tail, printed.saturating_sub(tail_start));
        logged
    }
}

pub(super) async fn logs(client: &Client, target: &Target, args: &LogsArgs) -> Result<(), CommandError> {
    let mut printer = Printer { args, printed: BTreeMap::new(), has_named_gap: false };
    if args.follow {
        follow(client, target, &mut printer).await?;
    } else {
        printer.print(Logs::read(client, target).await?);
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
        let task = plain_members(&client.send(AnyRequest::get(&target.path(""))).await?.body);
        printer.print(Logs::read(client, target).await?);
        if task["finishedAt"].is_string() {
            return Ok(());
        }
        progress.show(&activity(&task));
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
    fn print(&mut self, logs: Logs) {
        if let Some(gap) = logs.gap().filter(|_| self.printed.is_empty() && !self.has_named_gap) {
            output::note(&gap);
            self.has_named_gap = true;
        }
        for mut log in logs.logs.into_iter().filter(|log| self.args.attempt.is_none_or(|only| only == log.attempt)) {
            let printed = self.printed.get(&log.position).copied();
            let logged = log.skip(printed.unwrap_or_default());
            if printed.is_some_and(|printed| logged <= printed) {
                continue;
            }
            self.printed.insert(log.position.clone(), logged);
            match self.args.task.call.format() {
                Format::Table => {
                    if printed.is_none() && self.args.attempt.is_none() {
                        output::item(&format!("== {} ==", escaped_line(&log.heading())));
                    }
                    output::item(&indented(&log.text, 0));
                }
                format => output::item(&render(&serde_json::to_vec(&log).expect("a log is JSON"), format)),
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
            let mut log =
                Log { text: "ab\n... 10 bytes are missing ...\nyz".into(), omitted_bytes: 10, ..Log::default() };
            assert_eq!(log.skip(printed), 14);
            log.text
        };
        assert_eq!(rest(1), "b\n... 10 bytes are missing ...\nyz");
        assert_eq!(rest(9), "\n... 3 bytes are missing ...\nyz");
        assert_eq!([12, 13, 14, 15].map(rest), ["yz", "z", "", ""]);
    }
}
