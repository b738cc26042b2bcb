//! `codeq task get`. As text, it adds the result and the attempts to the fields of the task.

use api::v1::resources::TaskLogs;
use api::v1::task::Artifact;
use client::{AnyRequest, Client};
use serde::Deserialize;
use serde_json::Value;

use crate::output;
use crate::output::fields::find;
use crate::output::letters::with_letters;
use crate::output::record::{Format, Record};
use crate::output::repeats::is_of_program;
use crate::output::table::cell;
use crate::remote::wording;
use crate::tasks::call::{CallArgs, CommandError};
use crate::tasks::pages::Pages;
use crate::tasks::received::ReceivedTask;
use crate::tasks::task::attempts::Attempts;
use crate::tasks::task::logs::read_logs;
use crate::tasks::task::target::Target;

pub(super) async fn get(client: &Client, target: &Target, args: &CallArgs) -> Result<(), CommandError> {
    let answer = client.send(AnyRequest::get(&target.path(""))).await?;
    let Some(mut record) = Record::parse(&answer.body).filter(|_| args.format() == Format::Table) else {
        args.print(&answer);
        return Ok(());
    };
    let received: ReceivedTask = answer.json()?;
    let (task, is_redacted) = (received.task(), received.options().redacted);
    if target.is_waiting() {
        explain_waiting(&received, &mut record);
        output::data(&record.to_text());
        return Ok(());
    }
    join_progress(&mut record);
    if !task.result_key.is_empty() && !is_redacted {
        or_warn("result", add_result(client, target, &mut record).await)?;
    }
    let mut logs = TaskLogs::default();
    if record.remove("hasLogs").is_some() && !is_redacted {
        logs = or_warn("logs", read_logs(client, target).await)?;
    }
    let history = Pages::new(&target.path("/history"), "entries", Vec::new()).all(client).await;
    let attempts = Attempts::new(&task, &or_warn("attempts", history)?, logs);
    if attempts.have_latest_error {
        record.remove("errorStack");
        let errors = [("error", task.error), ("lastError", task.last_error)];
        for (name, error) in errors {
            if is_trace(error) {
                record.remove(name);
            } else if let Some((_, text)) = record.field(name)
                && is_of_program(task.error_type)
                && error.starts_with(task.error_type)
            {
                // The attempt shows the output of the program.
                *text = cell(&task.error_type);
            }
        }
    }
    output::data(&[vec![record.to_text()], attempts.paragraphs()].concat().join("\n\n"));
    Ok(())
}

fn explain_waiting(received: &ReceivedTask, record: &mut Record) {
    let (Some(waiting), Some(cause)) = (record.remove("waiting"), received.waits_for()) else { return };
    if let Some(name) = find(&waiting, "name").and_then(|name| serde_json::from_str::<String>(name).ok()) {
        record.push("name", name);
    }
    record.push("waitsFor", cause);
}

fn is_trace(error: &str) -> bool {
    error.contains('\n')
}

/// Turns the failure of a request for a further part into a warning, so that the rest of the task is shown.
fn or_warn<T: Default>(part: &str, read: Result<T, CommandError>) -> Result<T, CommandError> {
    match read {
        Err(CommandError::Request(error)) => {
            output::note(&format!("warning: cannot show the {part} of the task: {}", wording::of_error(&error)));
            Ok(T::default())
        }
        read => read,
    }
}

fn join_progress(record: &mut Record) {
    let remark = record.remove("progressText");
    if let Some((_, text)) = record.field("progress") {
        *text = format!("{text} % {}", remark.unwrap_or_default());
    }
}

async fn add_result(client: &Client, target: &Target, record: &mut Record) -> Result<(), CommandError> {
    let answer = client.send(AnyRequest::get(&target.path("/result"))).await?;
    let body = String::from_utf8_lossy(&answer.body);
    if let Some(result) = find(&body, "result.result") {
        record.push("result", with_letters(result));
    }
    let artifacts = find(&body, "result.artifacts").and_then(|list| serde_json::from_str::<Vec<Value>>(list).ok());
    for artifact in artifacts.iter().flatten().flat_map(Artifact::deserialize) {
        let size = artifact.size.map(|bytes| format!("{bytes} bytes"));
        let kind = artifact.content_type.as_ref().map(cell);
        let parts = [Some(cell(&artifact.name)), kind, size, Some(cell(&artifact.url))];
        record.push("artifact", parts.into_iter().flatten().collect::<Vec<_>>().join("  "));
    }
    Ok(())
}
