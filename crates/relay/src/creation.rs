//! Sends the tasks of several rows in one request, and says what the server's answer means for each row.
//!
//! The request has the JSON of the rows themselves, so a row can use every field that the server knows.

use api::Code;
use client::{AnyRequest, Client, Problem, Repeat};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::error::Error;
use crate::event::Event;
use crate::row::Row;
use crate::turn::Turn;

/// The server's answer for one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The task exists, through this request or an earlier one.
    Created,
    /// The server would refuse the row again.
    Refused(String),
    /// The row's queue has its maximum number of waiting tasks.
    QueueFull(String),
    /// The row's fairness key has its maximum number of waiting tasks.
    KeyFull(String),
    /// The server may accept the row later, or the outcome is unknown.
    Later(String),
}

/// The server's answer to a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// One outcome for each row.
    Each(Vec<Outcome>),
    /// The server refuses the whole request because of its size or of one row. It has created no task.
    Split,
}

#[derive(Deserialize)]
struct Results {
    results: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    task: Option<IgnoredAny>,
    #[serde(flatten)]
    problem: Problem,
}

/// Sends rows that all have a body.
///
/// # Errors
/// The failure does not depend on the rows. Some of their tasks may exist.
pub(crate) async fn create(
    client: &Client,
    rows: &[Row],
    turn: Turn,
    report: &dyn Fn(Event<'_>),
) -> Result<Answer, Error> {
    let tasks: Vec<_> = (0..).zip(rows).map(|(index, row)| row.task(|| turn.session_key(index))).collect();
    let body = format!(r#"{{"tasks":[{}]}}"#, tasks.join(","));
    let sent = client.send(AnyRequest::post("/v1/codeq/tasks/batch", body, Repeat::Always)).await;
    let results = sent.and_then(|answer| {
        answer.warnings().iter().for_each(|warning| report(Event::Warning(warning)));
        answer.json()
    });
    match results {
        Ok(Results { results }) if results.len() == rows.len() => {
            Ok(Answer::Each(results.into_iter().map(outcome_of).collect()))
        }
        Ok(_) => Err(Error::Outage("codeq: the response does not have one result for each task".into())),
        Err(error) => answer_of(&error, rows.len()),
    }
}

fn outcome_of(Item { task, mut problem }: Item) -> Outcome {
    if task.is_some() {
        return Outcome::Created;
    }
    // The position in the request means nothing to the reader of the row.
    let path = problem.field.take().unwrap_or_default();
    let field = path.strip_prefix("tasks[").map_or(&*path, |rest| rest.split_once("].").unwrap_or_default().1);
    problem.field = (!field.is_empty()).then(|| field.into());
    // For some codes, an item has only codeQ's short text.
    if let Some(code) = Code::ALL.iter().find(|code| problem.detail.is_empty() && code.name() == problem.code) {
        problem.detail = code.meaning().into();
    }
    let reason = problem.to_string();
    match problem.status {
        _ if problem.code == Code::QueueFull.name() && field == "fairnessKey" => Outcome::KeyFull(reason),
        _ if problem.code == Code::QueueFull.name() => Outcome::QueueFull(reason),
        // The clock of PostgreSQL has gone back, and will catch up.
        _ if problem.code == Code::SequenceSettled.name() => Outcome::Later(reason),
        400 | 403 | 409 | 413 | 422 => Outcome::Refused(reason),
        _ => Outcome::Later(reason),
    }
}

/// Interprets the failure of a whole request with `count` rows.
fn answer_of(error: &client::Error, count: usize) -> Result<Answer, Error> {
    let has_code = |codes: &[Code]| codes.iter().any(|code| code.name() == error.code());
    // Status 413 can also come from a proxy.
    let is_about_rows = has_code(&[Code::InvalidBody, Code::BatchTooLarge, Code::EventTypeNotAllowed])
        || error.problem().is_some_and(|problem| problem.status == 413);
    if is_about_rows {
        Ok(if count > 1 { Answer::Split } else { Answer::Each(vec![Outcome::Refused(error.to_string())]) })
    } else if has_code(&[Code::NoSpace, Code::QuotaExceeded]) {
        // Another shard may have space for the rows behind these.
        Ok(Answer::Each(vec![Outcome::Later(error.to_string()); count]))
    } else {
        Err(Error::Outage(format!("codeq: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_lasting_refusal_of_the_task_becomes_an_error_of_its_row() {
        let outcome = |code: Code, field: &str| {
            let item = json!({"status": code.status(), "code": code.name(), "detail": "no", "field": field});
            outcome_of(serde_json::from_value(item).unwrap())
        };
        let refused = Outcome::Refused("no (invalid_run_at, field runAt)".into());
        assert_eq!(outcome(Code::InvalidRunAt, "tasks[12].runAt"), refused);
        assert_eq!(outcome(Code::InvalidBody, "tasks[12]"), Outcome::Refused("no (invalid_body)".into()));
        assert!(matches!(outcome(Code::IdempotencyConflict, ""), Outcome::Refused(_)));
        assert!(matches!(outcome(Code::QueueFull, ""), Outcome::QueueFull(_)));
        assert!(matches!(outcome(Code::QueueFull, "fairnessKey"), Outcome::KeyFull(_)));
        assert!(matches!(outcome(Code::SequenceSettled, ""), Outcome::Later(_)));
        for code in [Code::OutcomeUnknown, Code::NoSpace, Code::QuotaExceeded, Code::Internal, Code::NoLeader] {
            assert!(matches!(outcome(code, ""), Outcome::Later(_)), "{code:?}");
        }
    }

    #[test]
    fn a_failed_request_blames_a_row_only_if_it_is_alone_and_at_fault() {
        let refusal = |status: u16, code: &str| {
            client::Error::Refused(serde_json::from_value(json!({"status": status, "code": code})).unwrap())
        };
        for error in [refusal(400, "invalid_body"), refusal(413, "unexpected_response")] {
            assert_eq!(answer_of(&error, 2), Ok(Answer::Split));
            assert_eq!(answer_of(&error, 1), Ok(Answer::Each(vec![Outcome::Refused(error.to_string())])));
        }
        for (status, code) in [(401, "token_expired"), (403, "missing_scope"), (400, "unexpected_response")] {
            assert!(answer_of(&refusal(status, code), 1).is_err(), "{code}");
        }
        let full = client::Error::Unavailable("the disk is full (no_space)".into());
        assert_eq!(answer_of(&full, 2), Ok(Answer::Each(vec![Outcome::Later(full.to_string()); 2])));
    }
}
