//! The messages of a worker: failed attempts, connection problems, new queues and the summary.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::v1::resources::Queue;
use base::colour::plain;
use client::{AfterFailure, AnyRequest, Client, Error, Summary, Task, WorkerEvent, path_segment};

use crate::output;

/// Interval between two queries for a queue while no server responds.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Prints events, and counts dead and cancelled tasks, which [`Summary`] includes in the failed ones.
#[derive(Default)]
pub(super) struct Messages {
    dead: AtomicU64,
    cancelled: AtomicU64,
}

impl Messages {
    pub(super) fn print(&self, event: &WorkerEvent) {
        if let WorkerEvent::AttemptFailed { next, .. } = event {
            match next {
                AfterFailure::Dead => self.dead.fetch_add(1, Ordering::Relaxed),
                AfterFailure::Cancelled => self.cancelled.fetch_add(1, Ordering::Relaxed),
                AfterFailure::Failed | AfterFailure::Retry(_) => 0,
            };
        }
        if let Some(line) = line(event) {
            output::note(&line);
        }
    }

    pub(super) fn summary(&self, summary: &Summary) -> String {
        let (dead, cancelled) = (self.dead.load(Ordering::Relaxed), self.cancelled.load(Ordering::Relaxed));
        let Summary { completed, failed, retried, released, lost } = summary;
        let failed = failed.saturating_sub(dead + cancelled);
        format!(
            "{completed} completed, {failed} failed, {dead} dead, {cancelled} cancelled, {retried} to be retried, \
             {released} returned, {lost} lost"
        )
    }
}

fn line(event: &WorkerEvent) -> Option<String> {
    let attempt = |task: &Task| format!("task {}: attempt {} of {}", task.id, task.attempts, task.max_attempts);
    Some(match event {
        WorkerEvent::AttemptFailed { task, next: next @ AfterFailure::Cancelled, .. } => {
            format!("{} stopped; {next}", attempt(task))
        }
        WorkerEvent::AttemptFailed { task, error, next } => {
            format!("{} failed: {}; {next}", attempt(task), one_line(error))
        }
        WorkerEvent::OutcomeLost { task, why } => {
            format!("{}: outcome lost: {}; the task is retried after its lease ends", attempt(task), one_line(why))
        }
        WorkerEvent::CannotClaim { error } => format!("cannot claim tasks: {error}; retrying"),
        WorkerEvent::ClaimsAgain => "claiming tasks again".into(),
        WorkerEvent::LogNotSent { task, why } => {
            format!("{}: cannot store the log: {}; this is reported once", attempt(task), one_line(why))
        }
        WorkerEvent::Draining => "drained by an administrator: claiming no more tasks, waiting for programs".into(),
        // Event types added later are ignored.
        _ => return None,
    })
}

/// The exit status of a program and the last line that it printed, or the first line of a response.
fn one_line(error: &str) -> String {
    let error = &*plain(error);
    let (first, rest) = error.trim().split_once('\n').unwrap_or((error, ""));
    match rest.lines().next_back() {
        Some(last) if !first.starts_with("HTTP ") => {
            format!("{}: {}", first.split(": ").next().unwrap_or_default(), last.trim())
        }
        _ => first.trim_end().into(),
    }
}

/// Warns about each queue that has never had a task, because its name may be misspelled.
pub(super) async fn warn_about_new_queues(client: &Client, queues: &[String]) {
    for queue in queues {
        loop {
            match client.send(AnyRequest::get(&format!("/v1/codeq/queues/{}", path_segment(queue)))).await {
                Ok(answer) => {
                    if answer.json::<Queue>().is_ok_and(|queue| queue.enqueued_total == 0) {
                        output::note(&format!(
                            "queue {queue} has never had a task; check its name. Waiting for the first task"
                        ));
                    }
                    break;
                }
                Err(Error::Unavailable(_) | Error::Unknown(_)) => tokio::time::sleep(RETRY_DELAY).await,
                // The worker reports this error itself.
                Err(Error::Refused(_) | Error::Unusable(_)) => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_shown_in_a_line() {
        let check = |error, expected| assert_eq!(one_line(error), expected);
        check("exit status 7", "exit status 7");
        check("exit status 7: no such address", "exit status 7: no such address");
        check("exit status 1: Traceback:\n  File \"x\"\nValueError: y\n", "exit status 1: ValueError: y");
        check("HTTP 500: no such order\r\n  at line 7", "HTTP 500: no such order");
    }
}
