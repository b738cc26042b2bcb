//! `codeq task get`. As text, it adds the result and the attempts to the fields of the task.

use client::{AnyRequest, Client};
use serde_json::Value;

use crate::output;
use crate::output::fields::{find, plain_members};
use crate::output::record::{Format, Record};
use crate::output::table::cell;
use crate::remote::wording;
use crate::tasks::call::{CallArgs, CommandError};
use crate::tasks::pages::Pages;
use crate::tasks::task::attempts::Attempts;
use crate::tasks::task::logs::Logs;
use crate::tasks::task::target::Target;

pub(super) async fn get(client: &Client, target: &Target, args: &CallArgs) -> Result<(), CommandError> {
    let answer = client.send(AnyRequest::get(&target.path(""))).await?;
    let Some(mut record) = Record::parse(&answer.body).filter(|_| args.format() == Format::Table) else {
        args.print(&answer);
        return Ok(());
    };
    let task = plain_members(&answer.body);
    let is_redacted = task["redacted"] == true;
    join_progress(&mut record);
    if task["resultKey"].is_string() && !is_redacted {
        or_warn("result", add_result(client, target, &mut record).await)?;
    }
    let mut logs = Logs::default();
    if record.remove("hasLogs").is_some() && !is_redacted {
        logs = or_warn("logs", Logs::read(client, target).await)?;
    }
    let history = Pages::new(&target.path("/history"), "entries", Vec::new()).all(client).await;
    let attempts = Attempts::new(&task, &or_warn("attempts", history)?, logs);
    if attempts.have_latest_error {
        record.remove("errorStack");
        for name in ["error", "lastError"].into_iter().filter(|name| task[name].as_str().is_some_and(is_trace)) {
            record.remove(name);
        }
    }
    output::data(&[vec![record.to_text()], attempts.paragraphs()].concat().join("\n\n"));
    Ok(())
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
        record.push("result", result.into());
    }
    let artifacts = find(&body, "result.artifacts").and_then(|list| serde_json::from_str::<Vec<Value>>(list).ok());
    for artifact in artifacts.unwrap_or_default() {
        let size = artifact["size"].as_u64().map(|bytes| format!("{bytes} bytes"));
        let kind = artifact.get("contentType").map(|_| cell(&artifact, "contentType"));
        let parts = [Some(cell(&artifact, "name")), kind, size, Some(cell(&artifact, "url"))];
        record.push("artifact", parts.into_iter().flatten().collect::<Vec<_>>().join("  "));
    }
    Ok(())
}
