//! Joins the history of a task with its logs and its latest error: why each attempt failed, and where it ran.

use api::v1::resources::{AttemptLog, HistoryEntry, TaskLogs};
use api::v1::task::Task;
use base::colour::plain;

use crate::output::escape::escaped_line;
use crate::output::record::indented;
use crate::output::repeats::FailureTexts;
use crate::tasks::task::logs::{gap, heading};

type Entry = HistoryEntry<String, String>;

/// The types of history entries that set the error of a task.
const FAILURES: [&str; 5] = ["retry", "expired", "failed", "dead", "cancelled"];

/// The attempts that have failed or have a log, oldest first.
pub(super) struct Attempts {
    attempts: Vec<Attempt>,
    /// Whether one of them shows the error of the task.
    pub(super) have_latest_error: bool,
    /// What the server no longer has.
    gaps: Vec<String>,
}

#[derive(Default)]
struct Attempt {
    /// The history entry that ended it. Empty while it runs, or if the history has lost the entry.
    end: Entry,
    log: Option<AttemptLog>,
}

impl Attempts {
    pub(super) fn new(task: &Task<'_, &str>, history: &[Entry], logs: TaskLogs) -> Attempts {
        let mut gaps: Vec<String> = gap(&logs).into_iter().collect();
        let mut logs = logs.logs;
        let mut attempts = Vec::new();
        let mut claim = None;
        let latest = history.iter().rposition(is_failure);
        let mut have_latest_error = false;
        for (index, entry) in history.iter().enumerate() {
            if entry.kind == "claimed" {
                claim = entry.position.as_ref();
            } else if entry.kind == "truncated" {
                claim = None;
                gaps.push(format!("The history omits {} entries in its middle.", entry.count.unwrap_or_default()));
            } else if entry.from.as_deref() == Some("LEASED") && entry.to != entry.from {
                let own = logs.iter().position(|log| claim == Some(&log.position));
                // Earlier logs belong to attempts that the history omits.
                let mut taken: Vec<AttemptLog> = logs.drain(..own.map_or(0, |own| own + 1)).collect();
                let mut attempt = Attempt { end: entry.clone(), log: taken.pop() };
                attempts.extend(taken.into_iter().map(Attempt::of_log));
                if Some(index) == latest {
                    have_latest_error = attempt.take_error_of(task);
                }
                if is_failure(entry) || attempt.log.is_some() {
                    attempts.push(attempt);
                }
            }
        }
        attempts.extend(logs.into_iter().map(Attempt::of_log));
        Attempts { attempts, have_latest_error, gaps }
    }

    pub(super) fn paragraphs(self) -> Vec<String> {
        self.attempts.iter().map(Attempt::to_text).chain(self.gaps).collect()
    }
}

fn is_failure(entry: &Entry) -> bool {
    FAILURES.iter().any(|kind| entry.kind == *kind)
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

impl Attempt {
    fn of_log(log: AttemptLog) -> Attempt {
        Attempt { end: Entry::default(), log: Some(log) }
    }

    /// Replaces the shortened error of the history with that of the task. Returns whether the task has one.
    fn take_error_of(&mut self, task: &Task<'_, &str>) -> bool {
        let Some(message) = non_empty(task.error).or(non_empty(task.last_error)) else { return false };
        self.end.reason = message.into();
        if let Some(stack) = non_empty(task.error_stack) {
            self.end.error_stack = stack.into();
        }
        true
    }

    fn to_text(&self) -> String {
        let mut lines = vec![escaped_line(&self.heading()).into_owned()];
        let log = self.log.as_ref().map_or("", |log| &log.text);
        let [kind, message] = [&self.end.error_type, &self.end.reason].map(|text| plain(text));
        let texts =
            FailureTexts { kind: &kind, message: &message, stack: &self.end.error_stack, log }.without_repeats();
        let error: Vec<&str> = [texts.kind, texts.message].into_iter().filter_map(non_empty).collect();
        let error = match error[..] {
            [kind, message] if message.starts_with(kind) => message.into(),
            _ => error.join(": "),
        };
        lines.extend((!error.is_empty()).then(|| indented(&error, 2)));
        for (name, text) in [("Stack trace", texts.stack), ("Log", texts.log)] {
            lines.extend(non_empty(text).map(|text| format!("  {name}:\n{}", indented(text, 4))));
        }
        lines.join("\n")
    }

    fn heading(&self) -> String {
        let (end, actor) = (&self.end, self.end.actor.clone().unwrap_or_default());
        let Some(kind) = non_empty(&end.kind) else { return self.log.as_ref().map(heading).unwrap_or_default() };
        let outcome = match kind {
            "retry" | "dead" => "failed",
            "expired" => "lost its lease",
            "cancelled" => "was cancelled",
            "released" => "was returned",
            other => other,
        };
        let of_log = self.log.as_ref().and_then(|log| non_empty(&log.instance));
        let instance = non_empty(&actor.instance).or(of_log).map(|instance| format!(" on {instance}"));
        let worker = non_empty(&actor.worker_id).map(|worker| format!(" (worker {worker})"));
        let at = end.at.map(|at| format!(" at {at}"));
        let details: String = [at, instance, worker].into_iter().flatten().collect();
        format!("Attempt {} {outcome}{details}", end.attempt.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Goal: a log belongs to its claim, also if a redrive repeats the number of the attempt. The latest failure has
    /// the whole error, and gaps are named.
    #[test]
    fn attempts_have_their_errors_and_logs() {
        let claim = |position: &str| json!({"type": "claimed", "position": position, "to": "LEASED"});
        let end = |kind: &str, reason: &str| {
            json!({"type": kind, "from": "LEASED", "to": "DEAD", "attempt": 1, "reason": reason,
                "actor": {"instance": "web\n1"}})
        };
        let history = [
            claim("0:1:2"),
            end("dead", "first"),
            json!({"type": "truncated", "count": 9}),
            claim("0:1:7"),
            end("released", ""),
            claim("0:1:8"),
            end("dead", "sho...rt"),
            claim("0:1:9"),
        ];
        let history = history.map(|entry| serde_json::from_value(entry).unwrap());
        let at = "2026-11-21T09:00:00.000Z";
        let log = |position: &str| json!({"attempt": 1, "position": position, "startedAt": at, "text": position});
        let logs = json!({"logs": [log("0:1:5"), log("0:1:8"), log("0:1:9")], "omittedLogs": 1});
        let task = Task { last_error: "whole", error_stack: "a\n\u{1b}[2J", ..Task::default() };
        let attempts = Attempts::new(&task, &history, serde_json::from_value(logs).unwrap());
        assert!(attempts.have_latest_error);
        assert_eq!(
            attempts.paragraphs(),
            [
                "Attempt 1 failed on web\\n1\n  first",
                "Attempt 1, logged since 2026-11-21T09:00:00.000Z\n  Log:\n    0:1:5",
                "Attempt 1 failed on web\\n1\n  whole\n  Stack trace:\n    a\n    \\u{1b}[2J\n  Log:\n    0:1:8",
                "Attempt 1, logged since 2026-11-21T09:00:00.000Z\n  Log:\n    0:1:9",
                "Logs of earlier attempts that the server no longer has: 1.",
                "The history omits 9 entries in its middle.",
            ]
        );
    }
}
